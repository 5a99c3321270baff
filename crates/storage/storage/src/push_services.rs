//! XEP-0357: Push Notifications. Services that tell clients of waiting messages.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::db::{Db, MAX_JID_BYTES, MAX_PART_BYTES, Row, args, key};
use crate::{AccountId, Changed, LoginVersions, ServerClock, StorageError};

/// ID of a client's registration at a push service. Each registration gets a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PushServiceId(i64);

/// A client's registration at a push service.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushService {
    /// The id.
    pub id: PushServiceId,
    /// JID of the service.
    pub service: String,
    /// Node of the client at the service.
    pub node: String,
    /// Resource of the client.
    pub resource: String,
    /// Id of the client: see [`PushDevice::client`].
    pub client: String,
    /// Form that the service gets with each notification, in XML. It may contain a secret.
    pub options: Option<Vec<u8>>,
    /// Whether the last notification failed.
    pub is_failing: bool,
}

/// A registration, with the result of a recent notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushState {
    /// JID of the service.
    pub service: String,
    /// Resource of the client.
    pub resource: String,
    /// Time of the last result that was recorded. `None` if there was no notification yet.
    pub notified_at: Option<Timestamp>,
    /// Error of that notification. `None` if the service has accepted it.
    pub error: Option<String>,
    /// Number of failures since the last success.
    pub failures: u64,
}

/// The device that a registration belongs to.
#[derive(Debug, Clone, Copy, Default)]
pub struct PushDevice<'a> {
    /// Resource of its session.
    pub resource: &'a str,
    /// Id that its client keeps from one login to the next (XEP-0388), of at most 1,023 bytes. Empty if it has none.
    pub client: &'a str,
}

impl fmt::Debug for PushService {
    /// Leaves out the options: a secret must not reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PushService")
            .field("id", &self.id)
            .field("service", &self.service)
            .field("resource", &self.resource)
            .finish_non_exhaustive()
    }
}

/// The push services of all accounts.
#[derive(Clone)]
pub struct PushServices {
    db: Db,
    clock: Arc<ServerClock>,
}

impl PushServices {
    /// Maximum number of registrations per account. Above it, the oldest ones are deleted.
    pub const MAX_PER_ACCOUNT: i64 = 16;
    /// Maximum size of the options in bytes.
    pub const OPTIONS_MAX_BYTES: usize = 4096;
    /// Number of failures without a success in between that end a registration: see [`PushServices::failed`].
    pub const FAILURES_MAX: i64 = 16;
    /// Time for which a service may be down before its registrations end.
    pub const FAILING_MAX: Duration = Duration::from_hours(7 * 24);

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Stores a registration. It replaces the earlier one with the same service and node.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the address or the node is too long, or the options exceed
    /// [`Self::OPTIONS_MAX_BYTES`].
    #[crate::boxed]
    pub async fn enable(
        &self,
        account: AccountId,
        service: &str,
        node: &str,
        device: &PushDevice<'_>,
        options: Option<&[u8]>,
    ) -> Result<(), StorageError> {
        self.enable_for_login(account, None, service, node, device, options)
            .await
    }

    /// Like [`Self::enable`], for a session whose node may not have noticed a revocation yet.
    ///
    /// # Errors
    /// Also [`StorageError::Conflict`] if the `login` has been revoked.
    #[crate::boxed]
    pub async fn enable_for_login(
        &self,
        account: AccountId,
        login: Option<LoginVersions>,
        service: &str,
        node: &str,
        device: &PushDevice<'_>,
        options: Option<&[u8]>,
    ) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO push_services (account_id, service, node, resource, client, options) \
             SELECT a.id, ?, ?, ?, ?, ? FROM accounts a WHERE a.id = ? \
             AND a.credentials_version <= ? AND (a.locked = 0 OR a.locked_until <= ?) \
             AND NOT EXISTS (SELECT 1 FROM device_revocations r WHERE r.account_id = a.id AND r.version > ? \
             AND (r.resource = ? OR (r.client = ? AND r.client <> '') OR (r.client = '' AND r.resource = '')))";
        const SURPLUS: &str = "SELECT id FROM push_services WHERE account_id = ? ORDER BY id DESC LIMIT 1 OFFSET ?";
        let service = key(
            StaticText("the push service's address, in bytes,"),
            service,
            MAX_JID_BYTES,
        )?;
        let node = key(StaticText("the push service's node, in bytes,"), node, MAX_PART_BYTES)?;
        if options.is_some_and(|options| options.len() > Self::OPTIONS_MAX_BYTES) {
            return Err(StorageError::TooLarge {
                what: StaticText("the push service's options, in bytes,"),
                limit: Self::OPTIONS_MAX_BYTES,
            });
        }
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        tx.execute(DISABLE_NODE, args![account, service, node]).await?;
        let PushDevice { resource, client } = *device;
        let credentials = login.map_or(i64::MAX, |login| login.credentials);
        let revocations = login.map_or(i64::MAX, |login| login.revocations);
        let now = self.clock.now();
        let values = args![
            service,
            node,
            resource,
            client,
            options,
            account,
            credentials,
            now,
            revocations,
            resource,
            client
        ];
        if tx.execute(ADD, values).await? == 0 {
            return Err(StorageError::gone("the login has been revoked"));
        }
        let surplus = tx.row(SURPLUS, args![account, Self::MAX_PER_ACCOUNT]).await?;
        if let Some(newest) = surplus.map(|row| row.int(0)).transpose()? {
            let delete = "DELETE FROM push_services WHERE account_id = ? AND id <= ?";
            tx.execute(delete, args![account, newest]).await?;
        }
        tx.journal(Changed::Profile(account)).await?;
        tx.commit().await
    }

    /// Deletes the account's registration with this node of a service, or all of the service.
    #[crate::boxed]
    pub async fn disable(&self, account: AccountId, service: &str, node: Option<&str>) -> Result<(), StorageError> {
        const DISABLE_SERVICE: &str = "DELETE FROM push_services WHERE account_id = ? AND service = ?";
        let disabled = match node {
            Some(node) => {
                self.db
                    .execute_journaled(Changed::Profile(account), DISABLE_NODE, args![account, service, node])
                    .await
            }
            None => {
                self.db
                    .execute_journaled(Changed::Profile(account), DISABLE_SERVICE, args![account, service])
                    .await
            }
        };
        disabled.map(|_| ())
    }

    /// Reads the account's registrations, the oldest first.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId) -> Result<Vec<PushService>, StorageError> {
        const LIST: &str = "SELECT id, service, node, resource, options, failing_since, client FROM push_services \
                            WHERE account_id = ? ORDER BY id";
        let rows = self.db.rows(LIST, args![account]).await?;
        rows.iter().map(PushService::read).collect()
    }

    /// Reads how the account's registrations fare, the newest first.
    #[crate::boxed]
    pub async fn states(&self, account: AccountId) -> Result<Vec<PushState>, StorageError> {
        const STATES: &str = "SELECT service, resource, notified_at, last_error, failures FROM push_services \
                              WHERE account_id = ? ORDER BY id + 0 DESC";
        let read = |row: &Row| {
            let failures = row.int(4)?.unsigned_abs();
            Ok(PushState {
                service: row.text(0)?,
                resource: row.text(1)?,
                notified_at: row.maybe_time(2)?,
                // A server of an earlier version leaves the error after a success.
                error: row.maybe_text(3)?.filter(|_| failures > 0),
                failures,
            })
        };
        self.db.rows(STATES, args![account]).await?.iter().map(read).collect()
    }

    /// Records that the client of a registration has a new resource.
    #[crate::boxed]
    pub async fn set_resource(&self, id: PushServiceId, resource: &str) -> Result<(), StorageError> {
        let update = "UPDATE push_services SET resource = ? WHERE id = ?";
        self.db.execute(update, args![resource, id.0]).await.map(|_| ())
    }

    /// Records that a service has accepted a notification.
    #[crate::boxed]
    pub async fn succeeded(&self, id: PushServiceId) -> Result<(), StorageError> {
        let update = "UPDATE push_services SET failing_since = NULL, failures = 0, refusals = 0, \
                      notified_at = ?, last_error = NULL WHERE id = ?";
        self.db.execute(update, args![self.clock.now(), id.0]).await.map(|_| ())
    }

    /// Records that a notification failed with this error. `is_refusal`: the service does not want it; otherwise it may be down.
    ///
    /// Deletes the registration after [`PushServices::FAILURES_MAX`] refusals, or after as many failures of any kind
    /// that began at least [`PushServices::FAILING_MAX`] ago.
    #[crate::boxed]
    pub async fn failed(&self, id: PushServiceId, is_refusal: bool, error: &str) -> Result<(), StorageError> {
        const COUNT: &str = "UPDATE push_services SET failing_since = COALESCE(failing_since, ?), \
                             failures = failures + 1, refusals = refusals + ?, notified_at = ?, last_error = ? \
                             WHERE id = ?";
        const DELETE: &str = "DELETE FROM push_services \
                              WHERE id = ? AND (refusals >= ? OR (failures >= ? AND failing_since <= ?))";
        let (now, max) = (self.clock.now(), Self::FAILURES_MAX);
        self.db
            .execute(COUNT, args![now, i64::from(is_refusal), now, error, id.0])
            .await?;
        let values = args![id.0, max, max, self.clock.cutoff(Self::FAILING_MAX)];
        self.db.execute(DELETE, values).await.map(|_| ())
    }
}

const DISABLE_NODE: &str = "DELETE FROM push_services WHERE account_id = ? AND service = ? AND node = ?";

impl PushService {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Self::read_columns(row, [0, 1, 2, 3, 4, 5, 6])
    }

    /// Reads a registration from the columns with these positions.
    pub(crate) fn read_columns(row: &Row, columns: [usize; 7]) -> Result<Self, StorageError> {
        let [id, service, node, resource, options, failing_since, client] = columns;
        Ok(Self {
            id: PushServiceId(row.int(id)?),
            service: row.text(service)?,
            node: row.text(node)?,
            resource: row.text(resource)?,
            client: row.text(client)?,
            options: row.maybe_bytes(options)?,
            is_failing: row.maybe_int(failing_since)?.is_some(),
        })
    }
}
