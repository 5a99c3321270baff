//! Account registration: rate limits, origin records, approval, reserved names of deleted accounts, and new-account
//! quotas.

use std::time::Duration;

use std::net::IpAddr;

use storage::{
    AccountId, Creation, Credentials, Cutoff, HostId, Lock, Lookalikes, NewAccount, NewRegistration, Options,
    OriginKind, RegistrationFilter, RegistrationLimit, RegistrationQuota, Storage, YoungUse,
};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    registrations_are_limited_by_address_network_and_server,
    registrations_at_the_same_time_do_not_exceed_the_quota,
    the_address_of_a_registration_is_found_until_it_is_forgotten,
    accounts_wait_for_approval_and_one_network_cannot_fill_the_list,
    the_name_of_a_deleted_account_cannot_be_registered,
    a_young_account_pays_once_for_each_target,
    the_address_of_a_deleted_inviter_is_erased,
);

const HOUR: i64 = 3600 * SECOND;
const QUOTA: RegistrationQuota = RegistrationQuota {
    per_address: 2,
    per_network: 3,
    // Open registration may use 8 of these 10.
    per_server: 10,
};

fn from(address: &str) -> NewRegistration<'static> {
    NewRegistration {
        address: address.parse().unwrap(),
        invited_by: None,
        young_until: Some(storage::time(START + HOUR)),
        quota: Some(QUOTA),
        reserved_since: storage::time(0),
    }
}

async fn add(storage: &Storage, host: HostId, name: &str, how: &NewRegistration<'_>, lock: Option<&Lock>) -> Creation {
    let no_keys = Credentials::default();
    let new = NewAccount {
        lock,
        lookalikes: Lookalikes::Refused,
        source: OriginKind::OpenRegistration,
        registration: Some(how),
        ..NewAccount::open(host, name, &no_keys)
    };
    storage.accounts().add(&new).await.unwrap()
}

async fn register(g: &Fixture, name: &str, address: &str) -> Creation {
    add(&g.storage, g.host, name, &from(address), None).await
}

#[track_caller]
fn made(creation: &Creation) -> AccountId {
    match creation {
        Creation::Made(id) => *id,
        other => panic!("{other:?}"),
    }
}

async fn registrations_are_limited_by_address_network_and_server(g: Fixture) {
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
        let creation = register(&g, &format!("user{number}"), address).await;
        match limit {
            Some(limit) => assert_eq!(creation, Creation::TooMany(limit), "{address}"),
            // Deleting the account does not free up quota.
            None => assert!(g.storage.accounts().delete(made(&creation)).await.unwrap()),
        }
        g.storage
            .accounts()
            .forget_registrations(Cutoff::for_test(storage::time(0)))
            .await
            .unwrap();
    }
    let invited = NewRegistration {
        quota: None,
        ..from("192.0.2.1")
    };
    g.time.advance(HOUR - SECOND);
    for name in ["ann", "ben"] {
        made(&add(&g.storage, g.host, name, &invited, None).await);
    }
    g.time.advance(2 * SECOND);
    made(&register(&g, "later", "192.0.2.1").await);
    assert_eq!(
        g.storage
            .accounts()
            .forget_registrations(Cutoff::for_test(storage::time(0)))
            .await
            .unwrap(),
        8
    );
}

#[tokio::test]
async fn bots_leave_a_quarter_of_both_totals_to_invited_people_and_trusted_networks() {
    use OriginKind::{OpenRegistration, UserInvitation};
    let (lock, no_keys) = (Lock::until_approval(), Credentials::default());
    for (limit, per_server, total) in [
        (RegistrationLimit::Server, 100, 100),
        (RegistrationLimit::Waiting, u32::MAX, storage::Accounts::WAITING_MAX),
    ] {
        let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
        let host = storage.hosts().add("one.example").await.unwrap();
        let register = async |number: u32, source, has_quota: bool| {
            let how = NewRegistration {
                quota: has_quota.then_some(RegistrationQuota { per_server, ..QUOTA }),
                ..from(&format!("2001:db8:{number:x}::1"))
            };
            let name = format!("user{number}");
            let new = NewAccount {
                lock: Some(&lock),
                source,
                registration: Some(&how),
                ..NewAccount::open(host, &name, &no_keys)
            };
            storage.accounts().add(&new).await.unwrap()
        };
        let open = total / 4 * 3;
        for number in 0..open {
            made(&register(number, OpenRegistration, true).await);
        }
        assert_eq!(register(open, OpenRegistration, true).await, Creation::TooMany(limit));
        made(&register(open, UserInvitation, true).await);
        made(&register(open + 1, OpenRegistration, false).await);
    }
}

async fn the_address_of_a_deleted_inviter_is_erased(g: Fixture) {
    let (accounts, eve) = (g.storage.accounts(), g.account("eve").await);
    g.storage.hosts().add("other.example").await.unwrap();
    let inviters = [
        ("eve@capulet.example", "(a deleted account)"),
        ("token ci of eve@capulet.example", "token ci of (a deleted account)"),
        ("steve@capulet.example", "steve@capulet.example"),
        ("chief@other.example", "(a deleted account)"),
    ];
    let mut invited = Vec::new();
    for (number, (inviter, _)) in inviters.into_iter().enumerate() {
        let how = NewRegistration {
            invited_by: Some(inviter),
            quota: None,
            ..from("192.0.2.1")
        };
        invited.push(made(
            &add(&g.storage, g.host, &format!("new{number}"), &how, None).await,
        ));
    }
    accounts.delete(eve).await.unwrap();
    g.storage.hosts().delete("other.example").await.unwrap();
    for (account, (_, expected)) in invited.into_iter().zip(inviters) {
        let origin = accounts.origin(account).await.unwrap().unwrap();
        assert_eq!(origin.invited_by.as_deref(), Some(expected));
    }
}

async fn registrations_at_the_same_time_do_not_exceed_the_quota(g: Fixture) {
    let hosts = [g.host, g.storage.hosts().add("other.example").await.unwrap()];
    let mut attempts = tokio::task::JoinSet::new();
    for number in 0..8 {
        let (storage, host) = (g.storage.clone(), hosts[number % 2]);
        attempts.spawn(async move { add(&storage, host, &format!("bot{number}"), &from("192.0.2.1"), None).await });
    }
    let creations = attempts.join_all().await;
    let count = creations.iter().filter(|it| matches!(it, Creation::Made(_))).count();
    assert_eq!(count, 2, "{creations:?}");
}

async fn the_address_of_a_registration_is_found_until_it_is_forgotten(g: Fixture) {
    let accounts = g.storage.accounts();
    let juliet = made(&register(&g, "juliet", "192.0.2.1").await);
    made(&register(&g, "nurse", "2001:db8::1").await);
    g.time.advance(HOUR);
    let romeo = made(&register(&g, "romeo", "192.0.2.200").await);
    let list = async |first: &str, last: &str, before| {
        let filter = RegistrationFilter {
            host: Some(g.host),
            addresses: Some(first.parse().unwrap()..=last.parse().unwrap()),
            is_waiting: false,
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
            .forget_registrations(Cutoff::for_test(storage::time(START + SECOND)))
            .await
            .unwrap(),
        2
    );
    assert_eq!(accounts.registration(juliet).await.unwrap(), None);
    let origin = accounts.origin(juliet).await.unwrap().unwrap();
    assert_eq!(origin.source, OriginKind::OpenRegistration, "the account's origin should survive pruning");
    let young_until = async || {
        accounts
            .for_login(g.host, "juliet", true)
            .await
            .unwrap()
            .unwrap()
            .young_until
    };
    assert_eq!(young_until().await, Some(storage::time(START + HOUR)));
    accounts.end_young_limits(juliet).await.unwrap();
    assert_eq!(young_until().await, None);
}

async fn accounts_wait_for_approval_and_one_network_cannot_fill_the_list(g: Fixture) {
    let (accounts, lock) = (g.storage.accounts(), Lock::until_approval());
    let wait = async |name: &str, address| add(&g.storage, g.host, name, &from(address), Some(&lock)).await;
    let mut ids = Vec::new();
    for number in 0..storage::Accounts::WAITING_PER_NETWORK {
        ids.push(made(&wait(&format!("bot{number}"), "192.0.2.1").await));
        g.time.advance(HOUR);
    }
    let refused = wait("more", "192.0.2.2").await;
    assert_eq!(refused, Creation::TooMany(RegistrationLimit::Waiting));
    let juliet = made(&wait("juliet", "198.51.100.1").await);
    assert_eq!(accounts.take_newly_waiting().await.unwrap().len(), ids.len() + 1);
    assert_eq!(accounts.take_newly_waiting().await.unwrap(), []);

    assert!(accounts.approve(juliet, storage::time(77)).await.unwrap());
    assert!(
        !accounts.approve(juliet, storage::time(99)).await.unwrap(),
        "the account is already approved"
    );
    assert_eq!(accounts.get(juliet).await.unwrap().unwrap().lock, None);
    assert_eq!(
        accounts.origin(juliet).await.unwrap().unwrap().young_until,
        Some(storage::time(77))
    );
    accounts.set_lock(ids[0], Some(&Lock::default())).await.unwrap();
    assert!(
        !accounts.approve(ids[0], storage::time(0)).await.unwrap(),
        "the account is locked for a different reason"
    );

    accounts
        .forget_registrations(Cutoff::for_test(jiff::Timestamp::MAX))
        .await
        .unwrap();
    let old = accounts
        .waiting_since(Cutoff::for_test(storage::time(START + 2 * HOUR)))
        .await
        .unwrap();
    assert_eq!(old.iter().map(|it| it.account).collect::<Vec<_>>(), [ids[1]]);
    let waiting = RegistrationFilter {
        is_waiting: true,
        ..RegistrationFilter::default()
    };
    assert_eq!(accounts.registrations(&waiting, 99).await.unwrap().len(), ids.len() - 1);
    accounts.delete(ids[1]).await.unwrap();
    made(&wait("bot1", "198.51.100.2").await);
}

async fn the_name_of_a_deleted_account_cannot_be_registered(g: Fixture) {
    let accounts = g.storage.accounts();
    for name in ["romeo", "juliet", "nurse"] {
        accounts.delete(g.account(name).await).await.unwrap();
    }
    for name in ["romeo", "r\u{43e}meo"] {
        assert_eq!(register(&g, name, "192.0.2.1").await, Creation::Reserved, "{name}");
    }
    let again = g.account("juliet").await;
    let deleted = accounts.deleted(g.host, storage::time(0), "", 10).await.unwrap();
    assert_eq!(deleted, [("nurse".to_owned(), START), ("romeo".to_owned(), START)]);
    assert!(accounts.release_name(g.host, "romeo").await.unwrap());
    made(&register(&g, "romeo", "192.0.2.1").await);

    g.time.advance(HOUR);
    accounts.delete(again).await.unwrap();
    let later = NewRegistration {
        reserved_since: storage::time(START),
        ..from("192.0.2.1")
    };
    made(&add(&g.storage, g.host, "nurse", &later, None).await);
    assert_eq!(
        accounts
            .forget_deleted(Cutoff::for_test(storage::time(START + SECOND)))
            .await
            .unwrap(),
        1
    );
    assert_eq!(
        add(&g.storage, g.host, "juliet", &later, None).await,
        Creation::Reserved
    );
}

async fn a_young_account_pays_once_for_each_target(g: Fixture) {
    let accounts = g.storage.accounts();
    let count = async |quota, target, amount| {
        let used = YoungUse {
            quota,
            target,
            amount,
            max: 5,
            period: Duration::from_hours(1),
        };
        accounts.count_young_use(&used).await.unwrap()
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
    g.time.advance(HOUR);
    assert!(count("one", "c", 5).await);
    g.time.advance(24 * HOUR);
    assert_eq!(accounts.forget_young_uses().await.unwrap(), 3);
}
