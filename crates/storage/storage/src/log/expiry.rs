//! Cleanup of expired messages and of messages orphaned by account deletion.

use std::time::Instant;

use super::Log;
use super::sweep::DELETE_BATCH_ROWS;
use crate::db::args;
use crate::{AccountId, StorageError};

/// Number of accounts scanned per batch.
const BATCH_SIZE: u16 = 500;

impl Log {
    /// Deletes expired and orphaned messages, and returns how many were deleted.
    ///
    /// Runs in small batches and can safely be canceled between them.
    #[crate::boxed]
    pub async fn delete_expired(&self) -> Result<u64, StorageError> {
        let expired = self.delete_expired_rows().await?;
        Ok(expired + self.delete_orphaned().await?)
    }

    async fn delete_expired_rows(&self) -> Result<u64, StorageError> {
        const SELECT_BATCH_END: &str = "SELECT MAX(expires_at) FROM (SELECT expires_at FROM message_log WHERE expires_at <= ? \
                                ORDER BY expires_at LIMIT ?) AS step";
        const DELETE_EXPIRED: &str = "DELETE FROM message_log WHERE expires_at <= ?";
        let cutoff = self.clock.expiry_cutoff();
        let mut deleted = 0;
        loop {
            let started = Instant::now();
            let row = self.db.row(SELECT_BATCH_END, args![cutoff, DELETE_BATCH_ROWS]).await?;
            let Some(end) = row.map(|row| row.maybe_int(0)).transpose()?.flatten() else {
                return Ok(deleted);
            };
            let mut tx = self.db.begin().await?;
            tx.unindex_expired_messages(end).await?;
            deleted += tx.execute(DELETE_EXPIRED, args![end]).await?;
            tx.commit().await?;
            self.pause_after_batch(started).await;
        }
    }

    /// Deletes messages that belong to deleted accounts. A peer may have written them before learning of the deletion.
    ///
    /// Account IDs are never reused, so it is enough to search the gaps between existing IDs. This avoids reading the
    /// messages of live accounts.
    async fn delete_orphaned(&self) -> Result<u64, StorageError> {
        const ACCOUNTS: &str = "SELECT id FROM accounts WHERE id > ? ORDER BY id LIMIT ?";
        let mut last = 0;
        let mut deleted = 0;
        loop {
            let started = Instant::now();
            let accounts = self.db.rows(ACCOUNTS, args![last, i64::from(BATCH_SIZE)]).await?;
            for account in &accounts {
                let next = account.int(0)?;
                deleted += self.delete_orphaned_between(last, next).await?;
                last = next;
            }
            if accounts.len() < usize::from(BATCH_SIZE) {
                return Ok(deleted + self.delete_orphaned_between(last, i64::MAX).await?);
            }
            self.pause_after_batch(started).await;
        }
    }

    /// Deletes the orphaned messages whose account ID lies strictly between `after` and `before`. Rechecks each account
    /// first, because it may have been created since the caller found the gap.
    async fn delete_orphaned_between(&self, mut after: i64, before: i64) -> Result<u64, StorageError> {
        // `owner_kind` 0 is an account.
        const DELETE: &str = "DELETE FROM message_log WHERE owner_kind = 0 AND owner_id = ? \
                              AND (delivered = 0 OR archived = 1) \
                              AND NOT EXISTS (SELECT 1 FROM accounts WHERE accounts.id = message_log.owner_id)";
        const EXISTS: &str = "SELECT id FROM accounts WHERE id = ?";
        let mut deleted = 0;
        while after + 1 < before
            && let Some(owner) = self.first_owner_between(after, before).await?
        {
            if self.db.row(EXISTS, args![owner]).await?.is_none() {
                deleted += self.delete_archived(AccountId::new(owner).into(), None).await?;
                deleted += self.db.execute(DELETE, args![owner]).await?;
            }
            after = owner;
        }
        Ok(deleted)
    }

    /// Returns the lowest account ID strictly between `after` and `before` that owns messages.
    async fn first_owner_between(&self, after: i64, before: i64) -> Result<Option<i64>, StorageError> {
        // Two queries, because each condition is served by a different index.
        const UNDELIVERED: &str = "SELECT MIN(owner_id) FROM message_log WHERE owner_kind = 0 AND owner_id > ? \
                                   AND owner_id < ? AND delivered = 0";
        const ARCHIVED: &str = "SELECT MIN(owner_id) FROM message_log WHERE owner_kind = 0 AND owner_id > ? \
                                AND owner_id < ? AND archived = 1";
        let mut owners = Vec::new();
        for sql in [UNDELIVERED, ARCHIVED] {
            if let Some(row) = self.db.row(sql, args![after, before]).await? {
                owners.extend(row.maybe_int(0)?);
            }
        }
        Ok(owners.into_iter().min())
    }
}
