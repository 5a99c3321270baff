//! Per-device passwords, issued after single sign-on for clients that only support password authentication.

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Row, args};
use crate::{AccountId, Credentials, Devices, StorageError};

/// A generated password that is valid for one device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DevicePassword {
    /// Server-assigned client ID; see [`Device::client`](crate::Device::client).
    pub client: String,
    /// SHA-256 hash of the random password.
    pub hash: Vec<u8>,
    /// SCRAM keys. May be empty.
    pub credentials: Credentials,
    /// Name of the authentication backend that the user signed in through.
    pub backend: String,
    /// Expiry time, if there is one.
    pub expires_at: Option<Timestamp>,
}

impl Devices {
    /// Maximum number of device passwords per account.
    pub const MAX_PASSWORDS: usize = 40;

    /// Adds a device and its password.
    ///
    /// `credentials_version` identifies the account credentials that were current when the user logged in. Returns
    /// `false` and stores nothing if they have changed since.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the account already has [`Self::MAX_PASSWORDS`] device passwords.
    #[crate::boxed]
    pub async fn add_password(
        &self,
        (account, credentials_version): (AccountId, i64),
        name: &str,
        password: &DevicePassword,
    ) -> Result<bool, StorageError> {
        const ADD: &str = "INSERT INTO devices (account_id, client, resource, name, first_seen, last_seen, password_hash, \
                           password_keys, password_source, password_expires_at) VALUES (?, ?, '', ?, ?, ?, ?, ?, ?, ?)";
        let now = self.clock.now();
        let mut tx = self.db.begin().await?;
        if tx.lock_credentials(account).await? != Some(credentials_version) {
            return Ok(false);
        }
        if tx.rows(SELECT_UNEXPIRED, args![account, now]).await?.len() >= Self::MAX_PASSWORDS {
            return Err(StorageError::TooLarge {
                what: StaticText("the number of device passwords"),
                limit: Self::MAX_PASSWORDS,
            });
        }
        let keys = serde_json::to_string(&password.credentials).expect("SCRAM keys always serialize");
        let client = &*password.client;
        let hash = &*password.hash;
        let backend = &*password.backend;
        tx.execute(
            ADD,
            args![
                account,
                client,
                name,
                now,
                now,
                hash,
                &*keys,
                backend,
                password.expires_at
            ],
        )
        .await?;
        tx.commit().await.map(|()| true)
    }

    /// Lists an account's unexpired device passwords, oldest first.
    #[crate::boxed]
    pub async fn passwords(&self, account: AccountId) -> Result<Vec<DevicePassword>, StorageError> {
        let rows = self.db.rows(SELECT_UNEXPIRED, args![account, self.clock.now()]).await?;
        rows.iter().map(DevicePassword::read).collect()
    }

    /// Deletes devices whose passwords have expired, and returns how many were deleted.
    #[crate::boxed]
    pub async fn delete_expired(&self) -> Result<u64, StorageError> {
        const EXPIRED: &str = "DELETE FROM devices WHERE password_expires_at <= ?";
        self.db.execute(EXPIRED, args![self.clock.expiry_cutoff()]).await
    }
}

const SELECT_UNEXPIRED: &str = "SELECT client, password_hash, password_keys, password_source, password_expires_at FROM devices \
                     WHERE account_id = ? AND password_hash IS NOT NULL \
                     AND (password_expires_at IS NULL OR password_expires_at > ?) ORDER BY id";

impl DevicePassword {
    /// Prefix of [`Self::client`]. Clients cannot choose an ID with this prefix.
    pub const CLIENT_PREFIX: &str = "~device-";
    /// Value of [`Self::backend`] for a password issued without an identity provider. No backend can have this name.
    pub const NO_BACKEND: &str = "";

    fn read(row: &Row) -> Result<Self, StorageError> {
        let credentials = serde_json::from_str(&row.text(2)?);
        Ok(Self {
            client: row.text(0)?,
            hash: row.bytes(1)?,
            credentials: credentials.map_err(|_| StorageError::corrupt("invalid SCRAM keys for a device password"))?,
            backend: row.text(3)?,
            expires_at: row.maybe_time(4)?,
        })
    }
}
