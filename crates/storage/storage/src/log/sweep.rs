//! Bulk deletion of old messages across all account archives.
//!
//! IDs increase with time, so old messages form a contiguous primary key range. Deleting that range in batches takes
//! only a few statements for thousands of rows, however many accounts own them, and frees entire table pages.

use std::time::{Duration, Instant};

use super::Log;
use crate::db::{Sql, args};
use crate::{DatabaseKind, LogId, StorageError};

/// Number of messages per deletion batch. A batch takes tens of milliseconds.
pub(super) const DELETE_BATCH_ROWS: i64 = 2_000;
/// Minimum pause between batches.
const MIN_PAUSE: Duration = Duration::from_millis(5);

/// SQL condition for the archived and delivered account messages in an ID range whose archive has a given age limit.
///
/// Its parameters are the start ID (inclusive), the end ID (exclusive), the server's default limit and the limit to
/// match.
macro_rules! past_retention {
    () => {
        "message_log.id >= ? AND message_log.id < ? AND owner_kind = 0 AND archived + delivered = 2 AND \
         (SELECT COALESCE(l.max_days, h.max_days, ?) FROM accounts a \
         LEFT JOIN archive_account_limits l ON l.account_id = a.id \
         LEFT JOIN archive_host_limits h ON h.host_id = a.host_id WHERE a.id = message_log.owner_id) = ?"
    };
}

impl Log {
    /// Enforces the server-wide and per-host age limits, and returns the number of messages deleted.
    ///
    /// Skips undelivered messages, and accounts with an individual age limit that differs from all of those limits. The
    /// `retention` module handles them one archive at a time.
    pub(super) async fn sweep(&self, default_days: u32) -> Result<u64, StorageError> {
        const HOST_LIMITS: &str = "SELECT DISTINCT max_days FROM archive_host_limits WHERE max_days > 0";
        let mut limits = vec![default_days];
        for row in self.db.rows(HOST_LIMITS, args![]).await? {
            limits.extend(u32::try_from(row.int(0)?));
        }
        let mut deleted = 0;
        for days in limits.into_iter().filter(|days| *days > 0) {
            deleted += self.sweep_with_limit(default_days, days).await?;
        }
        Ok(deleted)
    }

    async fn sweep_with_limit(&self, default_days: u32, days: u32) -> Result<u64, StorageError> {
        const SELECT_BATCH_END: &str =
            "SELECT id FROM message_log WHERE id >= ? AND id < ? ORDER BY id LIMIT 1 OFFSET ?";
        const DELETE_INDEX_ENTRIES: Sql = Sql::per_dialect(
            concat!(
                "DELETE FROM message_words WHERE rowid IN (SELECT id FROM message_log WHERE ",
                past_retention!(),
                ")"
            ),
            concat!(
                "DELETE FROM message_words WHERE id = ANY(ARRAY(SELECT id FROM message_log WHERE ",
                past_retention!(),
                "))"
            ),
            concat!(
                "DELETE w FROM message_words w JOIN message_log ON message_log.id = w.id WHERE ",
                past_retention!()
            ),
        );
        const HAS_INDEX_ENTRIES: Sql = Sql::per_dialect(
            "SELECT rowid FROM message_words WHERE rowid >= ? AND rowid < ? LIMIT 1",
            "SELECT id FROM message_words WHERE id >= ? AND id < ? ORDER BY id LIMIT 1",
            "SELECT id FROM message_words WHERE id >= ? AND id < ? LIMIT 1",
        );
        const DELETE: &str = concat!("DELETE FROM message_log WHERE ", past_retention!());

        let first_retained = self.first_retained_id(days);
        // Resume where the last run stopped, to avoid rescanning retained rows such as room messages.
        let mut from = self.sweep_positions.lock().get(&days).copied().unwrap_or(LogId::MIN);
        let mut deleted = 0;
        while from < first_retained {
            let started = Instant::now();
            let end = self
                .db
                .row(SELECT_BATCH_END, args![from, first_retained, DELETE_BATCH_ROWS])
                .await?;
            let end = end.map_or(Ok(first_retained), |row| row.log_id(0))?;
            let values = args![from, end, i64::from(default_days), i64::from(days)];
            let mut tx = self.db.begin().await?;
            tx.lock_search_index().await?;
            if tx.row(HAS_INDEX_ENTRIES, args![from, end]).await?.is_some() {
                tx.execute(DELETE_INDEX_ENTRIES, values).await?;
            }
            deleted += tx.execute(DELETE, values).await?;
            tx.commit().await?;
            self.sweep_positions.lock().insert(days, end);
            from = end;
            if from < first_retained {
                self.pause_after_batch(started).await;
            }
        }
        Ok(deleted)
    }

    /// Returns the lowest ID that is at most `days` days old.
    pub(super) fn first_retained_id(&self, days: u32) -> LogId {
        self.clock.first_id_at(self.clock.cutoff(crate::days(days)).time())
    }

    /// Yields the database to other work after a deletion batch.
    ///
    /// The pause is proportional to the batch's duration, so it grows with load. SQLite allows only one writer, so
    /// there the pause is as long as the batch. On other databases it is an eighth of that.
    pub(super) async fn pause_after_batch(&self, started: Instant) {
        let divisor = if self.db.kind() == DatabaseKind::Sqlite { 1 } else { 8 };
        tokio::time::sleep(MIN_PAUSE.max(started.elapsed() / divisor)).await;
    }
}
