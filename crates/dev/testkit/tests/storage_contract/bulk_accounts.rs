//! Bulk creation of accounts and their data in a single transaction.

use storage::{
    AccountId, BackendLink, CreateAccountOutcome, Credentials, InvitationPurpose, ListQuota, Lock, LookalikePolicy,
    NewAccount, NewAccountData, NewInvitation, RosterDelta, RosterItem, StorageError, VcardNames,
};

use crate::Fixture;
use crate::fixture::{SECOND, START, credentials};

on_every_database!(
    many_accounts_are_created_with_their_data,
    unavailable_names_are_skipped,
    oversized_account_fails_batch_and_is_rejected_individually,
);

const NO_DATA: NewAccountData<'_> = NewAccountData {
    contacts: &[],
    contacts_quota: QUOTA,
    blocked: &[],
    blocked_quota: QUOTA,
    vcard: None,
    names: None,
};
const QUOTA: ListQuota = ListQuota { items: 60, bytes: 2600 };

fn contact(jid: &str) -> RosterItem {
    RosterItem {
        jid: jid.to_owned(),
        groups: vec!["one".to_owned(), "two".to_owned()],
        listed: true,
        ..RosterItem::default()
    }
}

async fn many_accounts_are_created_with_their_data(fx: Fixture) {
    let keys = credentials(7);
    let lock = Lock {
        reason: Some("spam".to_owned()),
        until: None,
    };
    let older = RosterItem {
        name: "older".to_owned(),
        ..contact("c39@x")
    };
    let contacts: Vec<RosterItem> = (10..40).map(|number| contact(&format!("c{number}@x"))).collect();
    let mut with_duplicate = vec![older];
    with_duplicate.extend_from_slice(&contacts);
    let blocked = ["eve@x", "eve@x", "mallory@x"].map(str::to_owned);
    let names: VcardNames = ["Juliet", "Capulet", "", "", ""].map(str::to_owned);
    let data = NewAccountData {
        contacts: &with_duplicate,
        blocked: &blocked,
        vcard: Some(b"<vCard/>"),
        names: Some(&names),
        ..NO_DATA
    };
    let link = BackendLink {
        backend: Some("staff".to_owned()),
        data: "{}".to_owned(),
        deprovisioned_at: None,
        display_name: "Juliet".to_owned(),
    };
    let localparts: Vec<String> = (0..60).map(|number| format!("user{number}")).collect();
    let new = localparts.iter().map(|localpart| NewAccount {
        lock: Some(&lock),
        link: Some(&link),
        data: Some(&data),
        ..NewAccount::new(fx.host, localpart, &keys)
    });
    let new: Vec<NewAccount<'_>> = new.collect();
    let ids = fx.storage.accounts().add_many(&new).await.unwrap();

    assert_eq!(ids.len(), localparts.len());
    for (id, localpart) in ids.into_iter().zip(&localparts) {
        let id = id.unwrap();
        let login = fx
            .storage
            .accounts()
            .login_data(fx.host, localpart, false)
            .await
            .unwrap()
            .unwrap();
        assert_eq!((login.account, &login.link), (id, &link));
        assert_eq!((login.lock.as_ref(), &login.credentials), (Some(&lock), &keys));
        let (stored, version) = fx.storage.roster().load(id).await.unwrap();
        assert_eq!(stored, contacts);
        let since = fx.storage.roster().changes_since(id, version - 2).await.unwrap();
        let RosterDelta::Changes(last) = since else {
            panic!("expected incremental roster changes");
        };
        let versions: Vec<i64> = last.iter().map(|(at, _)| *at).collect();
        assert_eq!(versions, [version - 1, version]);
        assert_eq!(fx.storage.blocking().list(id).await.unwrap(), blocked[1..]);
        assert_eq!(fx.storage.vcards().get(id).await.unwrap().unwrap(), b"<vCard/>");
    }
    let query = storage::UserSearchQuery {
        names: ["jul", "", "", ""].map(str::to_owned),
        ..storage::UserSearchQuery::default()
    };
    let found = fx.storage.vcards().search(fx.host, &query, None, 100).await.unwrap();
    assert_eq!(found.len(), localparts.len());
}

async fn unavailable_names_are_skipped(fx: Fixture) {
    fx.account("modern").await;
    let invitation = NewInvitation {
        token_hash: [1; 32],
        host: fx.host,
        created_by: "the test".to_owned(),
        parent: storage::GrantParent::SERVER,
        purpose: InvitationPurpose::Account,
        localpart: Some("romeo".to_owned()),
        account: None,
        groups: Vec::new(),
        uses: 1,
        expires_at: storage::time(START + SECOND),
        vcard: None,
    };
    fx.storage.invitations().add(&invitation).await.unwrap();
    let no_keys = Credentials::default();
    // "paypa1" is confusable with "paypal", and "modem" with the existing account "modern".
    let names = ["paypal", "paypa1", "romeo", "modern", "juliet", "juliet", "modem"];
    for (lookalikes, expected) in [
        (LookalikePolicy::Rejected, ["paypal", "juliet"]),
        (LookalikePolicy::Allowed, ["paypa1", "modem"]),
    ] {
        let new = names.map(|name| NewAccount {
            lookalikes,
            ..NewAccount::new(fx.host, name, &no_keys)
        });
        let ids = fx.storage.accounts().add_many(&new).await.unwrap();
        let created = names.iter().zip(&ids).filter(|(_, id)| id.is_some());
        let created: Vec<&str> = created.map(|(name, _)| *name).collect();
        assert_eq!(created, expected, "{lookalikes:?}");
    }
    assert_eq!(fx.storage.accounts().count(fx.host).await.unwrap(), 5);
}

async fn oversized_account_fails_batch_and_is_rejected_individually(fx: Fixture) {
    let no_keys = Credentials::default();
    let accounts = fx.storage.accounts();
    let contacts: Vec<RosterItem> = (0..61).map(|number| contact(&format!("c{number}@x"))).collect();
    let long = ["x".repeat(2601)];
    for (data, limit) in [
        (
            NewAccountData {
                contacts: &contacts,
                ..NO_DATA
            },
            60,
        ),
        (
            NewAccountData {
                blocked: &long,
                ..NO_DATA
            },
            2600,
        ),
    ] {
        let bad = NewAccount {
            data: Some(&data),
            ..NewAccount::new(fx.host, "bad", &no_keys)
        };
        let good = NewAccount::new(fx.host, "good", &no_keys);
        assert_eq!(accounts.add_many(&[good, bad]).await.unwrap(), [None::<AccountId>; 2]);
        let rejected = accounts.add(&bad).await;
        assert!(
            matches!(rejected, Err(StorageError::TooLarge { limit: found, .. }) if found == limit),
            "{rejected:?}"
        );
        assert_eq!(accounts.count(fx.host).await.unwrap(), 0);
    }
    let good = NewAccount::new(fx.host, "good", &no_keys);
    assert!(matches!(
        accounts.add(&good).await.unwrap(),
        CreateAccountOutcome::Created(_)
    ));
}
