//! Visits: who was in a room, and when. Only administrators read them.

use std::{collections::HashMap, time::Duration};

use jiff::Timestamp;

use super::{RoomNumber, Rooms, lock_existing};
use crate::StorageError;
use crate::db::{Row, Sql, Transaction, args};

/// Number of old visits that are deleted in one step.
const DELETE_STEP: i64 = 1000;

/// A person in a room.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RoomVisitor {
    /// Bare JID.
    pub jid: String,
    /// Nickname.
    pub nick: String,
}

/// A change of the people in a room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VisitorsChange {
    /// The room.
    pub room: RoomNumber,
    /// Time of the change.
    pub at: Timestamp,
    /// The people.
    pub users: RoomVisitors,
}

/// People who enter, leave or are in a room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoomVisitors {
    /// Somebody enters.
    Entered(RoomVisitor),
    /// Somebody leaves.
    Left(RoomVisitor),
    /// These people are there, and nobody else.
    Present(Vec<RoomVisitor>),
}

/// A visit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomVisit {
    /// ID; a greater one began later.
    pub id: i64,
    /// The person.
    pub visitor: RoomVisitor,
    /// Beginning.
    pub entered_at: Timestamp,
    /// End; `None` while the person is there.
    pub left_at: Option<Timestamp>,
}

/// Selection of a room's visits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VisitFilter {
    /// Only visits of this bare JID; empty: of everybody.
    pub jid: String,
    /// Only visits that had not ended at this time.
    pub since: Option<Timestamp>,
    /// Only visits that began before this time.
    pub until: Option<Timestamp>,
    /// Only visits with a lower ID.
    pub before: Option<i64>,
}

impl Rooms {
    /// Interval at which a room confirms who is there. Without that, the visits have ended: the server has stopped.
    pub const VISIT_INTERVAL: Duration = Duration::from_secs(300);

    /// Stores changes of the people in rooms, in one transaction. Those of destroyed rooms are left out.
    #[crate::boxed]
    pub async fn record_visits(&self, changes: &[VisitorsChange]) -> Result<(), StorageError> {
        // Every transaction locks rooms in the same order, so that two never wait for each other.
        let mut changes: Vec<_> = changes.iter().collect();
        changes.sort_by_key(|change| change.room.get());
        let mut tx = self.db.begin().await?;
        for VisitorsChange { room, at, users } in changes {
            if !lock_existing(&mut tx, *room).await? {
                continue;
            }
            match users {
                RoomVisitors::Entered(visitor) => enter(&mut tx, *room, *at, visitor).await?,
                RoomVisitors::Left(visitor) => leave(&mut tx, *room, *at, visitor).await?,
                RoomVisitors::Present(visitors) => confirm(&mut tx, *room, *at, visitors).await?,
            }
        }
        tx.commit().await
    }

    /// Reads visits of a room, the latest first.
    #[crate::boxed]
    pub async fn visits(
        &self,
        room: RoomNumber,
        filter: &VisitFilter,
        limit: u32,
    ) -> Result<Vec<RoomVisit>, StorageError> {
        const PAGE: &str = "SELECT id, jid, nick, entered_at, seen_at, is_present FROM room_visits \
                            WHERE room_id = ? AND id < ? AND entered_at < ? \
                            AND (seen_at >= ? OR is_present = 1 AND seen_at >= ?) AND (? = '' OR jid = ?) \
                            ORDER BY id DESC LIMIT ?";
        let (since, jid) = (filter.since.unwrap_or(Timestamp::MIN), filter.jid.as_str());
        let values = args![
            room.get(),
            filter.before.unwrap_or(i64::MAX),
            filter.until.unwrap_or(Timestamp::MAX),
            since,
            crate::earlier(since, CONFIRMATION_TIME),
            jid,
            jid,
            i64::from(limit),
        ];
        let rows = self.db.rows(PAGE, values).await?;
        let confirmed_since = self.clock.now() - CONFIRMATION_TIME;
        rows.iter().map(|row| RoomVisit::read(row, confirmed_since)).collect()
    }

    /// Deletes visits that ended before this time. Returns their number. Works in small
    /// steps, and may be cancelled between them.
    #[crate::boxed]
    pub async fn delete_visits(&self, before: Timestamp) -> Result<u64, StorageError> {
        const SOME: Sql = Sql::differing(
            "DELETE FROM room_visits WHERE id IN (SELECT id FROM room_visits WHERE seen_at < ? LIMIT ?)",
            "DELETE FROM room_visits WHERE seen_at < ? LIMIT ?",
        );
        let mut deleted = 0;
        loop {
            match self.db.execute(SOME, args![before, DELETE_STEP]).await? {
                0 => return Ok(deleted),
                count => deleted += count,
            }
        }
    }
}

/// Time for which a confirmation counts: one may be late.
const CONFIRMATION_TIME: Duration = Rooms::VISIT_INTERVAL.saturating_mul(2);

/// Begins a visit. An earlier one has ended, even if that was not stored.
async fn enter(
    tx: &mut Transaction,
    room: RoomNumber,
    at: Timestamp,
    visitor: &RoomVisitor,
) -> Result<(), StorageError> {
    const END: &str = "UPDATE room_visits SET is_present = 0 \
                       WHERE room_id = ? AND is_present = 1 AND jid = ? AND nick = ?";
    const ENTER: &str = "INSERT INTO room_visits (room_id, jid, nick, entered_at, seen_at, is_present) \
                         VALUES (?, ?, ?, ?, ?, 1)";
    let (jid, nick) = (visitor.jid.as_str(), visitor.nick.as_str());
    tx.execute(END, args![room.get(), jid, nick]).await?;
    let values = args![room.get(), jid, nick, at, at];
    tx.execute(ENTER, values).await.map(|_| ())
}

async fn leave(
    tx: &mut Transaction,
    room: RoomNumber,
    at: Timestamp,
    visitor: &RoomVisitor,
) -> Result<(), StorageError> {
    const LEAVE: &str = "UPDATE room_visits SET seen_at = ?, is_present = 0 \
                         WHERE room_id = ? AND is_present = 1 AND jid = ? AND nick = ?";
    let values = args![at, room.get(), visitor.jid.as_str(), visitor.nick.as_str()];
    tx.execute(LEAVE, values).await.map(|_| ())
}

/// Ends the visits of people who are not there any more, at the time of their last confirmation, and begins those that
/// are missing.
async fn confirm(
    tx: &mut Transaction,
    room: RoomNumber,
    at: Timestamp,
    visitors: &[RoomVisitor],
) -> Result<(), StorageError> {
    const PRESENT: &str = "SELECT id, jid, nick FROM room_visits WHERE room_id = ? AND is_present = 1";
    const END: &str = "UPDATE room_visits SET is_present = 0 WHERE id = ?";
    const CONFIRM: &str = "UPDATE room_visits SET seen_at = ? WHERE room_id = ? AND is_present = 1";
    let mut known = HashMap::new();
    for row in tx.rows(PRESENT, args![room.get()]).await? {
        let (jid, nick) = (row.text(1)?, row.text(2)?);
        known.insert(RoomVisitor { jid, nick }, row.int(0)?);
    }
    let missing: Vec<&RoomVisitor> = visitors
        .iter()
        .filter(|visitor| known.remove(*visitor).is_none())
        .collect();
    for id in known.into_values() {
        tx.execute(END, args![id]).await?;
    }
    tx.execute(CONFIRM, args![at, room.get()]).await?;
    for visitor in missing {
        enter(tx, room, at, visitor).await?;
    }
    Ok(())
}

impl RoomVisit {
    /// Reads a row. A visit that was not confirmed since this time has ended.
    fn read(row: &Row, confirmed_since: Timestamp) -> Result<Self, StorageError> {
        let (seen_at, is_present) = (row.time(4)?, row.int(5)? != 0);
        Ok(Self {
            id: row.int(0)?,
            visitor: RoomVisitor {
                jid: row.text(1)?,
                nick: row.text(2)?,
            },
            entered_at: row.time(3)?,
            left_at: (!is_present || seen_at < confirmed_since).then_some(seen_at),
        })
    }
}
