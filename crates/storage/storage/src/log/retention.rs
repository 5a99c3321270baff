//! Archive retention: enforces age, count and size limits, and deletes entire archives.
//!
//! Messages are deleted oldest first so that an archive never has gaps (XEP-0313 §3.2). An undelivered message is
//! removed from the archive but remains stored until delivery. Messages from strangers do not count toward the count
//! and size limits, so they cannot displace other messages; they have a separate quota (see `stranger_quota`).

use std::sync::atomic::Ordering;
use std::time::Instant;

use super::sweep::DELETE_BATCH_ROWS;
use super::tombstone::TOMBSTONE_KIND;
use super::{Log, LogOwner, StoredMessage};
use crate::db::{Row, Sql, Transaction, args};
use crate::{AccountId, ArchiveLimits, LogId, StorageError};

/// Number of accounts or message sizes read per batch.
const BATCH_SIZE: u16 = 500;

/// How often [`Log::apply_archive_limits`] enforces the message count limit on every archive, in runs. The runs in
/// between count only the archives that received a message in the last day.
const RUNS_PER_FULL_COUNT: u32 = 24;

/// Selects an archive's messages, newest first, excluding those from strangers.
macro_rules! select_newest_first {
    ($columns:literal, $hint:literal, $end:literal) => {
        concat!(
            "SELECT ",
            $columns,
            " FROM message_log m",
            $hint,
            " WHERE m.owner_kind = ? AND m.owner_id = ? AND m.archived = 1 AND m.id < ? \
             AND NOT EXISTS (SELECT 1 FROM archived_strangers s WHERE s.id = m.id) ORDER BY m.id DESC LIMIT ",
            $end
        )
    };
}

/// An account's archive and its effective retention limits.
struct ArchiveWithLimits {
    owner: AccountId,
    limits: ArchiveLimits,
    /// `None` if the archive is empty.
    oldest: Option<LogId>,
    /// `None` if the archive is empty, or if a backward scan missed its messages (see `db::descending`).
    newest: Option<LogId>,
}

impl ArchiveWithLimits {
    fn read(row: &Row, defaults: ArchiveLimits) -> Result<Self, StorageError> {
        let limit = |column, default: u32| {
            let limit = row.maybe_int(column)?;
            Ok::<_, StorageError>(limit.map_or(default, |value| u32::try_from(value).unwrap_or(default)))
        };
        Ok(Self {
            owner: row.account(0)?,
            limits: ArchiveLimits {
                max_days: limit(1, defaults.max_days)?,
                max_messages: limit(2, defaults.max_messages)?,
            },
            oldest: row.maybe_int(3)?.map(LogId::from_raw),
            newest: row.maybe_int(4)?.map(LogId::from_raw),
        })
    }
}

impl Transaction {
    /// Deletes all of an account's messages and tombstones.
    pub(crate) async fn delete_account_messages(&mut self, account: AccountId) -> Result<(), StorageError> {
        const DELETE: &str =
            "DELETE FROM message_log WHERE owner_kind = ? AND owner_id = ? AND (delivered = 0 OR archived = 1)";
        let owner = LogOwner::from(account);
        let (kind, owner_id) = owner.columns();
        self.unindex_messages_up_to(owner, LogId::from_raw(i64::MAX)).await?;
        self.execute(DELETE, args![kind, owner_id]).await?;
        self.execute(DELETE, args![TOMBSTONE_KIND, owner_id]).await.map(|_| ())
    }
}

impl Log {
    /// Enforces retention limits on all account archives and returns the number of messages deleted.
    ///
    /// `defaults` apply where neither the account nor its host overrides them. Runs in small batches and can safely be
    /// canceled between them.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn apply_archive_limits(&self, defaults: ArchiveLimits) -> Result<u64, StorageError> {
        const ARCHIVES: &str = "SELECT a.id, COALESCE(l.max_days, h.max_days), \
            COALESCE(l.max_messages, h.max_messages), \
            (SELECT m.id FROM message_log m WHERE m.owner_kind = 0 AND m.owner_id = a.id AND m.archived = 1 \
            ORDER BY m.id LIMIT 1), (SELECT m.id FROM message_log m WHERE m.owner_kind = 0 AND m.owner_id = a.id \
            AND m.archived = 1 ORDER BY m.id DESC LIMIT 1) \
            FROM accounts a LEFT JOIN archive_account_limits l ON l.account_id = a.id \
            LEFT JOIN archive_host_limits h ON h.host_id = a.host_id WHERE a.id > ? ORDER BY a.id LIMIT ?";
        let must_count_all = self
            .retention_runs
            .fetch_add(1, Ordering::Relaxed)
            .is_multiple_of(RUNS_PER_FULL_COUNT);
        self.flush_messages().await?;
        let mut after = AccountId::new(0);
        let mut deleted = self.sweep(defaults.max_days).await?;
        loop {
            let started = Instant::now();
            let rows = self.db.rows(ARCHIVES, args![after, i64::from(BATCH_SIZE)]).await?;
            for row in &rows {
                let archive = ArchiveWithLimits::read(row, defaults)?;
                after = archive.owner;
                deleted += self.apply_limits(&archive, must_count_all).await?;
            }
            if rows.len() < usize::from(BATCH_SIZE) {
                return Ok(deleted);
            }
            self.pause_after_batch(started).await;
        }
    }

    /// Enforces one archive's age and count limits. Unless `must_count` is set, the count limit is skipped for an
    /// archive without recent messages.
    async fn apply_limits(&self, archive: &ArchiveWithLimits, must_count: bool) -> Result<u64, StorageError> {
        let Some(oldest) = archive.oldest else {
            return Ok(0);
        };
        let now = self.clock.now();
        let owner = archive.owner.into();
        let mut deleted = 0;
        if archive.limits.max_days > 0 {
            let first_retained = self.first_retained_id(archive.limits.max_days);
            if oldest < first_retained {
                deleted += self.delete_archived(owner, Some(first_retained)).await?;
            }
        }
        let has_recent_messages = archive
            .newest
            .is_none_or(|id| self.clock.id_to_time(id) > now - crate::days(1));
        if archive.limits.max_messages > 0 && (must_count || has_recent_messages) {
            deleted += self.trim_to_count(owner, archive.limits.max_messages).await?;
        }
        Ok(deleted)
    }

    /// Trims an archive to its newest `max` messages.
    async fn trim_to_count(&self, owner: LogOwner, max: u32) -> Result<u64, StorageError> {
        const FIRST_OVER_LIMIT: &str = "SELECT id FROM message_log WHERE owner_kind = ? AND owner_id = ? AND archived = 1 \
                              ORDER BY id LIMIT 1 OFFSET ?";
        const OLDEST_RETAINED: &str = select_newest_first!("m.id", "", "1 OFFSET ?");
        let (kind, owner_id) = owner.columns();
        let max = i64::from(max);
        // Most archives are below the limit, so start with a cheap index-only check.
        if self
            .db
            .row(FIRST_OVER_LIMIT, args![kind, owner_id, max])
            .await?
            .is_none()
        {
            return Ok(0);
        }
        let values = args![kind, owner_id, i64::MAX, max - 1];
        match self.db.rows_descending(OLDEST_RETAINED, values).await?.pop() {
            Some(row) => self.delete_archived(owner, Some(row.log_id(0)?)).await,
            None => Ok(0),
        }
    }

    /// Deletes an archive's oldest messages until it fits in `max_bytes`, as measured by
    /// [`StoredMessage::archived_bytes`], and returns the number deleted. Reads the size of every retained message.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn trim_archive(&self, owner: LogOwner, max_bytes: u64) -> Result<u64, StorageError> {
        const SIZES: Sql = Sql::with_mysql(
            select_newest_first!("m.id, CAST(LENGTH(m.stanza) AS bigint)", "", "?"),
            select_newest_first!("m.id, LENGTH(m.stanza)", " FORCE INDEX (message_log_archive)", "?"),
        );
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let mut before = LogId::from_raw(i64::MAX);
        let mut bytes = 0;
        loop {
            let rows = self
                .db
                .rows_descending(SIZES, args![kind, owner_id, before, i64::from(BATCH_SIZE)])
                .await?;
            for row in &rows {
                before = row.log_id(0)?;
                bytes += StoredMessage::archived_bytes(usize::try_from(row.int(1)?).unwrap_or(0));
                if bytes > max_bytes {
                    return self
                        .delete_archived(owner, Some(LogId::from_raw(before.raw() + 1)))
                        .await;
                }
            }
            if rows.len() < usize::from(BATCH_SIZE) {
                return Ok(0);
            }
        }
    }

    /// Deletes an owner's archived messages older than `before` (all of them if `None`) in small batches, and returns
    /// the number deleted. Undelivered messages are removed from the archive but stay in the offline queue.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn delete_archived(&self, owner: LogOwner, before: Option<LogId>) -> Result<u64, StorageError> {
        const SELECT_BATCH_END: &str = "SELECT MAX(id), COUNT(*) FROM (SELECT id FROM message_log WHERE owner_kind = ? \
                                AND owner_id = ? AND archived = 1 AND id < ? ORDER BY id LIMIT ?) AS step";
        const UNARCHIVE_UNDELIVERED: &str = "UPDATE message_log SET archived = 0 WHERE owner_kind = ? AND owner_id = ? \
                                    AND delivered = 0 AND archived = 1 AND id <= ?";
        const DELETE: &str = "DELETE FROM message_log WHERE owner_kind = ? AND owner_id = ? AND archived = 1 \
                              AND delivered = 1 AND id <= ?";
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let before = before.unwrap_or(LogId::from_raw(i64::MAX));
        // Keep failover detection from mistaking a deleted message for a lost commit.
        if let Some(primary) = self.db.primary() {
            primary.commit_marks.clear_last_message(owner);
        }
        let mut deleted = 0;
        loop {
            let started = Instant::now();
            let params = args![kind, owner_id, before, DELETE_BATCH_ROWS];
            let Some(end) = self.db.row(SELECT_BATCH_END, params).await? else {
                return Ok(deleted);
            };
            let Some(last) = end.maybe_int(0)?.map(LogId::from_raw) else {
                return Ok(deleted);
            };
            let mut tx = self.db.begin().await?;
            tx.unindex_messages_up_to(owner, last).await?;
            tx.execute(UNARCHIVE_UNDELIVERED, args![kind, owner_id, last]).await?;
            deleted += tx.execute(DELETE, args![kind, owner_id, last]).await?;
            tx.commit().await?;
            if end.int(1)? < DELETE_BATCH_ROWS {
                return Ok(deleted);
            }
            self.pause_after_batch(started).await;
        }
    }
}
