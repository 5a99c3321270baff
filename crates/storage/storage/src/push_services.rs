//! Push notification registrations (XEP-0357).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::db::{Db, MAX_JID_BYTES, MAX_PART_BYTES, Row, args, checked_key};
use crate::{AccountId, Invalidation, LoginVersions, ServerClock, StorageError};

/// ID of a push registration. Re-registering assigns a new ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PushRegistrationId(i64);

/// A client's registration with a push service.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushRegistration {
    /// Identifies this registration.
    pub id: PushRegistrationId,
    /// JID of the push service.
    pub service: String,
    /// The client's PubSub node on the push service, or its device token if that service is the account's host.
    pub node: String,
    /// The client's resource.
    pub resource: String,
    /// The client ID; see [`PushDevice::client`].
    pub client: String,
    /// Serialized data form that is sent with each notification. May contain a secret.
    pub options: Option<Vec<u8>>,
    /// Whether the last notification failed.
    pub is_failing: bool,
}

/// Delivery status of a push registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushState {
    /// JID of the push service.
    pub service: String,
    /// The client's resource.
    pub resource: String,
    /// When a notification result was last recorded, or `None` if nothing has been sent yet.
    pub notified_at: Option<Timestamp>,
    /// The error for that notification, or `None` if the service accepted it.
    pub error: Option<String>,
    /// Number of failures since the last success.
    pub failures: u64,
}

/// The device that a registration belongs to.
#[derive(Debug, Clone, Copy, Default)]
pub struct PushDevice<'a> {
    /// The resource bound by the device's session.
    pub resource: &'a str,
    /// Client ID that is stable across logins (XEP-0388), at most 1,023 bytes. Empty if the client has none.
    pub client: &'a str,
}

impl fmt::Debug for PushRegistration {
    /// Omits the node and options, to keep secrets out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PushRegistration")
            .field("id", &self.id)
            .field("service", &self.service)
            .field("resource", &self.resource)
            .finish_non_exhaustive()
    }
}

/// Store for push registrations.
#[derive(Clone)]
pub struct PushRegistrations {
    db: Db,
    clock: Arc<ServerClock>,
}

impl PushRegistrations {
    /// Maximum number of registrations per account. Beyond this, the oldest are deleted.
    pub const MAX_PER_ACCOUNT: i64 = 16;
    /// Maximum size of the options in bytes.
    pub const OPTIONS_MAX_BYTES: usize = 4096;
    /// Number of consecutive failures after which a registration is deleted; see [`PushRegistrations::record_failure`].
    pub const MAX_FAILURES: i64 = 16;
    /// How long a service may be down before its registrations are deleted.
    pub const MAX_OUTAGE: Duration = Duration::from_hours(7 * 24);

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Stores a registration, replacing any existing one for the same service and PubSub node.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if `service` or `node` is too long, or the options exceed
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

    /// Like [`Self::enable`], but also checks that the session's login has not been revoked. The cluster node that
    /// serves the session may not have noticed a revocation yet.
    ///
    /// `login` holds the account's version counters from when the session authenticated. `None` skips the version
    /// check.
    ///
    /// # Errors
    /// Additionally returns [`StorageError::Conflict`] if `login` has been revoked.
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
        const PRUNE_CUTOFF: &str =
            "SELECT id FROM push_services WHERE account_id = ? ORDER BY id DESC LIMIT 1 OFFSET ?";
        let service = checked_key(
            StaticText("the size of the push service JID in bytes"),
            service,
            MAX_JID_BYTES,
        )?;
        let node = checked_key(
            StaticText("the size of the push service node in bytes"),
            node,
            MAX_PART_BYTES,
        )?;
        if options.is_some_and(|options| options.len() > Self::OPTIONS_MAX_BYTES) {
            return Err(StorageError::TooLarge {
                what: StaticText("the size of the push options form in bytes"),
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
            return Err(StorageError::missing_reference("the login has been revoked"));
        }

        let excess = tx.row(PRUNE_CUTOFF, args![account, Self::MAX_PER_ACCOUNT]).await?;
        if let Some(newest) = excess.map(|row| row.int(0)).transpose()? {
            let delete = "DELETE FROM push_services WHERE account_id = ? AND id <= ?";
            tx.execute(delete, args![account, newest]).await?;
        }
        tx.journal(Invalidation::Profile(account)).await?;
        tx.commit().await
    }

    /// Deletes the account's registration for `node`, or all of its registrations with `service` if `None`.
    #[crate::boxed]
    pub async fn disable(&self, account: AccountId, service: &str, node: Option<&str>) -> Result<(), StorageError> {
        const DISABLE_SERVICE: &str = "DELETE FROM push_services WHERE account_id = ? AND service = ?";
        let disabled = match node {
            Some(node) => {
                self.db
                    .execute_journaled(
                        Invalidation::Profile(account),
                        DISABLE_NODE,
                        args![account, service, node],
                    )
                    .await
            }
            None => {
                self.db
                    .execute_journaled(Invalidation::Profile(account), DISABLE_SERVICE, args![account, service])
                    .await
            }
        };
        disabled.map(|_| ())
    }

    /// Returns the account's registrations, oldest first.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId) -> Result<Vec<PushRegistration>, StorageError> {
        const LIST: &str = "SELECT id, service, node, resource, options, failing_since, client FROM push_services \
                            WHERE account_id = ? ORDER BY id";
        let rows = self.db.rows(LIST, args![account]).await?;
        rows.iter().map(PushRegistration::read).collect()
    }

    /// Returns the delivery status of the account's registrations, newest first.
    #[crate::boxed]
    pub async fn states(&self, account: AccountId) -> Result<Vec<PushState>, StorageError> {
        // `+ 0` avoids a backward index scan, which can skip rows on InnoDB (see `db::descending`).
        const STATES: &str = "SELECT service, resource, notified_at, last_error, failures FROM push_services \
                              WHERE account_id = ? ORDER BY id + 0 DESC";
        let read = |row: &Row| {
            let failures = row.int(4)?.unsigned_abs();
            let last_error = row.maybe_text(3)?;
            Ok(PushState {
                service: row.text(0)?,
                resource: row.text(1)?,
                notified_at: row.maybe_time(2)?,
                // Earlier releases do not clear the error after a success.
                error: if failures > 0 { last_error } else { None },
                failures,
            })
        };
        self.db.rows(STATES, args![account]).await?.iter().map(read).collect()
    }

    /// Updates a registration after its client has bound a new resource.
    #[crate::boxed]
    pub async fn set_resource(&self, id: PushRegistrationId, resource: &str) -> Result<(), StorageError> {
        let update = "UPDATE push_services SET resource = ? WHERE id = ?";
        self.db.execute(update, args![resource, id.0]).await.map(|_| ())
    }

    /// Records that the service accepted a notification, resetting the failure counters.
    #[crate::boxed]
    pub async fn record_success(&self, id: PushRegistrationId) -> Result<(), StorageError> {
        let update = "UPDATE push_services SET failing_since = NULL, failures = 0, refusals = 0, \
                      notified_at = ?, last_error = NULL WHERE id = ?";
        self.db.execute(update, args![self.clock.now(), id.0]).await.map(|_| ())
    }

    /// Records a failed notification. `is_rejection` distinguishes an explicit rejection from a possible outage.
    ///
    /// Deletes the registration after [`PushRegistrations::MAX_FAILURES`] rejections, or after that many failures of
    /// any kind if they began at least [`PushRegistrations::MAX_OUTAGE`] ago.
    #[crate::boxed]
    pub async fn record_failure(
        &self,
        id: PushRegistrationId,
        is_rejection: bool,
        error: &str,
    ) -> Result<(), StorageError> {
        const COUNT: &str = "UPDATE push_services SET failing_since = COALESCE(failing_since, ?), \
                             failures = failures + 1, refusals = refusals + ?, notified_at = ?, last_error = ? \
                             WHERE id = ?";
        const DELETE: &str = "DELETE FROM push_services \
                              WHERE id = ? AND (refusals >= ? OR (failures >= ? AND failing_since <= ?))";
        let now = self.clock.now();
        let max = Self::MAX_FAILURES;
        self.db
            .execute(COUNT, args![now, i64::from(is_rejection), now, error, id.0])
            .await?;
        let values = args![id.0, max, max, self.clock.cutoff(Self::MAX_OUTAGE)];
        self.db.execute(DELETE, values).await.map(|_| ())
    }
}

const DISABLE_NODE: &str = "DELETE FROM push_services WHERE account_id = ? AND service = ? AND node = ?";

impl PushRegistration {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Self::read_columns(row, [0, 1, 2, 3, 4, 5, 6])
    }

    /// Decodes a registration from the given column indexes.
    pub(crate) fn read_columns(row: &Row, columns: [usize; 7]) -> Result<Self, StorageError> {
        let [id, service, node, resource, options, failing_since, client] = columns;
        Ok(Self {
            id: PushRegistrationId(row.int(id)?),
            service: row.text(service)?,
            node: row.text(node)?,
            resource: row.text(resource)?,
            client: row.text(client)?,
            options: row.maybe_bytes(options)?,
            is_failing: row.maybe_int(failing_since)?.is_some(),
        })
    }
}
