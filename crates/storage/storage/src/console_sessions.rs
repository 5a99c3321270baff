//! Login sessions of the web console. They work on any node. The browser has a random token, and the database stores
//! only its hash, so a stolen table does not give access.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use crate::db::{Db, Row, args};
use crate::{AccountId, RevocationEvent, Role, ServerClock, StorageError};

/// A login session, with the account's current rights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleSession {
    /// The account's id.
    pub account: AccountId,
    /// The localpart of its JID.
    pub localpart: String,
    /// The domain of its JID.
    pub domain: String,
    /// The current role.
    pub role: Role,
    /// Domain of the administered host, for [`Role::Host`].
    pub host: Option<String>,
    /// `true` if the account is currently locked.
    pub is_locked: bool,
    /// Time of the login.
    pub created_at: Timestamp,
    /// Time of the last request.
    pub used_at: Timestamp,
    /// Time of the last proof of identity (password or second factor).
    pub proven_at: Timestamp,
    /// `true` if a login requires a second factor.
    pub has_second_factor: bool,
}

/// A login session in the list of an account's sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleLogin {
    /// Hash of the session's token.
    pub token_hash: Vec<u8>,
    /// IP address of the login.
    pub address: String,
    /// Time of the login.
    pub created_at: Timestamp,
    /// Time of the last request.
    pub used_at: Timestamp,
}

/// A login that awaits its second factor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingConsoleLogin {
    /// The account's id.
    pub account: AccountId,
    /// The localpart of its JID.
    pub localpart: String,
    /// The domain of its JID.
    pub domain: String,
    /// The version that the first factor proved. A change would have deleted the pending login.
    pub credentials_version: i64,
}

/// Lifetime limits of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionLimits {
    /// Maximum time since the last request.
    pub idle: Duration,
    /// Maximum time since the login.
    pub absolute: Duration,
}

/// The sessions of all accounts.
#[derive(Clone)]
pub struct ConsoleSessions {
    db: Db,
    clock: Arc<ServerClock>,
}

impl ConsoleSessions {
    /// Maximum number of sessions per account. Above it, the oldest ones are deleted.
    pub const MAX_PER_ACCOUNT: i64 = 16;
    /// Minimum interval between updates of the time of the last request. It saves writes.
    const TOUCH_INTERVAL: Duration = Duration::from_secs(10);
    /// Timeout for the second factor after a correct password.
    const SECOND_FACTOR_TIMEOUT: Duration = Duration::from_mins(5);

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Adds a session after a login with this credentials version. Returns `false` if the version is outdated. Also
    /// deletes expired sessions.
    #[crate::boxed]
    pub async fn add(
        &self,
        token_hash: &[u8],
        (account, credentials_version): (AccountId, i64),
        address: &str,
        limits: SessionLimits,
    ) -> Result<bool, StorageError> {
        const EXPIRED: &str = "DELETE FROM console_sessions WHERE used_at < ? OR created_at < ?";
        const ADD: &str = "INSERT INTO console_sessions (token_hash, account_id, address, created_at, used_at, verified_at) \
                           VALUES (?, ?, ?, ?, ?, ?)";
        const SURPLUS: &str =
            "SELECT created_at FROM console_sessions WHERE account_id = ? ORDER BY created_at DESC LIMIT 1 OFFSET ?";
        let now = self.clock.now();
        let mut tx = self.db.begin().await?;
        if tx.lock_credentials(account).await? != Some(credentials_version) {
            return Ok(false);
        }
        let used = self.clock.cutoff(limits.idle);
        let created = self.clock.cutoff(limits.absolute);
        tx.execute(EXPIRED, args![used, created]).await?;
        let surplus = tx.row(SURPLUS, args![account, Self::MAX_PER_ACCOUNT - 1]).await?;
        if let Some(newest) = surplus.map(|row| row.int(0)).transpose()? {
            tx.execute(
                "DELETE FROM console_sessions WHERE account_id = ? AND created_at <= ?",
                args![account, newest],
            )
            .await?;
        }
        tx.execute(ADD, args![token_hash, account, address, now, now, now])
            .await?;
        tx.commit().await.map(|()| true)
    }

    /// Adds a pending login: the password was correct, but the second factor is missing. Otherwise like [`Self::add`].
    #[crate::boxed]
    pub async fn wait(
        &self,
        token_hash: &[u8],
        (account, credentials_version): (AccountId, i64),
        address: &str,
    ) -> Result<bool, StorageError> {
        const ADD: &str =
            "INSERT INTO console_pending_logins (token_hash, account_id, address, created_at) VALUES (?, ?, ?, ?)";
        const SURPLUS: &str = "SELECT created_at FROM console_pending_logins WHERE account_id = ? \
                               ORDER BY created_at DESC LIMIT 1 OFFSET ?";
        let now = self.clock.now();
        let mut tx = self.db.begin().await?;
        if tx.lock_credentials(account).await? != Some(credentials_version) {
            return Ok(false);
        }
        let expired = self.clock.cutoff(Self::SECOND_FACTOR_TIMEOUT);
        tx.execute(
            "DELETE FROM console_pending_logins WHERE created_at < ?",
            args![expired],
        )
        .await?;
        let surplus = tx.row(SURPLUS, args![account, Self::MAX_PER_ACCOUNT - 1]).await?;
        if let Some(newest) = surplus.map(|row| row.int(0)).transpose()? {
            tx.execute(
                "DELETE FROM console_pending_logins WHERE account_id = ? AND created_at <= ?",
                args![account, newest],
            )
            .await?;
        }
        tx.execute(ADD, args![token_hash, account, address, now]).await?;
        tx.commit().await.map(|()| true)
    }

    /// Finds a pending login. The account must still be an administrator.
    #[crate::boxed]
    pub async fn find_waiting(&self, token_hash: &[u8]) -> Result<Option<PendingConsoleLogin>, StorageError> {
        const FIND: &str = "SELECT w.account_id, a.localpart, h.domain, a.credentials_version \
                            FROM console_pending_logins w \
                            JOIN accounts a ON a.id = w.account_id JOIN hosts h ON h.id = a.host_id \
                            JOIN administrators d ON d.account_id = w.account_id \
                            WHERE w.token_hash = ? AND w.created_at >= ?";
        let since = self.clock.now() - Self::SECOND_FACTOR_TIMEOUT;
        let row = self.db.row(FIND, args![token_hash, since]).await?;
        row.map(|row| {
            Ok(PendingConsoleLogin {
                account: row.account(0)?,
                localpart: row.text(1)?,
                domain: row.text(2)?,
                credentials_version: row.int(3)?,
            })
        })
        .transpose()
    }

    /// Deletes a pending login. Returns `false` if it does not exist.
    #[crate::boxed]
    pub async fn remove_waiting(&self, token_hash: &[u8]) -> Result<bool, StorageError> {
        let removed = self
            .db
            .execute(
                "DELETE FROM console_pending_logins WHERE token_hash = ?",
                args![token_hash],
            )
            .await?;
        Ok(removed > 0)
    }

    /// Stores that the user of a session has proved their identity at this time.
    #[crate::boxed]
    pub async fn prove(&self, token_hash: &[u8], at: Timestamp) -> Result<(), StorageError> {
        self.db
            .execute(
                "UPDATE console_sessions SET verified_at = ? WHERE token_hash = ?",
                args![at, token_hash],
            )
            .await
            .map(|_| ())
    }

    /// Reads the valid sessions of an account, the newest first.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId, limits: SessionLimits) -> Result<Vec<ConsoleLogin>, StorageError> {
        const LIST: &str = "SELECT token_hash, address, created_at, used_at FROM console_sessions \
                            WHERE account_id = ? AND used_at >= ? AND created_at >= ? ORDER BY created_at DESC LIMIT ?";
        let now = self.clock.now();
        let (used, created) = (now - limits.idle, now - limits.absolute);
        let rows = self
            .db
            .rows(LIST, args![account, used, created, Self::MAX_PER_ACCOUNT])
            .await?;
        rows.iter()
            .map(|row| {
                Ok(ConsoleLogin {
                    token_hash: row.bytes(0)?,
                    address: row.text(1)?,
                    created_at: row.time(2)?,
                    used_at: row.time(3)?,
                })
            })
            .collect()
    }

    /// Applies [`RevocationEvent::SecondFactorReset`], which ends an account's sessions and pending logins.
    #[crate::boxed]
    pub async fn remove_all(&self, account: AccountId) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        tx.revoke(account, RevocationEvent::SecondFactorReset).await?;
        tx.commit().await
    }

    /// Finds a valid session by the hash of its token. The account must still be an administrator.
    #[crate::boxed]
    pub async fn find(&self, token_hash: &[u8], limits: SessionLimits) -> Result<Option<ConsoleSession>, StorageError> {
        const FIND: &str = "SELECT s.account_id, a.localpart, h.domain, d.role, d.host_id, o.domain, a.locked, \
                            a.locked_until, s.created_at, s.used_at, s.verified_at, f.confirmed_at FROM console_sessions s \
                            JOIN accounts a ON a.id = s.account_id JOIN hosts h ON h.id = a.host_id \
                            JOIN administrators d ON d.account_id = s.account_id LEFT JOIN hosts o ON o.id = d.host_id \
                            LEFT JOIN second_factors f ON f.account_id = s.account_id \
                            WHERE s.token_hash = ? AND s.used_at >= ? AND s.created_at >= ?";
        let now = self.clock.now();
        let (used, created) = (now - limits.idle, now - limits.absolute);
        let row = self.db.row(FIND, args![token_hash, used, created]).await?;
        row.map(|row| ConsoleSession::read(&row, now)).transpose()
    }

    /// Updates the time of the last request.
    #[crate::boxed]
    pub async fn touch(&self, token_hash: &[u8], session: &ConsoleSession) -> Result<(), StorageError> {
        let now = self.clock.now();
        if now - Self::TOUCH_INTERVAL < session.used_at {
            return Ok(());
        }
        self.db
            .execute(
                "UPDATE console_sessions SET used_at = ? WHERE token_hash = ? AND used_at < ?",
                args![now, token_hash, now],
            )
            .await
            .map(|_| ())
    }

    /// Ends a session.
    #[crate::boxed]
    pub async fn remove(&self, token_hash: &[u8]) -> Result<(), StorageError> {
        self.db
            .execute("DELETE FROM console_sessions WHERE token_hash = ?", args![token_hash])
            .await
            .map(|_| ())
    }
}

impl ConsoleSession {
    fn read(row: &Row, now: Timestamp) -> Result<Self, StorageError> {
        let is_locked = row.flag(6)? && row.maybe_time(7)?.is_none_or(|until| now < until);
        Ok(Self {
            account: row.account(0)?,
            localpart: row.text(1)?,
            domain: row.text(2)?,
            role: Role::read(row, 3)?,
            host: row.maybe_text(5)?,
            is_locked,
            created_at: row.time(8)?,
            used_at: row.time(9)?,
            proven_at: row.time(10)?,
            has_second_factor: row.maybe_int(11)?.is_some(),
        })
    }
}
