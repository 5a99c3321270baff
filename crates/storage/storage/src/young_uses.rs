//! Quotas for new accounts and guests. Usage is tracked in the database so that reconnecting or switching nodes does
//! not reset it.

use std::time::Duration;

use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use crate::db::{Sql, args};
use crate::{Accounts, StorageError};

/// How long charges are retained, which is also the longest supported quota period.
const KEPT_TIME: Duration = Duration::from_hours(24);

/// A charge against a quota. Its strings are stored only as hashes.
#[derive(Debug, Clone, Copy)]
pub struct YoungUse<'a> {
    /// Key that identifies both the quota and its owner.
    pub quota: &'a str,
    /// The recipient, room or file. Each target is charged only once.
    pub target: &'a str,
    /// The amount to charge.
    pub amount: i64,
    /// Maximum total amount within `period`.
    pub max: i64,
    /// Length of the sliding window; at most one day.
    pub period: Duration,
}

impl Accounts {
    /// Records a charge, unless its target has already been charged. Returns `false` without recording anything if it
    /// would exceed the quota.
    #[crate::boxed]
    pub async fn count_young_use(&self, used: &YoungUse<'_>) -> Result<bool, StorageError> {
        const KNOWN: &str = "SELECT amount FROM young_uses WHERE quota = ? AND target = ?";
        const ADD: Sql = Sql::differing(
            "INSERT INTO young_uses (quota, target, amount, used_at) VALUES (?, ?, ?, ?) ON CONFLICT DO NOTHING",
            "INSERT IGNORE INTO young_uses (quota, target, amount, used_at) VALUES (?, ?, ?, ?)",
        );
        const TAKE_BACK: &str = "DELETE FROM young_uses WHERE quota = ? AND target = ?";
        let (quota, target) = (Sha256::digest(used.quota), Sha256::digest(used.target));
        let (quota, target): (&[u8], &[u8]) = (&quota, &target);
        if self.db.row(KNOWN, args![quota, target]).await?.is_some() {
            return Ok(true);
        }

        let now = self.clock.now();
        let since = now - used.period;
        if self.young_amount(quota, since).await?.saturating_add(used.amount) > used.max {
            return Ok(false);
        }

        self.db.execute(ADD, args![quota, target, used.amount, now]).await?;
        // Check again, since other sessions may have recorded charges concurrently.
        if self.young_amount(quota, since).await? > used.max {
            self.db.execute(TAKE_BACK, args![quota, target]).await?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Deletes expired charges and returns the number deleted.
    #[crate::boxed]
    pub async fn forget_young_uses(&self) -> Result<u64, StorageError> {
        const FORGET: &str = "DELETE FROM young_uses WHERE used_at < ?";
        let before = self.clock.cutoff(KEPT_TIME);
        self.db.execute(FORGET, args![before]).await
    }

    async fn young_amount(&self, quota: &[u8], since: Timestamp) -> Result<i64, StorageError> {
        const SUM: Sql = Sql::differing(
            "SELECT CAST(COALESCE(SUM(amount), 0) AS bigint) FROM young_uses WHERE quota = ? AND used_at > ?",
            "SELECT CAST(COALESCE(SUM(amount), 0) AS SIGNED) FROM young_uses WHERE quota = ? AND used_at > ?",
        );
        let row = self.db.row(SUM, args![quota, since]).await?;
        row.map_or(Ok(0), |row| row.int(0))
    }
}
