//! Cleanup of other users' rosters after an account or host is deleted.

use storage::{AccountId, Credentials, RosterItem, Subscription};

use crate::Fixture;

on_every_database!(
    deleted_account_leaves_no_subscriptions_in_other_rosters,
    deleted_host_leaves_no_subscriptions_in_other_rosters,
);

const ROMEO: &str = "romeo@montague.example";

fn item(jid: &str) -> RosterItem {
    RosterItem {
        jid: jid.to_owned(),
        name: "Friend".to_owned(),
        listed: true,
        ..RosterItem::default()
    }
}

/// Builds a roster item with all the subscription state that a new account of the same name must not inherit.
fn friend(jid: &str) -> RosterItem {
    RosterItem {
        subscription: Subscription::From,
        ask: true,
        approved: true,
        ..item(jid)
    }
}

fn stranger(jid: &str) -> RosterItem {
    RosterItem {
        jid: jid.to_owned(),
        pending_in: Some(b"<presence type='subscribe'/>".to_vec()),
        ..RosterItem::default()
    }
}

/// Creates two accounts whose rosters refer to Romeo, who is on another host.
async fn create_contacts(fx: &Fixture) -> [AccountId; 2] {
    let host = fx.storage.hosts().add("montague.example").await.unwrap();
    let accounts = fx.storage.accounts();
    accounts.create(host, "romeo", &Credentials::default()).await.unwrap();
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let roster = fx.storage.roster();
    let items = [
        friend(ROMEO),
        friend("romeo@montague.example.org"),
        friend("nurse@capulet.example"),
    ];
    for item in items {
        roster.upsert(juliet, item, 10).await.unwrap();
    }
    roster.upsert(nurse, stranger(ROMEO), 10).await.unwrap();
    [juliet, nurse]
}

async fn assert_subscriptions_removed(fx: &Fixture, [juliet, nurse]: [AccountId; 2]) {
    let roster = fx.storage.roster();
    let (items, version) = roster.load(juliet).await.unwrap();
    let expected = [
        friend("nurse@capulet.example"),
        item(ROMEO),
        friend("romeo@montague.example.org"),
    ];
    assert_eq!(items, expected);
    assert!(roster.load(nurse).await.unwrap().0.is_empty());
    let owners = roster
        .accounts_with_contact(ROMEO, None, AccountId::new(0))
        .await
        .unwrap();
    assert!(owners.is_empty(), "{owners:?}");
    // The change bumps the roster version, so clients will pick it up.
    let since = roster.changes_since(juliet, version - 1).await.unwrap();
    assert!(matches!(since, storage::RosterDelta::Changes(changes) if changes.len() == 1));
}

async fn deleted_account_leaves_no_subscriptions_in_other_rosters(fx: Fixture) {
    let owners = create_contacts(&fx).await;
    let [juliet, nurse] = owners;
    let jids = ["juliet", "nurse"].map(|name| format!("{name}@capulet.example"));
    let found = fx
        .storage
        .roster()
        .accounts_with_contact(ROMEO, None, AccountId::new(0))
        .await;
    assert_eq!(found.unwrap(), [(juliet, jids[0].clone()), (nurse, jids[1].clone())]);
    let found = fx
        .storage
        .roster()
        .accounts_with_contact(ROMEO, Some(fx.host), juliet)
        .await;
    assert!(
        found.unwrap().is_empty(),
        "accounts on the excluded host should be skipped"
    );
    fx.storage.roster().cancel_subscriptions(ROMEO, None).await.unwrap();
    assert_subscriptions_removed(&fx, owners).await;
}

async fn deleted_host_leaves_no_subscriptions_in_other_rosters(fx: Fixture) {
    let owners = create_contacts(&fx).await;
    fx.storage.hosts().delete("montague.example").await.unwrap();
    assert_subscriptions_removed(&fx, owners).await;
}
