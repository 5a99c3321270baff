//! Reading and compacting the change journal.

use std::collections::HashSet;

use storage::{Changed, JournalCursor, Lock};

use crate::Fixture;

on_every_database!(
    each_reader_gets_a_committed_change_once,
    compaction_deletes_only_expired_rows,
);

async fn each_reader_gets_a_committed_change_once(g: Fixture) {
    let juliet = g.account("juliet").await;
    let other = g.open_again(|_| {}).await;
    let journal = other.journal();
    let mut prompt = JournalCursor::default();
    let mut late = JournalCursor::default();
    let expected = HashSet::from([Changed::Access(juliet), Changed::Profile(juliet)]);
    for _ in 0..2 {
        g.storage
            .accounts()
            .set_lock(juliet, Some(&Lock::default()))
            .await
            .unwrap();
        g.storage
            .blocking()
            .add(juliet, &["tybalt.example"], 10_usize)
            .await
            .unwrap();
        assert_eq!(journal.read(&mut prompt).await.unwrap(), expected);

        journal.compact().await.unwrap();
        assert!(journal.read(&mut prompt).await.unwrap().is_empty());
        assert_eq!(journal.read(&mut late).await.unwrap(), expected);
    }
}

async fn compaction_deletes_only_expired_rows(g: Fixture) {
    let juliet = g.account("juliet").await;
    let journal = g.storage.journal();
    let mut cursor = JournalCursor::default();
    g.storage.accounts().set_lock(juliet, None).await.unwrap();
    g.database
        .execute("UPDATE change_journal SET seen_at = 1")
        .await
        .unwrap();
    g.storage
        .blocking()
        .add(juliet, &["tybalt.example"], 10_usize)
        .await
        .unwrap();

    journal.compact().await.unwrap();
    // Make all remaining rows visible to the reader.
    let unstamp = format!("UPDATE change_journal SET seen_at = {}", i64::MAX);
    g.database.execute(&unstamp).await.unwrap();
    assert_eq!(
        journal.read(&mut cursor).await.unwrap(),
        HashSet::from([Changed::Profile(juliet)])
    );
}
