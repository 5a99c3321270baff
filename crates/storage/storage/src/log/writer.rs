//! The message log writer, which drains the queue into group commits and retries while the database is unavailable.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{error, warn};

use super::batch::{BYTES_PER_COMMIT, Batch, PendingAppends, PendingEvents, ROWS_PER_COMMIT, event_bytes};
use super::executor::{BatchExecutor, Writes};
use super::fence::{Fences, Membership};
use super::queue::Queue;
use crate::StorageError;
use crate::db::Db;

/// Maximum number of immediate retries after transaction conflicts, before the database is treated as unavailable.
const MAX_CONFLICT_RETRIES: usize = 10;
/// Initial retry delay while the database is unavailable.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Writes batches until the queue is closed and empty.
pub(super) async fn run(db: Db, queue: Arc<Queue>) {
    let mut writer = Writer {
        executor: BatchExecutor::new(db.clone()),
        queue: Arc::clone(&queue),
    };
    let write_all = async {
        while let Some(batch) = queue.next_batch().await {
            writer.fence_and_write(batch).await;
        }
    };
    tokio::select! {
        biased;
        () = db.watch_epochs(|| queue.change_membership(Membership::repeat_fences)) => {}
        () = write_all => {}
    }

    // On SQLite, the connection is shared with all other writers and must stay open.
    if db.is_shared() {
        db.close().await;
    }
}

struct Writer {
    executor: BatchExecutor,
    queue: Arc<Queue>,
}

impl Writer {
    /// Writes a batch after fencing other nodes, so that its duplicate lookups are conclusive, but before fencing this
    /// node's former incarnations, whose last rows it may contain.
    async fn fence_and_write(&mut self, mut batch: Batch) {
        let mut own = Batch::default();
        own.fences.peers.clone_from(&batch.fences.own);
        if !batch.fences.is_empty() {
            let result = self.write_with_retry(&mut batch).await;
            if result.is_err() {
                self.finish(batch, &result);
                return;
            }
            batch.fences = Fences::default();
        }

        self.write(batch).await;
        if !own.is_empty() {
            // Fails only if the queue is closed.
            let _ = self.write_with_retry(&mut own).await;
        }
    }

    /// Writes a batch in as many commits as it needs, and reports all results.
    async fn write(&mut self, mut batch: Batch) {
        // Unarchived rows that are already acked need not be written, but their senders must still wait for any events.
        let skipped_rows = batch.take_skippable();
        if batch.pending_events.is_empty() {
            self.report(skipped_rows, &Ok(()));
        } else {
            self.release(&skipped_rows, &Ok(()));
            batch.pending_events.defer_callbacks(skipped_rows);
        }

        let mut events_written = 0;
        while let Some(count) = split_point(&batch.appends) {
            let appends = batch.appends.split_to(count);
            let event_count = appends.events_end() - std::mem::replace(&mut events_written, appends.events_end());
            let part = Batch {
                appends,
                pending_events: PendingEvents {
                    events: batch.pending_events.events.drain(..event_count).collect(),
                    callbacks: Vec::new(),
                },
                ..Batch::default()
            };
            self.commit_part(part, &mut batch).await;
        }

        // PostgreSQL re-sorts the acks for every row that another node changed concurrently, which is cheapest if they
        // are presorted.
        batch.updates.acks.sort_unstable_by_key(|(_, id)| *id);
        while let Some(part) = batch.split_off_acks() {
            self.commit_part(part, &mut batch).await;
        }
        if self.executor.has_other_writers()
            && let Some(messages) = batch.split_off_messages()
        {
            self.commit_part(messages, &mut batch).await;
        }

        if batch.has_only_flushes() {
            self.finish(batch, &Ok(()));
        } else {
            // `commit` has already reported the result.
            let _ = self.commit(batch).await;
        }
    }

    /// Commits one part of a batch. If the database is unavailable, immediately fails the flushes in `rest`.
    async fn commit_part(&mut self, part: Batch, rest: &mut Batch) {
        if let Err(error) = self.commit(part).await {
            for flush in rest.flushes.drain(..) {
                let _ = flush.send(Err(error.clone()));
            }
        }
    }

    /// Commits a batch, falling back to row-by-row writes if the database rejects it. Fails only if the database is
    /// unavailable and the queue is closed.
    async fn commit(&mut self, mut batch: Batch) -> Result<(), StorageError> {
        let mut result = self.write_with_retry(&mut batch).await;
        if matches!(result, Err(StorageError::Fenced)) {
            self.report(batch.appends.take_fenced(), &result);
            result = self.write_with_retry(&mut batch).await;
        }
        match result {
            Err(error) if !error.is_transient() => {
                self.commit_individually(batch, &error).await;
                Ok(())
            }
            result => {
                self.finish(batch, &result);
                result
            }
        }
    }

    /// Writes the rows of a rejected batch individually, so that only the offending rows fail.
    ///
    /// A row may already be stored if the connection was lost after an earlier commit; this counts as success.
    async fn commit_individually(&mut self, mut batch: Batch, error: &StorageError) {
        warn!(rows = batch.appends.rows().len(), %error, "database rejected a message batch; writing messages individually");
        let mut events = Batch {
            pending_events: std::mem::take(&mut batch.pending_events),
            ..Batch::default()
        };
        let result = self.write_with_retry(&mut events).await;
        if let Err(error) = &result {
            base::metrics::EVENTS_DROPPED.add(events.pending_events.events.len() as u64);
            error!(target: "events", %error, "database rejected events; dropping them");
        }
        self.finish(events, &result);

        while !batch.appends.is_empty() {
            let mut single_row = Batch {
                appends: batch.appends.split_to(1),
                ..Batch::default()
            };
            let result = self.write_with_retry(&mut single_row).await;
            self.finish(single_row, &result);
        }

        if let Err(error) = self.write_with_retry(&mut batch).await {
            error!(%error, "failed to write acks; the affected messages will be redelivered");
        }
        self.finish(batch, &Ok(()));
    }

    /// Writes a batch, retrying with exponential backoff while the database is unavailable and the queue is open.
    /// If the batch has fences, writes only those.
    async fn write_with_retry(&mut self, batch: &mut Batch) -> Result<(), StorageError> {
        let mut delay = INITIAL_BACKOFF;
        let mut conflicts = 0;
        let mut has_outlasted_outage = false;
        loop {
            let started = Instant::now();
            self.queue.start_attempt();
            let result = if batch.fences.is_empty() {
                let writes = Writes {
                    messages: batch.appends.rows(),
                    conditions: batch.appends.conditions(),
                    events: &batch.pending_events.events,
                    updates: &batch.updates,
                };
                self.executor.write(writes).await
            } else {
                self.executor.fence(&batch.fences).await
            };
            let Err(error @ StorageError::Unavailable(_)) = &result else {
                self.queue.record_attempt(None);
                base::metrics::LOG_COMMIT_TIME.record(started.elapsed());
                return result;
            };
            if error.is_transaction_conflict() && conflicts < MAX_CONFLICT_RETRIES {
                conflicts += 1;
                base::metrics::LOG_COLLISIONS.increment();
                continue;
            }
            // An attempt that began before the database recovered is no reason to fail the flushes. This never
            // applies twice in a row, so that a flapping connection is still reported.
            has_outlasted_outage = !has_outlasted_outage && self.queue.has_recovered_since(started);
            if has_outlasted_outage {
                continue;
            }
            warn!(%error, "the database is unavailable; keeping messages in memory and retrying");
            self.queue.record_attempt(Some(error));
            for flush in batch.flushes.drain(..) {
                let _ = flush.send(Err(error.clone()));
            }
            if self.queue.is_closed() {
                return result;
            }
            self.queue.back_off(delay).await;
            delay = (delay * 2).min(MAX_BACKOFF);
        }
    }

    /// Releases a batch's queue capacity and reports the result to all waiting callers.
    fn finish(&self, batch: Batch, result: &Result<(), StorageError>) {
        let PendingEvents { events, callbacks } = batch.pending_events;
        self.queue.release(&[], event_bytes(&events));
        self.report(batch.appends, result);
        for callback in callbacks {
            callback(result.clone());
        }
        for flush in batch.flushes {
            let _ = flush.send(result.clone());
        }
    }

    fn report(&self, appends: PendingAppends, result: &Result<(), StorageError>) {
        self.release(&appends, result);
        appends.report(result);
    }

    fn release(&self, appends: &PendingAppends, result: &Result<(), StorageError>) {
        if appends.is_empty() {
            return;
        }
        let outcome = if result.is_ok() { "written" } else { "failed" };
        base::metrics::LOG_ROWS.with(outcome).add(appends.rows().len() as u64);
        self.queue.release(appends.rows(), appends.bytes());
    }
}

/// Returns how many rows fit in the first commit, or `None` if they all do. A commit has at most one writer.
fn split_point(appends: &PendingAppends) -> Option<usize> {
    let mut bytes = 0;
    let mut first_writer = None;
    for (index, (row, conditional)) in appends.rows().iter().zip(appends.conditions()).enumerate() {
        bytes += row.bytes();
        let writer = conditional.as_ref().and_then(|conditional| conditional.writer);
        first_writer = first_writer.or(writer);
        let has_other_writer = writer.is_some() && writer != first_writer;
        if index > 0 && (index >= ROWS_PER_COMMIT || bytes > BYTES_PER_COMMIT || has_other_writer) {
            return Some(index);
        }
    }
    None
}
