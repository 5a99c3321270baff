//! Traces of messages: blocks of steps that the router encodes, and notes about the gaps between them.

use std::sync::Arc;

use jiff::Timestamp;
use siphasher::sip::SipHasher13;

use crate::db::{Db, Row, Sql, Transaction, args};
use crate::{Cutoff, LogId, ServerClock, StorageError};

/// Bytes that a block counts for besides its steps: its row, and the entries in the indexes.
const ROW_BYTES: usize = 96;
/// Number of blocks that one statement reads or deletes.
const PAGE_BLOCKS: i64 = 100;

const ADD_NOTE: Sql = Sql::differing(
    "INSERT INTO trace_notes (kind, subject, first_at, last_at) VALUES (?, ?, ?, ?) \
     ON CONFLICT (kind, subject) DO UPDATE SET last_at = excluded.last_at",
    "INSERT INTO trace_notes (kind, subject, first_at, last_at) VALUES (?, ?, ?, ?) \
     ON DUPLICATE KEY UPDATE last_at = VALUES(last_at)",
);

/// Steps of messages that one server has written together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceBlock {
    /// A new ID of the message log. No step is later than its time.
    pub id: LogId,
    /// Number of the quota that the block counts for.
    pub part: i64,
    /// Number of the group of conversations that the steps belong to.
    pub bucket: i64,
    /// The encoded steps.
    pub steps: Vec<u8>,
}

/// A fact about a period of the traces. There is one note for each kind and subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceNote {
    /// Kind of the fact.
    pub kind: TraceNoteKind,
    /// Its meaning depends on the kind.
    pub subject: i64,
    /// Start of the period.
    pub first_at: Timestamp,
    /// End of the period.
    pub last_at: Timestamp,
}

/// Kind of a [`TraceNote`]. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TraceNoteKind {
    /// A server has recorded steps. The subject names this run of the server.
    Run = 1,
    /// The run that the subject names has written all its steps, and has ended.
    RunEnded = 2,
    /// A server had no memory for some steps.
    Overflow = 3,
    /// A sender has used up its share.
    ShareUsed = 4,
    /// Blocks of the part that the subject names were deleted for lack of space.
    Evicted = 5,
    /// An account was deleted, and its steps are still to be removed. The subject is the [hash](trace_hash) of its JID.
    Erased = 6,
}

/// The traces of all servers that share the database.
#[derive(Clone)]
pub struct Traces {
    db: Db,
    clock: Arc<ServerClock>,
}

/// The number that stands for a bare JID, or for the ID of a message, in traces. It is the same in all versions.
#[must_use]
pub fn trace_hash(text: &str) -> i64 {
    SipHasher13::new().hash(text.as_bytes()).cast_signed()
}

impl Traces {
    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Adds blocks and notes in one transaction. It may be repeated. A note that exists gets the new end.
    #[crate::boxed]
    pub async fn add(&self, blocks: &[TraceBlock], notes: &[TraceNote]) -> Result<(), StorageError> {
        const ADD: Sql = Sql::differing(
            "INSERT INTO trace_blocks (id, part, bucket, bytes, steps) VALUES (?, ?, ?, ?, ?) \
             ON CONFLICT (id) DO NOTHING",
            "INSERT INTO trace_blocks (id, part, bucket, bytes, steps) VALUES (?, ?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE id = id",
        );
        let mut tx = self.db.begin().await?;
        for block in blocks {
            let values = args![block.id, block.part, block.bucket, cost(block), block.steps.as_slice()];
            tx.execute(ADD, values).await?;
        }
        for note in notes {
            tx.add_trace_note(note).await?;
        }
        tx.commit().await
    }

    /// Reads the next blocks of a bucket, the oldest first. None are left if the list is empty.
    #[crate::boxed]
    pub async fn blocks(&self, bucket: i64, after: LogId) -> Result<Vec<TraceBlock>, StorageError> {
        const BLOCKS: &str = "SELECT id, part, steps FROM trace_blocks WHERE bucket = ? AND id > ? ORDER BY id LIMIT ?";
        let rows = self.db.rows(BLOCKS, args![bucket, after, PAGE_BLOCKS]).await?;
        let block = |row: &Row| {
            Ok(TraceBlock {
                id: row.log_id(0)?,
                part: row.int(1)?,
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

    /// Reads the notes of a kind that end at `since` or later, in the order of their starts.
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

    /// Deletes the notes of a kind that end before this time.
    #[crate::boxed]
    pub async fn delete_notes(&self, kind: TraceNoteKind, before: Cutoff) -> Result<(), StorageError> {
        const DELETE: &str = "DELETE FROM trace_notes WHERE kind = ? AND last_at < ?";
        self.db.execute(DELETE, args![kind as i64, before]).await.map(|_| ())
    }

    /// Deletes the blocks of a part from before this time. Then deletes the oldest ones until the rest has at most
    /// `bytes_max`, and notes that as [`TraceNoteKind::Evicted`].
    #[crate::boxed]
    pub async fn trim(&self, part: i64, before: Cutoff, bytes_max: i64) -> Result<(), StorageError> {
        const USED: Sql = Sql::differing(
            "SELECT CAST(COALESCE(SUM(bytes), 0) AS bigint) FROM trace_blocks WHERE part = ?",
            "SELECT CAST(COALESCE(SUM(bytes), 0) AS SIGNED) FROM trace_blocks WHERE part = ?",
        );
        const OLDEST: &str = "SELECT id, bytes FROM trace_blocks WHERE part = ? ORDER BY id LIMIT ?";
        const DELETE: &str = "DELETE FROM trace_blocks WHERE part = ? AND id <= ?";
        let used = self.db.row(USED, args![part]).await?;
        let mut used = used.map_or(Ok(0), |row| row.int(0))?;
        loop {
            let mut last = None;
            for row in self.db.rows(OLDEST, args![part, PAGE_BLOCKS]).await? {
                let id = row.log_id(0)?;
                if self.clock.time_of(id) >= before.time() && used <= bytes_max {
                    break;
                }
                (last, used) = (Some(id), used - row.int(1)?);
            }
            let Some(last) = last else { return Ok(()) };
            let mut tx = self.db.begin().await?;
            tx.execute(DELETE, args![part, last]).await?;
            if self.clock.time_of(last) >= before.time() {
                let note = TraceNote::until(TraceNoteKind::Evicted, part, self.clock.time_of(last));
                tx.add_trace_note(&note).await?;
            }
            tx.commit().await?;
        }
    }
}

impl TraceNote {
    /// A note about all time up to `last_at`.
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
    /// Notes that the steps of a deleted account must be removed. A block has those of many, so that is done later.
    pub(crate) async fn erase_traces(&mut self, jid: &str, now: Timestamp) -> Result<(), StorageError> {
        let note = TraceNote::until(TraceNoteKind::Erased, trace_hash(jid), now);
        self.add_trace_note(&note).await
    }

    async fn add_trace_note(&mut self, note: &TraceNote) -> Result<(), StorageError> {
        let values = args![note.kind as i64, note.subject, note.first_at, note.last_at];
        self.execute(ADD_NOTE, values).await.map(|_| ())
    }
}

fn cost(block: &TraceBlock) -> i64 {
    i64::try_from(block.steps.len() + ROW_BYTES).unwrap_or(i64::MAX)
}
