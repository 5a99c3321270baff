//! Hats (XEP-0317): titles that a room assigns to its users.

use i18n::StaticText;

use super::{RoomId, Rooms};
use crate::db::{MAX_JID_BYTES, args, checked_key};
use crate::{Invalidation, StorageError};

/// A hat assigned to a user in a room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomHat {
    /// The user's bare JID.
    pub jid: String,
    /// URI that identifies the hat.
    pub uri: String,
    /// Human-readable title.
    pub title: String,
}

impl Rooms {
    /// Returns all of a room's hats, ordered by JID and then by position. The query has no limit, so callers must cap
    /// the number that they store.
    #[crate::boxed]
    pub async fn hats(&self, room: RoomId) -> Result<Vec<RoomHat>, StorageError> {
        const ALL: &str = "SELECT jid, uri, title FROM room_hats WHERE room_id = ? ORDER BY jid, number";
        let rows = self.db.rows(ALL, args![room.get()]).await?;
        rows.iter()
            .map(|row| {
                Ok(RoomHat {
                    jid: row.text(0)?,
                    uri: row.text(1)?,
                    title: row.text(2)?,
                })
            })
            .collect()
    }

    /// Atomically replaces all hats assigned to `users` (bare JIDs).
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if a JID is too long.
    #[crate::boxed]
    pub async fn set_hats(&self, room: RoomId, users: &[String], hats: &[RoomHat]) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM room_hats WHERE room_id = ? AND jid = ?";
        const ADD: &str = "INSERT INTO room_hats (room_id, jid, number, uri, title) VALUES (?, ?, ?, ?, ?)";
        let mut tx = self.db.begin().await?;
        for jid in users {
            tx.execute(REMOVE, args![room.get(), jid.as_str()]).await?;
        }
        for (position, hat) in (0_i64..).zip(hats) {
            let jid = checked_key(StaticText("the size of the JID in bytes"), &hat.jid, MAX_JID_BYTES)?;
            let values = args![room.get(), jid, position, hat.uri.as_str(), hat.title.as_str()];
            tx.execute(ADD, values).await?;
        }
        tx.journal(Invalidation::Room(room)).await?;
        tx.commit().await
    }
}
