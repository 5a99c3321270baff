//! Room affiliations and reserved nicknames.

use i18n::StaticText;

use super::{RoomId, Rooms};
use crate::db::{
    MAX_JID_BYTES, MAX_PART_BYTES, ROWS_PER_STATEMENT, Sql, Transaction, Value, args, checked_key, repeat_rows,
};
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

/// Builds a statement that inserts or updates the given rows of placeholders.
macro_rules! upsert {
    ($rows:expr) => {
        Sql::with_mysql(
            concat!(
                "INSERT INTO room_affiliations (room_id, jid, affiliation, nick, reason, is_granted, gets_messages) VALUES ",
                $rows,
                " ON CONFLICT (room_id, jid) DO UPDATE SET affiliation = excluded.affiliation, nick = excluded.nick, \
                 reason = excluded.reason, is_granted = excluded.is_granted, gets_messages = excluded.gets_messages"
            ),
            concat!(
                "INSERT INTO room_affiliations (room_id, jid, affiliation, nick, reason, is_granted, gets_messages) VALUES ",
                $rows,
                " ON DUPLICATE KEY UPDATE affiliation = VALUES(affiliation), nick = VALUES(nick), \
                 reason = VALUES(reason), is_granted = VALUES(is_granted), gets_messages = VALUES(gets_messages)"
            ),
        )
    };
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

    /// Atomically stores the `changed` affiliations and deletes those of the JIDs in `removed`. No JID may appear
    /// twice in `changed`.
    #[crate::boxed]
    pub async fn set_affiliations(
        &self,
        room: RoomId,
        changed: &[RoomAffiliation],
        removed: &[String],
    ) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM room_affiliations WHERE room_id = ? AND jid = ?";
        const REMOVE_MANY: &str = concat!(
            "DELETE FROM room_affiliations WHERE room_id = ? AND jid IN (",
            repeat_rows!("?"),
            ")"
        );
        const PUT_MANY: Sql = upsert!(repeat_rows!("(?, ?, ?, ?, ?, ?, ?)"));
        let mut tx = self.db.begin().await?;

        let (chunks, rest) = removed.as_chunks::<ROWS_PER_STATEMENT>();
        for chunk in chunks {
            let mut values = vec![Value::from(room.get())];
            values.extend(chunk.iter().map(|jid| Value::from(jid.as_str())));
            tx.execute(REMOVE_MANY, &values).await?;
        }
        for jid in rest {
            tx.execute(REMOVE, args![room.get(), jid.as_str()]).await?;
        }

        let (chunks, rest) = changed.as_chunks::<ROWS_PER_STATEMENT>();
        for chunk in chunks {
            let rows: Result<Vec<_>, _> = chunk.iter().map(|affiliation| row(room, affiliation)).collect();
            tx.execute(PUT_MANY, rows?.as_flattened()).await?;
        }
        for affiliation in rest {
            put(&mut tx, room, affiliation).await?;
        }
        tx.write_events(&self.events).await?;
        tx.journal(Invalidation::Room(room)).await?;
        tx.commit().await
    }
}

/// Inserts or updates an affiliation.
pub(super) async fn put(tx: &mut Transaction, room: RoomId, affiliation: &RoomAffiliation) -> Result<(), StorageError> {
    const PUT: Sql = upsert!("(?, ?, ?, ?, ?, ?, ?)");
    tx.defer(PUT, &row(room, affiliation)?).await
}

fn row(room: RoomId, affiliation: &RoomAffiliation) -> Result<[Value<'_>; 7], StorageError> {
    let jid = checked_key(
        StaticText("the size of the JID in bytes"),
        &affiliation.jid,
        MAX_JID_BYTES,
    )?;
    let nick = affiliation.nick.as_deref();
    let nick = nick.map(|nick| checked_key(StaticText("the size of the nickname in bytes"), nick, MAX_PART_BYTES));
    Ok(*args![
        room.get(),
        jid,
        affiliation.affiliation.as_str(),
        nick.transpose()?,
        affiliation.reason.as_deref(),
        affiliation.is_granted.map(i64::from),
        affiliation.wants_offline_delivery,
    ])
}
