//! Room search for administrators, by name or title substring.

use super::{ListedRoom, RoomService, Rooms};
use crate::db::{Row, Sql, args};
use crate::{HostId, LogId, StorageError};

/// Search criteria and sort order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoomFilter {
    /// Only rooms on this host.
    pub host: Option<HostId>,
    /// Lowercase substring to find in the name or title. An empty string matches every room.
    pub text: String,
    /// Only rooms without an owner.
    pub is_without_owner: bool,
    /// The sort key.
    pub order: RoomOrder,
    /// Sorts in descending order.
    pub is_descending: bool,
}

/// Sort key for room search results.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RoomOrder {
    /// By localpart.
    #[default]
    Name,
    /// By creation time.
    Created,
    /// By most recent message. Rooms without messages sort first.
    LastMessage,
}

/// A room search result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomSearchResult {
    /// The host that the room belongs to.
    pub host: HostId,
    /// The room's name, title and flags.
    pub room: ListedRoom,
    /// Number of owners.
    pub owners: u64,
    /// ID of the most recent archived message, if any.
    pub last_message: Option<LogId>,
    /// See [`RoomConfig::settings`](super::RoomConfig::settings).
    pub settings: Vec<u8>,
}

/// Builds a query for rooms that have not been destroyed. For a room without archived messages, `last_message` is a
/// sentinel that is lower than any log ID.
macro_rules! select {
    ($rest:literal) => {
        concat!(
            "SELECT r.id, r.name, r.title, r.is_public, r.is_persistent, r.created_at, r.host_id, \
             (SELECT COUNT(*) FROM room_affiliations a WHERE a.room_id = r.id AND a.affiliation = 'owner') AS owners, \
             COALESCE((SELECT m.id FROM message_log m WHERE m.owner_kind = 1 AND m.owner_id = r.id AND m.archived = 1 \
             ORDER BY m.id DESC LIMIT 1), -9223372036854775807) AS last_message, r.settings \
             FROM rooms r WHERE r.destroyed_at IS NULL ",
            $rest
        )
    };
}

/// Builds the search query. `$find` is the database's substring search function, which does not interpret wildcards.
macro_rules! search {
    ($find:literal, $order:literal) => {
        concat!(
            select!("AND ? IN (0, r.host_id) AND ("),
            $find,
            "r.name, ?) > 0 OR ",
            $find,
            "r.title_folded, ?) > 0) AND (? = 0 OR NOT EXISTS (SELECT 1 FROM room_affiliations a \
             WHERE a.room_id = r.id AND a.affiliation = 'owner')) ORDER BY ",
            $order,
            " LIMIT ? OFFSET ?"
        )
    };
}

macro_rules! sorted {
    ($order:literal) => {
        Sql::per_dialect(
            search!("instr(", $order),
            search!("strpos(", $order),
            search!("INSTR(", $order),
        )
    };
}

/// Queries for each sort key, as `[ascending, descending]`.
const BY_NAME: [Sql; 2] = [sorted!("r.name, r.host_id"), sorted!("r.name DESC, r.host_id DESC")];
const BY_CREATION: [Sql; 2] = [sorted!("r.created_at, r.id"), sorted!("r.created_at DESC, r.id DESC")];
const BY_LAST_MESSAGE: [Sql; 2] = [sorted!("last_message, r.id"), sorted!("last_message DESC, r.id DESC")];

impl Rooms {
    /// Returns up to `limit` matching rooms, skipping the first `skip`. Destroyed rooms are excluded.
    #[crate::boxed]
    pub async fn search(
        &self,
        filter: &RoomFilter,
        skip: u32,
        limit: u32,
    ) -> Result<Vec<RoomSearchResult>, StorageError> {
        let queries = match filter.order {
            RoomOrder::Name => BY_NAME,
            RoomOrder::Created => BY_CREATION,
            RoomOrder::LastMessage => BY_LAST_MESSAGE,
        };
        let values = args![
            filter.host.map_or(0, HostId::get),
            filter.text.as_str(),
            filter.text.as_str(),
            filter.is_without_owner,
            i64::from(limit),
            i64::from(skip)
        ];
        let rows = self.db.rows(queries[usize::from(filter.is_descending)], values).await?;
        rows.iter().map(RoomSearchResult::read).collect()
    }

    /// Looks up a room by localpart. Returns `None` for destroyed rooms.
    #[crate::boxed]
    pub async fn get(
        &self,
        service: impl Into<RoomService> + Send + 'static,
        name: &str,
    ) -> Result<Option<RoomSearchResult>, StorageError> {
        const GET: &str = select!("AND r.host_id = ? AND r.name = ?");
        let service = service.into();
        let row = self
            .db
            .row(GET, args![service.host.get(), service.key(name).as_str()])
            .await?;
        row.as_ref().map(RoomSearchResult::read).transpose()
    }
}

impl RoomSearchResult {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            host: HostId::new(row.int(6)?),
            room: ListedRoom::read(row)?,
            owners: u64::try_from(row.int(7)?).map_err(|_| StorageError::corrupt("negative count"))?,
            last_message: Some(row.log_id(8)?).filter(|id| *id > LogId::MIN),
            settings: row.bytes(9)?,
        })
    }
}
