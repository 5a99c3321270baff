//! Records the joins and leaves of many rooms with a single PostgreSQL statement.
//!
//! The parts of a statement do not see each other's writes. The changes are therefore first reduced to their net effect:
//! which stored visits end, and which rows are added.

use std::collections::HashMap;

use serde::Serialize;

use super::{OccupancyChange, OccupancyEvent, RoomVisitor};
use crate::StorageError;
use crate::db::{Db, args};

/// The net effect of a sequence of joins and leaves.
#[derive(Default)]
pub(super) struct VisitBatch<'a> {
    ended: Vec<EndedVisit<'a>>,
    added: Vec<AddedVisit<'a>>,
}

/// Closes a visitor's stored visit, if one is open.
#[derive(Serialize)]
struct EndedVisit<'a> {
    room_id: i64,
    jid: &'a str,
    nick: &'a str,
    /// Unix time in microseconds. `None` if the leave was never recorded, so the visit ends at its last confirmation.
    left_at: Option<i64>,
}

/// A new row in `room_visits`.
#[derive(Serialize)]
struct AddedVisit<'a> {
    room_id: i64,
    jid: &'a str,
    nick: &'a str,
    entered_at: i64,
    seen_at: i64,
    is_present: bool,
}

impl<'a> VisitBatch<'a> {
    /// Adds all changes of one room. Returns `false`, and adds nothing, if they include a snapshot, whose effect depends
    /// on the stored visits.
    pub(super) fn try_add(&mut self, changes: &[&'a OccupancyChange]) -> bool {
        let join_or_leave = |change: &&'a OccupancyChange| match &change.event {
            OccupancyEvent::Joined(visitor) => Some((*change, visitor, true)),
            OccupancyEvent::Left(visitor) => Some((*change, visitor, false)),
            OccupancyEvent::Present(_) => None,
        };
        let Some(changes) = changes.iter().map(join_or_leave).collect::<Option<Vec<_>>>() else {
            return false;
        };

        // For each visitor seen so far, the index in `added` of the visit that is still open.
        let mut open_visits: HashMap<&RoomVisitor, Option<usize>> = HashMap::new();
        for (change, visitor, is_join) in changes {
            let room_id = change.room.get();
            let at = change.at.as_microsecond();
            let left_at = (!is_join).then_some(at);

            // Both a join and a leave close the visitor's previous visit.
            match open_visits.insert(visitor, is_join.then_some(self.added.len())) {
                None => self.ended.push(EndedVisit {
                    room_id,
                    jid: &visitor.jid,
                    nick: &visitor.nick,
                    left_at,
                }),
                Some(Some(index)) => {
                    let visit = &mut self.added[index];
                    visit.seen_at = left_at.unwrap_or(visit.seen_at);
                    visit.is_present = false;
                }
                Some(None) => {}
            }
            if is_join {
                self.added.push(AddedVisit {
                    room_id,
                    jid: &visitor.jid,
                    nick: &visitor.nick,
                    entered_at: at,
                    seen_at: at,
                    is_present: true,
                });
            }
        }
        true
    }

    /// Writes the batch, skipping rooms that have been deleted.
    ///
    /// If the connection breaks after the commit, the retry records the batch's joins a second time. That is better than
    /// dropping a batch whenever an idle connection turns out to be broken.
    pub(super) async fn write(&self, db: &Db) -> Result<(), StorageError> {
        // Every visitor in the batch has an entry in `ended`, so that list names all rooms.
        const WRITE: &str = "\
            WITH ended AS (SELECT * FROM json_to_recordset(?::json) \
                AS (room_id bigint, jid text, nick text, left_at bigint)), \
            added AS (SELECT * FROM ROWS FROM (json_to_recordset(?::json) \
                AS (room_id bigint, jid text, nick text, entered_at bigint, seen_at bigint, is_present boolean)) \
                WITH ORDINALITY), \
            locked AS (SELECT id FROM rooms WHERE id = ANY(ARRAY(SELECT room_id FROM ended)) ORDER BY id FOR KEY SHARE), \
            closed AS (UPDATE room_visits v SET is_present = 0, seen_at = GREATEST(v.seen_at, e.left_at) FROM ended e \
                WHERE e.room_id = ANY(ARRAY(SELECT id FROM locked)) \
                AND v.room_id = e.room_id AND v.is_present = 1 AND v.jid = e.jid AND v.nick = e.nick) \
            INSERT INTO room_visits (room_id, jid, nick, entered_at, seen_at, is_present) \
            SELECT room_id, jid, nick, entered_at, seen_at, is_present::int FROM added \
            WHERE room_id = ANY(ARRAY(SELECT id FROM locked)) ORDER BY ordinality";
        if self.ended.is_empty() {
            return Ok(());
        }

        let ended = to_json(&self.ended)?;
        let added = to_json(&self.added)?;
        db.execute(WRITE, args![ended.as_str(), added.as_str()]).await.map(drop)
    }
}

fn to_json(rows: &impl Serialize) -> Result<String, StorageError> {
    serde_json::to_string(rows).map_err(|_| StorageError::corrupt("room visits cannot be encoded as JSON"))
}
