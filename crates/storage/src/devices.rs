//! Devices: the clients that have logged in to an account (XEP-0494).

use std::sync::Arc;

use jiff::Timestamp;
use text::StaticText;

use crate::db::{Db, MAX_PART_BYTES, Row, Sql, Transaction, args, key};
use crate::{AccountId, Clock, StorageError};

/// ID of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct DeviceId(i64);

impl DeviceId {
    /// Wraps the number of a device.
    #[must_use]
    pub fn new(number: i64) -> Self {
        Self(number)
    }

    /// The number.
    #[must_use]
    pub fn get(self) -> i64 {
        self.0
    }
}

/// A client that has logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// The id.
    pub id: DeviceId,
    /// Id that the client keeps, as in its login tokens; empty for clients without one.
    pub client: String,
    /// Resource of its last session.
    pub resource: String,
    /// Name or URL of its software.
    pub software: Option<String>,
    /// Name of the device.
    pub name: Option<String>,
    /// Whether it has logged in with the present password.
    pub knows_password: bool,
    /// Whether it has a valid login token (XEP-0484).
    pub has_token: bool,
    /// Time of the first login.
    pub first_seen: Timestamp,
    /// Time of the last login, or of the end of its last session.
    pub last_seen: Timestamp,
}

/// Login of a client, or the end of its session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceUse {
    /// As [`Device::client`].
    pub client: String,
    /// Resource of the session.
    pub resource: String,
    /// Name or URL of the software; `None`: as before.
    pub software: Option<String>,
    /// Name of the device; `None`: as before.
    pub name: Option<String>,
    /// Version of the credentials, if the client has logged in with the password.
    pub credentials_version: Option<i64>,
    /// Time.
    pub at: Timestamp,
}

/// The devices of all accounts.
#[derive(Clone)]
pub struct Devices {
    db: Db,
    clock: Arc<dyn Clock>,
}

impl Devices {
    /// Maximum number of devices per account. Above it, those that were not used for the longest time are deleted.
    pub const MAX_PER_ACCOUNT: i64 = 64;

    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Stores uses of devices, and the devices that are new. Those of deleted accounts are left out.
    #[crate::boxed]
    pub async fn record(&self, uses: &[(AccountId, DeviceUse)]) -> Result<(), StorageError> {
        // Every transaction locks accounts in the same order, so that two never wait for each other.
        let mut uses: Vec<_> = uses.iter().collect();
        uses.sort_by_key(|(account, _)| *account);
        let mut tx = self.db.begin().await?;
        for (account, used) in uses {
            if tx.lock_credentials(*account).await?.is_some() {
                record(&mut tx, *account, used).await?;
            }
        }
        tx.commit().await
    }

    /// Reads the account's devices, the last used first. Some may have no access any more.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId) -> Result<Vec<Device>, StorageError> {
        const LIST: &str = concat!(select!(), " ORDER BY devices.last_seen DESC, devices.id DESC");
        let rows = self.db.rows(LIST, args![self.clock.now(), account]).await?;
        rows.iter().map(Device::read).collect()
    }

    /// Reads one of the account's devices.
    #[crate::boxed]
    pub async fn get(&self, account: AccountId, id: DeviceId) -> Result<Option<Device>, StorageError> {
        let row = self.db.row(GET, args![self.clock.now(), account, id.0]).await?;
        row.as_ref().map(Device::read).transpose()
    }

    /// Deletes the login tokens and the push registrations of a device. A device that knows the password stays in the
    /// list, because it can log in again. Returns the device as it was; `None` if the account has no such device.
    #[crate::boxed]
    pub async fn revoke(&self, account: AccountId, id: DeviceId) -> Result<Option<Device>, StorageError> {
        const DELETE_TOKENS: &str = "DELETE FROM tokens WHERE account_id = ? AND client = ?";
        // Clients without an id differ only in their resources.
        const DELETE_PUSH: &str = "DELETE FROM push_services \
                                   WHERE account_id = ? AND (resource = ? OR (client = ? AND client <> ''))";
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        let row = tx.row(GET, args![self.clock.now(), account, id.0]).await?;
        let Some(device) = row.as_ref().map(Device::read).transpose()? else {
            return Ok(None);
        };
        let (resource, client) = (device.resource.as_str(), device.client.as_str());
        tx.execute(DELETE_TOKENS, args![account, client]).await?;
        tx.execute(DELETE_PUSH, args![account, resource, client]).await?;
        if !device.knows_password {
            tx.execute(DELETE, args![id.0]).await?;
        }
        tx.commit().await?;
        Ok(Some(device))
    }

    /// Deletes devices that were last used before this time. Returns their number.
    #[crate::boxed]
    pub async fn delete_unused(&self, before: Timestamp) -> Result<u64, StorageError> {
        self.db
            .execute("DELETE FROM devices WHERE last_seen < ?", args![before])
            .await
    }
}

async fn record(tx: &mut Transaction, account: AccountId, used: &DeviceUse) -> Result<(), StorageError> {
    const RECORD: Sql = Sql::differing(
        "INSERT INTO devices (account_id, client, resource, software, name, credentials_version, first_seen, \
         last_seen) VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT (account_id, client) DO UPDATE SET \
         resource = excluded.resource, software = COALESCE(excluded.software, devices.software), \
         name = COALESCE(excluded.name, devices.name), \
         credentials_version = COALESCE(excluded.credentials_version, devices.credentials_version), \
         last_seen = excluded.last_seen",
        "INSERT INTO devices (account_id, client, resource, software, name, credentials_version, first_seen, \
         last_seen) VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON DUPLICATE KEY UPDATE resource = VALUES(resource), \
         software = COALESCE(VALUES(software), software), name = COALESCE(VALUES(name), name), \
         credentials_version = COALESCE(VALUES(credentials_version), credentials_version), \
         last_seen = VALUES(last_seen)",
    );
    const SURPLUS: &str = "SELECT id FROM devices WHERE account_id = ? ORDER BY last_seen DESC, id DESC \
                           LIMIT 100 OFFSET ?";
    let client = key(StaticText("the client's id, in bytes,"), &used.client, MAX_PART_BYTES)?;
    let values = args![
        account,
        client,
        used.resource.as_str(),
        used.software.as_deref(),
        used.name.as_deref(),
        used.credentials_version,
        used.at,
        used.at,
    ];
    tx.execute(RECORD, values).await?;
    for row in tx.rows(SURPLUS, args![account, Devices::MAX_PER_ACCOUNT]).await? {
        tx.execute(DELETE, args![row.int(0)?]).await?;
    }
    Ok(())
}

const DELETE: &str = "DELETE FROM devices WHERE id = ?";
const GET: &str = concat!(select!(), " AND devices.id = ?");

/// Selects an account's devices. The first parameter is the present time.
macro_rules! select {
    () => {
        "SELECT devices.id, devices.client, devices.resource, devices.software, devices.name, \
         devices.credentials_version, accounts.credentials_version, \
         (SELECT COUNT(*) FROM tokens WHERE tokens.account_id = devices.account_id \
         AND tokens.client = devices.client AND tokens.expires_at > ?), \
         devices.first_seen, devices.last_seen \
         FROM devices JOIN accounts ON accounts.id = devices.account_id WHERE devices.account_id = ?"
    };
}
use select;

impl Device {
    /// Whether the device can log in without asking its user for the password.
    #[must_use]
    pub fn has_access(&self) -> bool {
        self.knows_password || self.has_token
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
            first_seen: row.time(8)?,
            last_seen: row.time(9)?,
        })
    }
}
