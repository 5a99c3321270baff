//! The stored account state that determines whether an established session may continue.
//!
//! A session remembers its account's version counters from the time of login (`LoginVersions`). Changing the password
//! or forcibly logging out a device stores a higher version. A node can therefore tell that a session has been revoked
//! by comparing the session's versions with the current `AccountAccess`.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use crate::db::{ROWS_PER_STATEMENT, Transaction, Value, args, padded_params, repeat_rows};
use crate::{AccountId, Accounts, Device, HostId, Invalidation, Lock, StorageError};

/// Number of device revocations kept per account; several times the number of devices it can have.
const MAX_REVOCATIONS: i64 = 256;

/// An account's version counters at the time of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoginVersions {
    /// Increases with each password change. See [`Login::credentials_version`](crate::Login::credentials_version).
    pub credentials: i64,
    /// Increases with each forced device logout. See [`Login::revocations_version`](crate::Login::revocations_version).
    pub revocations: i64,
}

/// The account state against which established sessions are revalidated.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AccountAccess {
    /// Normalized localpart of the account's JID.
    pub localpart: String,
    /// Whether the account is currently locked.
    pub is_locked: bool,
    /// Whether the authentication backend has removed or disabled the user.
    pub is_deprovisioned: bool,
    /// See [`Login::credentials_version`](crate::Login::credentials_version).
    pub credentials_version: i64,
    revocations: Vec<DeviceRevocation>,
}

/// A forced device logout. Applies to every device if both `client` and `resource` are empty.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct DeviceRevocation {
    version: i64,
    client: String,
    resource: String,
}

impl AccountAccess {
    /// Returns a copy with only the newest device revocations, small enough to send to peers.
    #[must_use]
    pub fn truncated(&self) -> Self {
        const MAX_ENTRIES: usize = 8;
        let mut copy = self.clone();
        copy.revocations
            .sort_by_key(|revoked| std::cmp::Reverse(revoked.version));
        copy.revocations.truncate(MAX_ENTRIES);
        copy
    }

    /// Returns whether the device was logged out (XEP-0494) after a login with the given
    /// [`revocations_version`](crate::Login::revocations_version). `client` is empty if the client has no ID.
    #[must_use]
    pub fn is_device_revoked(&self, client: &str, resource: &str, revocations_version: i64) -> bool {
        self.revocations.iter().any(|revoked| {
            let is_same_device = revoked.resource == resource || (!client.is_empty() && revoked.client == client);
            let is_every_device = revoked.client.is_empty() && revoked.resource.is_empty();
            (is_same_device || is_every_device) && revoked.version > revocations_version
        })
    }
}

impl Accounts {
    /// Reads the access state of `accounts`, bypassing the login cache. Deleted accounts are omitted.
    ///
    /// # Errors
    /// Fails if the database query fails.
    #[crate::boxed]
    pub async fn access(&self, accounts: &[AccountId]) -> Result<HashMap<AccountId, AccountAccess>, StorageError> {
        const READ: &str = concat!(
            "SELECT a.id, a.localpart, a.credentials_version, a.locked, a.locked_until, r.version, r.client, r.resource, \
             a.left_source_at FROM accounts a LEFT JOIN device_revocations r ON r.account_id = a.id WHERE a.id IN (",
            repeat_rows!("?"),
            ")"
        );
        let ids: Vec<_> = accounts.iter().map(|account| [Value::from(*account)]).collect();
        let mut found = HashMap::new();
        for chunk in ids.chunks(ROWS_PER_STATEMENT) {
            for row in self.db.rows(READ, &padded_params(chunk)).await? {
                let lock = Lock {
                    reason: None,
                    until: row.maybe_time(4)?,
                };
                let access = found.entry(row.account(0)?).or_insert(AccountAccess {
                    localpart: row.text(1)?,
                    is_locked: row.flag(3)? && lock.is_active(self.clock.now()),
                    is_deprovisioned: row.maybe_int(8)?.is_some(),
                    credentials_version: row.int(2)?,
                    revocations: Vec::new(),
                });
                if let Some(version) = row.maybe_int(5)? {
                    access.revocations.push(DeviceRevocation {
                        version,
                        client: row.text(6)?,
                        resource: row.text(7)?,
                    });
                }
            }
        }
        Ok(found)
    }
}

impl Transaction {
    /// Records the logout of `device`, or of every device if `None`. The caller must hold the account's row lock.
    pub(crate) async fn record_revocation(
        &mut self,
        account: AccountId,
        device: Option<&Device>,
    ) -> Result<(), StorageError> {
        const NTH_NEWEST: &str =
            "SELECT version FROM device_revocations WHERE account_id = ? ORDER BY version + 0 DESC LIMIT 1 OFFSET ?";
        const ADD: &str = "INSERT INTO device_revocations (account_id, version, client, resource) VALUES (?, ?, ?, ?)";
        const TRIM: &str = "DELETE FROM device_revocations WHERE account_id = ? AND version <= ?";
        let newest = self.row(NTH_NEWEST, args![account, 0_i64]).await?;
        let newest = newest.map_or(Ok(0), |row| row.int(0))?;
        let version = newest.max(self.version_floor()) + 1;
        let client = device.map_or("", |device| device.client.as_str());
        let resource = device.map_or("", |device| device.resource.as_str());
        self.execute(ADD, args![account, version, client, resource]).await?;

        if let Some(surplus) = self.row(NTH_NEWEST, args![account, MAX_REVOCATIONS]).await? {
            self.execute(TRIM, args![account, surplus.int(0)?]).await?;
        }
        Ok(())
    }

    /// Ends the existing sessions of every account on a host. Their credentials stay valid.
    pub(crate) async fn record_host_revocation(&mut self, host: HostId) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO device_revocations (account_id, version, client, resource) \
             SELECT a.id, CASE WHEN MAX(r.version) > ? THEN MAX(r.version) ELSE ? END + 1, '', '' \
             FROM accounts a LEFT JOIN device_revocations r ON r.account_id = a.id WHERE a.host_id = ? GROUP BY a.id";
        let floor = self.version_floor();
        self.execute(ADD, args![floor, floor, host.get()]).await?;
        self.journal(Invalidation::Everything).await
    }
}
