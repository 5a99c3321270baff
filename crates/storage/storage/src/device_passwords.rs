//! Passwords for one device each. People get them after single sign-on, for apps that know only passwords.

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Row, args};
use crate::{AccountId, Credentials, Devices, StorageError};

/// The password of a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DevicePassword {
    /// As [`Device::client`](crate::Device::client). The server chooses it.
    pub client: String,
    /// SHA-256 of the password, which is random.
    pub hash: Vec<u8>,
    /// Keys for SCRAM; may be empty.
    pub credentials: Credentials,
    /// Name of the source at which the user has signed on.
    pub source: String,
    /// Expiry time, if there is one.
    pub expires_at: Option<Timestamp>,
}

impl Devices {
    /// Maximum number of device passwords of an account.
    pub const PASSWORDS_MAX: usize = 40;

    /// Adds a device with its password, for a user who has logged in with this version of the account's credentials.
    /// Returns `false` and stores nothing if they have changed.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] above [`Self::PASSWORDS_MAX`].
    #[crate::boxed]
    pub async fn add_password(
        &self,
        (account, credentials_version): (AccountId, i64),
        name: &str,
        password: &DevicePassword,
    ) -> Result<bool, StorageError> {
        const ADD: &str = "INSERT INTO devices (account_id, client, resource, name, first_seen, last_seen, password_hash, \
                           password_keys, password_source, password_expires_at) VALUES (?, ?, '', ?, ?, ?, ?, ?, ?, ?)";
        let (now, mut tx) = (self.clock.now(), self.db.begin().await?);
        if tx.lock_credentials(account).await? != Some(credentials_version) {
            return Ok(false);
        }
        if tx.rows(VALID, args![account, now]).await?.len() >= Self::PASSWORDS_MAX {
            return Err(StorageError::TooLarge {
                what: StaticText("the list of devices with their own passwords"),
                limit: Self::PASSWORDS_MAX,
            });
        }
        let keys = serde_json::to_string(&password.credentials).expect("keys are numbers");
        let (client, hash, source) = (&*password.client, &*password.hash, &*password.source);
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
                source,
                password.expires_at
            ],
        )
        .await?;
        tx.commit().await.map(|()| true)
    }

    /// Reads the valid device passwords of an account, the oldest first.
    #[crate::boxed]
    pub async fn passwords(&self, account: AccountId) -> Result<Vec<DevicePassword>, StorageError> {
        let rows = self.db.rows(VALID, args![account, self.clock.now()]).await?;
        rows.iter().map(DevicePassword::read).collect()
    }

    /// Deletes the devices whose passwords have expired, and returns their number.
    #[crate::boxed]
    pub async fn delete_expired(&self) -> Result<u64, StorageError> {
        const EXPIRED: &str = "DELETE FROM devices WHERE password_expires_at <= ?";
        self.db.execute(EXPIRED, args![self.clock.expiry_cutoff()]).await
    }
}

const VALID: &str = "SELECT client, password_hash, password_keys, password_source, password_expires_at FROM devices \
                     WHERE account_id = ? AND password_hash IS NOT NULL \
                     AND (password_expires_at IS NULL OR password_expires_at > ?) ORDER BY id";

impl DevicePassword {
    /// Beginning of [`Self::client`]. Clients cannot choose such an id.
    pub const CLIENT_PREFIX: &str = "~device-";
    /// [`Self::source`] of a password that this server has given without a provider. No source has this name.
    pub const OWN_SOURCE: &str = "";

    fn read(row: &Row) -> Result<Self, StorageError> {
        let credentials = serde_json::from_str(&row.text(2)?);
        Ok(Self {
            client: row.text(0)?,
            hash: row.bytes(1)?,
            credentials: credentials.map_err(|_| StorageError::corrupt("the keys of a device are not valid"))?,
            source: row.text(3)?,
            expires_at: row.maybe_time(4)?,
        })
    }
}
