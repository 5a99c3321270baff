//! Account registration: rate limits, origin records, approval, reserved names of deleted accounts, and new-account
//! quotas.

use std::time::Duration;

use std::net::IpAddr;

use storage::{
    AccountId, CreateAccountOutcome, Credentials, Cutoff, HostId, Lock, LookalikePolicy, NewAccount, NewAccountCharge,
    NewRegistration, Options, OriginKind, RegistrationFilter, RegistrationLimit, RegistrationQuota, Storage,
};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    registrations_are_limited_per_ip_network_and_server,
    concurrent_registrations_do_not_exceed_quota,
    registration_ip_is_searchable_until_pruned,
    approval_queue_holds_accounts_and_is_limited_per_network,
    deleted_account_name_is_reserved,
    new_account_quota_charges_each_target_once,
    deleted_inviters_jid_is_redacted,
);

const HOUR: i64 = 3600 * SECOND;
const QUOTA: RegistrationQuota = RegistrationQuota {
    per_address: 2,
    per_network: 3,
    // Open registration may use 8 of these 10.
    per_server: 10,
};

fn registration_from(address: &str) -> NewRegistration<'static> {
    NewRegistration {
        address: address.parse().unwrap(),
        invited_by: None,
        new_account_limits_until: Some(storage::time(START + HOUR)),
        quota: Some(QUOTA),
        reserved_since: storage::time(0),
    }
}

async fn add(
    storage: &Storage,
    host: HostId,
    name: &str,
    how: &NewRegistration<'_>,
    lock: Option<&Lock>,
) -> CreateAccountOutcome {
    let no_keys = Credentials::default();
    let new = NewAccount {
        lock,
        lookalikes: LookalikePolicy::Rejected,
        source: OriginKind::OpenRegistration,
        registration: Some(how),
        ..NewAccount::new(host, name, &no_keys)
    };
    storage.accounts().add(&new).await.unwrap()
}

async fn register(fx: &Fixture, name: &str, address: &str) -> CreateAccountOutcome {
    add(&fx.storage, fx.host, name, &registration_from(address), None).await
}

#[track_caller]
fn expect_created(creation: &CreateAccountOutcome) -> AccountId {
    match creation {
        CreateAccountOutcome::Created(id) => *id,
        other => panic!("{other:?}"),
    }
}

async fn registrations_are_limited_per_ip_network_and_server(fx: Fixture) {
    use RegistrationLimit::{Address, Network, Server};
    let steps = [
        ("192.0.2.1", None),
        ("::ffff:192.0.2.1", None),
        ("192.0.2.1", Some(Address)),
        ("192.0.2.255", None),
        ("192.0.2.3", Some(Network)),
        ("2001:db8:1:1::1", None),
        ("2001:db8:1:1::2", None),
        ("2001:db8:1:1:ffff::", Some(Address)),
        ("2001:db8:1:ffff::1", None),
        ("2001:db8:1:2::1", Some(Network)),
        ("192.0.3.1", None),
        ("2001:db8:2::1", None),
        ("198.51.100.1", Some(Server)),
        ("2001:db8:3::1", Some(Server)),
    ];
    for (number, (address, limit)) in steps.into_iter().enumerate() {
        let creation = register(&fx, &format!("user{number}"), address).await;
        match limit {
            Some(limit) => assert_eq!(creation, CreateAccountOutcome::LimitReached(limit), "{address}"),
            // Deleting the account does not free up quota.
            None => assert!(fx.storage.accounts().delete(expect_created(&creation)).await.unwrap()),
        }
        fx.storage
            .accounts()
            .prune_registrations(Cutoff::for_test(storage::time(0)))
            .await
            .unwrap();
    }
    let invited = NewRegistration {
        quota: None,
        ..registration_from("192.0.2.1")
    };
    fx.time.advance(HOUR - SECOND);
    for name in ["ann", "ben"] {
        expect_created(&add(&fx.storage, fx.host, name, &invited, None).await);
    }
    fx.time.advance(2 * SECOND);
    expect_created(&register(&fx, "later", "192.0.2.1").await);
    assert_eq!(
        fx.storage
            .accounts()
            .prune_registrations(Cutoff::for_test(storage::time(0)))
            .await
            .unwrap(),
        8
    );
}

#[tokio::test]
async fn quarter_of_each_limit_is_reserved_for_invitees_and_trusted_networks() {
    use OriginKind::{OpenRegistration, UserInvitation};
    let lock = Lock::pending_approval();
    let no_keys = Credentials::default();
    for (limit, per_server, total) in [
        (RegistrationLimit::Server, 100, 100),
        (RegistrationLimit::Pending, u32::MAX, storage::Accounts::MAX_PENDING),
    ] {
        let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
        let host = storage.hosts().add("one.example").await.unwrap();
        let register = async |number: u32, source, has_quota: bool| {
            let how = NewRegistration {
                quota: has_quota.then_some(RegistrationQuota { per_server, ..QUOTA }),
                ..registration_from(&format!("2001:db8:{number:x}::1"))
            };
            let name = format!("user{number}");
            let new = NewAccount {
                lock: Some(&lock),
                source,
                registration: Some(&how),
                ..NewAccount::new(host, &name, &no_keys)
            };
            storage.accounts().add(&new).await.unwrap()
        };
        let open = total / 4 * 3;
        for number in 0..open {
            expect_created(&register(number, OpenRegistration, true).await);
        }
        assert_eq!(
            register(open, OpenRegistration, true).await,
            CreateAccountOutcome::LimitReached(limit)
        );
        expect_created(&register(open, UserInvitation, true).await);
        expect_created(&register(open + 1, OpenRegistration, false).await);
    }
}

async fn deleted_inviters_jid_is_redacted(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let eve = fx.account("eve").await;
    fx.storage.hosts().add("other.example").await.unwrap();
    let inviters = [
        ("eve@capulet.example", "(a deleted account)"),
        ("token ci of eve@capulet.example", "token ci of (a deleted account)"),
        ("steve@capulet.example", "steve@capulet.example"),
        ("chief@other.example", "(a deleted account)"),
    ];
    let mut invited = Vec::new();
    for (number, (inviter, _)) in inviters.into_iter().enumerate() {
        let registration = NewRegistration {
            invited_by: Some(inviter),
            quota: None,
            ..registration_from("192.0.2.1")
        };
        invited.push(expect_created(
            &add(&fx.storage, fx.host, &format!("new{number}"), &registration, None).await,
        ));
    }
    accounts.delete(eve).await.unwrap();
    fx.storage.hosts().delete("other.example").await.unwrap();
    for (account, (_, expected)) in invited.into_iter().zip(inviters) {
        let origin = accounts.origin(account).await.unwrap().unwrap();
        assert_eq!(origin.invited_by.as_deref(), Some(expected));
    }
}

async fn concurrent_registrations_do_not_exceed_quota(fx: Fixture) {
    let hosts = [fx.host, fx.storage.hosts().add("other.example").await.unwrap()];
    let mut attempts = tokio::task::JoinSet::new();
    for number in 0..8 {
        let storage = fx.storage.clone();
        let host = hosts[number % 2];
        attempts.spawn(async move {
            add(
                &storage,
                host,
                &format!("bot{number}"),
                &registration_from("192.0.2.1"),
                None,
            )
            .await
        });
    }
    let creations = attempts.join_all().await;
    let count = creations
        .iter()
        .filter(|it| matches!(it, CreateAccountOutcome::Created(_)))
        .count();
    assert_eq!(count, 2, "{creations:?}");
}

async fn registration_ip_is_searchable_until_pruned(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let juliet = expect_created(&register(&fx, "juliet", "192.0.2.1").await);
    expect_created(&register(&fx, "nurse", "2001:db8::1").await);
    fx.time.advance(HOUR);
    let romeo = expect_created(&register(&fx, "romeo", "192.0.2.200").await);
    let list = async |first: &str, last: &str, before| {
        let filter = RegistrationFilter {
            host: Some(fx.host),
            addresses: Some(first.parse().unwrap()..=last.parse().unwrap()),
            pending_only: false,
            before,
        };
        let found = accounts.registrations(&filter, 10).await.unwrap();
        found.iter().map(|it| it.account).collect::<Vec<_>>()
    };
    assert_eq!(list("192.0.2.0", "192.0.2.255", None).await, [romeo, juliet]);
    assert_eq!(list("192.0.2.0", "192.0.2.255", Some(romeo)).await, [juliet]);
    assert_eq!(list("192.0.2.200", "192.0.2.200", None).await, [romeo]);
    let address = accounts.registration(juliet).await.unwrap().map(|it| it.address);
    assert_eq!(address, Some(IpAddr::from([192, 0, 2, 1])));

    assert_eq!(
        accounts
            .prune_registrations(Cutoff::for_test(storage::time(START + SECOND)))
            .await
            .unwrap(),
        2
    );
    assert_eq!(accounts.registration(juliet).await.unwrap(), None);
    let origin = accounts.origin(juliet).await.unwrap().unwrap();
    assert_eq!(
        origin.source,
        OriginKind::OpenRegistration,
        "the account's origin should survive pruning"
    );
    let restricted_until = async || {
        accounts
            .login_data(fx.host, "juliet", true)
            .await
            .unwrap()
            .unwrap()
            .new_account_limits_until
    };
    assert_eq!(restricted_until().await, Some(storage::time(START + HOUR)));
    accounts.lift_new_account_limits(juliet).await.unwrap();
    assert_eq!(restricted_until().await, None);
}

async fn approval_queue_holds_accounts_and_is_limited_per_network(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let lock = Lock::pending_approval();
    let register_pending =
        async |name: &str, address| add(&fx.storage, fx.host, name, &registration_from(address), Some(&lock)).await;
    let mut ids = Vec::new();
    for number in 0..storage::Accounts::MAX_PENDING_PER_NETWORK {
        ids.push(expect_created(
            &register_pending(&format!("bot{number}"), "192.0.2.1").await,
        ));
        fx.time.advance(HOUR);
    }
    let rejected = register_pending("more", "192.0.2.2").await;
    assert_eq!(rejected, CreateAccountOutcome::LimitReached(RegistrationLimit::Pending));
    let juliet = expect_created(&register_pending("juliet", "198.51.100.1").await);
    assert_eq!(accounts.take_newly_pending().await.unwrap().len(), ids.len() + 1);
    assert_eq!(accounts.take_newly_pending().await.unwrap(), []);

    assert!(accounts.approve(juliet, storage::time(77)).await.unwrap());
    assert!(
        !accounts.approve(juliet, storage::time(99)).await.unwrap(),
        "the account is already approved"
    );
    assert_eq!(accounts.get(juliet).await.unwrap().unwrap().lock, None);
    assert_eq!(
        accounts.origin(juliet).await.unwrap().unwrap().new_account_limits_until,
        Some(storage::time(77))
    );
    accounts.set_lock(ids[0], Some(&Lock::default())).await.unwrap();
    assert!(
        !accounts.approve(ids[0], storage::time(0)).await.unwrap(),
        "the account is locked for a different reason"
    );

    accounts
        .prune_registrations(Cutoff::for_test(jiff::Timestamp::MAX))
        .await
        .unwrap();
    let old = accounts
        .pending_registrations_before(Cutoff::for_test(storage::time(START + 2 * HOUR)))
        .await
        .unwrap();
    assert_eq!(old.iter().map(|it| it.account).collect::<Vec<_>>(), [ids[1]]);
    let pending = RegistrationFilter {
        pending_only: true,
        ..RegistrationFilter::default()
    };
    assert_eq!(accounts.registrations(&pending, 99).await.unwrap().len(), ids.len() - 1);
    accounts.delete(ids[1]).await.unwrap();
    expect_created(&register_pending("bot1", "198.51.100.2").await);
}

async fn deleted_account_name_is_reserved(fx: Fixture) {
    let accounts = fx.storage.accounts();
    for name in ["romeo", "juliet", "nurse"] {
        accounts.delete(fx.account(name).await).await.unwrap();
    }
    for name in ["romeo", "r\u{43e}meo"] {
        assert_eq!(
            register(&fx, name, "192.0.2.1").await,
            CreateAccountOutcome::NameReserved,
            "{name}"
        );
    }
    let recreated = fx.account("juliet").await;
    let deleted = accounts.list_deleted(fx.host, storage::time(0), "", 10).await.unwrap();
    assert_eq!(deleted, [("nurse".to_owned(), START), ("romeo".to_owned(), START)]);
    assert!(accounts.release_name(fx.host, "romeo").await.unwrap());
    expect_created(&register(&fx, "romeo", "192.0.2.1").await);

    fx.time.advance(HOUR);
    accounts.delete(recreated).await.unwrap();
    let later = NewRegistration {
        reserved_since: storage::time(START),
        ..registration_from("192.0.2.1")
    };
    expect_created(&add(&fx.storage, fx.host, "nurse", &later, None).await);
    assert_eq!(
        accounts
            .prune_deleted(Cutoff::for_test(storage::time(START + SECOND)))
            .await
            .unwrap(),
        1
    );
    assert_eq!(
        add(&fx.storage, fx.host, "juliet", &later, None).await,
        CreateAccountOutcome::NameReserved
    );
}

async fn new_account_quota_charges_each_target_once(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let count = async |quota, target, amount| {
        let usage = NewAccountCharge {
            quota,
            target,
            amount,
            max: 5,
            period: Duration::from_hours(1),
        };
        accounts.charge_new_account_quota(&usage).await.unwrap()
    };
    for (quota, target, amount, expected) in [
        ("one", "a", 3, true),
        ("one", "b", 3, false),
        ("one", "b", i64::MAX, false),
        ("one", "b", 2, true),
        ("one", "c", 1, false),
        ("one", "a", 3, true),
        ("other", "c", 5, true),
    ] {
        assert_eq!(
            count(quota, target, amount).await,
            expected,
            "{quota} {target} {amount}"
        );
    }
    fx.time.advance(HOUR);
    assert!(count("one", "c", 5).await);
    fx.time.advance(24 * HOUR);
    assert_eq!(accounts.prune_new_account_charges().await.unwrap(), 3);
}
