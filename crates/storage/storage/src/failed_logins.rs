//! Tracks each account's most recent failed login and its failure count over the last hour.
//!
//! Failures are aggregated into ten-minute slots, so an account has at most six rows regardless of the number of
//! attempts.

use std::time::Duration;

use jiff::Timestamp;

use crate::clock::TimeSlots;
use crate::db::{Db, Row, Sql, args};
use crate::{AccountId, HostId, LoginFailure, StorageError};

/// The time slots into which failures are aggregated.
const SLOTS: TimeSlots = TimeSlots(Duration::from_mins(10));
/// Number of slots that make up the last hour, including the current one.
const SLOTS_PER_HOUR: i64 = 6;

/// A failed login attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedLogin {
    /// When the attempt was made.
    pub at: Timestamp,
    /// The cause of the failure.
    pub reason: LoginFailure,
    /// IP address of the client.
    pub address: String,
    /// Name of the client's software, if known.
    pub client: Option<String>,
}

/// Storage handle for failed logins.
#[derive(Clone)]
pub struct FailedLogins {
    db: Db,
}

impl FailedLogins {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Records `count` new failures for an account, of which `last` is the most recent.
    ///
    /// # Errors
    /// [`StorageError::Conflict`] if the account does not exist.
    #[crate::boxed]
    pub async fn add(&self, account: AccountId, last: &FailedLogin, count: u32) -> Result<(), StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO failed_logins (account_id, slot, failures, failed_at, reason, address, client) \
             VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT (account_id, slot) DO UPDATE SET \
             failures = failed_logins.failures + excluded.failures, failed_at = excluded.failed_at, \
             reason = excluded.reason, address = excluded.address, client = excluded.client",
            "INSERT INTO failed_logins (account_id, slot, failures, failed_at, reason, address, client) \
             VALUES (?, ?, ?, ?, ?, ?, ?) ON DUPLICATE KEY UPDATE failures = failures + VALUES(failures), \
             failed_at = VALUES(failed_at), reason = VALUES(reason), address = VALUES(address), \
             client = VALUES(client)",
        );
        let slot = SLOTS.number_at(last.at);
        let values = args![
            account,
            slot,
            i64::from(count),
            last.at,
            last.reason.as_str(),
            last.address.as_str(),
            last.client.as_deref(),
        ];
        self.db.execute(ADD, values).await?;
        let prune = "DELETE FROM failed_logins WHERE account_id = ? AND slot <= ?";
        self.db.execute(prune, args![account, slot - SLOTS_PER_HOUR]).await?;
        Ok(())
    }

    /// Reads an account's most recent failed login and its failure count in the hour before `now`. Slot rounding may
    /// shorten that window by up to ten minutes.
    #[crate::boxed]
    pub async fn last(&self, account: AccountId, now: Timestamp) -> Result<Option<(FailedLogin, u64)>, StorageError> {
        const LAST: &str = "SELECT failed_at, reason, address, client, slot, failures FROM failed_logins \
                            WHERE account_id = ? ORDER BY slot DESC LIMIT ?";
        let rows = self.db.rows(LAST, args![account, SLOTS_PER_HOUR]).await?;
        let Some(last) = rows.first() else { return Ok(None) };
        let mut count = 0;
        for row in &rows {
            if row.int(4)? > SLOTS.number_at(now) - SLOTS_PER_HOUR {
                count += row.int(5)?;
            }
        }
        Ok(Some((FailedLogin::read(last)?, u64::try_from(count).unwrap_or(0))))
    }

    /// Counts failures in the hour before `now`, server-wide or on one host. Slot rounding may shorten that window by
    /// up to ten minutes.
    #[crate::boxed]
    pub async fn count_last_hour(&self, host: Option<HostId>, now: Timestamp) -> Result<u64, StorageError> {
        const ALL_HOSTS: Sql = Sql::with_mysql(
            "SELECT CAST(COALESCE(SUM(failures), 0) AS bigint) FROM failed_logins WHERE slot > ?",
            "SELECT CAST(COALESCE(SUM(failures), 0) AS SIGNED) FROM failed_logins WHERE slot > ?",
        );
        // `+ 0` disables the index on `host_id`. Otherwise SQLite would start the join by visiting every account on the
        // host.
        const ONE_HOST: Sql = Sql::with_mysql(
            "SELECT CAST(COALESCE(SUM(f.failures), 0) AS bigint) FROM failed_logins f \
             JOIN accounts a ON a.id = f.account_id WHERE f.slot > ? AND a.host_id + 0 = ?",
            "SELECT CAST(COALESCE(SUM(f.failures), 0) AS SIGNED) FROM failed_logins f \
             JOIN accounts a ON a.id = f.account_id WHERE f.slot > ? AND a.host_id + 0 = ?",
        );
        let since = SLOTS.number_at(now) - SLOTS_PER_HOUR;
        let row = match host {
            Some(host) => self.db.row(ONE_HOST, args![since, host.get()]).await?,
            None => self.db.row(ALL_HOSTS, args![since]).await?,
        };
        let count = row.map_or(Ok(0), |row| row.int(0))?;
        Ok(u64::try_from(count).unwrap_or(0))
    }
}

impl FailedLogin {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            at: row.time(0)?,
            reason: LoginFailure::from_name(&row.text(1)?).unwrap_or(LoginFailure::Unknown),
            address: row.text(2)?,
            client: row.maybe_text(3)?,
        })
    }
}
