//! Delivery trace storage, retention and erasure.

use storage::{Credentials, Cutoff, LogId, TraceBlock, TraceNote, TraceNoteKind, trace_hash};

use crate::{Fixture, fixture::START};

on_every_database!(
    blocks_are_evicted_by_age_and_per_part_quota,
    updating_note_keeps_start_and_extends_end,
    deleted_accounts_and_hosts_are_marked_for_erasure,
);

async fn block_times(fx: &Fixture, bucket: i64) -> Vec<i64> {
    let blocks = fx.storage.traces().blocks(bucket, LogId::from_raw(0)).await.unwrap();
    blocks
        .iter()
        .map(|block| block.id.timestamp().as_microsecond() - START)
        .collect()
}

async fn blocks_are_evicted_by_age_and_per_part_quota(fx: Fixture) {
    let traces = fx.storage.traces();
    let block = |at: i64| TraceBlock {
        id: LogId::first_at(storage::time(START + at)),
        partition: at % 2,
        bucket: 7,
        steps: vec![0xff; 100_000],
    };
    let blocks: Vec<_> = (0..8).map(block).collect();
    for _ in 0..2 {
        traces.add(&blocks, &[]).await.unwrap();
    }
    assert_eq!(traces.blocks(7, blocks[5].id).await.unwrap(), blocks[6..]);
    assert!(block_times(&fx, 6).await.is_empty());

    traces
        .trim(0, Cutoff::for_test(storage::time(START + 3)), i64::MAX)
        .await
        .unwrap();
    assert_eq!(block_times(&fx, 7).await, [1, 3, 4, 5, 6, 7]);
    assert_eq!(
        traces.notes(TraceNoteKind::Evicted, storage::time(0)).await.unwrap(),
        []
    );

    let steps = vec![1];
    traces.replace(&TraceBlock { steps, ..block(7) }).await.unwrap();
    traces
        .trim(1, Cutoff::for_test(storage::time(START)), 150_000)
        .await
        .unwrap();
    assert_eq!(block_times(&fx, 7).await, [4, 5, 6, 7]);
    let evicted = traces.notes(TraceNoteKind::Evicted, storage::time(0)).await.unwrap();
    assert_eq!((evicted[0].subject, evicted[0].last_at), (1, storage::time(START + 3)));
}

async fn updating_note_keeps_start_and_extends_end(fx: Fixture) {
    let traces = fx.storage.traces();
    let kind = TraceNoteKind::Run;
    let note = |subject, first_at, last_at| TraceNote {
        kind,
        subject,
        first_at: storage::time(first_at),
        last_at: storage::time(last_at),
    };
    let notes = [note(-1, 10, 20), note(2, 5, 15), note(-1, 25, 30)];
    traces.add(&[], &notes).await.unwrap();
    assert_eq!(
        traces.notes(kind, storage::time(15)).await.unwrap(),
        [note(2, 5, 15), note(-1, 10, 30)]
    );
    traces
        .delete_notes(kind, Cutoff::for_test(storage::time(30)))
        .await
        .unwrap();
    assert_eq!(traces.notes(kind, storage::time(0)).await.unwrap(), [note(-1, 10, 30)]);
}

async fn deleted_accounts_and_hosts_are_marked_for_erasure(fx: Fixture) {
    let accounts = fx.storage.accounts();
    let hosts = fx.storage.hosts();
    accounts.delete(fx.account("juliet").await).await.unwrap();
    let montague = hosts.add("montague.example").await.unwrap();
    accounts
        .create(montague, "romeo", &Credentials::default())
        .await
        .unwrap();
    hosts.delete("montague.example").await.unwrap();

    let notes = fx
        .storage
        .traces()
        .notes(TraceNoteKind::Erased, storage::time(START))
        .await
        .unwrap();
    let mut expected = ["juliet@capulet.example", "romeo@montague.example"].map(trace_hash);
    expected.sort_unstable();
    assert_eq!(notes.iter().map(|note| note.subject).collect::<Vec<_>>(), expected);
}
