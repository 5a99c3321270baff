//! Storage for delivery traces, which let an administrator find out what happened to a message.
//!
//! The router (`router::trace`) records a *step* for each event in a message's delivery, and writes the steps in
//! batches called *blocks*. Blocks are opaque to this module. Each one belongs to a *partition*, which has its own
//! storage quota, and to a *bucket*, which groups conversations by hash so that a search need not read every block.
//!
//! *Notes* record when tracing was active and when steps were lost, so that a search can explain gaps in a trace.

use std::sync::Arc;

use jiff::Timestamp;
use siphasher::sip::SipHasher13;

use crate::db::{Db, Row, Sql, Transaction, args};
use crate::{Cutoff, LogId, ServerClock, StorageError};

/// Per-block quota overhead for the row and its index entries.
const ROW_BYTES: usize = 96;
/// Number of blocks read or deleted per statement.
const PAGE_BLOCKS: i64 = 100;

const ADD_NOTE: Sql = Sql::with_mysql(
    "INSERT INTO trace_notes (kind, subject, first_at, last_at) VALUES (?, ?, ?, ?) \
     ON CONFLICT (kind, subject) DO UPDATE SET last_at = excluded.last_at",
    "INSERT INTO trace_notes (kind, subject, first_at, last_at) VALUES (?, ?, ?, ?) \
     ON DUPLICATE KEY UPDATE last_at = VALUES(last_at)",
);

/// A batch of trace steps written by one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceBlock {
    /// A newly generated log ID, whose time is no earlier than any of the steps.
    pub id: LogId,
    /// The quota partition that the block counts against.
    pub partition: i64,
    /// The bucket of conversations that the steps belong to.
    pub bucket: i64,
    /// The encoded steps.
    pub steps: Vec<u8>,
}

/// An annotation on a period of trace history. There is at most one per kind and subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceNote {
    /// The condition being recorded.
    pub kind: TraceNoteKind,
    /// An identifier whose meaning depends on `kind`.
    pub subject: i64,
    /// Start of the period.
    pub first_at: Timestamp,
    /// End of the period.
    pub last_at: Timestamp,
}

/// Kind of a [`TraceNote`]. The discriminants are stored in the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TraceNoteKind {
    /// A node was recording steps during this period. The subject identifies the run, meaning one uninterrupted period
    /// of recording on one node.
    Run = 1,
    /// The run identified by the subject ended after writing all of its steps.
    RunEnded = 2,
    /// A node dropped steps for lack of memory.
    Overflow = 3,
    /// A sender's steps were dropped because it exhausted its tracing quota.
    QuotaExhausted = 4,
    /// Blocks were evicted to free space. The subject is the quota partition.
    Evicted = 5,
    /// An account was deleted, and its steps are pending removal. The subject is the [hash](trace_hash) of its JID.
    Erased = 6,
}

/// Stores the delivery traces of all nodes that share the database.
#[derive(Clone)]
pub struct Traces {
    db: Db,
    clock: Arc<ServerClock>,
}

/// Hashes a bare JID or message ID for use in traces. The hash is stable across releases.
#[must_use]
pub fn trace_hash(text: &str) -> i64 {
    SipHasher13::new().hash(text.as_bytes()).cast_signed()
}

impl Traces {
    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Adds blocks and notes atomically and idempotently. For an existing note, only the end time is updated.
    #[crate::boxed]
    pub async fn add(&self, blocks: &[TraceBlock], notes: &[TraceNote]) -> Result<(), StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO trace_blocks (id, part, bucket, bytes, steps) VALUES (?, ?, ?, ?, ?) \
             ON CONFLICT (id) DO NOTHING",
            "INSERT INTO trace_blocks (id, part, bucket, bytes, steps) VALUES (?, ?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE id = id",
        );
        let mut tx = self.db.begin().await?;
        for block in blocks {
            let values = args![
                block.id,
                block.partition,
                block.bucket,
                cost(block),
                block.steps.as_slice()
            ];
            tx.execute(ADD, values).await?;
        }
        for note in notes {
            tx.add_trace_note(note).await?;
        }
        tx.commit().await
    }

    /// Returns the next page of a bucket's blocks, oldest first. An empty page marks the end.
    #[crate::boxed]
    pub async fn blocks(&self, bucket: i64, after: LogId) -> Result<Vec<TraceBlock>, StorageError> {
        const BLOCKS: &str = "SELECT id, part, steps FROM trace_blocks WHERE bucket = ? AND id > ? ORDER BY id LIMIT ?";
        let rows = self.db.rows(BLOCKS, args![bucket, after, PAGE_BLOCKS]).await?;
        let block = |row: &Row| {
            Ok(TraceBlock {
                id: row.log_id(0)?,
                partition: row.int(1)?,
                bucket,
                steps: row.bytes(2)?,
            })
        };
        rows.iter().map(block).collect()
    }

    /// Replaces the steps of a block.
    #[crate::boxed]
    pub async fn replace(&self, block: &TraceBlock) -> Result<(), StorageError> {
        const REPLACE: &str = "UPDATE trace_blocks SET bytes = ?, steps = ? WHERE id = ?";
        let values = args![cost(block), block.steps.as_slice(), block.id];
        self.db.execute(REPLACE, values).await.map(|_| ())
    }

    /// Returns the notes of one kind that end at or after `since`, ordered by start time.
    #[crate::boxed]
    pub async fn notes(&self, kind: TraceNoteKind, since: Timestamp) -> Result<Vec<TraceNote>, StorageError> {
        const NOTES: &str = "SELECT subject, first_at, last_at FROM trace_notes WHERE kind = ? AND last_at >= ? \
                             ORDER BY first_at, subject";
        let rows = self.db.rows(NOTES, args![kind as i64, since]).await?;
        let note = |row: &Row| {
            Ok(TraceNote {
                kind,
                subject: row.int(0)?,
                first_at: row.time(1)?,
                last_at: row.time(2)?,
            })
        };
        rows.iter().map(note).collect()
    }

    /// Deletes the notes of one kind that end before the cutoff.
    #[crate::boxed]
    pub async fn delete_notes(&self, kind: TraceNoteKind, before: Cutoff) -> Result<(), StorageError> {
        const DELETE: &str = "DELETE FROM trace_notes WHERE kind = ? AND last_at < ?";
        self.db.execute(DELETE, args![kind as i64, before]).await.map(|_| ())
    }

    /// Deletes a partition's blocks that predate the cutoff, then evicts the oldest until at most `max_bytes` remain.
    /// Evictions are recorded as [`TraceNoteKind::Evicted`].
    #[crate::boxed]
    pub async fn trim(&self, partition: i64, before: Cutoff, max_bytes: i64) -> Result<(), StorageError> {
        const USED: Sql = Sql::with_mysql(
            "SELECT CAST(COALESCE(SUM(bytes), 0) AS bigint) FROM trace_blocks WHERE part = ?",
            "SELECT CAST(COALESCE(SUM(bytes), 0) AS SIGNED) FROM trace_blocks WHERE part = ?",
        );
        const OLDEST: &str = "SELECT id, bytes FROM trace_blocks WHERE part = ? ORDER BY id LIMIT ?";
        const DELETE: &str = "DELETE FROM trace_blocks WHERE part = ? AND id <= ?";
        let used = self.db.row(USED, args![partition]).await?;
        let mut used = used.map_or(Ok(0), |row| row.int(0))?;
        loop {
            let mut last = None;
            for row in self.db.rows(OLDEST, args![partition, PAGE_BLOCKS]).await? {
                let id = row.log_id(0)?;
                if self.clock.id_to_time(id) >= before.time() && used <= max_bytes {
                    break;
                }
                (last, used) = (Some(id), used - row.int(1)?);
            }
            let Some(last) = last else { return Ok(()) };

            let mut tx = self.db.begin().await?;
            tx.execute(DELETE, args![partition, last]).await?;
            if self.clock.id_to_time(last) >= before.time() {
                let note = TraceNote::until(TraceNoteKind::Evicted, partition, self.clock.id_to_time(last));
                tx.add_trace_note(&note).await?;
            }
            tx.commit().await?;
        }
    }
}

impl TraceNote {
    /// Creates a note that covers all time up to `last_at`.
    fn until(kind: TraceNoteKind, subject: i64, last_at: Timestamp) -> Self {
        Self {
            kind,
            subject,
            first_at: Timestamp::UNIX_EPOCH,
            last_at,
        }
    }
}

impl Transaction {
    /// Schedules removal of a deleted account's steps. Removal is deferred because each block holds steps for many
    /// accounts.
    pub(crate) async fn erase_traces(&mut self, jid: &str, now: Timestamp) -> Result<(), StorageError> {
        let note = TraceNote::until(TraceNoteKind::Erased, trace_hash(jid), now);
        self.add_trace_note(&note).await
    }

    async fn add_trace_note(&mut self, note: &TraceNote) -> Result<(), StorageError> {
        let values = args![note.kind as i64, note.subject, note.first_at, note.last_at];
        self.execute(ADD_NOTE, values).await.map(|_| ())
    }
}

/// Returns the bytes that a block counts against its quota.
fn cost(block: &TraceBlock) -> i64 {
    i64::try_from(block.steps.len() + ROW_BYTES).unwrap_or(i64::MAX)
}
