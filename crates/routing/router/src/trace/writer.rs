//! Writes this node's delivery trace *steps* (the events in each message's delivery) to the database in blocks, and
//! prunes expired steps and those of deleted accounts.
//!
//! The writer also stores *notes*, which let searches detect gaps. A note describes either a period in which steps were
//! dropped, or a *run*, during which this node was tracing continuously.

use std::{collections::HashMap, time::Duration};

use jiff::Timestamp;
use storage::{Cutoff, LogId, StorageError, TraceBlock, TraceNote, TraceNoteKind};
use tokio::time::timeout;

use super::{
    TraceSettings,
    buffers::{HOUR, MIXED_BUCKET, Partition},
    step::{self, EncodedStep},
};
use crate::Tracer;

/// Maximum interval between writes. A crash loses the steps recorded since the last write.
const WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which an idle node records that it is still running.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Time allowed for all nodes to write a deleted account's final steps.
const ERASURE_GRACE: Duration = Duration::from_secs(5 * 60);

/// The state of this node's trace writer.
#[derive(Default)]
pub(crate) struct Writer {
    /// The latest note for the current run, or `None` while tracing is disabled.
    run: Option<TraceNote>,
    /// Steps and notes that have yet to be written successfully. Newer ones stay in the buffers until then.
    blocks: Vec<TraceBlock>,
    notes: Vec<TraceNote>,
}

/// The deletion times of accounts, keyed by JID hash.
pub(super) struct ErasedAccounts(HashMap<i64, Timestamp>);

impl Tracer {
    /// Replaces the trace settings, effective from the next stanza.
    pub fn set_settings(&self, settings: TraceSettings) {
        self.buffers.set_settings(settings, self.storage.now());
    }

    /// Writes steps to the database periodically. Never returns, so drop the future and call [`Self::finish_tracing`].
    pub async fn write_traces(&self) {
        let mut has_failed = false;
        loop {
            let result = self.write_steps(false).await;
            if let (Err(error), false) = (&result, has_failed) {
                tracing::warn!(target: "router", %error, "failed to write delivery traces; retrying every 5 s");
            }
            has_failed = result.is_err();
            let _ = timeout(WRITE_INTERVAL, self.buffers.half_full.notified()).await;
        }
    }

    /// Writes the remaining steps and marks the run as cleanly ended.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn finish_tracing(&self) -> Result<(), StorageError> {
        self.write_steps(true).await.map(|_| ())
    }

    /// Deletes steps that have expired, exceed the storage limit or belong to deleted accounts. One node must call this
    /// every few minutes.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn trim_traces(&self) -> Result<(), StorageError> {
        use TraceNoteKind::{Evicted, Overflow, QuotaExhausted, Run, RunEnded};
        let traces = self.storage.traces();
        let settings = self.buffers.settings();
        let now = self.storage.now();
        let before = match settings.retention_days {
            0 => Cutoff::EVERYTHING,
            days => self.storage.cutoff_days(days),
        };
        for partition in Partition::ALL {
            traces
                .trim(partition as i64, before, partition.max_bytes(settings))
                .await?;
        }
        for kind in [Run, RunEnded, Overflow, QuotaExhausted, Evicted] {
            traces.delete_notes(kind, before).await?;
        }

        // Erasure scans every block, so run it at most once an hour.
        let erased = self.erased_accounts().await?;
        if erased.0.values().any(|at| *at < now - HOUR) {
            let grace_cutoff = self.storage.clock().cutoff(ERASURE_GRACE);
            self.remove_steps(&erased).await?;
            traces.delete_notes(TraceNoteKind::Erased, grace_cutoff).await?;
        }
        Ok(())
    }

    /// Returns the start of the retention period.
    pub(super) fn retention_start(&self) -> Timestamp {
        match self.buffers.settings().retention_days {
            0 => Timestamp::MAX,
            days => storage::earlier(self.storage.now(), storage::days(days)),
        }
    }

    /// Writes all buffered steps, and ends the current run if `is_last` is set. Returns the run's ID if it is still in
    /// progress.
    pub(super) async fn write_steps(&self, is_last: bool) -> Result<Option<i64>, StorageError> {
        let buffers = &self.buffers;
        let storage = &self.storage;
        buffers.advance_to(storage.now());
        let mut writer = self.writer.lock().await;
        self.write_pending(&mut writer).await?;

        let drained = buffers.take();
        let is_enabled = buffers.is_enabled();
        let now = storage.now();
        if is_enabled {
            let block = |(partition, bucket, steps): (Partition, _, _)| TraceBlock {
                id: storage.log().next_id(),
                partition: partition as i64,
                bucket,
                steps,
            };
            writer.blocks = drained.blocks.into_iter().map(block).collect();
            writer.notes = drained.notes;
        }

        // Tracing may have been disabled and re-enabled since the last write.
        if let Some(run) = writer.run.filter(|run| run.first_at != buffers.enabled_since()) {
            writer.end_run(run.last_at);
        }
        if is_enabled {
            writer.continue_run(buffers.enabled_since(), now);
        }
        if is_last || !is_enabled {
            writer.end_run(now);
        }
        self.write_pending(&mut writer).await?;
        Ok(writer.run.map(|run| run.subject))
    }

    async fn write_pending(&self, writer: &mut Writer) -> Result<(), StorageError> {
        if !writer.blocks.is_empty() || !writer.notes.is_empty() {
            self.storage.traces().add(&writer.blocks, &writer.notes).await?;
            (writer.blocks, writer.notes) = Default::default();
        }
        Ok(())
    }

    /// Returns the deleted accounts whose steps are still in the database.
    pub(super) async fn erased_accounts(&self) -> Result<ErasedAccounts, StorageError> {
        let notes = self
            .storage
            .traces()
            .notes(TraceNoteKind::Erased, Timestamp::UNIX_EPOCH)
            .await?;
        Ok(ErasedAccounts(
            notes.iter().map(|note| (note.subject, note.last_at)).collect(),
        ))
    }

    async fn remove_steps(&self, erased: &ErasedAccounts) -> Result<(), StorageError> {
        let traces = self.storage.traces();
        for bucket in 0..=MIXED_BUCKET {
            let mut after = LogId::from_raw(0);
            loop {
                let blocks = traces.blocks(bucket, after).await?;
                let Some(last) = blocks.last() else { break };
                after = last.id;
                for block in blocks {
                    let remaining = step::decode(&block.steps).filter(|step| !erased.contains(step));
                    let steps = remaining.map(|step| step.bytes).collect::<Vec<_>>().concat();
                    if steps.len() < block.steps.len() {
                        traces.replace(&TraceBlock { steps, ..block }).await?;
                    }
                }
            }
        }
        Ok(())
    }
}

impl Writer {
    /// Extends the current run, or starts one. Does nothing if there is nothing else to write and no heartbeat is due.
    fn continue_run(&mut self, since: Timestamp, now: Timestamp) {
        let is_idle = self.blocks.is_empty() && self.notes.is_empty();
        if is_idle && self.run.is_some_and(|run| now < run.last_at + HEARTBEAT_INTERVAL) {
            return;
        }
        let run = self.run.get_or_insert_with(|| TraceNote {
            kind: TraceNoteKind::Run,
            subject: i64::from_le_bytes(base::random::bytes()),
            first_at: since,
            last_at: now,
        });
        run.last_at = now;
        self.notes.push(*run);
    }

    fn end_run(&mut self, last_at: Timestamp) {
        if let Some(run) = self.run.take() {
            let kinds = [TraceNoteKind::Run, TraceNoteKind::RunEnded];
            self.notes.extend(kinds.map(|kind| TraceNote { kind, last_at, ..run }));
        }
    }
}

impl ErasedAccounts {
    /// Returns whether a step belongs to a deleted account.
    pub(super) fn contains(&self, step: &EncodedStep<'_>) -> bool {
        let is_erased = |party| self.0.get(&party).is_some_and(|at| step.at <= *at);
        is_erased(step.message.from) || is_erased(step.message.to)
    }
}
