//! Admin console sessions, valid on every node.
//!
//! The browser holds a random token and the database stores only its hash, so a leaked table grants no access.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use crate::db::{Db, Row, args};
use crate::{AccountId, RevocationEvent, Role, ServerClock, StorageError};

/// A console session, with the account's current permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleSession {
    /// The logged-in account.
    pub account: AccountId,
    /// Localpart of the account's JID.
    pub localpart: String,
    /// Domainpart of the account's JID.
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
    /// When the user last authenticated or re-authenticated with a password or second factor.
    pub authenticated_at: Timestamp,
    /// `true` if a login requires a second factor.
    pub has_second_factor: bool,
}

/// Summary of a console session, as shown in an account's session list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleLogin {
    /// Hash of the session's token.
    pub token_hash: Vec<u8>,
    /// The client's IP address at login.
    pub address: String,
    /// Time of the login.
    pub created_at: Timestamp,
    /// Time of the last request.
    pub used_at: Timestamp,
}

/// A login that awaits its second factor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingConsoleLogin {
    /// The account that is logging in.
    pub account: AccountId,
    /// Localpart of the account's JID.
    pub localpart: String,
    /// Domainpart of the account's JID.
    pub domain: String,
    /// Version of the credentials that the password was checked against. This is also the account's current version,
    /// because changing the credentials deletes all pending logins.
    pub credentials_version: i64,
}

/// Idle and absolute session timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionLimits {
    /// Maximum time since the last request.
    pub idle: Duration,
    /// Maximum time since the login.
    pub absolute: Duration,
}

/// Storage handle for admin console sessions.
#[derive(Clone)]
pub struct ConsoleSessions {
    db: Db,
    clock: Arc<ServerClock>,
}

impl ConsoleSessions {
    /// Maximum number of sessions per account. The oldest are evicted to make room.
    pub const MAX_PER_ACCOUNT: i64 = 16;
    /// Minimum interval between `used_at` updates, to reduce writes.
    const TOUCH_INTERVAL: Duration = Duration::from_secs(10);
    /// Time allowed for entering the second factor after a correct password.
    const SECOND_FACTOR_TIMEOUT: Duration = Duration::from_mins(5);

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Creates a session and deletes expired ones. `address` is the client's IP address.
    ///
    /// `credentials_version` identifies the credentials that the user logged in with. Returns `false` if they have
    /// changed in the meantime.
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

        let idle_cutoff = self.clock.cutoff(limits.idle);
        let absolute_cutoff = self.clock.cutoff(limits.absolute);
        tx.execute(EXPIRED, args![idle_cutoff, absolute_cutoff]).await?;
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

    /// Like [`Self::add`], but creates a pending login, which has passed the password check and still needs its second
    /// factor.
    #[crate::boxed]
    pub async fn add_pending(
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
    pub async fn find_pending(&self, token_hash: &[u8]) -> Result<Option<PendingConsoleLogin>, StorageError> {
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
    pub async fn remove_pending(&self, token_hash: &[u8]) -> Result<bool, StorageError> {
        let removed = self
            .db
            .execute(
                "DELETE FROM console_pending_logins WHERE token_hash = ?",
                args![token_hash],
            )
            .await?;
        Ok(removed > 0)
    }

    /// Records when the session's user last re-authenticated.
    #[crate::boxed]
    pub async fn record_reauthentication(&self, token_hash: &[u8], at: Timestamp) -> Result<(), StorageError> {
        self.db
            .execute(
                "UPDATE console_sessions SET verified_at = ? WHERE token_hash = ?",
                args![at, token_hash],
            )
            .await
            .map(|_| ())
    }

    /// Lists an account's unexpired sessions, newest first.
    #[crate::boxed]
    pub async fn list(&self, account: AccountId, limits: SessionLimits) -> Result<Vec<ConsoleLogin>, StorageError> {
        const LIST: &str = "SELECT token_hash, address, created_at, used_at FROM console_sessions \
                            WHERE account_id = ? AND used_at >= ? AND created_at >= ? ORDER BY created_at DESC LIMIT ?";
        let now = self.clock.now();
        let idle_cutoff = now - limits.idle;
        let absolute_cutoff = now - limits.absolute;
        let rows = self
            .db
            .rows(
                LIST,
                args![account, idle_cutoff, absolute_cutoff, Self::MAX_PER_ACCOUNT],
            )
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

    /// Finds an unexpired session by token hash. The account must still be an administrator.
    #[crate::boxed]
    pub async fn find(&self, token_hash: &[u8], limits: SessionLimits) -> Result<Option<ConsoleSession>, StorageError> {
        const FIND: &str = "SELECT s.account_id, a.localpart, h.domain, d.role, d.host_id, o.domain, a.locked, \
                            a.locked_until, s.created_at, s.used_at, s.verified_at, f.confirmed_at FROM console_sessions s \
                            JOIN accounts a ON a.id = s.account_id JOIN hosts h ON h.id = a.host_id \
                            JOIN administrators d ON d.account_id = s.account_id LEFT JOIN hosts o ON o.id = d.host_id \
                            LEFT JOIN second_factors f ON f.account_id = s.account_id \
                            WHERE s.token_hash = ? AND s.used_at >= ? AND s.created_at >= ?";
        let now = self.clock.now();
        let idle_cutoff = now - limits.idle;
        let absolute_cutoff = now - limits.absolute;
        let row = self
            .db
            .row(FIND, args![token_hash, idle_cutoff, absolute_cutoff])
            .await?;
        row.map(|row| ConsoleSession::read(&row, now)).transpose()
    }

    /// Updates the session's last-request time, at most once per `TOUCH_INTERVAL`.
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
            authenticated_at: row.time(10)?,
            has_second_factor: row.maybe_int(11)?.is_some(),
        })
    }
}
