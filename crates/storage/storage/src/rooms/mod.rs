//! Storage for MUC rooms (XEP-0045). Each room runs on one cluster node, and only that node writes the room's rows.
//! Room messages are stored separately, in the message log (`log/archive`).
//!
//! - `services`: the MUC services that contain rooms
//! - `affiliations`, `hats`: affiliations, reserved nicknames and hats (XEP-0317)
//! - `list_usage`: the size of those lists, for per-creator quotas
//! - `groups`, `administrators`, `bookmarks`: affiliations and bookmarks derived from group membership
//! - `registrations`: local accounts' registrations with external rooms
//! - `occupants`: occupant state that survives the loss of the room's node
//! - `visits`, `visit_batch`: join and leave history
//! - `search`: room search for administrators
//! - `removal`: room destruction, and cleanup after account or host deletion

mod administrators;
mod affiliations;
mod bookmarks;
mod groups;
mod hats;
mod list_usage;
mod occupants;
mod registrations;
mod removal;
mod search;
mod services;
mod visit_batch;
mod visits;
mod webhooks;

use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;

pub use affiliations::RoomAffiliation;
pub use bookmarks::{GroupBookmark, GroupRoom};
pub use groups::{GroupAffiliations, RoomGroup};
pub use hats::RoomHat;
pub use list_usage::RoomListUsage;
pub use occupants::{OccupantsChange, RoomOccupant};
use removal::JID_RELEASED;
pub(crate) use removal::{purge_account, purge_domain};
pub use search::{RoomFilter, RoomOrder, RoomSearchResult};
use services::service_condition;
pub use services::{RoomService, RoomServiceConfig};
pub use visits::{OccupancyChange, OccupancyEvent, PastRoom, RoomVisit, RoomVisitor, VisitFilter};
pub use webhooks::{StoredRoomWebhook, WebhookRoom};

use crate::db::{Db, MAX_JID_BYTES, MAX_PART_BYTES, Row, Sql, Transaction, args, checked_key};
use crate::{Clock, Invalidation, Log, StorageError};

/// A room's database ID. IDs are never reused, so a new room with a destroyed room's JID inherits nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RoomId(i64);

impl RoomId {
    /// Wraps a raw database ID.
    #[must_use]
    pub const fn new(id: i64) -> Self {
        Self(id)
    }

    /// Returns the raw database ID.
    #[must_use]
    pub const fn get(self) -> i64 {
        self.0
    }
}

/// Configuration of a room.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RoomConfig {
    /// Human-readable room name.
    pub title: String,
    /// Whether the room is publicly listed.
    pub is_public: bool,
    /// Whether the room persists after its last occupant leaves.
    pub is_persistent: bool,
    /// Whether the room is still awaiting initial configuration by its creator.
    pub is_locked: bool,
    /// The full configuration, as XML.
    pub settings: Vec<u8>,
}

impl RoomConfig {
    /// The field in [`RoomConfig::settings`] that enables the room's archive. Defaults to enabled if absent.
    ///
    /// Clients and administrators know this setting as `muc#roomconfig_enablearchiving`, but it is still stored under
    /// the name that Hearth 0.1.0 used. Under a different name, the field could appear absent after an upgrade, restore
    /// or rollback, which would enable an archive that the owner had disabled.
    pub const ARCHIVE_KEY: &str = "muc#roomconfig_enablelogging";
}

/// A stored room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRoom {
    /// Database ID.
    pub id: RoomId,
    /// The current configuration.
    pub config: RoomConfig,
    /// The message that set the subject, as XML.
    pub subject: Option<Vec<u8>>,
    /// The vCard containing the room's avatar (XEP-0486), as XML.
    pub avatar: Option<Vec<u8>>,
    /// Creation time.
    pub created_at: Timestamp,
    /// Set if the room was destroyed.
    pub destroyed: Option<DestroyedRoom>,
}

/// Tombstone of a destroyed room, which keeps other users from claiming its JID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DestroyedRoom {
    /// When the room was destroyed.
    pub at: Timestamp,
    /// JID of the replacement room, if any.
    pub alternate: Option<String>,
}

/// Selects which of a service's rooms to list. Destroyed rooms are always excluded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoomList {
    /// All rooms.
    All,
    /// Publicly listed rooms.
    Public,
    /// Non-persistent rooms, and rooms still awaiting initial configuration.
    Temporary,
    /// Rooms with [stored occupants](Rooms::occupants).
    Occupied,
    /// Rooms whose last owner's account was deleted. An administrator can claim them.
    WithoutOwner,
}

/// Summary of a room, as returned by list queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedRoom {
    /// Database ID.
    pub id: RoomId,
    /// See [`RoomService::subdomain`].
    pub subdomain: String,
    /// Localpart of the room's JID.
    pub name: String,
    /// Human-readable room name.
    pub title: String,
    /// Whether the room is publicly listed.
    pub is_public: bool,
    /// Whether the room persists after its last occupant leaves.
    pub is_persistent: bool,
    /// Creation time.
    pub created_at: Timestamp,
}

/// Store for the rooms on all hosts.
#[derive(Clone)]
pub struct Rooms {
    db: Db,
    clock: Arc<dyn Clock>,
    log: Log,
    /// See [`Rooms::with_events`].
    events: Vec<crate::NewEvent>,
}

impl Rooms {
    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>, log: Log) -> Self {
        Self {
            db,
            clock,
            log,
            events: Vec::new(),
        }
    }

    /// Returns a single-use handle that commits `events` atomically with a call to [`Self::create`],
    /// [`Self::set_affiliations`] or [`Self::destroy`].
    #[must_use]
    pub fn with_events(&self, events: impl IntoIterator<Item = crate::NewEvent>) -> Self {
        Self {
            events: events.into_iter().collect(),
            ..self.clone()
        }
    }

    /// Looks up a room by localpart, including a destroyed room whose JID is still reserved.
    #[crate::boxed]
    pub async fn find(
        &self,
        service: impl Into<RoomService> + Send + 'static,
        name: &str,
    ) -> Result<Option<StoredRoom>, StorageError> {
        const FIND: &str = "SELECT id, title, settings, is_public, is_persistent, is_locked, subject, avatar, \
                            created_at, destroyed_at, alternate FROM rooms WHERE host_id = ? AND name = ?";
        let service = service.into();
        let row = self
            .db
            .row(FIND, args![service.host.get(), service.key(name).as_str()])
            .await?;
        let room = row.as_ref().map(StoredRoom::read).transpose()?;
        let is_reserved = |destroyed: &DestroyedRoom| destroyed.at != crate::time(JID_RELEASED);
        Ok(room.filter(|room| room.destroyed.as_ref().is_none_or(is_reserved)))
    }

    /// Creates a room with `owner` (a bare JID) as its first owner, replacing any tombstone. Returns `None` if the
    /// service already has a room with this name.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the name or the owner's JID is too long.
    #[crate::boxed]
    pub async fn create(
        &self,
        service: impl Into<RoomService> + Send + 'static,
        name: &str,
        owner: &str,
        config: &RoomConfig,
    ) -> Result<Option<RoomId>, StorageError> {
        const FIND: &str = "SELECT id, destroyed_at FROM rooms WHERE host_id = ? AND name = ?";
        const DELETE: &str = "DELETE FROM rooms WHERE host_id = ? AND name = ? AND destroyed_at IS NOT NULL";
        const ADD: &str = "INSERT INTO rooms (host_id, name, title, title_folded, settings, creator, is_public, \
                           is_persistent, is_locked, created_at) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)";
        let service = service.into();
        let host = service.host;
        let name = service.key(name);
        let name = checked_key(StaticText("the size of the room name in bytes"), &name, MAX_PART_BYTES)?;
        let creator = checked_key(StaticText("the size of the JID in bytes"), owner, MAX_JID_BYTES)?;
        let title_folded = config.title.to_lowercase();

        let key = args![host.get(), name];
        let (mut tx, [found]) = self.db.begin_with([(FIND.into(), key)]).await?;
        if let Some(row) = found.first() {
            if row.maybe_int(1)?.is_none() {
                return Ok(None);
            }
            drop(tx);
            // Deleting the tombstone first would orphan the old room's messages.
            self.clear(RoomId(row.int(0)?)).await?;

            tx = self.db.begin().await?;
            tx.execute(DELETE, key).await?;
            if tx.row(FIND, key).await?.is_some() {
                return Ok(None);
            }
        }

        let values = args![
            host.get(),
            name,
            config.title.as_str(),
            title_folded.as_str(),
            config.settings.as_slice(),
            creator,
            config.is_public,
            config.is_persistent,
            config.is_locked,
            self.clock.now(),
        ];
        tx.execute(ADD, values).await?;

        let row = tx.row(FIND, key).await?;
        let row = row.ok_or_else(|| StorageError::corrupt("room not found immediately after creation"))?;
        let id = RoomId(row.int(0)?);
        affiliations::put(&mut tx, id, &RoomAffiliation::new(owner, "owner")).await?;
        tx.write_events(&self.events).await?;
        tx.commit().await?;
        Ok(Some(id))
    }

    /// Counts the rooms created by a bare JID, regardless of current ownership. Destroyed rooms are excluded.
    #[crate::boxed]
    pub async fn count_created(&self, creator: &str) -> Result<u64, StorageError> {
        const COUNT: &str = "SELECT COUNT(*) FROM rooms WHERE creator = ? AND destroyed_at IS NULL";
        let row = self.db.row(COUNT, args![creator]).await?;
        let count = row.map_or(Ok(0), |row| row.int(0))?;
        u64::try_from(count).map_err(|_| StorageError::corrupt("negative count"))
    }

    /// Counts the rooms created by JIDs in a domain or its subdomains. Destroyed rooms are excluded.
    #[crate::boxed]
    pub async fn count_created_by_domain(&self, domain: &str) -> Result<u64, StorageError> {
        const COUNT: &str = "SELECT COUNT(*) FROM rooms WHERE (creator = ? OR creator LIKE ? OR creator LIKE ?) \
                             AND destroyed_at IS NULL";
        let users = format!("%@{domain}");
        let subdomains = format!("%.{domain}");
        let values = args![domain, users.as_str(), subdomains.as_str()];
        let row = self.db.row(COUNT, values).await?;
        let count = row.map_or(Ok(0), |row| row.int(0))?;
        u64::try_from(count).map_err(|_| StorageError::corrupt("negative count"))
    }

    /// Replaces a room's configuration.
    #[crate::boxed]
    pub async fn configure(&self, room: RoomId, config: &RoomConfig) -> Result<(), StorageError> {
        const SET: &str = "UPDATE rooms SET title = ?, title_folded = ?, settings = ?, is_public = ?, \
                           is_persistent = ?, is_locked = ? WHERE id = ?";
        let title_folded = config.title.to_lowercase();
        let values = args![
            config.title.as_str(),
            title_folded.as_str(),
            config.settings.as_slice(),
            config.is_public,
            config.is_persistent,
            config.is_locked,
            room.get(),
        ];
        self.db
            .execute_journaled(Invalidation::Room(room), SET, values)
            .await
            .map(|_| ())
    }

    /// Stores the message that set a room's subject.
    #[crate::boxed]
    pub async fn set_subject(&self, room: RoomId, subject: &[u8]) -> Result<(), StorageError> {
        let sql = "UPDATE rooms SET subject = ? WHERE id = ?";
        self.db.execute(sql, args![subject, room.get()]).await.map(|_| ())
    }

    /// Returns the vCard containing a room's avatar, if any.
    #[crate::boxed]
    pub async fn avatar(&self, room: RoomId) -> Result<Option<Vec<u8>>, StorageError> {
        let row = self
            .db
            .row("SELECT avatar FROM rooms WHERE id = ?", args![room.get()])
            .await?;
        Ok(row.map(|row| row.maybe_bytes(0)).transpose()?.flatten())
    }

    /// Stores a room's vCard, or removes it if `None`.
    #[crate::boxed]
    pub async fn set_avatar(&self, room: RoomId, avatar: Option<&[u8]>) -> Result<(), StorageError> {
        let sql = "UPDATE rooms SET avatar = ? WHERE id = ?";
        self.db.execute(sql, args![avatar, room.get()]).await.map(|_| ())
    }

    /// Returns up to `limit` rooms in name order, starting after `after`.
    #[crate::boxed]
    pub async fn list(
        &self,
        service: impl Into<RoomService> + Send + 'static,
        list: RoomList,
        after: &str,
        limit: u32,
    ) -> Result<Vec<ListedRoom>, StorageError> {
        let rows = self.page(list.page(), &service.into(), after, limit).await?;
        rows.iter().map(ListedRoom::read).collect()
    }

    /// Returns the names and [`RoomConfig::settings`] of up to `limit` public rooms in name order, starting after
    /// `after`.
    #[crate::boxed]
    pub async fn public_settings(
        &self,
        service: impl Into<RoomService> + Send + 'static,
        after: &str,
        limit: u32,
    ) -> Result<Vec<(String, Vec<u8>)>, StorageError> {
        const PAGE: &str = concat!(
            "SELECT r.name, r.settings FROM rooms r WHERE ",
            service_condition!(),
            "AND r.is_public = 1 AND r.is_locked = 0 ORDER BY r.name LIMIT ?"
        );
        let rows = self.page(PAGE, &service.into(), after, limit).await?;
        let read = |row: &Row| Ok((RoomService::split_key(&row.text(0)?).1.to_owned(), row.bytes(1)?));
        rows.iter().map(read).collect()
    }

    async fn page(
        &self,
        sql: &'static str,
        service: &RoomService,
        after: &str,
        limit: u32,
    ) -> Result<Vec<Row>, StorageError> {
        let [after, before, exclude_pattern] = service.range(after);
        let values = args![
            service.host.get(),
            after.as_str(),
            before.as_str(),
            exclude_pattern.as_str(),
            i64::from(limit)
        ];
        self.db.rows(sql, values).await
    }
}

/// Locks a room against deletion until the transaction ends. Returns `false` if it has been destroyed.
async fn lock_existing(tx: &mut Transaction, room: RoomId) -> Result<bool, StorageError> {
    const ROOM: Sql = Sql::per_dialect(
        "SELECT id FROM rooms WHERE id = ? AND destroyed_at IS NULL",
        "SELECT id FROM rooms WHERE id = ? AND destroyed_at IS NULL FOR KEY SHARE",
        "SELECT id FROM rooms WHERE id = ? AND destroyed_at IS NULL LOCK IN SHARE MODE",
    );
    Ok(tx.row(ROOM, args![room.get()]).await?.is_some())
}

macro_rules! page {
    ($condition:literal) => {
        concat!(
            "SELECT r.id, r.name, r.title, r.is_public, r.is_persistent, r.created_at FROM rooms r WHERE ",
            service_condition!(),
            $condition,
            "ORDER BY r.name LIMIT ?"
        )
    };
}

impl RoomList {
    /// Returns the SQL for one page of this list.
    fn page(self) -> &'static str {
        match self {
            Self::All => page!(""),
            Self::Public => page!("AND r.is_public = 1 AND r.is_locked = 0 "),
            Self::Temporary => page!("AND (r.is_persistent = 0 OR r.is_locked = 1) "),
            Self::Occupied => page!("AND EXISTS (SELECT 1 FROM room_occupants o WHERE o.room_id = r.id) "),
            Self::WithoutOwner => page!(
                "AND NOT EXISTS (SELECT 1 FROM room_affiliations a WHERE a.room_id = r.id AND a.affiliation = 'owner') "
            ),
        }
    }
}

impl StoredRoom {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let alternate = row.maybe_text(10)?;
        let destroyed_at = row.maybe_int(9)?;
        Ok(Self {
            id: RoomId(row.int(0)?),
            config: RoomConfig {
                title: row.text(1)?,
                settings: row.bytes(2)?,
                is_public: row.flag(3)?,
                is_persistent: row.flag(4)?,
                is_locked: row.flag(5)?,
            },
            subject: row.maybe_bytes(6)?,
            avatar: row.maybe_bytes(7)?,
            created_at: row.time(8)?,
            destroyed: destroyed_at.map(crate::time).map(|at| DestroyedRoom { at, alternate }),
        })
    }
}

impl ListedRoom {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let key = row.text(1)?;
        let (subdomain, name) = RoomService::split_key(&key);
        Ok(Self {
            id: RoomId(row.int(0)?),
            subdomain: subdomain.to_owned(),
            name: name.to_owned(),
            title: row.text(2)?,
            is_public: row.flag(3)?,
            is_persistent: row.flag(4)?,
            created_at: row.time(5)?,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    use crate::{Options, migrate};

    /// This query must be cheap: any user can trigger it, and most rooms are not public.
    #[tokio::test]
    async fn public_list_uses_single_index_range() {
        let db = Db::connect(&Options::new("sqlite::memory:")).await.unwrap();
        migrate::run(&db, crate::time(0)).await.unwrap();

        let steps = db.plan(RoomList::Public.page()).await;
        assert_eq!(steps.len(), 1, "{steps:?}");
        assert!(steps[0].contains("rooms_by_publicity"), "{steps:?}");
    }
}
