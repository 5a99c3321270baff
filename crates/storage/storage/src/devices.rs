//! Devices: the clients that have logged in to an account (XEP-0494).

use std::collections::BTreeMap;
use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{
    Db, MAX_PART_BYTES, ROWS_PER_STATEMENT, Row, Sql, Value, args, checked_key, padded_params, repeat_rows,
};
use crate::grants::{GrantHolders, RevocationScope};
use crate::login_cache::LoginCache;
use crate::{AccountId, Cutoff, DatabaseKind, RevocationEvent, ServerClock, StorageError};

/// Primary key of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct DeviceId(i64);

impl DeviceId {
    /// Wraps a raw database ID.
    #[must_use]
    pub fn new(id: i64) -> Self {
        Self(id)
    }

    /// Returns the raw database ID.
    #[must_use]
    pub fn get(self) -> i64 {
        self.0
    }
}

/// A client installation that has logged in to an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// Primary key.
    pub id: DeviceId,
    /// The client's stable ID, as used in its login tokens. Empty if the client has none.
    pub client: String,
    /// Resource of the most recent session, or empty if the device has never bound one.
    pub resource: String,
    /// Name or URL of the client software.
    pub software: Option<String>,
    /// Human-readable device name.
    pub name: Option<String>,
    /// Whether the device has logged in with the account's current password.
    pub knows_password: bool,
    /// Whether the device holds a valid login token (XEP-0484).
    pub has_token: bool,
    /// Whether the device has a [device password](crate::DevicePassword).
    pub has_device_password: bool,
    /// Time of the first login.
    pub first_seen: Timestamp,
    /// Time of the most recent login or logout.
    pub last_seen: Timestamp,
}

/// A login or logout by a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceActivity {
    /// See [`Device::client`].
    pub client: String,
    /// Resource of the session.
    pub resource: String,
    /// Name or URL of the client software. `None` keeps the stored value.
    pub software: Option<String>,
    /// Device name. `None` keeps the stored value.
    pub name: Option<String>,
    /// Credentials version, if the client logged in with the account password.
    pub credentials_version: Option<i64>,
    /// When the login or logout occurred.
    pub at: Timestamp,
}

/// Storage handle for devices.
#[derive(Clone)]
pub struct Devices {
    pub(crate) db: Db,
    pub(crate) clock: Arc<ServerClock>,
    logins: LoginCache,
}

impl Devices {
    /// Maximum number of devices per account. The least recently used are evicted to make room.
    pub const MAX_PER_ACCOUNT: i64 = 64;

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>, logins: LoginCache) -> Self {
        Self { db, clock, logins }
    }

    /// Records device activity, creating devices as needed. Skips deleted accounts.
    #[crate::boxed]
    pub async fn record(&self, activities: &[(AccountId, DeviceActivity)]) -> Result<(), StorageError> {
        // Merge updates per device, sorted so that all nodes lock rows in the same order.
        let mut latest: BTreeMap<(AccountId, &str), [Value<'_>; 7]> = BTreeMap::new();
        for (account, activity) in activities {
            let client = checked_key(
                StaticText("the size of the client ID in bytes"),
                &activity.client,
                MAX_PART_BYTES,
            )?;
            let values = activity.values(*account);
            let merged_row = latest.entry((*account, client)).or_insert(values);
            for (column, value) in merged_row.iter_mut().zip(values).filter(|(_, value)| !value.is_null()) {
                *column = value;
            }
        }

        let rows: Vec<_> = latest.into_values().collect();
        let mut result = Ok(());
        for rows in rows.chunks(ROWS_PER_STATEMENT) {
            let values = padded_params(rows);
            let recording = async {
                let may_have_added = match self.upsert(&values).await {
                    // Retry once: an account was deleted mid-statement, or a peer is updating the same rows.
                    Err(error) if matches!(error, StorageError::Conflict(_)) || error.is_contention() => {
                        self.upsert(&values).await?
                    }
                    result => result?,
                };
                if !may_have_added {
                    return Ok(());
                }
                let accounts: Vec<_> = rows.iter().map(|row| [row[0]]).collect();
                self.delete_surplus(&accounts).await
            };
            // Keep going after an error so that the remaining chunks are not lost.
            result = result.and(recording.await);
        }
        result
    }

    /// Runs [`RECORD`]. Returns `false` if all devices are known to have existed already, which only PostgreSQL reports.
    async fn upsert(&self, values: &[Value<'_>]) -> Result<bool, StorageError> {
        // The difference is zero for a row that was just inserted.
        const RECORD_AND_FIND_NEW: &str = concat!(record!(), " RETURNING last_seen - first_seen");
        if self.db.kind() != DatabaseKind::Postgres {
            return self.db.execute(RECORD, values).await.map(|_| true);
        }
        for row in self.db.rows(RECORD_AND_FIND_NEW, values).await? {
            if row.int(0)? == 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Evicts each account's devices in excess of [`Self::MAX_PER_ACCOUNT`]. Devices with a login token or a device
    /// password are exempt.
    async fn delete_surplus(&self, accounts: &[[Value<'_>; 1]]) -> Result<(), StorageError> {
        const ACCOUNTS_OVER_LIMIT: &str = concat!(
            "SELECT account_id FROM devices WHERE account_id IN (",
            repeat_rows!("?"),
            ") GROUP BY account_id HAVING COUNT(*) > ?"
        );
        const SURPLUS: &str = "SELECT id FROM devices WHERE account_id = ? AND password_hash IS NULL \
                               AND client NOT IN (SELECT t.client FROM tokens t WHERE t.account_id = devices.account_id) \
                               ORDER BY last_seen DESC, id DESC LIMIT 100 OFFSET ?";
        let mut values = padded_params(accounts);
        values.push(Self::MAX_PER_ACCOUNT.into());
        for account_row in self.db.rows(ACCOUNTS_OVER_LIMIT, &values).await? {
            for row in self
                .db
                .rows(SURPLUS, args![account_row.account(0)?, Self::MAX_PER_ACCOUNT])
                .await?
            {
                self.db.execute(DELETE, args![row.int(0)?]).await?;
            }
        }
        Ok(())
    }

    /// Lists an account's devices, most recently used first. Includes devices that no longer have access.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId) -> Result<Vec<Device>, StorageError> {
        const LIST: &str = concat!(select!(), " ORDER BY devices.last_seen DESC, devices.id DESC");
        self.add_token_holders(account).await?;
        let rows = self.db.rows(LIST, args![self.clock.now(), account]).await?;
        rows.iter().map(Device::read).collect()
    }

    /// Creates devices for clients that hold a token (XEP-0484) but were never recorded, for example because they never
    /// bound a resource. Doing this lazily saves a statement on every login.
    async fn add_token_holders(&self, account: AccountId) -> Result<(), StorageError> {
        const UNLISTED: &str = "SELECT client, MAX(created_at) FROM tokens WHERE account_id = ? AND expires_at > ? \
             AND client NOT IN (SELECT d.client FROM devices d WHERE d.account_id = ?) GROUP BY client";
        const ADD: &str =
            "INSERT INTO devices (account_id, client, resource, first_seen, last_seen) VALUES (?, ?, '', ?, ?)";
        let unlisted = self
            .db
            .rows(UNLISTED, args![account, self.clock.now(), account])
            .await?;
        if unlisted.is_empty() {
            return Ok(());
        }

        for row in unlisted {
            let client = row.text(0)?;
            let issued_at = row.int(1)?;
            match self
                .db
                .execute(ADD, args![account, client.as_str(), issued_at, issued_at])
                .await
            {
                // A conflict means that the client's login was recorded concurrently.
                Ok(_) | Err(StorageError::Conflict(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.delete_surplus(&[[account.into()]]).await
    }

    /// Reads one of the account's devices.
    #[crate::boxed]
    pub async fn get(&self, account: AccountId, id: DeviceId) -> Result<Option<Device>, StorageError> {
        let row = self.db.row(GET, args![self.clock.now(), account, id.0]).await?;
        row.as_ref().map(Device::read).transpose()
    }

    /// Revokes a device's login tokens and push registrations. A device that knows the password stays listed, because
    /// it can log in again.
    ///
    /// Returns the device's previous state, or `None` if the account has no such device.
    #[crate::boxed]
    pub async fn revoke(&self, account: AccountId, id: DeviceId) -> Result<Option<Device>, StorageError> {
        self.logins
            .with_invalidation(Some(account), self.revoke_access(account, id))
            .await
    }

    async fn revoke_access(&self, account: AccountId, id: DeviceId) -> Result<Option<Device>, StorageError> {
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        let row = tx.row(GET, args![self.clock.now(), account, id.0]).await?;
        let Some(device) = row.as_ref().map(Device::read).transpose()? else {
            return Ok(None);
        };
        tx.revoke_within(
            GrantHolders::Account(account),
            RevocationEvent::DeviceLoggedOut,
            RevocationScope::Device(&device),
        )
        .await?;
        if !device.knows_password {
            tx.execute(DELETE, args![id.0]).await?;
        }
        tx.commit().await?;
        Ok(Some(device))
    }

    /// Deletes devices last used before the cutoff, except those with a device password. Returns how many were deleted.
    #[crate::boxed]
    pub async fn delete_unused(&self, before: Cutoff) -> Result<u64, StorageError> {
        self.db
            .execute(
                "DELETE FROM devices WHERE last_seen < ? AND password_hash IS NULL",
                args![before],
            )
            .await
    }
}

/// Upserts exactly `ROWS_PER_STATEMENT` rows of device activity. Tolerates duplicates, because a shorter batch is
/// padded by repeating its last row.
const RECORD: Sql = Sql::with_mysql(
    record!(),
    concat!(
        "INSERT INTO devices (account_id, client, resource, software, name, credentials_version, first_seen, last_seen) \
         SELECT a, b, c, d, e, f, g, g FROM (",
        repeat_rows!(
            "SELECT ? AS a, ? AS b, ? AS c, ? AS d, ? AS e, ? AS f, ? AS g",
            " UNION ALL "
        ),
        ") used WHERE (SELECT id FROM accounts WHERE id = a) IS NOT NULL ON DUPLICATE KEY UPDATE resource = VALUES(resource), \
         software = COALESCE(VALUES(software), software), name = COALESCE(VALUES(name), name), \
         credentials_version = COALESCE(VALUES(credentials_version), credentials_version), \
         last_seen = VALUES(last_seen)"
    ),
);

/// The SQLite and PostgreSQL form of [`RECORD`].
macro_rules! record {
    () => {
        concat!(
            "WITH used (account, client, resource, software, name, version, seen) AS (VALUES ",
            repeat_rows!("(?, ?, ?, ?, ?, ?, ?)"),
            ") INSERT INTO devices (account_id, client, resource, software, name, credentials_version, \
             first_seen, last_seen) SELECT DISTINCT used.*, seen FROM used \
             WHERE (SELECT id FROM accounts WHERE id = account) IS NOT NULL ORDER BY 1, 2 \
             ON CONFLICT (account_id, client) DO UPDATE SET resource = excluded.resource, \
             software = COALESCE(excluded.software, devices.software), name = COALESCE(excluded.name, devices.name), \
             credentials_version = COALESCE(excluded.credentials_version, devices.credentials_version), \
             last_seen = excluded.last_seen"
        )
    };
}
use record;

impl DeviceActivity {
    /// Returns one row of bind parameters for [`RECORD`].
    fn values(&self, account: AccountId) -> [Value<'_>; 7] {
        [
            account.into(),
            self.client.as_str().into(),
            self.resource.as_str().into(),
            self.software.as_deref().into(),
            self.name.as_deref().into(),
            self.credentials_version.into(),
            self.at.into(),
        ]
    }
}

const DELETE: &str = "DELETE FROM devices WHERE id = ?";
const GET: &str = concat!(select!(), " AND devices.id = ?");

/// Selects an account's devices. The first parameter is the current time.
macro_rules! select {
    () => {
        "SELECT devices.id, devices.client, devices.resource, devices.software, devices.name, \
         devices.credentials_version, accounts.credentials_version, \
         (SELECT COUNT(*) FROM tokens WHERE tokens.account_id = devices.account_id \
         AND tokens.client = devices.client AND tokens.expires_at > ?), \
         devices.first_seen, devices.last_seen, devices.password_source \
         FROM devices JOIN accounts ON accounts.id = devices.account_id WHERE devices.account_id = ?"
    };
}
use select;

impl Device {
    /// Returns whether the device can log in without prompting for the password.
    #[must_use]
    pub fn has_access(&self) -> bool {
        self.knows_password || self.has_token || self.has_device_password
    }

    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            id: DeviceId(row.int(0)?),
            client: row.text(1)?,
            resource: row.text(2)?,
            software: row.maybe_text(3)?,
            name: row.maybe_text(4)?,
            knows_password: row.maybe_int(5)? == Some(row.int(6)?),
            has_token: row.int(7)? > 0,
            has_device_password: row.maybe_text(10)?.is_some(),
            first_seen: row.time(8)?,
            last_seen: row.time(9)?,
        })
    }
}
