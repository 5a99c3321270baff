//! Size of the affiliations and hats of rooms, for the quota of their creator.

use super::{RoomNumber, Rooms};
use crate::StorageError;
use crate::db::{Sql, args};

/// Size of affiliations and hats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RoomListUsage {
    /// Their number.
    pub entries: u64,
    /// Bytes of their addresses and other texts.
    pub bytes: u64,
}

macro_rules! usage {
    ($integer:literal) => {
        concat!(
            "SELECT COUNT(*), CAST(COALESCE(SUM(bytes), 0) AS ",
            $integer,
            ") FROM (SELECT OCTET_LENGTH(a.jid) + COALESCE(OCTET_LENGTH(a.nick), 0) \
             + COALESCE(OCTET_LENGTH(a.reason), 0) AS bytes FROM rooms r JOIN room_affiliations a ON a.room_id = r.id \
             WHERE r.creator = ? AND r.id <> ? AND r.destroyed_at IS NULL \
             UNION ALL SELECT OCTET_LENGTH(h.jid) + OCTET_LENGTH(h.uri) + OCTET_LENGTH(h.title) \
             FROM rooms r JOIN room_hats h ON h.room_id = r.id \
             WHERE r.creator = ? AND r.id <> ? AND r.destroyed_at IS NULL) AS entries"
        )
    };
}

impl Rooms {
    /// Bare JID of the user who has created a room; empty if that account was deleted. `None` if there is no
    /// such room.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn creator(&self, room: RoomNumber) -> Result<Option<String>, StorageError> {
        const CREATOR: &str = "SELECT creator FROM rooms WHERE id = ?";
        let row = self.db.row(CREATOR, args![room.get()]).await?;
        row.map(|row| row.text(0)).transpose()
    }

    /// Size of the lists in the rooms that a bare JID has created, except one room. Destroyed rooms do not count.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn list_usage(&self, creator: &str, except: RoomNumber) -> Result<RoomListUsage, StorageError> {
        const USAGE: Sql = Sql::differing(usage!("bigint"), usage!("SIGNED"));
        let values = args![creator, except.get(), creator, except.get()];
        let Some(row) = self.db.row(USAGE, values).await? else {
            return Ok(RoomListUsage::default());
        };
        let count = |column| u64::try_from(row.int(column)?).map_err(|_| StorageError::corrupt("a count is negative"));
        Ok(RoomListUsage {
            entries: count(0)?,
            bytes: count(1)?,
        })
    }
}
