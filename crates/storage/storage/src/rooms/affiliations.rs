//! Room affiliations and reserved nicknames.

use i18n::StaticText;

use super::{RoomId, Rooms};
use crate::db::{MAX_JID_BYTES, MAX_PART_BYTES, Sql, Transaction, args, checked_key};
use crate::{Invalidation, StorageError};

/// A user's affiliation with a room. Unaffiliated users normally have no row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomAffiliation {
    /// A bare JID, or a domain for a domain-wide ban.
    pub jid: String,
    /// `owner`, `admin`, `member` or `outcast`. `none` marks an exemption from a domain ban, or an entry that only
    /// reserves a nickname.
    pub affiliation: String,
    /// The nickname reserved for this user.
    pub nick: Option<String>,
    /// The reason given by a room administrator.
    pub reason: Option<String>,
    /// Whether a room owner or administrator created the entry; `None` if unknown.
    pub is_granted: Option<bool>,
    /// Whether the user has opted to receive the room's messages while not joined.
    pub wants_offline_delivery: bool,
}

impl RoomAffiliation {
    /// Creates an affiliation with no nickname or reason.
    #[must_use]
    pub fn new(jid: &str, affiliation: &str) -> Self {
        Self {
            jid: jid.to_owned(),
            affiliation: affiliation.to_owned(),
            nick: None,
            reason: None,
            is_granted: None,
            wants_offline_delivery: false,
        }
    }
}

impl Rooms {
    /// Returns all of a room's affiliations, ordered by JID. The query has no limit, so callers must cap the number
    /// that they store.
    #[crate::boxed]
    pub async fn affiliations(&self, room: RoomId) -> Result<Vec<RoomAffiliation>, StorageError> {
        const ALL: &str = "SELECT jid, affiliation, nick, reason, is_granted, gets_messages FROM room_affiliations \
                           WHERE room_id = ? ORDER BY jid";
        let rows = self.db.rows(ALL, args![room.get()]).await?;
        rows.iter()
            .map(|row| {
                Ok(RoomAffiliation {
                    jid: row.text(0)?,
                    affiliation: row.text(1)?,
                    nick: row.maybe_text(2)?,
                    reason: row.maybe_text(3)?,
                    is_granted: row.maybe_int(4)?.map(|flag| flag != 0),
                    wants_offline_delivery: row.flag(5)?,
                })
            })
            .collect()
    }

    /// Atomically stores the `changed` affiliations and deletes those of the JIDs in `removed`.
    #[crate::boxed]
    pub async fn set_affiliations(
        &self,
        room: RoomId,
        changed: &[RoomAffiliation],
        removed: &[String],
    ) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM room_affiliations WHERE room_id = ? AND jid = ?";
        let mut tx = self.db.begin().await?;
        for jid in removed {
            tx.execute(REMOVE, args![room.get(), jid.as_str()]).await?;
        }
        for affiliation in changed {
            put(&mut tx, room, affiliation).await?;
        }
        tx.write_events(&self.events).await?;
        tx.journal(Invalidation::Room(room)).await?;
        tx.commit().await
    }
}

/// Inserts or updates an affiliation.
pub(super) async fn put(tx: &mut Transaction, room: RoomId, affiliation: &RoomAffiliation) -> Result<(), StorageError> {
    const PUT: Sql = Sql::with_mysql(
        "INSERT INTO room_affiliations (room_id, jid, affiliation, nick, reason, is_granted, gets_messages) \
         VALUES (?, ?, ?, ?, ?, ?, ?) \
         ON CONFLICT (room_id, jid) DO UPDATE SET affiliation = excluded.affiliation, nick = excluded.nick, \
         reason = excluded.reason, is_granted = excluded.is_granted, gets_messages = excluded.gets_messages",
        "INSERT INTO room_affiliations (room_id, jid, affiliation, nick, reason, is_granted, gets_messages) \
         VALUES (?, ?, ?, ?, ?, ?, ?) \
         ON DUPLICATE KEY UPDATE affiliation = VALUES(affiliation), nick = VALUES(nick), reason = VALUES(reason), \
         is_granted = VALUES(is_granted), gets_messages = VALUES(gets_messages)",
    );
    let jid = checked_key(
        StaticText("the size of the JID in bytes"),
        &affiliation.jid,
        MAX_JID_BYTES,
    )?;
    let nick = affiliation.nick.as_deref();
    let nick = nick.map(|nick| checked_key(StaticText("the size of the nickname in bytes"), nick, MAX_PART_BYTES));
    let values = args![
        room.get(),
        jid,
        affiliation.affiliation.as_str(),
        nick.transpose()?,
        affiliation.reason.as_deref(),
        affiliation.is_granted.map(i64::from),
        affiliation.wants_offline_delivery,
    ];
    tx.execute(PUT, values).await.map(|_| ())
}
