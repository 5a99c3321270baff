//! Writes the steps of this node to the database, and deletes old steps and those of deleted accounts.

use std::{collections::HashMap, time::Duration};

use jiff::Timestamp;
use storage::{Cutoff, LogId, StorageError, TraceBlock, TraceNote, TraceNoteKind};
use tokio::time::timeout;

use super::{
    TraceSettings,
    buffers::{HOUR, MIXED_BUCKET, Part},
    step::{self, Encoded},
};
use crate::Tracer;

/// Maximum time between two writes. A crash loses the steps since the last one.
const WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which a node without steps notes that it still runs.
pub(super) const IDLE: Duration = Duration::from_secs(60);
/// Time in which all nodes have written the last steps of a deleted account.
const SETTLED: Duration = Duration::from_secs(5 * 60);

/// State of the writes of one node.
#[derive(Default)]
pub(crate) struct Writer {
    /// The last note about the present run; `None` while nothing is recorded.
    run: Option<TraceNote>,
    /// Steps and notes whose write has not succeeded yet. Newer ones wait in the buffers.
    blocks: Vec<TraceBlock>,
    notes: Vec<TraceNote>,
}

/// Time of the deletion of accounts, by the hashes of their JIDs.
pub(super) struct Erased(HashMap<i64, Timestamp>);

impl Tracer {
    /// Replaces the settings of traces. They hold from the next stanza on.
    pub fn set_trace(&self, settings: TraceSettings) {
        self.buffers.set_settings(settings, self.storage.now());
    }

    /// Writes steps to the database at intervals. Never returns: call [`Self::end_traces`] after dropping it.
    pub async fn write_traces(&self) {
        let mut has_failed = false;
        loop {
            let written = self.write_steps(false).await;
            if let (Err(error), false) = (&written, has_failed) {
                tracing::warn!(target: "router", %error, "could not write traces of messages; retrying every 5 s");
            }
            has_failed = written.is_err();
            let _ = timeout(WRITE_INTERVAL, self.buffers.half_full.notified()).await;
        }
    }

    /// Writes the last steps, and notes that none are missing.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn end_traces(&self) -> Result<(), StorageError> {
        self.write_steps(true).await.map(|_| ())
    }

    /// Deletes steps that are too old, that exceed the space for traces, or whose account was deleted. One node has to
    /// call it every few minutes.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn trim_traces(&self) -> Result<(), StorageError> {
        use TraceNoteKind::{Evicted, Overflow, Run, RunEnded, ShareUsed};
        let (traces, settings) = (self.storage.traces(), self.buffers.settings());
        let now = self.storage.now();
        let before = match settings.keep_days {
            0 => Cutoff::EVERYTHING,
            days => self.storage.cutoff_days(days),
        };
        for part in Part::ALL {
            traces.trim(part as i64, before, part.bytes_max(settings)).await?;
        }
        for kind in [Run, RunEnded, Overflow, ShareUsed, Evicted] {
            traces.delete_notes(kind, before).await?;
        }
        // This reads all blocks, so it is done once an hour at most.
        let erased = self.erased().await?;
        if erased.0.values().any(|at| *at < now - HOUR) {
            let settled = self.storage.clock().cutoff(SETTLED);
            self.remove_steps(&erased).await?;
            traces.delete_notes(TraceNoteKind::Erased, settled).await?;
        }
        Ok(())
    }

    /// Time of the oldest steps that are kept.
    pub(super) fn trace_horizon(&self) -> Timestamp {
        match self.buffers.settings().keep_days {
            0 => Timestamp::MAX,
            days => storage::earlier(self.storage.now(), storage::days(days)),
        }
    }

    /// Writes all steps so far. Returns the number of the present run, if steps are recorded.
    pub(super) async fn write_steps(&self, is_last: bool) -> Result<Option<i64>, StorageError> {
        let (buffers, storage) = (&self.buffers, &self.storage);
        buffers.note_time(storage.now());
        let mut writer = self.writer.lock().await;
        self.write_taken(&mut writer).await?;
        let (taken, is_on, now) = (buffers.take(), buffers.is_on(), storage.now());
        if is_on {
            let block = |(part, bucket, steps): (Part, _, _)| TraceBlock {
                id: storage.log().next_id(),
                part: part as i64,
                bucket,
                steps,
            };
            writer.blocks = taken.blocks.into_iter().map(block).collect();
            writer.notes = taken.notes;
        }
        // The recording may have been off for a moment since the last write.
        if let Some(run) = writer.run.filter(|run| run.first_at != buffers.on_since()) {
            writer.end_run(run.last_at);
        }
        if is_on {
            writer.continue_run(buffers.on_since(), now);
        }
        if is_last || !is_on {
            writer.end_run(now);
        }
        self.write_taken(&mut writer).await?;
        Ok(writer.run.map(|run| run.subject))
    }

    async fn write_taken(&self, writer: &mut Writer) -> Result<(), StorageError> {
        if !writer.blocks.is_empty() || !writer.notes.is_empty() {
            self.storage.traces().add(&writer.blocks, &writer.notes).await?;
            (writer.blocks, writer.notes) = Default::default();
        }
        Ok(())
    }

    /// The deleted accounts whose steps are still in the database.
    pub(super) async fn erased(&self) -> Result<Erased, StorageError> {
        let notes = self
            .storage
            .traces()
            .notes(TraceNoteKind::Erased, Timestamp::UNIX_EPOCH)
            .await?;
        Ok(Erased(notes.iter().map(|note| (note.subject, note.last_at)).collect()))
    }

    async fn remove_steps(&self, erased: &Erased) -> Result<(), StorageError> {
        let traces = self.storage.traces();
        for bucket in 0..=MIXED_BUCKET {
            let mut after = LogId::from_raw(0);
            loop {
                let blocks = traces.blocks(bucket, after).await?;
                let Some(last) = blocks.last() else { break };
                after = last.id;
                for block in blocks {
                    let kept = step::decode(&block.steps).filter(|step| !erased.contains(step));
                    let steps = kept.map(|step| step.bytes).collect::<Vec<_>>().concat();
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
    /// Notes that this node records, if there is something else to write or the last note is old.
    fn continue_run(&mut self, since: Timestamp, now: Timestamp) {
        let is_idle = self.blocks.is_empty() && self.notes.is_empty();
        if is_idle && self.run.is_some_and(|run| now < run.last_at + IDLE) {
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

impl Erased {
    /// Whether a step belongs to a deleted account.
    pub(super) fn contains(&self, step: &Encoded<'_>) -> bool {
        let is_erased = |party| self.0.get(&party).is_some_and(|at| step.at <= *at);
        is_erased(step.name.from) || is_erased(step.name.to)
    }
}
