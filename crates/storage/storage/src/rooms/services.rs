//! Services for chat rooms. Every host has a main one, and may have further ones at other subdomains.
//!
//! The column `rooms.name` has the localpart of a room of the main service. For the others, the subdomain and a slash come
//! first. No localpart has a slash. So the names stay unique, and programs that know only the main service skip the rest.

use super::Rooms;
use crate::accounts::prefix_bounds;
use crate::db::{Row, Sql, args};
use crate::{HostId, StorageError};

/// A service for chat rooms. A [`HostId`] converts to the main one of that host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomService {
    /// The host.
    pub host: HostId,
    /// First part of its domain; empty for the main service, whose domain can change.
    pub subdomain: String,
}

/// Settings of a further service for chat rooms.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RoomServiceConfig {
    /// First part of its domain.
    pub subdomain: String,
    /// Name for people; may be empty.
    pub title: String,
    /// Whether service discovery leaves it out.
    pub is_hidden: bool,
    /// Whether only administrators can create rooms.
    pub is_restricted: bool,
}

impl From<HostId> for RoomService {
    fn from(host: HostId) -> Self {
        let subdomain = String::new();
        Self { host, subdomain }
    }
}

impl RoomService {
    /// Value of `rooms.name` for the room with this localpart.
    pub(super) fn key(&self, localpart: &str) -> String {
        match self.subdomain.as_str() {
            "" => localpart.to_owned(),
            subdomain => format!("{subdomain}/{localpart}"),
        }
    }

    /// Splits a value of `rooms.name` into the subdomain and the localpart.
    #[must_use]
    pub fn split_key(key: &str) -> (&str, &str) {
        key.split_once('/').unwrap_or(("", key))
    }

    /// Parameters for `of_service!`, for the rooms after the one with this localpart.
    pub(super) fn range(&self, after: &str) -> [String; 3] {
        [self.key(after), prefix_bounds(&self.key("")).1, self.key("%/%")]
    }
}

/// Condition for the rooms `r` of a service. Parameters: the host, and [`RoomService::range`].
/// With `<`, SQLite would not use the index of the public rooms.
macro_rules! of_service {
    () => {
        "r.host_id = ? AND r.name > ? AND NOT (r.name >= ?) AND r.name NOT LIKE ? AND r.destroyed_at IS NULL "
    };
}
pub(super) use of_service;

impl RoomServiceConfig {
    /// Reads the four columns that start at `first`; `None` if they are NULL.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Option<Self>, StorageError> {
        let Some(subdomain) = row.maybe_text(first)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            subdomain,
            title: row.text(first + 1)?,
            is_hidden: row.flag(first + 2)?,
            is_restricted: row.flag(first + 3)?,
        }))
    }
}

impl Rooms {
    /// Adds a further service to a host, or changes it. All nodes are notified.
    #[crate::boxed]
    pub async fn set_service(&self, host: HostId, service: &RoomServiceConfig) -> Result<(), StorageError> {
        const SET: Sql = Sql::differing(
            "INSERT INTO room_services (host_id, subdomain, title, is_hidden, is_restricted) VALUES (?, ?, ?, ?, ?) \
             ON CONFLICT (host_id, subdomain) DO UPDATE SET title = excluded.title, is_hidden = excluded.is_hidden, \
             is_restricted = excluded.is_restricted",
            "INSERT INTO room_services (host_id, subdomain, title, is_hidden, is_restricted) VALUES (?, ?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE title = VALUES(title), is_hidden = VALUES(is_hidden), \
             is_restricted = VALUES(is_restricted)",
        );
        let (subdomain, title) = (service.subdomain.as_str(), service.title.as_str());
        let values = args![host.get(), subdomain, title, service.is_hidden, service.is_restricted];
        self.db.change_host(SET, values).await.map(drop)
    }

    /// Removes a further service. Returns `false` if there is none. All nodes are notified.
    #[crate::boxed]
    pub async fn remove_service(&self, host: HostId, subdomain: &str) -> Result<bool, StorageError> {
        const REMOVE: &str = "DELETE FROM room_services WHERE host_id = ? AND subdomain = ?";
        Ok(self.db.change_host(REMOVE.into(), args![host.get(), subdomain]).await? > 0)
    }
}
