//! Account portal sessions, which are valid on any node. Only a hash of the browser's token is stored.

use jiff::Timestamp;

use crate::accounts::{COLUMN_COUNT, select};
use crate::db::args;
use crate::{Account, AccountId, Accounts, StorageError};

/// Maximum number of portal sessions per account. Beyond this, those closest to expiry are deleted.
const MAX_PER_ACCOUNT: i64 = 16;

/// An account portal session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortalSession {
    /// The logged-in account.
    pub account: Account,
    /// Domain of the account's host.
    pub domain: String,
    /// The SSO provider used to log in. `None` for a password login, and
    /// [`DevicePassword::NO_BACKEND`](crate::DevicePassword::NO_BACKEND) for a session handed over from another page.
    pub provider: Option<String>,
    /// When the session expires.
    pub expires_at: Timestamp,
}

impl Accounts {
    /// Stores a session that was authenticated under `credentials_version`. Returns `false` if the credentials have
    /// since changed.
    #[crate::boxed]
    pub async fn add_portal_session(
        &self,
        token_hash: &[u8],
        (account, credentials_version): (AccountId, i64),
        provider: Option<&str>,
        expires_at: Timestamp,
    ) -> Result<bool, StorageError> {
        const ADD: &str =
            "INSERT INTO user_sessions (token_hash, account_id, source_name, expires_at) VALUES (?, ?, ?, ?)";
        const NEXT_TO_EVICT: &str =
            "SELECT token_hash FROM user_sessions WHERE account_id = ? ORDER BY expires_at DESC LIMIT 1 OFFSET ?";
        let mut tx = self.db.begin().await?;
        if tx.lock_credentials(account).await? != Some(credentials_version) {
            return Ok(false);
        }
        if let Some(row) = tx.row(NEXT_TO_EVICT, args![account, MAX_PER_ACCOUNT - 1]).await? {
            tx.execute(REMOVE, args![row.bytes(0)?.as_slice()]).await?;
        }
        tx.execute(ADD, args![token_hash, account, provider, expires_at])
            .await?;
        tx.commit().await.map(|()| true)
    }

    /// Looks up a session. Returns `None` if it has expired, its account is locked or its host is disabled.
    #[crate::boxed]
    pub async fn portal_session(&self, token_hash: &[u8]) -> Result<Option<PortalSession>, StorageError> {
        const FIND: &str = select!(
            ", (SELECT domain FROM hosts WHERE hosts.id = host_id AND disabled_at IS NULL), provider, expires_at",
            "JOIN (SELECT account_id, source_name AS provider, expires_at FROM user_sessions WHERE token_hash = ?) s \
             ON account_id = id WHERE expires_at > ?"
        );
        let now = self.clock.now();
        let Some(row) = self.db.row(FIND, args![token_hash, now]).await? else {
            return Ok(None);
        };
        let account = Account::read(&row)?;
        let provider = row.maybe_text(COLUMN_COUNT + 1)?;
        let expires_at = row.time(COLUMN_COUNT + 2)?;
        let domain = row.maybe_text(COLUMN_COUNT)?;
        if account.is_locked(now) {
            return Ok(None);
        }
        Ok(domain.map(|domain| PortalSession {
            account,
            domain,
            provider,
            expires_at,
        }))
    }

    /// Deletes a session and returns whether it existed. If several calls race, only one returns `true`.
    #[crate::boxed]
    pub async fn remove_portal_session(&self, token_hash: &[u8]) -> Result<bool, StorageError> {
        Ok(self.db.execute(REMOVE, args![token_hash]).await? > 0)
    }

    /// Deletes expired sessions and returns the number deleted.
    #[crate::boxed]
    pub async fn delete_expired_portal_sessions(&self) -> Result<u64, StorageError> {
        const EXPIRED: &str = "DELETE FROM user_sessions WHERE expires_at <= ?";
        self.db.execute(EXPIRED, args![self.clock.expiry_cutoff()]).await
    }
}

const REMOVE: &str = "DELETE FROM user_sessions WHERE token_hash = ?";
