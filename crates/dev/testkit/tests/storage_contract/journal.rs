//! Reading and compacting the change journal.

use std::collections::HashSet;

use storage::{Invalidation, JournalCursor, Lock};

use crate::Fixture;

on_every_database!(
    each_reader_sees_committed_change_once,
    compaction_deletes_only_expired_rows,
);

async fn each_reader_sees_committed_change_once(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let other = fx.open_again(|_| {}).await;
    let journal = other.journal();
    let mut eager = JournalCursor::default();
    let mut lagging = JournalCursor::default();
    let expected = HashSet::from([Invalidation::Access(juliet), Invalidation::Profile(juliet)]);
    for _ in 0..2 {
        fx.storage
            .accounts()
            .set_lock(juliet, Some(&Lock::default()))
            .await
            .unwrap();
        fx.storage
            .blocking()
            .add(juliet, &["tybalt.example"], 10_usize)
            .await
            .unwrap();
        assert_eq!(journal.read(&mut eager).await.unwrap(), expected);

        journal.compact().await.unwrap();
        assert!(journal.read(&mut eager).await.unwrap().is_empty());
        assert_eq!(journal.read(&mut lagging).await.unwrap(), expected);
    }
}

async fn compaction_deletes_only_expired_rows(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let journal = fx.storage.journal();
    let mut cursor = JournalCursor::default();
    fx.storage.accounts().set_lock(juliet, None).await.unwrap();
    fx.database
        .execute("UPDATE change_journal SET seen_at = 1")
        .await
        .unwrap();
    fx.storage
        .blocking()
        .add(juliet, &["tybalt.example"], 10_usize)
        .await
        .unwrap();

    journal.compact().await.unwrap();
    // Make all remaining rows visible to the reader.
    let unstamp = format!("UPDATE change_journal SET seen_at = {}", i64::MAX);
    fx.database.execute(&unstamp).await.unwrap();
    assert_eq!(
        journal.read(&mut cursor).await.unwrap(),
        HashSet::from([Invalidation::Profile(juliet)])
    );
}
