//! Settings and runtime state for webhooks, event feeds, policy hooks and rules.

use std::sync::Arc;

use jiff::Timestamp;

use crate::db::{Db, Row, args};
use crate::{Clock, GrantParent, HostId, StorageError};

/// The type of an integration. Names are unique per kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum IntegrationKind {
    /// Pushes events to a URL.
    Webhook,
    /// Lets an API client pull events.
    Feed,
    /// Consults an external service before a policy decision.
    Hook,
    /// Makes a policy decision without an external service.
    Rule,
}

/// The administrator-supplied fields of an integration.
#[derive(Debug, Clone, Copy)]
pub struct NewIntegration<'a> {
    /// Forms the primary key together with `name`.
    pub kind: IntegrationKind,
    /// Name, at most 64 bytes.
    pub name: &'a str,
    /// The host that the integration applies to, or `None` if it is server-wide.
    pub host: Option<HostId>,
    /// Whether the integration was configured by an administrator with the owner role.
    pub is_set_by_owner: bool,
    /// Kind-specific settings, as JSON.
    pub settings: &'a str,
    /// Encrypted signing key.
    pub secret: Option<&'a [u8]>,
    /// The administrator on whose access the integration depends from now on. Setting this also re-enables a disabled
    /// integration. `None` keeps the current one.
    pub parent: Option<&'a GrantParent>,
}

/// A stored integration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Integration {
    /// Forms the primary key together with `name`.
    pub kind: IntegrationKind,
    /// Name, unique per kind.
    pub name: String,
    /// Domain of the host that the integration applies to, or `None` if it is server-wide.
    pub host: Option<String>,
    /// Whether the integration was configured by an administrator with the owner role.
    pub is_set_by_owner: bool,
    /// Kind-specific settings, as JSON.
    pub settings: String,
    /// Encrypted signing key.
    pub secret: Option<Vec<u8>>,
    /// Changes with every edit by an administrator. Used for optimistic locking.
    pub version: i64,
    /// Event stream position at creation. Earlier events are never delivered.
    pub start_position: i64,
    /// Position of the last event delivered.
    pub position: i64,
    /// Number of rule matches or hook calls.
    pub hits: u64,
    /// Number of failed requests: in total for a hook, and since the last success for a webhook.
    pub failures: u64,
    /// Time and error message of the last failure. Decode the message with [`decode_text`](crate::decode_text).
    pub last_failure: Option<(Timestamp, String)>,
    /// When a webhook last detected that events had expired before delivery.
    pub events_lost_at: Option<Timestamp>,
    /// Whether the integration is [disabled](crate::GrantOutcome::Disable) because its creator's access was revoked.
    pub is_disabled: bool,
}

/// Storage handle for integrations.
#[derive(Clone)]
pub struct Integrations {
    db: Db,
    clock: Arc<dyn Clock>,
}

macro_rules! select {
    ($rest:literal) => {
        concat!(
            "SELECT i.kind, i.name, h.domain, i.is_of_owner, i.settings, i.secret, i.version, i.start_position, \
             i.done_position, i.hits, i.failures, i.failed_at, i.failure, i.lost_at, i.is_disabled \
             FROM integrations i LEFT JOIN hosts h ON h.id = i.host_id ",
            $rest
        )
    };
}

impl IntegrationKind {
    const ALL: [Self; 4] = [Self::Webhook, Self::Feed, Self::Hook, Self::Rule];

    /// Returns the name used in the database and in logs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Feed => "feed",
            Self::Hook => "hook",
            Self::Rule => "rule",
        }
    }
}

impl Integrations {
    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Lists all integrations sorted by name, skipping kinds added in newer versions.
    #[crate::boxed]
    pub async fn list(&self) -> Result<Vec<Integration>, StorageError> {
        let rows = self.db.rows(select!("ORDER BY i.name"), args![]).await?;
        rows.iter()
            .filter_map(|row| Integration::read(row).transpose())
            .collect()
    }

    /// Finds an integration by kind and name.
    #[crate::boxed]
    pub async fn get(&self, kind: IntegrationKind, name: &str) -> Result<Option<Integration>, StorageError> {
        const GET: &str = select!("WHERE i.kind = ? AND i.name = ?");
        let row = self.db.row(GET, args![kind.as_str(), name]).await?;
        row.as_ref().map_or(Ok(None), Integration::read)
    }

    /// Adds an integration, or replaces the one at `expected_version`, and notifies all nodes. Returns `false` if it
    /// was concurrently added, changed or removed.
    #[crate::boxed]
    pub async fn put(&self, new: &NewIntegration<'_>, expected_version: Option<i64>) -> Result<bool, StorageError> {
        // The version is taken from the global `properties` counter. That never repeats, so an integration that is
        // removed and recreated gets a different version.
        const ADD: &str = "INSERT INTO integrations (host_id, is_of_owner, settings, secret, kind, name, version, \
                           start_position, done_position, hits, failures) SELECT ?, ?, ?, ?, ?, ?, p.value, e.value, \
                           e.value, 0, 0 FROM counters p, counters e WHERE p.name = 'properties' AND e.name = 'events'";
        const CHANGE: &str = "UPDATE integrations SET host_id = ?, is_of_owner = ?, settings = ?, secret = ?, \
                              version = (SELECT value FROM counters WHERE name = 'properties') \
                              WHERE kind = ? AND name = ? AND version = ?";
        const BUMP_VERSION: &str = "UPDATE counters SET value = value + 1 WHERE name = 'properties'";
        const SET_PARENT: &str =
            "UPDATE integrations SET parent_account = ?, parent_token = ?, is_disabled = 0 WHERE kind = ? AND name = ?";
        let host = new.host.map(HostId::get);
        let kind = new.kind.as_str();
        let mut values = args![host, new.is_set_by_owner, new.settings, new.secret, kind, new.name].to_vec();
        values.extend(expected_version.map(crate::db::Value::from));

        let mut tx = self.db.begin().await?;
        // Lock the account before the counter. Revocations use the same order, which prevents deadlocks.
        if let Some(parent) = new.parent {
            tx.lock_parent(parent, self.clock.now()).await?;
        }
        tx.execute(BUMP_VERSION, args![]).await?;
        let sql = if expected_version.is_some() { CHANGE } else { ADD };
        match tx.execute(sql, &values).await {
            Ok(0) | Err(StorageError::Conflict(_)) => return Ok(false),
            changed => changed?,
        };
        if let Some(parent) = new.parent {
            tx.execute(
                SET_PARENT,
                args![parent.account_column(), parent.token.as_deref(), kind, new.name],
            )
            .await?;
        }
        tx.commit().await?;
        self.db.notify().await;
        Ok(true)
    }

    /// Removes an integration and notifies all nodes. Returns `false` if it has changed since it was read.
    #[crate::boxed]
    pub async fn remove(&self, integration: &Integration) -> Result<bool, StorageError> {
        const REMOVE: &str = "DELETE FROM integrations WHERE kind = ? AND name = ? AND version = ?";
        let values = args![
            integration.kind.as_str(),
            integration.name.as_str(),
            integration.version
        ];
        Ok(self.db.execute_config_change(REMOVE.into(), values).await? > 0)
    }

    /// Makes a webhook resume immediately after `position`, clears `events_lost_at` and notifies all nodes. Returns
    /// `false` if the webhook has changed since it was read.
    #[crate::boxed]
    pub async fn restart(&self, integration: &Integration, position: i64) -> Result<bool, StorageError> {
        const RESTART: &str = "UPDATE integrations SET done_position = ?, lost_at = NULL, \
                               version = (SELECT value FROM counters WHERE name = 'properties') \
                               WHERE kind = ? AND name = ? AND version = ?";
        let values = args![
            position,
            integration.kind.as_str(),
            integration.name.as_str(),
            integration.version
        ];
        Ok(self.db.execute_config_change(RESTART.into(), values).await? > 0)
    }

    /// Records that events up to `position` were delivered. Does nothing if the integration has changed since it was
    /// read.
    #[crate::boxed]
    pub async fn advance(&self, integration: &Integration, position: i64) -> Result<(), StorageError> {
        const ADVANCE: &str = "UPDATE integrations SET done_position = ?, failures = 0 \
                               WHERE kind = ? AND name = ? AND version = ? AND done_position < ?";
        let values = args![
            position,
            integration.kind.as_str(),
            integration.name.as_str(),
            integration.version,
            position
        ];
        self.db.execute(ADVANCE, values).await.map(drop)
    }

    /// Records that events expired before a webhook could deliver them.
    #[crate::boxed]
    pub async fn record_loss(&self, integration: &Integration, at: Timestamp) -> Result<(), StorageError> {
        const RECORD: &str = "UPDATE integrations SET lost_at = ? WHERE kind = ? AND name = ?";
        self.db
            .execute(RECORD, args![at, integration.kind.as_str(), integration.name.as_str()])
            .await
            .map(drop)
    }

    /// Increments the hit and failure counters, and stores `last_failure` if given.
    #[crate::boxed]
    pub async fn add_counts(
        &self,
        (kind, name): (IntegrationKind, &str),
        (hits, failures): (u32, u32),
        last_failure: Option<&(Timestamp, String)>,
    ) -> Result<(), StorageError> {
        const ADD_COUNTS: &str = "UPDATE integrations SET hits = hits + ?, failures = failures + ?, \
                             failed_at = COALESCE(?, failed_at), failure = COALESCE(?, failure) \
                             WHERE kind = ? AND name = ?";
        let (at, message) = last_failure.map(|(at, message)| (*at, message.as_str())).unzip();
        let values = args![i64::from(hits), i64::from(failures), at, message, kind.as_str(), name];
        self.db.execute_once(ADD_COUNTS, values).await.map(drop)
    }

    /// Returns the bare JIDs of a group's members.
    #[crate::boxed]
    pub async fn group_members(&self, host: &str, group: &str) -> Result<Vec<String>, StorageError> {
        const MEMBERS: &str = "SELECT a.localpart, o.domain FROM roster_groups g JOIN hosts h ON h.id = g.host_id \
                               JOIN roster_group_members m ON m.group_id = g.id JOIN accounts a ON a.id = m.account_id \
                               JOIN hosts o ON o.id = a.host_id WHERE h.domain = ? AND g.name = ?";
        let rows = self.db.rows(MEMBERS, args![host, group]).await?;
        rows.iter()
            .map(|row| Ok(format!("{}@{}", row.text(0)?, row.text(1)?)))
            .collect()
    }
}

impl Integration {
    fn read(row: &Row) -> Result<Option<Self>, StorageError> {
        let kind_name = row.text(0)?;
        let Some(kind) = IntegrationKind::ALL.into_iter().find(|kind| kind.as_str() == kind_name) else {
            return Ok(None);
        };
        Ok(Some(Self {
            kind,
            name: row.text(1)?,
            host: row.maybe_text(2)?,
            is_set_by_owner: row.flag(3)?,
            settings: row.text(4)?,
            secret: row.maybe_bytes(5)?,
            version: row.int(6)?,
            start_position: row.int(7)?,
            position: row.int(8)?,
            hits: row.int(9)?.unsigned_abs(),
            failures: row.int(10)?.unsigned_abs(),
            last_failure: row.maybe_time(11)?.zip(row.maybe_text(12)?),
            events_lost_at: row.maybe_time(13)?,
            is_disabled: row.flag(14)?,
        }))
    }
}
