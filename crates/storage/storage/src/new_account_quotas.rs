//! Anti-abuse quotas for recently created accounts and guests, such as how many recipients they may message in a day.
//!
//! Each use of a quota is recorded as a *charge*. Charges are stored in the database so that reconnecting or switching
//! nodes does not reset them.

use std::time::Duration;

use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use crate::db::{Sql, args};
use crate::{Accounts, StorageError};

/// How long charges are retained, which is also the longest supported quota period.
const RETENTION: Duration = Duration::from_hours(24);

/// A charge against a quota. Its strings are stored only as hashes.
#[derive(Debug, Clone, Copy)]
pub struct NewAccountCharge<'a> {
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
    pub async fn charge_new_account_quota(&self, charge: &NewAccountCharge<'_>) -> Result<bool, StorageError> {
        const FIND_CHARGE: &str = "SELECT amount FROM young_uses WHERE quota = ? AND target = ?";
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO young_uses (quota, target, amount, used_at) VALUES (?, ?, ?, ?) ON CONFLICT DO NOTHING",
            "INSERT IGNORE INTO young_uses (quota, target, amount, used_at) VALUES (?, ?, ?, ?)",
        );
        const UNDO: &str = "DELETE FROM young_uses WHERE quota = ? AND target = ?";
        let quota = Sha256::digest(charge.quota);
        let target = Sha256::digest(charge.target);
        let quota: &[u8] = &quota;
        let target: &[u8] = &target;
        if self.db.row(FIND_CHARGE, args![quota, target]).await?.is_some() {
            return Ok(true);
        }

        let now = self.clock.now();
        let since = now - charge.period;
        if self.total_charged(quota, since).await?.saturating_add(charge.amount) > charge.max {
            return Ok(false);
        }

        self.db.execute(ADD, args![quota, target, charge.amount, now]).await?;
        // Check again, since other sessions may have recorded charges concurrently.
        if self.total_charged(quota, since).await? > charge.max {
            self.db.execute(UNDO, args![quota, target]).await?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Deletes expired charges and returns the number deleted.
    #[crate::boxed]
    pub async fn prune_new_account_charges(&self) -> Result<u64, StorageError> {
        const PRUNE: &str = "DELETE FROM young_uses WHERE used_at < ?";
        let before = self.clock.cutoff(RETENTION);
        self.db.execute(PRUNE, args![before]).await
    }

    async fn total_charged(&self, quota: &[u8], since: Timestamp) -> Result<i64, StorageError> {
        const SUM: Sql = Sql::with_mysql(
            "SELECT CAST(COALESCE(SUM(amount), 0) AS bigint) FROM young_uses WHERE quota = ? AND used_at > ?",
            "SELECT CAST(COALESCE(SUM(amount), 0) AS SIGNED) FROM young_uses WHERE quota = ? AND used_at > ?",
        );
        let row = self.db.row(SUM, args![quota, since]).await?;
        row.map_or(Ok(0), |row| row.int(0))
    }
}
