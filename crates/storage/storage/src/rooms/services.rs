//! MUC services. Every host has a main service and may have additional ones on other subdomains.
//!
//! The `rooms.name` column holds `localpart` for the main service and `subdomain/localpart` for the others. Localparts
//! cannot contain a slash, so names remain unique, and releases that support only the main service ignore the other
//! rooms.

use super::Rooms;
use crate::accounts::prefix_bounds;
use crate::db::{Row, Sql, args};
use crate::{HostId, StorageError};

/// Identifies a MUC service. A [`HostId`] converts to that host's main service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomService {
    /// The host that the service belongs to.
    pub host: HostId,
    /// The leading part of the service's domain. Empty for the main service, whose domain can change.
    pub subdomain: String,
}

/// Settings of an additional MUC service.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RoomServiceConfig {
    /// The leading part of the service's domain.
    pub subdomain: String,
    /// Human-readable name; may be empty.
    pub title: String,
    /// Whether the service is hidden from service discovery.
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
    /// Returns the `rooms.name` value for a localpart on this service.
    pub(super) fn key(&self, localpart: &str) -> String {
        match self.subdomain.as_str() {
            "" => localpart.to_owned(),
            subdomain => format!("{subdomain}/{localpart}"),
        }
    }

    /// Splits a `rooms.name` value into subdomain and localpart.
    #[must_use]
    pub fn split_key(key: &str) -> (&str, &str) {
        key.split_once('/').unwrap_or(("", key))
    }

    /// Returns the `service_condition!` parameters that select this service's rooms after the localpart `after`: the
    /// exclusive lower and upper bounds for `rooms.name`, and a `LIKE` pattern for other services' rooms, which must be
    /// excluded.
    pub(super) fn range(&self, after: &str) -> [String; 3] {
        [self.key(after), prefix_bounds(&self.key("")).1, self.key("%/%")]
    }
}

/// Matches the rooms `r` that belong to a service. Parameters: the host, then [`RoomService::range`].
///
/// The upper bound is negated because a plain `<` keeps SQLite from using the public room index.
macro_rules! service_condition {
    () => {
        "r.host_id = ? AND r.name > ? AND NOT (r.name >= ?) AND r.name NOT LIKE ? AND r.destroyed_at IS NULL "
    };
}
pub(super) use service_condition;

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
    /// Creates or updates an additional service on a host, and notifies all nodes.
    #[crate::boxed]
    pub async fn set_service(&self, host: HostId, service: &RoomServiceConfig) -> Result<(), StorageError> {
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO room_services (host_id, subdomain, title, is_hidden, is_restricted) VALUES (?, ?, ?, ?, ?) \
             ON CONFLICT (host_id, subdomain) DO UPDATE SET title = excluded.title, is_hidden = excluded.is_hidden, \
             is_restricted = excluded.is_restricted",
            "INSERT INTO room_services (host_id, subdomain, title, is_hidden, is_restricted) VALUES (?, ?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE title = VALUES(title), is_hidden = VALUES(is_hidden), \
             is_restricted = VALUES(is_restricted)",
        );
        let subdomain = service.subdomain.as_str();
        let title = service.title.as_str();
        let values = args![host.get(), subdomain, title, service.is_hidden, service.is_restricted];
        self.db.execute_config_change(SET, values).await.map(drop)
    }

    /// Removes an additional service and notifies all nodes. Returns `false` if it does not exist.
    #[crate::boxed]
    pub async fn remove_service(&self, host: HostId, subdomain: &str) -> Result<bool, StorageError> {
        const REMOVE: &str = "DELETE FROM room_services WHERE host_id = ? AND subdomain = ?";
        Ok(self
            .db
            .execute_config_change(REMOVE.into(), args![host.get(), subdomain])
            .await?
            > 0)
    }
}
