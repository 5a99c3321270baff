//! Affiliations of users with rooms, and reserved nicknames.

use i18n::StaticText;

use super::{RoomNumber, Rooms};
use crate::db::{MAX_JID_BYTES, MAX_PART_BYTES, Sql, Transaction, args, key};
use crate::{Changed, StorageError};

/// Affiliation of a user with a room. Users without an affiliation have no row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomAffiliation {
    /// Bare JID, or a domain whose users are all banned.
    pub jid: String,
    /// `owner`, `admin`, `member` or `outcast`; `none` for an exception from the ban of a domain, or only a nickname.
    pub affiliation: String,
    /// Nickname that only this user may have in the room.
    pub nick: Option<String>,
    /// Reason that an administrator of the room gave.
    pub reason: Option<String>,
    /// Whether an owner or administrator of the room has made the entry; `None` if that is not known.
    pub is_granted: Option<bool>,
    /// Whether the user has asked for the room's messages while absent.
    pub gets_messages: bool,
}

impl RoomAffiliation {
    /// An affiliation without a nickname or a reason.
    #[must_use]
    pub fn new(jid: &str, affiliation: &str) -> Self {
        Self {
            jid: jid.to_owned(),
            affiliation: affiliation.to_owned(),
            nick: None,
            reason: None,
            is_granted: None,
            gets_messages: false,
        }
    }
}

impl Rooms {
    /// Reads all affiliations with a room, sorted by address. Their number is limited by whoever writes them.
    #[crate::boxed]
    pub async fn affiliations(&self, room: RoomNumber) -> Result<Vec<RoomAffiliation>, StorageError> {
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
                    gets_messages: row.flag(5)?,
                })
            })
            .collect()
    }

    /// Stores affiliations and removes those of the addresses in `removed`, in one transaction.
    #[crate::boxed]
    pub async fn set_affiliations(
        &self,
        room: RoomNumber,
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
        tx.journal(Changed::Room(room)).await?;
        tx.commit().await
    }
}

/// Stores one affiliation.
pub(super) async fn put(
    tx: &mut Transaction,
    room: RoomNumber,
    affiliation: &RoomAffiliation,
) -> Result<(), StorageError> {
    const PUT: Sql = Sql::differing(
        "INSERT INTO room_affiliations (room_id, jid, affiliation, nick, reason, is_granted, gets_messages) \
         VALUES (?, ?, ?, ?, ?, ?, ?) \
         ON CONFLICT (room_id, jid) DO UPDATE SET affiliation = excluded.affiliation, nick = excluded.nick, \
         reason = excluded.reason, is_granted = excluded.is_granted, gets_messages = excluded.gets_messages",
        "INSERT INTO room_affiliations (room_id, jid, affiliation, nick, reason, is_granted, gets_messages) \
         VALUES (?, ?, ?, ?, ?, ?, ?) \
         ON DUPLICATE KEY UPDATE affiliation = VALUES(affiliation), nick = VALUES(nick), reason = VALUES(reason), \
         is_granted = VALUES(is_granted), gets_messages = VALUES(gets_messages)",
    );
    let jid = key(StaticText("the address, in bytes,"), &affiliation.jid, MAX_JID_BYTES)?;
    let nick = affiliation.nick.as_deref();
    let nick = nick.map(|nick| key(StaticText("the nickname, in bytes,"), nick, MAX_PART_BYTES));
    let values = args![
        room.get(),
        jid,
        affiliation.affiliation.as_str(),
        nick.transpose()?,
        affiliation.reason.as_deref(),
        affiliation.is_granted.map(i64::from),
        affiliation.gets_messages,
    ];
    tx.execute(PUT, values).await.map(|_| ())
}
