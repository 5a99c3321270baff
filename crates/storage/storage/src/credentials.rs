//! Account credentials, stored as SCRAM keys (RFC 5802). The password itself is never stored.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    AccountId, Accounts, PushDevice, RevocationEvent, StorageError,
    db::{Row, Sql, Transaction, Value, args},
    events::EventData,
    grants::{GrantHolders, RevocationScope},
};

/// The SCRAM keys of an account, one set per hash function.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Credentials {
    /// Keys for SCRAM-SHA-1 and SCRAM-SHA-1-PLUS.
    pub sha1: Option<ScramKeys>,
    /// Keys for SCRAM-SHA-256 and SCRAM-SHA-256-PLUS.
    pub sha256: Option<ScramKeys>,
}

/// RFC 5802 §3: salt, iteration count, `StoredKey` and `ServerKey`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramKeys {
    /// The salt.
    pub salt: Vec<u8>,
    /// The iteration count.
    pub iterations: u32,
    /// `H(HMAC(SaltedPassword, "Client Key"))`.
    pub stored_key: Vec<u8>,
    /// `HMAC(SaltedPassword, "Server Key")`.
    pub server_key: Vec<u8>,
}

impl fmt::Debug for ScramKeys {
    /// Omits the keys so that they never end up in a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramKeys")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// Number of credential columns.
pub(crate) const COLUMNS: usize = 8;

impl Credentials {
    /// Returns `true` if no keys are stored for any hash function.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sha1.is_none() && self.sha256.is_none()
    }

    /// Returns the bind parameters for the eight credential columns.
    pub(crate) fn values(&self) -> [Value<'_>; COLUMNS] {
        let [a, b, c, d] = ScramKeys::values(self.sha1.as_ref());
        let [e, f, g, h] = ScramKeys::values(self.sha256.as_ref());
        [a, b, c, d, e, f, g, h]
    }

    /// Reads the eight credential columns that start at `first`.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Self, StorageError> {
        Ok(Self {
            sha1: ScramKeys::read(row, first)?,
            sha256: ScramKeys::read(row, first + 4)?,
        })
    }
}

impl ScramKeys {
    fn values(keys: Option<&Self>) -> [Value<'_>; 4] {
        [
            Value::Bytes(keys.map(|keys| keys.salt.as_slice())),
            Value::Int(keys.map(|keys| i64::from(keys.iterations))),
            Value::Bytes(keys.map(|keys| keys.stored_key.as_slice())),
            Value::Bytes(keys.map(|keys| keys.server_key.as_slice())),
        ]
    }

    fn read(row: &Row, first: usize) -> Result<Option<Self>, StorageError> {
        let Some(salt) = row.maybe_bytes(first)? else {
            return Ok(None);
        };
        let iterations = u32::try_from(row.int(first + 1)?)
            .map_err(|_| StorageError::corrupt("an account's SCRAM iteration count is out of range"))?;
        let stored_key = row.bytes(first + 2)?;
        let server_key = row.bytes(first + 3)?;
        Ok(Some(Self {
            salt,
            iterations,
            stored_key,
            server_key,
        }))
    }
}

/// Precondition for a password change.
enum Precondition<'a> {
    /// The credentials must still be at the given version, which is the one that the requesting device logged in with.
    Version(i64, PushDevice<'a>),
    /// The account has a password reset link with this token hash.
    Link(&'a [u8]),
}

impl Accounts {
    /// Replaces an account's credentials, triggering [`RevocationEvent::PasswordChanged`]. Returns `false` if the
    /// account does not exist.
    #[crate::boxed]
    pub async fn change_credentials(&self, account: AccountId, to: &Credentials) -> Result<bool, StorageError> {
        let change = self.replace_credentials(account, None, to);
        let version = self.logins.with_invalidation(Some(account), change).await?;
        Ok(version.is_some())
    }

    /// Like [`change_credentials`](Self::change_credentials), but on behalf of a client that logged in at credentials
    /// `version`. The client's `device` keeps its push registrations.
    ///
    /// Returns the new version. Returns `None` without making changes if the password has changed since that login or
    /// the account was deleted.
    #[crate::boxed]
    pub async fn change_own_credentials(
        &self,
        account: AccountId,
        version: i64,
        device: &PushDevice<'_>,
        to: &Credentials,
    ) -> Result<Option<i64>, StorageError> {
        let change = self.replace_credentials(account, Some(Precondition::Version(version, *device)), to);
        self.logins.with_invalidation(Some(account), change).await
    }

    /// Like [`change_credentials`](Self::change_credentials), but consumes a single-use password reset link. Returns
    /// `false` without making changes if the link no longer exists.
    #[crate::boxed]
    pub async fn change_credentials_with_link(
        &self,
        account: AccountId,
        token_hash: &[u8],
        to: &Credentials,
    ) -> Result<bool, StorageError> {
        let change = self.replace_credentials(account, Some(Precondition::Link(token_hash)), to);
        let version = self.logins.with_invalidation(Some(account), change).await?;
        Ok(version.is_some())
    }

    async fn replace_credentials(
        &self,
        account: AccountId,
        condition: Option<Precondition<'_>>,
        to: &Credentials,
    ) -> Result<Option<i64>, StorageError> {
        // `left_source_at` disables an account whose user has disappeared from its authentication backend. Clearing it
        // lets the account log in with the new password once that backend has been removed.
        const REENABLE: &str = "UPDATE accounts SET left_source_at = NULL WHERE id = ?";
        let mut tx = self.db.begin().await?;
        let Some(current) = tx.lock_credentials(account).await? else {
            return Ok(None);
        };
        let (is_met, scope) = match condition {
            None => (true, RevocationScope::All),
            Some(Precondition::Version(version, device)) => {
                (version == current, RevocationScope::ExceptDevicePush(device))
            }
            Some(Precondition::Link(token_hash)) => {
                let scope = if tx.is_recovery_link(account, token_hash).await? {
                    RevocationScope::ExceptRecoveryAddress
                } else {
                    RevocationScope::All
                };
                (tx.use_password_link(account, token_hash).await?, scope)
            }
        };
        if !is_met {
            return Ok(None);
        }

        if condition.is_none() {
            tx.execute(UNMARK_WEAK, args![account]).await?;
        }
        put_credentials(&mut tx, account, to).await?;
        tx.execute(REENABLE, args![account]).await?;
        tx.revoke_within(GrantHolders::Account(account), RevocationEvent::PasswordChanged, scope)
            .await?;
        self.log
            .events
            .write_account_event(&mut tx, account, EventData::PasswordChanged)
            .await?;
        let new_version = tx.lock_credentials(account).await?;
        tx.commit().await?;
        Ok(new_version)
    }

    /// Replaces credentials with stronger ones for the same password. Returns `false` without making changes if they no
    /// longer equal `from`, meaning that the password changed concurrently.
    #[crate::boxed]
    pub async fn upgrade_credentials(
        &self,
        account: AccountId,
        from: &Credentials,
        to: &Credentials,
    ) -> Result<bool, StorageError> {
        self.logins
            .with_invalidation(Some(account), self.compare_and_swap_credentials(account, from, to))
            .await
    }

    async fn compare_and_swap_credentials(
        &self,
        account: AccountId,
        from: &Credentials,
        to: &Credentials,
    ) -> Result<bool, StorageError> {
        let mut tx = self.db.begin().await?;
        let row = tx.row(Sql::for_update(SELECT_CREDENTIALS), args![account]).await?;
        let current = row.map(|row| Credentials::read(&row, 0)).transpose()?;
        if current.as_ref() != Some(from) || !put_credentials(&mut tx, account, to).await? {
            return Ok(false);
        }
        tx.commit().await?;
        Ok(true)
    }

    /// Flags a password as too weak for an administrator.
    ///
    /// Only [`change_credentials`](Self::change_credentials) clears the flag, because an attacker who guessed the
    /// password could use the other ways of changing it.
    #[crate::boxed]
    pub async fn mark_weak_password(&self, account: AccountId) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        tx.execute(UNMARK_WEAK, args![account]).await?;
        tx.execute("INSERT INTO weak_passwords (account_id) VALUES (?)", args![account])
            .await?;
        tx.commit().await
    }

    /// Returns whether [`mark_weak_password`](Self::mark_weak_password) has flagged the account.
    #[crate::boxed]
    pub async fn has_weak_password(&self, account: AccountId) -> Result<bool, StorageError> {
        const FIND: &str = "SELECT account_id FROM weak_passwords WHERE account_id = ?";
        Ok(self.db.row(FIND, args![account]).await?.is_some())
    }

    /// Reads an account's credentials, or `None` if the account does not exist.
    #[crate::boxed]
    pub async fn credentials(&self, account: AccountId) -> Result<Option<Credentials>, StorageError> {
        let row = self.db.row(SELECT_CREDENTIALS, args![account]).await?;
        row.map(|row| Credentials::read(&row, 0)).transpose()
    }
}

impl Transaction {
    /// Locks the account's row until the transaction ends. Returns its credentials version, or `None` if the account
    /// does not exist.
    pub(crate) async fn lock_credentials(&mut self, account: AccountId) -> Result<Option<i64>, StorageError> {
        const LOCK: Sql = Sql::for_update("SELECT credentials_version FROM accounts WHERE id = ?");
        let row = self.row(LOCK, args![account]).await?;
        row.map(|row| row.int(0)).transpose()
    }
}

const UNMARK_WEAK: &str = "DELETE FROM weak_passwords WHERE account_id = ?";

const SELECT_CREDENTIALS: &str = "SELECT sha1_salt, sha1_iterations, sha1_stored_key, sha1_server_key, \
     sha256_salt, sha256_iterations, sha256_stored_key, sha256_server_key FROM accounts WHERE id = ?";

/// Stores credentials. Returns `false` if the account does not exist.
async fn put_credentials(
    tx: &mut Transaction,
    account: AccountId,
    credentials: &Credentials,
) -> Result<bool, StorageError> {
    const PUT: &str = "UPDATE accounts SET sha1_salt = ?, sha1_iterations = ?, sha1_stored_key = ?, sha1_server_key = ?, \
         sha256_salt = ?, sha256_iterations = ?, sha256_stored_key = ?, sha256_server_key = ? WHERE id = ?";
    let mut values: Vec<Value<'_>> = Vec::with_capacity(COLUMNS + 1);
    values.extend(credentials.values());
    values.push(account.into());
    Ok(tx.execute(PUT, &values).await? > 0)
}
