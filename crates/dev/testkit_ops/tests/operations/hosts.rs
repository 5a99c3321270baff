//! Deleting hosts.

use ops::{OpsError, Role, hosts::DeleteHost};
use storage::{RosterItem, Subscription};
use testkit_ops::grant;

use crate::{fixture, local};

#[tokio::test]
async fn contacts_are_notified_before_host_is_deleted() {
    let fixture = fixture().await;
    for address in ["a@one.example", "b@two.example"] {
        fixture.add(address).await;
    }
    fixture
        .call(&local(), grant("b@two.example", &Role::Owner))
        .await
        .unwrap();
    let rejected = fixture
        .call(
            &local(),
            DeleteHost {
                host: "two.example".to_owned(),
                confirm: Some("two.example".to_owned()),
            },
        )
        .await;
    assert!(matches!(rejected, Err(OpsError::LastOwnerHost(_))), "{rejected:?}");
    assert!(fixture.live.announced_deletions.lock().unwrap().is_empty());

    // Without a running server no notifications are sent, but contacts' subscriptions must still be removed.
    let storage = &fixture.storage;
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    let account = storage.accounts().find(host, "a").await.unwrap().unwrap();
    let friend = RosterItem {
        jid: "b@two.example".into(),
        subscription: Subscription::Both,
        listed: true,
        ..RosterItem::default()
    };
    storage.roster().upsert(account.id, friend, 10).await.unwrap();
    fixture
        .call(&local(), grant("a@one.example", &Role::Owner))
        .await
        .unwrap();
    let deleted = fixture
        .call(
            &local(),
            DeleteHost {
                host: "two.example".to_owned(),
                confirm: Some("two.example".to_owned()),
            },
        )
        .await
        .unwrap();
    assert_eq!(deleted.accounts, 1);
    assert_eq!(*fixture.live.announced_deletions.lock().unwrap(), ["two.example"]);
    let entry = storage.roster().get(account.id, "b@two.example").await.unwrap();
    assert_eq!(entry.unwrap().subscription, Subscription::None);
}
