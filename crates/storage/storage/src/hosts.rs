//! Virtual hosts: the XMPP domains that this server serves.

use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, MAX_PART_BYTES, Sql, Value, args, checked_key};
use crate::login_cache::LoginCache;
use crate::{Clock, ComplianceSettings, Log, RoomServiceConfig, StorageError, StrangerPolicy};

/// Primary key of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct HostId(i64);

impl HostId {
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

/// A virtual host and its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// Primary key.
    pub id: HostId,
    /// The normalized domain name.
    pub domain: String,
    /// Time at which the host was disabled; `None` if it is enabled.
    pub disabled_at: Option<Timestamp>,
    /// Default policy for messages from strangers. Accounts can override it.
    pub strangers: StrangerPolicy,
    /// MUC services in addition to the main one, sorted by subdomain.
    pub room_services: Vec<RoomServiceConfig>,
    /// Compliance archive settings.
    pub compliance: ComplianceSettings,
}

/// Storage handle for virtual hosts.
#[derive(Clone)]
pub struct Hosts {
    pub(crate) db: Db,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) log: Log,
    pub(crate) logins: LoginCache,
}

impl Hosts {
    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>, log: Log, logins: LoginCache) -> Self {
        Self { db, clock, log, logins }
    }

    /// Adds the configured domains if there are no hosts yet, and returns all hosts. From then on, hosts are managed in
    /// the database.
    pub async fn seed(&self, domains: &[impl AsRef<str>]) -> Result<Vec<Host>, StorageError> {
        if self.list().await?.is_empty() {
            for domain in domains {
                self.add(domain.as_ref()).await?;
            }
        }
        self.list().await
    }

    /// Adds a host unless it already exists, and returns its ID.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the domain is too long.
    #[crate::boxed]
    pub async fn add(&self, domain: &str) -> Result<HostId, StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO hosts (domain, created_at) VALUES (?, ?) ON CONFLICT (domain) DO NOTHING",
            "INSERT INTO hosts (domain, created_at) VALUES (?, ?) ON DUPLICATE KEY UPDATE domain = domain",
        );
        self.db
            .execute(
                ADD,
                args![
                    checked_key(StaticText("the size of the domain in bytes"), domain, MAX_PART_BYTES)?,
                    self.clock.now()
                ],
            )
            .await?;
        let added = self.find(domain).await?;
        added.ok_or_else(|| StorageError::corrupt("newly added host not found"))
    }

    /// Adds a host. If no accounts exist yet, also deletes all other hosts, so that the new one replaces those that
    /// `seed` added from the configuration.
    #[crate::boxed]
    pub async fn reseed(&self, domain: &str) -> Result<(), StorageError> {
        self.add(domain).await?;
        let mut tx = self.db.begin().await?;
        if tx.row("SELECT id FROM accounts LIMIT 1", args![]).await?.is_none() {
            tx.execute("DELETE FROM hosts WHERE domain <> ?", args![domain]).await?;
        }
        tx.commit().await
    }

    /// Adds a host at runtime and notifies all nodes. Returns `false` if the host already exists.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the domain is too long.
    #[crate::boxed]
    pub async fn add_and_notify(&self, domain: &str) -> Result<bool, StorageError> {
        const ADD: &str = "INSERT INTO hosts (domain, created_at) VALUES (?, ?)";
        let domain = checked_key(StaticText("the size of the domain in bytes"), domain, MAX_PART_BYTES)?;
        let mut tx = self.db.begin().await?;
        // Bump the counter first, because its row lock serializes changes across all nodes.
        tx.execute(
            "UPDATE counters SET value = value + 1 WHERE name = 'properties'",
            args![],
        )
        .await?;
        if tx
            .row("SELECT id FROM hosts WHERE domain = ?", args![domain])
            .await?
            .is_some()
        {
            return Ok(false);
        }
        tx.execute(ADD, args![domain, self.clock.now()]).await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(true)
    }

    /// Looks up a host's ID by domain.
    #[crate::boxed]
    pub async fn find(&self, domain: &str) -> Result<Option<HostId>, StorageError> {
        let row = self
            .db
            .row("SELECT id FROM hosts WHERE domain = ?", args![domain])
            .await?;
        row.map(|row| row.int(0).map(HostId)).transpose()
    }

    /// Reads all hosts, sorted by ID.
    #[crate::boxed]
    pub async fn list(&self) -> Result<Vec<Host>, StorageError> {
        const LIST: &str = "SELECT h.id, h.domain, h.disabled_at, p.policy, s.subdomain, s.title, s.is_hidden, \
                            s.is_restricted, c.since, c.keep_days, c.notice, c.copy_after, c.copy_before \
                            FROM hosts h LEFT JOIN host_stranger_policies p ON p.host_id = h.id \
                            LEFT JOIN compliance_archives c ON c.host_id = h.id \
                            LEFT JOIN room_services s ON s.host_id = h.id ORDER BY h.id, s.subdomain";
        let mut hosts: Vec<Host> = Vec::new();
        for row in self.db.rows(LIST, args![]).await? {
            let id = HostId(row.int(0)?);
            let service = RoomServiceConfig::read(&row, 4)?;
            match hosts.last_mut().filter(|host| host.id == id) {
                Some(host) => host.room_services.extend(service),
                None => hosts.push(Host {
                    id,
                    domain: row.text(1)?,
                    disabled_at: row.maybe_time(2)?,
                    strangers: row
                        .maybe_text(3)?
                        .as_deref()
                        .map_or_default(StrangerPolicy::from_stored),
                    room_services: service.into_iter().collect(),
                    compliance: ComplianceSettings::read(&row, 8)?,
                }),
            }
        }
        Ok(hosts)
    }
}

impl Db {
    /// Runs a statement that changes host or integration settings, and increments the `properties` counter so that all
    /// nodes reload them. Returns the number of affected rows.
    pub(crate) async fn execute_config_change(&self, sql: Sql, values: &[Value<'_>]) -> Result<u64, StorageError> {
        const BUMP_VERSION: &str = "UPDATE counters SET value = value + 1 WHERE name = 'properties'";
        let mut tx = self.begin().await?;
        tx.execute(BUMP_VERSION, args![]).await?;
        let affected = tx.execute(sql, values).await?;
        tx.commit().await?;
        self.notify().await;
        Ok(affected)
    }
}
