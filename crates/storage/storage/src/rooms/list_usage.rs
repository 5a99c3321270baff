//! Storage used by room affiliations and hats, which counts against the room creator's quota.

use super::{RoomId, Rooms};
use crate::StorageError;
use crate::db::{Sql, args};

/// Combined size of affiliation and hat lists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RoomListUsage {
    /// Number of affiliations and hats.
    pub entries: u64,
    /// Total size of their JIDs and other strings.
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
    /// Returns the bare JID of a room's creator (empty if that account was deleted), or `None` if the room does not
    /// exist.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn creator(&self, room: RoomId) -> Result<Option<String>, StorageError> {
        const CREATOR: &str = "SELECT creator FROM rooms WHERE id = ?";
        let row = self.db.row(CREATOR, args![room.get()]).await?;
        row.map(|row| row.text(0)).transpose()
    }

    /// Returns the combined size of the affiliation and hat lists in all rooms created by a bare JID, excluding the
    /// room `except` and destroyed rooms.
    #[crate::boxed]
    pub async fn list_usage(&self, creator: &str, except: RoomId) -> Result<RoomListUsage, StorageError> {
        const USAGE: Sql = Sql::with_mysql(usage!("bigint"), usage!("SIGNED"));
        let values = args![creator, except.get(), creator, except.get()];
        let Some(row) = self.db.row(USAGE, values).await? else {
            return Ok(RoomListUsage::default());
        };
        let count = |column| u64::try_from(row.int(column)?).map_err(|_| StorageError::corrupt("negative count"));
        Ok(RoomListUsage {
            entries: count(0)?,
            bytes: count(1)?,
        })
    }
}
