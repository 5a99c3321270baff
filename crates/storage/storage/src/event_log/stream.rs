//! The event stream, which is totally ordered across the cluster.
//!
//! Nodes first *stage* their events in the `new_events` table. *Sequencing* moves them to `event_blocks` and gives each
//! a position in the stream. In both tables, a row holds a *block* of several events. A reader's *cursor* is the
//! position of the last event that it has read.
//!
//! An event's position is the Unix time in microseconds at which it was sequenced, or the previous position plus one if
//! that is greater. Unlike a plain counter, this does not repeat positions after the database is restored from a
//! backup, so cursors stay valid.

use jiff::Timestamp;

use super::{EventRecord, Events, blocks, to_i64};
use crate::db::{Row, Sql, args, repeat_rows};
use crate::{Cutoff, LogId, StorageError};

/// Maximum `(blocks, bytes)` sequenced per transaction.
const SEQUENCE_LIMITS: (i64, i64) = (1_000, 8 << 20);

/// Maximum `(blocks, bytes)` returned per read.
const READ_LIMITS: (i64, i64) = (500, 512 << 10);

/// Maximum number of blocks deleted per statement.
const DELETE_BATCH_SIZE: i64 = 100;

/// A run of consecutive events in the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventBlock {
    /// Position of the event that precedes this block. A reader with a lower cursor has missed events.
    pub after_position: i64,
    first_position: i64,
    bytes: Vec<u8>,
}

/// Summary of the events after a cursor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    /// When the oldest of them was sequenced, or `None` if the backlog is empty.
    pub since: Option<Timestamp>,
    /// Total size in bytes.
    pub bytes: u64,
    /// If events expired before the reader got to them, the position of the last such event.
    pub last_expired: Option<i64>,
}

impl EventBlock {
    /// Iterates over the block's events and their positions.
    pub fn events(&self) -> impl Iterator<Item = (i64, EventRecord<'_>)> {
        (self.first_position..).zip(EventRecord::decode(&self.bytes).map(|(record, _)| record))
    }
}

impl Events {
    /// Returns the highest ID among events that are committed but not yet sequenced.
    #[crate::boxed]
    pub async fn newest_unsequenced(&self) -> Result<Option<LogId>, StorageError> {
        let row = self.db.row("SELECT MAX(last_id) FROM new_events", args![]).await?;
        Ok(row.map_or(Ok(None), |row| row.maybe_int(0))?.map(LogId::from_raw))
    }

    /// Moves the staged events whose IDs are at most `up_to` into the stream, in ID order.
    ///
    /// Returns `false` if there were too many for one call. Safe to call concurrently from several nodes.
    #[crate::boxed]
    pub async fn sequence(&self, up_to: LogId, now: Timestamp) -> Result<bool, StorageError> {
        const SIZES: &str = "SELECT id, bytes FROM new_events WHERE id <= ? ORDER BY id LIMIT ?";
        const LAST: Sql = Sql::for_update("SELECT value FROM counters WHERE name = 'events'");
        const TOTAL: &str = "SELECT value FROM counters WHERE name = 'event_bytes'";
        const READ: &str = "SELECT id, events FROM new_events WHERE id <= ?";
        const DELETE: &str = concat!("DELETE FROM new_events WHERE id IN (", repeat_rows!("?"), ")");
        const RESTAGE: &str = "INSERT INTO new_events (id, last_id, bytes, events) VALUES (?, ?, ?, ?)";
        const ADD: &str = "INSERT INTO event_blocks (last_position, first_position, after_position, bytes_before, \
                           bytes, events) VALUES (?, ?, ?, ?, ?, ?)";
        const SET: &str = "UPDATE counters SET value = ? WHERE name = ?";
        let sizes = self.db.rows(SIZES, args![up_to, SEQUENCE_LIMITS.0 + 1]).await?;
        let first_deferred = sizes
            .get(count_fitting(&sizes, SEQUENCE_LIMITS)?)
            .map(|row| row.int(0))
            .transpose()?;
        let max_id = first_deferred.map_or(up_to, |id| LogId::from_raw(id - 1));

        let mut tx = self.db.begin().await?;
        let mut last = counter(tx.row(LAST, args![]).await?)?;
        let mut total = counter(tx.row(TOTAL, args![]).await?)?;
        let rows = tx.rows(READ, args![max_id]).await?;
        let ids = rows.iter().map(|row| Ok([row.int(0)?.into()]));
        let ids: Vec<_> = ids.collect::<Result<_, StorageError>>()?;
        tx.execute_for_rows(DELETE.into(), &ids).await?;

        let staged_blocks: Vec<Vec<u8>> = rows.iter().map(|row| row.bytes(1)).collect::<Result<_, _>>()?;
        let events = staged_blocks.iter().flat_map(|block| EventRecord::decode(block));
        let mut events: Vec<_> = events.map(|(record, bytes)| (record.id(), bytes)).collect();
        events.sort_by_key(|(id, _)| *id);
        events.dedup_by_key(|(id, _)| *id);
        // A staged block can also contain events beyond `max_id`. Stage those again for a later call.
        let (due, deferred) = events.split_at(events.partition_point(|(id, _)| *id <= max_id));
        tx.stage_events(RESTAGE.into(), deferred).await?;

        for (block, bytes) in blocks(due) {
            let first = now.as_microsecond().max(last + 1);
            let end = first + to_i64(block.len()) - 1;
            let size = to_i64(bytes.len());
            tx.execute(ADD, args![end, first, last, total, size, bytes.as_slice()])
                .await?;
            (last, total) = (end, total + size);
        }
        tx.execute(SET, args![last, "events"]).await?;
        tx.execute(SET, args![total, "event_bytes"]).await?;
        tx.commit().await?;
        Ok(first_deferred.is_none())
    }

    /// Returns the position of the last event in the stream, or 0 if there has been none.
    #[crate::boxed]
    pub async fn last_position(&self) -> Result<i64, StorageError> {
        counter(
            self.db
                .row("SELECT value FROM counters WHERE name = 'events'", args![])
                .await?,
        )
    }

    /// Reads the next blocks after a cursor. The first block may also contain earlier events.
    #[crate::boxed]
    pub async fn read(&self, after: i64) -> Result<Vec<EventBlock>, StorageError> {
        const SIZES: &str =
            "SELECT last_position, bytes FROM event_blocks WHERE last_position > ? ORDER BY last_position LIMIT ?";
        const READ: &str = "SELECT after_position, first_position, events FROM event_blocks \
                            WHERE last_position > ? AND last_position <= ? ORDER BY last_position";
        let sizes = self.db.rows(SIZES, args![after, READ_LIMITS.0]).await?;
        let Some(last) = sizes[..count_fitting(&sizes, READ_LIMITS)?].last() else {
            return Ok(Vec::new());
        };
        let read = |row: &Row| {
            Ok(EventBlock {
                after_position: row.int(0)?,
                first_position: row.int(1)?,
                bytes: row.bytes(2)?,
            })
        };
        self.db
            .rows(READ, args![after, last.int(0)?])
            .await?
            .iter()
            .map(read)
            .collect()
    }

    /// Summarizes the events after a cursor.
    #[crate::boxed]
    pub async fn backlog(&self, after: i64) -> Result<Backlog, StorageError> {
        const NEXT: &str = "SELECT after_position, first_position, \
                            (SELECT value FROM counters WHERE name = 'event_bytes') - bytes_before \
                            FROM event_blocks WHERE last_position > ? ORDER BY last_position LIMIT 1";
        // Read the position first, so that a block added between the two queries is not mistaken for an expired one.
        let last = self.last_position().await?;
        let row = self.db.row(NEXT, args![after]).await?;
        let expired = row.as_ref().map_or(Ok(last), |row| row.int(0))?;
        Ok(Backlog {
            since: row.as_ref().map(|row| row.time(1)).transpose()?,
            bytes: row.map_or(Ok(0), |row| row.int(2))?.unsigned_abs(),
            last_expired: (expired > after).then_some(expired),
        })
    }

    /// Deletes events older than the cutoff, plus the oldest events as needed to fit within `max_bytes`. Returns the
    /// number of blocks deleted.
    #[crate::boxed]
    pub async fn expire(&self, before: Cutoff, max_bytes: u64) -> Result<u64, StorageError> {
        const OLDEST: &str = "SELECT last_position, \
                              (SELECT value FROM counters WHERE name = 'event_bytes') - bytes_before \
                              FROM event_blocks ORDER BY last_position LIMIT ?";
        const DELETE: &str = "DELETE FROM event_blocks WHERE last_position <= ?";
        let mut deleted = 0;
        loop {
            let mut last = None;
            for row in self.db.rows(OLDEST, args![DELETE_BATCH_SIZE]).await? {
                if row.time(0)? < before.time() || row.int(1)?.unsigned_abs() > max_bytes {
                    last = Some(row.int(0)?);
                }
            }
            let Some(last) = last else { return Ok(deleted) };
            deleted += self.db.execute(DELETE, args![last]).await?;
        }
    }
}

fn counter(row: Option<Row>) -> Result<i64, StorageError> {
    row.ok_or_else(|| StorageError::corrupt("an event counter is missing"))?
        .int(0)
}

/// Counts the leading blocks that fit within the limits, always admitting the first. Each row's second column is the
/// block size.
fn count_fitting(sizes: &[Row], (max_blocks, max_bytes): (i64, i64)) -> Result<usize, StorageError> {
    let mut bytes = 0;
    for (count, row) in sizes.iter().enumerate() {
        if bytes >= max_bytes || to_i64(count) >= max_blocks {
            return Ok(count);
        }
        bytes += row.int(1)?;
    }
    Ok(sizes.len())
}
