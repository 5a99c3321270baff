//! Persisted occupant state, which keeps occupants in a room when the node running it goes down.

use super::{RoomId, Rooms, lock_existing};
use crate::db::{MAX_JID_BYTES, args};
use crate::{RoomService, StorageError};

/// A session that has joined a room, with its occupant state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomOccupant {
    /// Full JID of the session.
    pub jid: String,
    /// The occupant's room nickname.
    pub nick: String,
    /// Role, as in XEP-0045 §5.1.
    pub role: String,
    /// The affiliation that the occupant held along with `role`.
    pub affiliation: String,
    /// Incremented whenever the occupant changes.
    pub version: i64,
    /// The session's presence, as XML.
    pub presence: Vec<u8>,
}

/// An update to a room's stored occupants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OccupantsChange {
    /// The room to update.
    pub room: RoomId,
    /// Sessions that have joined or changed.
    pub put: Vec<RoomOccupant>,
    /// Full JIDs of the sessions that have left.
    pub removed: Vec<String>,
}

impl Rooms {
    /// Returns a room's stored occupants, ordered by JID. The query has no limit, so callers must cap the number that
    /// they store.
    #[crate::boxed]
    pub async fn occupants(&self, room: RoomId) -> Result<Vec<RoomOccupant>, StorageError> {
        const ALL: &str = "SELECT jid, nick, role, affiliation, version, presence FROM room_occupants \
                           WHERE room_id = ? ORDER BY jid";
        let rows = self.db.rows(ALL, args![room.get()]).await?;
        rows.iter()
            .map(|row| {
                Ok(RoomOccupant {
                    jid: row.text(0)?,
                    nick: row.text(1)?,
                    role: row.text(2)?,
                    affiliation: row.text(3)?,
                    version: row.int(4)?,
                    presence: row.bytes(5)?,
                })
            })
            .collect()
    }

    /// Returns whether the room with this localpart exists and has stored occupants.
    #[crate::boxed]
    pub async fn has_occupants(
        &self,
        service: impl Into<RoomService> + Send + 'static,
        name: &str,
    ) -> Result<bool, StorageError> {
        const ANY: &str = "SELECT r.id FROM rooms r WHERE r.host_id = ? AND r.name = ? \
                           AND EXISTS (SELECT 1 FROM room_occupants o WHERE o.room_id = r.id)";
        let service = service.into();
        Ok(self
            .db
            .row(ANY, args![service.host.get(), service.key(name).as_str()])
            .await?
            .is_some())
    }

    /// Applies occupant changes in a single transaction. Skips destroyed rooms and JIDs longer than 2,600 bytes.
    #[crate::boxed]
    pub async fn change_occupants(&self, changes: &[OccupantsChange]) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM room_occupants WHERE room_id = ? AND jid = ?";
        const ADD: &str = "INSERT INTO room_occupants \
                           (room_id, jid, bare_jid, nick, role, affiliation, version, presence) \
                           VALUES (?, ?, ?, ?, ?, ?, ?, ?)";
        // Lock rooms in a consistent order to avoid deadlocks.
        let mut changes: Vec<_> = changes.iter().collect();
        changes.sort_by_key(|change| change.room.get());
        let mut tx = self.db.begin().await?;
        for OccupantsChange { room, put, removed } in changes {
            if !lock_existing(&mut tx, *room).await? {
                continue;
            }
            for jid in removed.iter().chain(put.iter().map(|occupant| &occupant.jid)) {
                tx.execute(REMOVE, args![room.get(), jid.as_str()]).await?;
            }
            for occupant in put.iter().filter(|occupant| occupant.jid.len() <= MAX_JID_BYTES) {
                let jid = occupant.jid.as_str();
                let values = args![
                    room.get(),
                    jid,
                    jid.split_once('/').map_or(jid, |(bare, _)| bare),
                    occupant.nick.as_str(),
                    occupant.role.as_str(),
                    occupant.affiliation.as_str(),
                    occupant.version,
                    occupant.presence.as_slice(),
                ];
                tx.execute(ADD, values).await?;
            }
        }
        tx.commit().await
    }
}
