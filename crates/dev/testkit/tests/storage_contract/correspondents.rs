//! Correspondents: the JIDs that each user has sent messages to.

use storage::{AccountId, Correspondent, Correspondents};

use crate::Fixture;

on_every_database!(
    most_recent_correspondents_are_kept_per_account,
    deleted_account_or_oversized_jid_does_not_fail_batch,
);

async fn add(fx: &Fixture, rows: impl IntoIterator<Item = (AccountId, String)>) {
    let new = |(account, jid)| Correspondent {
        account,
        jid,
        id: fx.storage.log().next_id(),
    };
    let rows: Vec<_> = rows.into_iter().map(new).collect();
    fx.storage.correspondents().add(&rows).await.unwrap();
}

async fn most_recent_correspondents_are_kept_per_account(fx: Fixture) {
    const MAX: usize = Correspondents::MAX_PER_ACCOUNT;
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    let jid = |number: usize| format!("n{number}@example.org");
    add(&fx, (0..MAX).map(|number| (juliet, jid(number)))).await;
    add(&fx, [(juliet, jid(0)), (romeo, jid(1)), (juliet, jid(MAX))]).await;
    let expected: Vec<String> = (2..MAX).chain([0, MAX]).map(jid).collect();
    assert_eq!(fx.storage.correspondents().list(juliet).await.unwrap(), expected);
    assert_eq!(fx.storage.correspondents().list(romeo).await.unwrap(), [jid(1)]);
}

async fn deleted_account_or_oversized_jid_does_not_fail_batch(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let missing = AccountId::new(juliet.get() + 1000);
    let longest = "x".repeat(Correspondents::JID_MAX_BYTES);
    let rows = [(missing, "a"), (juliet, &format!("{longest}x")), (juliet, &longest)];
    add(&fx, rows.map(|(account, jid)| (account, jid.to_owned()))).await;
    assert_eq!(fx.storage.correspondents().list(juliet).await.unwrap(), [longest]);
}
