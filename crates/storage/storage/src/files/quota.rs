//! Upload quotas and storage usage.

use std::time::Duration;

use jiff::Timestamp;

use super::{Files, to_u64};
use crate::db::{Row, Sql, args};
use crate::{AccountId, HostId, StorageError};

/// Upload quotas. A file counts toward the total until it is deleted, and toward the daily quotas for 24 hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileQuota {
    /// Maximum number of files per account in 24 hours.
    pub files_per_day: u64,
    /// Maximum bytes per account in 24 hours.
    pub bytes_per_day: u64,
    /// Maximum bytes across all accounts.
    pub total_bytes: u64,
}

/// Result of checking an upload against the quotas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileQuotaCheck {
    /// The file fits.
    WithinQuota,
    /// The account has reached a daily quota. Some capacity frees up at the given time.
    DailyQuotaExceeded(Timestamp),
    /// The file would exceed the server-wide quota.
    TotalQuotaExceeded,
}

/// Storage used by uploaded files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileUsage {
    /// Number of files.
    pub files: u64,
    /// Total size in bytes.
    pub bytes: u64,
}

const DAY: Duration = Duration::from_hours(24);

/// Selects the count, total size and earliest upload time of an account's files since a given time.
pub(super) const LAST_DAY: Sql = Sql::with_mysql(
    "SELECT COUNT(*), CAST(COALESCE(SUM(bytes), 0) AS bigint), COALESCE(MIN(created_at), 0) FROM files \
     WHERE account_id = ? AND created_at > ?",
    "SELECT COUNT(*), CAST(COALESCE(SUM(bytes), 0) AS SIGNED), COALESCE(MIN(created_at), 0) FROM files \
     WHERE account_id = ? AND created_at > ?",
);

/// Selects the total size of all files.
pub(super) const TOTAL: Sql = Sql::with_mysql(
    "SELECT CAST(COALESCE(SUM(bytes), 0) AS bigint) FROM files",
    "SELECT CAST(COALESCE(SUM(bytes), 0) AS SIGNED) FROM files",
);

pub(super) fn day_before(now: Timestamp) -> Timestamp {
    now - DAY
}

impl FileQuota {
    /// Checks whether a file of `bytes` bytes fits, given the results of [`LAST_DAY`] and [`TOTAL`].
    pub(super) fn check(
        &self,
        bytes: u64,
        last_day: Option<&Row>,
        total: Option<&Row>,
    ) -> Result<FileQuotaCheck, StorageError> {
        let missing = || StorageError::corrupt("the database did not return the total file size");
        let (last_day, total) = last_day.zip(total).ok_or_else(missing)?;
        let files = to_u64(last_day.int(0)?)?;
        let day_bytes = to_u64(last_day.int(1)?)?;
        if files >= self.files_per_day || day_bytes.saturating_add(bytes) > self.bytes_per_day {
            return Ok(FileQuotaCheck::DailyQuotaExceeded(last_day.time(2)? + DAY));
        }
        if to_u64(total.int(0)?)?.saturating_add(bytes) > self.total_bytes {
            return Ok(FileQuotaCheck::TotalQuotaExceeded);
        }
        Ok(FileQuotaCheck::WithinQuota)
    }
}

impl Files {
    /// Checks whether an account may upload a file of this size now. [`Files::begin`] repeats the check.
    #[crate::boxed]
    pub async fn check_quota(
        &self,
        account: AccountId,
        bytes: u64,
        quota: &FileQuota,
    ) -> Result<FileQuotaCheck, StorageError> {
        let since = day_before(self.clock.now());
        let last_day = self.db.row(LAST_DAY, args![account, since]).await?;
        let total = self.db.row(TOTAL, args![]).await?;
        quota.check(bytes, last_day.as_ref(), total.as_ref())
    }

    /// Returns the count and total size of a host's files.
    #[crate::boxed]
    pub async fn usage(&self, host: HostId) -> Result<FileUsage, StorageError> {
        // `+ 0` disables the index on `host_id`. Otherwise SQLite would start the join by visiting every account on the
        // host.
        const USAGE: Sql = Sql::with_mysql(
            "SELECT COUNT(*), CAST(COALESCE(SUM(f.bytes), 0) AS bigint) FROM files f \
             JOIN accounts a ON a.id = f.account_id WHERE a.host_id + 0 = ? AND f.is_complete = 1 AND f.expires_at > ?",
            "SELECT COUNT(*), CAST(COALESCE(SUM(f.bytes), 0) AS SIGNED) FROM files f \
             JOIN accounts a ON a.id = f.account_id WHERE a.host_id + 0 = ? AND f.is_complete = 1 AND f.expires_at > ?",
        );
        let values = args![host.get(), self.clock.content_time()];
        let Some(row) = self.db.row(USAGE, values).await? else {
            return Ok(FileUsage::default());
        };
        Ok(FileUsage {
            files: to_u64(row.int(0)?)?,
            bytes: to_u64(row.int(1)?)?,
        })
    }
}
