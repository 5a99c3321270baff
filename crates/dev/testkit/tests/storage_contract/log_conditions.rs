//! Conditional writes to the message log: deduplication and fencing.

use std::time::Duration;

use storage::{
    AccountId, ListedMember, Log, Provenance, StorageError, StoredMessage, Takeover, TakeoverReason, WriteConditions,
};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::Fixture;

on_every_database!(
    duplicates_are_stored_once,
    discarded_message_is_still_deduplicated,
    tombstones_expire_and_are_deleted_with_account,
    fenced_member_cannot_write,
    new_group_fences_only_earlier_groups,
    rejoining_preserves_queued_rows,
);

/// SQLite has no failovers.
mod failover {
    use super::fence_lost_in_failover_is_repeated;

    on_every_database!(@module postgres, Postgres, #[ignore = "needs a database server"] fence_lost_in_failover_is_repeated);
    on_every_database!(@module mysql, Mysql, #[ignore = "needs a database server"] fence_lost_in_failover_is_repeated);
}

type Outcome = oneshot::Receiver<Result<(), StorageError>>;

fn append(log: &Log, row: StoredMessage, conditions: WriteConditions) -> Outcome {
    let (sender, receiver) = oneshot::channel();
    log.append_conditional(row, Vec::new(), conditions, move |result| drop(sender.send(result)))
        .unwrap();
    receiver
}

fn append_as(fx: &Fixture, log: &Log, account: AccountId, writer: u64) -> Outcome {
    let row = fx.message(account, "hi");
    let conditions = WriteConditions {
        provenance: Provenance::new(row.id),
        writer: Some(writer),
        unless_duplicate: false,
    };
    append(log, row, conditions)
}

async fn assert_fenced(outcome: Outcome) {
    let result = outcome.await.unwrap();
    assert!(matches!(result, Err(StorageError::Fenced)), "{result:?}");
}

async fn start_group(fx: &Fixture, new_group: u128) {
    let cluster = fx.storage.cluster();
    let takeover = Takeover {
        me: ListedMember { id: 1, server: 1 },
        new_group,
        lease_millis: 1000,
        reason: TakeoverReason::Released,
    };
    let seen = cluster.read().await.unwrap();
    let group = cluster.take_over(&seen, &takeover).await.unwrap().unwrap();
    assert!(cluster.release(group, 1).await.unwrap());
}

async fn duplicates_are_stored_once(fx: Fixture) {
    let log = fx.storage.log();
    for (name, is_archived, is_committed) in [
        ("a", false, false),
        ("b", false, true),
        ("c", true, false),
        ("d", true, true),
    ] {
        let account = fx.account(name).await;
        let sent = |stream, may_be_resend| Provenance {
            receipt: log.next_id(),
            stream,
            fingerprint: u64::MAX,
            may_be_resend,
        };
        let original = sent(1, false);
        let mut expected = Vec::new();
        for (provenance, is_new) in [
            (original, true),
            (original, false),
            (sent(2, true), false),
            (sent(3, false), true),
        ] {
            let row = StoredMessage {
                is_archived,
                ..fx.message(account, "hi")
            };
            if is_new {
                expected.push(row.clone());
            }
            let outcome = append(
                log,
                row,
                WriteConditions {
                    provenance,
                    writer: None,
                    unless_duplicate: true,
                },
            );
            if is_committed {
                outcome.await.unwrap().unwrap();
            }
        }
        assert_eq!(fx.undelivered(account).await, expected);
        assert!(!log.has_queued(account.into()));
        let found = log.find_duplicates(account.into(), &[original, sent(4, false)]).await;
        assert_eq!(found.unwrap(), [Some(expected[0].id), None]);
    }
}

/// Stores an archived message, and discards it as a block does.
async fn store_and_discard(fx: &Fixture, account: AccountId) -> (StoredMessage, WriteConditions) {
    let row = StoredMessage {
        is_archived: true,
        ..fx.message(account, "hi")
    };
    let conditions = WriteConditions {
        provenance: Provenance::new(row.id),
        writer: None,
        unless_duplicate: false,
    };
    let outcome = append(fx.storage.log(), row.clone(), conditions);
    for expected in [1, 0] {
        let deleted = fx.storage.pending_deliveries().delete_messages(&[row.id]).await;
        assert_eq!(deleted.unwrap(), expected);
    }
    outcome.await.unwrap().unwrap();
    (row, conditions)
}

async fn discarded_message_is_still_deduplicated(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let (row, conditions) = store_and_discard(&fx, juliet).await;
    log.acknowledge(juliet, [row.id]);
    log.flush().await.unwrap();

    let found = log.find_duplicates(juliet.into(), &[conditions.provenance]).await;
    assert_eq!(found.unwrap(), [Some(row.id)]);

    // The writer repeats a commit whose outcome is unknown, and the origin resubmits the message.
    append(log, row.clone(), conditions).await.unwrap().unwrap();
    let resubmitted = WriteConditions {
        unless_duplicate: true,
        ..conditions
    };
    append(log, fx.message(juliet, "hi"), resubmitted)
        .await
        .unwrap()
        .unwrap();

    assert_eq!(log.usage(juliet.into()).await.unwrap().rows, 0);
    assert_eq!(log.get(juliet.into(), row.id).await.unwrap(), None);
    assert!(log.archive_ends(juliet.into()).await.unwrap().is_none());
    assert!(log.is_catch_up_anchor(juliet.into(), row.id).await.unwrap());
}

async fn tombstones_expire_and_are_deleted_with_account(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let rosaline = fx.account("rosaline").await;
    let log = fx.storage.log();
    store_and_discard(&fx, juliet).await;
    store_and_discard(&fx, rosaline).await;

    fx.storage.accounts().delete(rosaline).await.unwrap();
    log.flush().await.unwrap();
    assert_eq!(log.delete_expired().await.unwrap(), 0);

    fx.time.advance_by(storage::days(2));
    assert_eq!(log.delete_expired().await.unwrap(), 1);
}

async fn fenced_member_cannot_write(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    start_group(&fx, 7).await;
    let log = fx.storage.log();
    log.join(7, 1);
    let peer = fx.open_again(|_| {}).await;
    for (node, has_written) in [(2, true), (3, false)] {
        peer.log().join(7, node);
        if has_written {
            append_as(&fx, peer.log(), juliet, node).await.unwrap().unwrap();
        }
        log.fence(node);
        log.flush_owner(juliet.into()).await.unwrap();
        let unconditional = peer.log().append(fx.message(juliet, "kept")).unwrap();
        assert_fenced(append_as(&fx, peer.log(), juliet, node)).await;
        unconditional.await.unwrap();
    }
    assert_eq!(fx.undelivered(juliet).await.len(), 3);
}

async fn fence_lost_in_failover_is_repeated(fx: Fixture) {
    start_group(&fx, 6).await;
    let former_member = fx.open_again(|_| {}).await;
    former_member.log().join(6, 3);
    former_member.log().check_writer(3).await.unwrap();

    start_group(&fx, 7).await;
    let log = fx.storage.log();
    log.join(7, 1);
    log.fence(2);
    log.flush().await.unwrap();

    // The promoted standby is another instance, and never received the fences.
    let lose_fences = "UPDATE log_writers SET fenced_at = NULL";
    fx.database.execute(lose_fences).await.unwrap();
    let promote = "UPDATE database_epoch SET instance = 'former primary'";
    fx.database.execute(promote).await.unwrap();
    let peer = fx.open_again(|_| {}).await;
    peer.log().join(7, 2);
    peer.log().check_writer(2).await.unwrap();

    // Concurrent queries make the node open a connection, as a failover would.
    let fenced = async {
        while !matches!(peer.log().check_writer(2).await, Err(StorageError::Fenced)) {
            futures_util::future::join_all((0..20).map(|_| fx.storage.check())).await;
            sleep(Duration::from_millis(10)).await;
        }
    };
    let result = timeout(Duration::from_secs(30), fenced).await;
    result.expect("the fence should be repeated");
    log.flush().await.unwrap();
    let juliet = fx.account("juliet").await;
    assert_fenced(append_as(&fx, former_member.log(), juliet, 3)).await;
}

async fn new_group_fences_only_earlier_groups(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    start_group(&fx, 7).await;
    let old = fx.open_again(|_| {}).await;
    old.log().join(7, 1);
    append_as(&fx, old.log(), juliet, 1).await.unwrap().unwrap();

    // A restored database can reissue a node ID.
    start_group(&fx, 8).await;
    let log = fx.storage.log();
    log.join(8, 1);
    append_as(&fx, log, juliet, 1).await.unwrap().unwrap();
    assert_fenced(append_as(&fx, old.log(), juliet, 1)).await;

    old.log().join(7, 2);
    assert_fenced(append_as(&fx, old.log(), juliet, 2)).await;
    append_as(&fx, log, juliet, 1).await.unwrap().unwrap();
}

async fn rejoining_preserves_queued_rows(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    start_group(&fx, 7).await;
    let log = fx.storage.log();
    log.join(7, 1);
    let queued = append_as(&fx, log, juliet, 1);
    log.join(7, 2);
    let late = append_as(&fx, log, juliet, 1);
    append_as(&fx, log, juliet, 2).await.unwrap().unwrap();
    queued.await.unwrap().unwrap();
    assert_fenced(late).await;
    log.leave();
    assert_eq!(log.writer(), None);
}
