//! Correspondents: the JIDs that each user has sent messages to.

use storage::{AccountId, Correspondent, Correspondents};

use crate::Fixture;

on_every_database!(
    the_newest_correspondents_of_each_account_stay,
    a_deleted_account_or_a_long_address_does_not_fail_the_others,
);

async fn add(g: &Fixture, rows: impl IntoIterator<Item = (AccountId, String)>) {
    let new = |(account, jid)| Correspondent {
        account,
        jid,
        id: g.storage.log().next_id(),
    };
    let rows: Vec<_> = rows.into_iter().map(new).collect();
    g.storage.correspondents().add(&rows).await.unwrap();
}

async fn the_newest_correspondents_of_each_account_stay(g: Fixture) {
    const MAX: usize = Correspondents::MAX_PER_ACCOUNT;
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    let jid = |number: usize| format!("n{number}@example.org");
    add(&g, (0..MAX).map(|number| (juliet, jid(number)))).await;
    add(&g, [(juliet, jid(0)), (romeo, jid(1)), (juliet, jid(MAX))]).await;
    let expected: Vec<String> = (2..MAX).chain([0, MAX]).map(jid).collect();
    assert_eq!(g.storage.correspondents().list(juliet).await.unwrap(), expected);
    assert_eq!(g.storage.correspondents().list(romeo).await.unwrap(), [jid(1)]);
}

async fn a_deleted_account_or_a_long_address_does_not_fail_the_others(g: Fixture) {
    let juliet = g.account("juliet").await;
    let gone = AccountId::new(juliet.get() + 1000);
    let longest = "x".repeat(Correspondents::JID_MAX_BYTES);
    let rows = [(gone, "a"), (juliet, &format!("{longest}x")), (juliet, &longest)];
    add(&g, rows.map(|(account, jid)| (account, jid.to_owned()))).await;
    assert_eq!(g.storage.correspondents().list(juliet).await.unwrap(), [longest]);
}
