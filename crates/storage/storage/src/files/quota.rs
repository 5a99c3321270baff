//! Limits for uploads.

use std::time::Duration;

use jiff::Timestamp;

use super::{Files, unsigned};
use crate::db::{Row, Sql, args};
use crate::{AccountId, HostId, StorageError};

/// Limits for uploads. Files count until they are deleted, and against the limits of a day for 24 hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileQuota {
    /// Files of one account in 24 hours.
    pub day_files: u64,
    /// Bytes of one account in 24 hours.
    pub day_bytes: u64,
    /// Bytes of all accounts.
    pub total_bytes: u64,
}

/// Whether there is room for a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileRoom {
    /// There is room.
    Enough,
    /// The account has reached a limit of the day. Some room is free again at this time.
    AccountFull(Timestamp),
    /// The files of all accounts leave no room.
    Full,
}

/// Files and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileUsage {
    /// Number of files.
    pub files: u64,
    /// Size of all files.
    pub bytes: u64,
}

const DAY: Duration = Duration::from_hours(24);

/// Number, size and oldest upload of an account's files since a time.
pub(super) const LAST_DAY: Sql = Sql::differing(
    "SELECT COUNT(*), CAST(COALESCE(SUM(bytes), 0) AS bigint), COALESCE(MIN(created_at), 0) FROM files \
     WHERE account_id = ? AND created_at > ?",
    "SELECT COUNT(*), CAST(COALESCE(SUM(bytes), 0) AS SIGNED), COALESCE(MIN(created_at), 0) FROM files \
     WHERE account_id = ? AND created_at > ?",
);

/// Size of all files.
pub(super) const TOTAL: Sql = Sql::differing(
    "SELECT CAST(COALESCE(SUM(bytes), 0) AS bigint) FROM files",
    "SELECT CAST(COALESCE(SUM(bytes), 0) AS SIGNED) FROM files",
);

pub(super) fn day_before(now: Timestamp) -> Timestamp {
    now - DAY
}

impl FileQuota {
    /// Whether a file of this size fits, given the answers to [`LAST_DAY`] and [`TOTAL`].
    pub(super) fn room(
        &self,
        bytes: u64,
        last_day: Option<&Row>,
        total: Option<&Row>,
    ) -> Result<FileRoom, StorageError> {
        let missing = || StorageError::corrupt("the database did not return the size of all files");
        let (last_day, total) = last_day.zip(total).ok_or_else(missing)?;
        let (files, day_bytes) = (unsigned(last_day.int(0)?)?, unsigned(last_day.int(1)?)?);
        if files >= self.day_files || day_bytes.saturating_add(bytes) > self.day_bytes {
            return Ok(FileRoom::AccountFull(last_day.time(2)? + DAY));
        }
        if unsigned(total.int(0)?)?.saturating_add(bytes) > self.total_bytes {
            return Ok(FileRoom::Full);
        }
        Ok(FileRoom::Enough)
    }
}

impl Files {
    /// Whether an account may upload a file of this size now. [`Files::begin`] checks it again.
    #[crate::boxed]
    pub async fn room(&self, account: AccountId, bytes: u64, quota: &FileQuota) -> Result<FileRoom, StorageError> {
        let since = day_before(self.clock.now());
        let last_day = self.db.row(LAST_DAY, args![account, since]).await?;
        let total = self.db.row(TOTAL, args![]).await?;
        quota.room(bytes, last_day.as_ref(), total.as_ref())
    }

    /// Number and size of a host's files.
    #[crate::boxed]
    pub async fn usage(&self, host: HostId) -> Result<FileUsage, StorageError> {
        // Without `+ 0`, SQLite would begin with all accounts of the host.
        const USAGE: Sql = Sql::differing(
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
            files: unsigned(row.int(0)?)?,
            bytes: unsigned(row.int(1)?)?,
        })
    }
}
