//! Logins at the page for users. They work on any node. The database has only the hash of the browser's token.

use jiff::Timestamp;

use crate::accounts::{COLUMNS, select};
use crate::db::args;
use crate::{Account, AccountId, Accounts, StorageError};

/// Maximum number of logins of an account. Above it, those that expire first are deleted.
const MAX_PER_ACCOUNT: i64 = 16;

/// A login at the page for users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserSession {
    /// The account.
    pub account: Account,
    /// Domain of its host.
    pub domain: String,
    /// The provider at which the user has signed on; `None` after a login with a password, and
    /// [`DevicePassword::OWN_SOURCE`](crate::DevicePassword::OWN_SOURCE) after a hand-over from another page.
    pub source: Option<String>,
    /// End of the login.
    pub expires_at: Timestamp,
}

impl Accounts {
    /// Adds a login that was made with this version of the account's credentials. Returns `false` if they have changed.
    #[crate::boxed]
    pub async fn add_user_session(
        &self,
        token_hash: &[u8],
        (account, credentials_version): (AccountId, i64),
        source: Option<&str>,
        expires_at: Timestamp,
    ) -> Result<bool, StorageError> {
        const ADD: &str =
            "INSERT INTO user_sessions (token_hash, account_id, source_name, expires_at) VALUES (?, ?, ?, ?)";
        const SURPLUS: &str =
            "SELECT token_hash FROM user_sessions WHERE account_id = ? ORDER BY expires_at DESC LIMIT 1 OFFSET ?";
        let mut tx = self.db.begin().await?;
        if tx.lock_credentials(account).await? != Some(credentials_version) {
            return Ok(false);
        }
        if let Some(row) = tx.row(SURPLUS, args![account, MAX_PER_ACCOUNT - 1]).await? {
            tx.execute(REMOVE, args![row.bytes(0)?.as_slice()]).await?;
        }
        tx.execute(ADD, args![token_hash, account, source, expires_at]).await?;
        tx.commit().await.map(|()| true)
    }

    /// Finds a login that has not expired. Its account is not locked, and its host is enabled.
    #[crate::boxed]
    pub async fn user_session(&self, token_hash: &[u8]) -> Result<Option<UserSession>, StorageError> {
        const FIND: &str = select!(
            ", (SELECT domain FROM hosts WHERE hosts.id = host_id AND disabled_at IS NULL), provider, expires_at",
            "JOIN (SELECT account_id, source_name AS provider, expires_at FROM user_sessions WHERE token_hash = ?) s \
             ON account_id = id WHERE expires_at > ?"
        );
        let now = self.clock.now();
        let Some(row) = self.db.row(FIND, args![token_hash, now]).await? else {
            return Ok(None);
        };
        let (account, source, expires_at) = (
            Account::read(&row)?,
            row.maybe_text(COLUMNS + 1)?,
            row.time(COLUMNS + 2)?,
        );
        let domain = row.maybe_text(COLUMNS)?.filter(|_| !account.is_locked(now));
        Ok(domain.map(|domain| UserSession {
            account,
            domain,
            source,
            expires_at,
        }))
    }

    /// Ends a login. Returns whether it existed: of several calls at once, only one gets `true`.
    #[crate::boxed]
    pub async fn remove_user_session(&self, token_hash: &[u8]) -> Result<bool, StorageError> {
        Ok(self.db.execute(REMOVE, args![token_hash]).await? > 0)
    }

    /// Deletes expired logins, and returns their number.
    #[crate::boxed]
    pub async fn delete_expired_user_sessions(&self) -> Result<u64, StorageError> {
        const EXPIRED: &str = "DELETE FROM user_sessions WHERE expires_at <= ?";
        self.db.execute(EXPIRED, args![self.clock.expiry_cutoff()]).await
    }
}

const REMOVE: &str = "DELETE FROM user_sessions WHERE token_hash = ?";
