//! Cleanup of other users' rosters after an account or host is deleted.

use storage::{AccountId, Credentials, RosterItem, Subscription};

use crate::Fixture;

on_every_database!(
    a_deleted_account_leaves_no_subscriptions_in_other_rosters,
    a_deleted_host_leaves_no_subscriptions_in_other_rosters,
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
async fn contacts(g: &Fixture) -> [AccountId; 2] {
    let host = g.storage.hosts().add("montague.example").await.unwrap();
    let accounts = g.storage.accounts();
    accounts.create(host, "romeo", &Credentials::default()).await.unwrap();
    let (juliet, nurse) = (g.account("juliet").await, g.account("nurse").await);
    let roster = g.storage.roster();
    let own = [
        friend(ROMEO),
        friend("romeo@montague.example.org"),
        friend("nurse@capulet.example"),
    ];
    for item in own {
        roster.upsert(juliet, item, 10).await.unwrap();
    }
    roster.upsert(nurse, stranger(ROMEO), 10).await.unwrap();
    [juliet, nurse]
}

async fn expect_ended(g: &Fixture, [juliet, nurse]: [AccountId; 2]) {
    let roster = g.storage.roster();
    let (own, version) = roster.load(juliet).await.unwrap();
    let expected = [
        friend("nurse@capulet.example"),
        item(ROMEO),
        friend("romeo@montague.example.org"),
    ];
    assert_eq!(own, expected);
    assert!(roster.load(nurse).await.unwrap().0.is_empty());
    let owners = roster.owners_of_contact(ROMEO, None, AccountId::new(0)).await.unwrap();
    assert!(owners.is_empty(), "{owners:?}");
    // The change bumps the roster version, so clients will pick it up.
    let since = roster.since(juliet, version - 1).await.unwrap();
    assert!(matches!(since, storage::RosterSince::Changes(changes) if changes.len() == 1));
}

async fn a_deleted_account_leaves_no_subscriptions_in_other_rosters(g: Fixture) {
    let owners = contacts(&g).await;
    let [juliet, nurse] = owners;
    let named = ["juliet", "nurse"].map(|name| format!("{name}@capulet.example"));
    let found = g
        .storage
        .roster()
        .owners_of_contact(ROMEO, None, AccountId::new(0))
        .await;
    assert_eq!(found.unwrap(), [(juliet, named[0].clone()), (nurse, named[1].clone())]);
    let found = g.storage.roster().owners_of_contact(ROMEO, Some(g.host), juliet).await;
    assert!(found.unwrap().is_empty(), "accounts on the excluded host should be skipped");
    g.storage.roster().end_contact(ROMEO, None).await.unwrap();
    expect_ended(&g, owners).await;
}

async fn a_deleted_host_leaves_no_subscriptions_in_other_rosters(g: Fixture) {
    let owners = contacts(&g).await;
    g.storage.hosts().delete("montague.example").await.unwrap();
    expect_ended(&g, owners).await;
}
