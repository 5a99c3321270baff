//! Room visit history: when each occupant joined and left. Visible only to administrators.
//!
//! A node that crashes cannot record that its rooms' occupants have left. Each room therefore periodically confirms who
//! is present, and a visit that is no longer confirmed is considered to have ended at its last confirmation.
//!
//! When a room is destroyed, its visits move to a separate table that is keyed by host and room name.

use std::{collections::HashMap, time::Duration};

use jiff::Timestamp;

use super::visit_batch::VisitBatch;
use super::{RoomId, RoomService, Rooms};
use crate::db::{Row, Sql, Transaction, args};
use crate::{Cutoff, DatabaseKind, HostId, StorageError};

/// Number of visits deleted or moved per batch.
const BATCH_SIZE: i64 = 1000;

/// An occupant, as identified in the visit history.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RoomVisitor {
    /// The user's bare JID.
    pub jid: String,
    /// The user's room nickname.
    pub nick: String,
}

/// A change in a room's occupancy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OccupancyChange {
    /// The affected room.
    pub room: RoomId,
    /// Time of the change.
    pub at: Timestamp,
    /// Who joined, left or is present.
    pub event: OccupancyEvent,
}

/// A join, a leave or a full occupancy snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OccupancyEvent {
    /// An occupant joined.
    Joined(RoomVisitor),
    /// An occupant left.
    Left(RoomVisitor),
    /// The complete list of current occupants.
    Present(Vec<RoomVisitor>),
}

/// One occupant's stay in a room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomVisit {
    /// Pagination cursor for [`VisitFilter::before`]. Negative for visits from the table of destroyed rooms.
    pub id: i64,
    /// The occupant's JID and nickname.
    pub visitor: RoomVisitor,
    /// When the occupant joined.
    pub joined_at: Timestamp,
    /// When the occupant left, or `None` if still present.
    pub left_at: Option<Timestamp>,
    /// Whether the room has been destroyed. A newer room may have the same JID.
    pub is_room_destroyed: bool,
}

/// A destroyed room whose visits are still retained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastRoom {
    /// Subdomain and localpart: see [`RoomService::split_key`].
    pub key: String,
    /// When the last visit ended.
    pub left_at: Timestamp,
}

/// Filter for a room's visits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VisitFilter {
    /// Only visits by this bare JID. An empty string matches all users.
    pub jid: String,
    /// Only visits that had not ended by this time.
    pub since: Option<Timestamp>,
    /// Only visits that began before this time.
    pub until: Option<Timestamp>,
    /// Pagination cursor: only visits listed after the one with this ID.
    pub before: Option<i64>,
}

impl Rooms {
    /// How often a room confirms its current occupants. If confirmations stop, the node is presumed down and the visits
    /// are treated as ended.
    pub const VISIT_INTERVAL: Duration = Duration::from_secs(300);

    /// Records occupancy changes in order, skipping rooms that have been deleted.
    ///
    /// # Errors
    /// Fails if the database is unavailable. The changes of some rooms may have been recorded.
    #[crate::boxed]
    pub async fn record_visits(&self, changes: &[OccupancyChange]) -> Result<(), StorageError> {
        // Lock rooms in a consistent order to avoid deadlocks.
        let mut changes: Vec<_> = changes.iter().collect();
        changes.sort_by_key(|change| change.room);

        let mut batch = VisitBatch::default();
        let mut unbatched = Vec::new();
        for room_changes in changes.chunk_by(|a, b| a.room == b.room) {
            let is_batched = self.db.kind() == DatabaseKind::Postgres && batch.try_add(room_changes);
            if !is_batched {
                unbatched.push(room_changes);
            }
        }
        batch.write(&self.db).await?;
        self.record_individually(&unbatched).await
    }

    /// Applies changes one at a time, in a single transaction. Each element of `rooms` holds the changes of one room.
    async fn record_individually(&self, rooms: &[&[&OccupancyChange]]) -> Result<(), StorageError> {
        // Destroyed rooms must match, since a room's final changes arrive after its destruction.
        const LOCK: Sql = Sql::per_dialect(
            "SELECT id FROM rooms WHERE id = ?",
            "SELECT id FROM rooms WHERE id = ? FOR KEY SHARE",
            "SELECT id FROM rooms WHERE id = ? LOCK IN SHARE MODE",
        );
        if rooms.is_empty() {
            return Ok(());
        }

        let mut tx = self.db.begin().await?;
        for changes in rooms {
            let room = changes[0].room;
            if tx.row(LOCK, args![room.get()]).await?.is_none() {
                continue;
            }
            for OccupancyChange { at, event, .. } in changes.iter().copied() {
                match event {
                    OccupancyEvent::Joined(visitor) => record_join(&mut tx, room, *at, visitor).await?,
                    OccupancyEvent::Left(visitor) => record_leave(&mut tx, room, *at, visitor).await?,
                    OccupancyEvent::Present(visitors) => confirm_present(&mut tx, room, *at, visitors).await?,
                }
            }
        }
        tx.commit().await
    }

    /// Returns the visits to the room with this localpart, followed by those to earlier rooms of the same name, newest
    /// first.
    #[crate::boxed]
    pub async fn visits(
        &self,
        service: impl Into<RoomService> + Send + 'static,
        name: &str,
        filter: &VisitFilter,
        limit: u32,
    ) -> Result<Vec<RoomVisit>, StorageError> {
        const PRESENT: &str = "SELECT v.id, v.jid, v.nick, v.entered_at, v.seen_at, v.is_present, r.destroyed_at \
                               FROM rooms r JOIN room_visits v ON v.room_id = r.id \
                               WHERE r.host_id = ? AND r.name = ? AND v.id < ? AND v.entered_at < ? \
                               AND (v.seen_at >= ? OR v.is_present = 1 AND v.seen_at >= ?) AND (? = '' OR v.jid = ?) \
                               ORDER BY v.id DESC LIMIT ?";
        const PAST: &str = "SELECT id, jid, nick, entered_at, left_at FROM past_room_visits \
                            WHERE host_id = ? AND room_name = ? AND id < ? AND entered_at < ? AND left_at >= ? \
                            AND (? = '' OR jid = ?) ORDER BY id DESC LIMIT ?";
        let service = service.into();
        let host = service.host.get();
        let key = service.key(name);
        let limit = i64::from(limit);
        let key = key.as_str();
        let jid = filter.jid.as_str();
        let since = filter.since.unwrap_or(Timestamp::MIN);
        let until = filter.until.unwrap_or(Timestamp::MAX);
        let before = filter.before.unwrap_or(i64::MAX);
        let values = args![
            host,
            key,
            before,
            until,
            since,
            crate::earlier(since, CONFIRMATION_TTL),
            jid,
            jid,
            limit
        ];

        let confirmed_since = self.clock.now() - CONFIRMATION_TTL;
        let mut visits = Vec::new();
        for row in self.db.rows(PRESENT, values).await? {
            let visit = RoomVisit::read(&row)?;
            let is_room_destroyed = row.maybe_int(6)?.is_some();
            // A visit that was not confirmed in time has ended.
            let is_present = row.flag(5)? && !is_room_destroyed && row.time(4)? >= confirmed_since;
            let left_at = if is_present { None } else { visit.left_at };
            visits.push(RoomVisit {
                left_at,
                is_room_destroyed,
                ..visit
            });
        }

        let before = if before < 0 { before.saturating_neg() } else { i64::MAX };
        let remaining = limit - i64::try_from(visits.len()).unwrap_or(limit);
        for row in self
            .db
            .rows(PAST, args![host, key, before, until, since, jid, jid, remaining])
            .await?
        {
            let visit = RoomVisit::read(&row)?;
            visits.push(RoomVisit { id: -visit.id, ..visit });
        }
        Ok(visits)
    }

    /// Lists a host's destroyed rooms that have visits and whose key contains `text`, most recently visited first.
    #[crate::boxed]
    pub async fn past_rooms(&self, host: HostId, text: &str, limit: u32) -> Result<Vec<PastRoom>, StorageError> {
        macro_rules! find {
            ($position:literal) => {
                concat!(
                    "SELECT room_name, MAX(left_at) FROM past_room_visits WHERE host_id = ? AND ",
                    $position,
                    "(room_name, ?) > 0 GROUP BY room_name ORDER BY 2 DESC, 1 LIMIT ?"
                )
            };
        }
        const FIND: Sql = Sql::per_dialect(find!("instr"), find!("strpos"), find!("INSTR"));
        let rows = self.db.rows(FIND, args![host.get(), text, i64::from(limit)]).await?;
        let read = |row: &Row| {
            Ok(PastRoom {
                key: row.text(0)?,
                left_at: row.time(1)?,
            })
        };
        rows.iter().map(read).collect()
    }

    /// Moves a destroyed room's visits to `past_room_visits` in small batches.
    pub(super) async fn move_visits(&self, room: RoomId) -> Result<(), StorageError> {
        const LOCK: Sql = Sql::for_update("SELECT id FROM rooms WHERE id = ?");
        const LAST: &str =
            "SELECT MAX(id) FROM (SELECT id FROM room_visits WHERE room_id = ? ORDER BY id LIMIT ?) step";
        const COPY: &str = "INSERT INTO past_room_visits (host_id, room_name, jid, nick, entered_at, left_at) \
                            SELECT r.host_id, r.name, v.jid, v.nick, v.entered_at, v.seen_at \
                            FROM rooms r JOIN room_visits v ON v.room_id = r.id WHERE r.id = ? AND v.id <= ? ORDER BY v.id";
        const DELETE: &str = "DELETE FROM room_visits WHERE room_id = ? AND id <= ?";
        loop {
            let mut tx = self.db.begin().await?;
            // Wait for `record_visits` to release the room, or the two could deadlock by locking the same visits in
            // different orders.
            tx.row(LOCK, args![room.get()]).await?;
            let last = tx.row(LAST, args![room.get(), BATCH_SIZE]).await?;
            let Some(last) = last.map_or(Ok(None), |row| row.maybe_int(0))? else {
                return tx.commit().await;
            };
            for sql in [COPY, DELETE] {
                tx.execute(sql, args![room.get(), last]).await?;
            }
            tx.commit().await?;
        }
    }

    /// Deletes visits that ended before the cutoff and returns the number deleted. Runs in small batches and can safely
    /// be canceled between them.
    #[crate::boxed]
    pub async fn delete_visits(&self, before: Cutoff) -> Result<u64, StorageError> {
        const PRESENT: Sql = Sql::with_mysql(
            "DELETE FROM room_visits WHERE id IN (SELECT id FROM room_visits WHERE seen_at < ? LIMIT ?)",
            "DELETE FROM room_visits WHERE seen_at < ? LIMIT ?",
        );
        const PAST: Sql = Sql::with_mysql(
            "DELETE FROM past_room_visits WHERE id IN (SELECT id FROM past_room_visits WHERE left_at < ? LIMIT ?)",
            "DELETE FROM past_room_visits WHERE left_at < ? LIMIT ?",
        );
        let mut deleted = 0;
        for sql in [PRESENT, PAST] {
            while let count @ 1.. = self.db.execute(sql, args![before, BATCH_SIZE]).await? {
                deleted += count;
            }
        }
        Ok(deleted)
    }
}

/// How long a confirmation remains valid. Allows for the next one being late.
const CONFIRMATION_TTL: Duration = Rooms::VISIT_INTERVAL.saturating_mul(2);

/// Opens a visit, first closing any earlier one whose end was never recorded.
async fn record_join(
    tx: &mut Transaction,
    room: RoomId,
    at: Timestamp,
    visitor: &RoomVisitor,
) -> Result<(), StorageError> {
    const END: &str = "UPDATE room_visits SET is_present = 0 \
                       WHERE room_id = ? AND is_present = 1 AND jid = ? AND nick = ?";
    const INSERT: &str = "INSERT INTO room_visits (room_id, jid, nick, entered_at, seen_at, is_present) \
                         VALUES (?, ?, ?, ?, ?, 1)";
    let jid = visitor.jid.as_str();
    let nick = visitor.nick.as_str();
    tx.execute(END, args![room.get(), jid, nick]).await?;
    let values = args![room.get(), jid, nick, at, at];
    tx.execute(INSERT, values).await.map(|_| ())
}

async fn record_leave(
    tx: &mut Transaction,
    room: RoomId,
    at: Timestamp,
    visitor: &RoomVisitor,
) -> Result<(), StorageError> {
    const LEAVE: &str = "UPDATE room_visits SET seen_at = ?, is_present = 0 \
                         WHERE room_id = ? AND is_present = 1 AND jid = ? AND nick = ?";
    let values = args![at, room.get(), visitor.jid.as_str(), visitor.nick.as_str()];
    tx.execute(LEAVE, values).await.map(|_| ())
}

/// Reconciles open visits with the current occupants. Closes the visits of absent users as of their last confirmation,
/// and opens any that are missing.
async fn confirm_present(
    tx: &mut Transaction,
    room: RoomId,
    at: Timestamp,
    visitors: &[RoomVisitor],
) -> Result<(), StorageError> {
    const PRESENT: &str = "SELECT id, jid, nick FROM room_visits WHERE room_id = ? AND is_present = 1";
    const END: &str = "UPDATE room_visits SET is_present = 0 WHERE id = ?";
    const CONFIRM: &str = "UPDATE room_visits SET seen_at = ? WHERE room_id = ? AND is_present = 1";
    let mut open_visits = HashMap::new();
    for row in tx.rows(PRESENT, args![room.get()]).await? {
        let jid = row.text(1)?;
        let nick = row.text(2)?;
        open_visits.insert(RoomVisitor { jid, nick }, row.int(0)?);
    }
    let missing: Vec<&RoomVisitor> = visitors
        .iter()
        .filter(|visitor| open_visits.remove(*visitor).is_none())
        .collect();
    for id in open_visits.into_values() {
        tx.execute(END, args![id]).await?;
    }
    tx.execute(CONFIRM, args![at, room.get()]).await?;
    for visitor in missing {
        record_join(tx, room, at, visitor).await?;
    }
    Ok(())
}

impl RoomVisit {
    /// Decodes a row, assuming that the visit is over and the room destroyed. Callers override `left_at` and
    /// `is_room_destroyed` for rooms that still exist.
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            id: row.int(0)?,
            visitor: RoomVisitor {
                jid: row.text(1)?,
                nick: row.text(2)?,
            },
            joined_at: row.time(3)?,
            left_at: Some(row.time(4)?),
            is_room_destroyed: true,
        })
    }
}
