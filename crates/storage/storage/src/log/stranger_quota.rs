//! Archive quota for messages from strangers (senders who are not contacts).
//!
//! The quota keeps spam from displacing the rest of an archive. It is divided among *origins*: an origin is the local
//! account or remote domain that is accountable for a sender.
//!
//! Each message from a stranger has an extra row in `archived_strangers`. Using a separate table adds no cost to other
//! messages, and ensures that messages stored by earlier releases are never attributed to strangers.

use super::{Log, LogOwner, StoredMessage};
use crate::db::{Sql, Transaction, Value, args, insert_missing, repeat_rows};
use crate::{LogId, StorageError};

/// Number of messages deleted per transaction.
const BATCH_SIZE: i64 = 250;

/// Appends an `IN` list of message IDs to a statement that ends with the ID column.
macro_rules! with_id_list {
    ($prefix:literal) => {
        concat!($prefix, " IN (", repeat_rows!("?"), ")")
    };
}

impl Log {
    /// Trims an archive's messages from strangers to `total` bytes overall and `per_origin` bytes per origin, as
    /// measured by [`StoredMessage::archived_bytes`].
    ///
    /// Deletes the oldest messages of the origins that use the most space, and returns those origins. If
    /// `is_known_sender` reports that a bare JID is no longer a stranger, its messages are kept and stop counting
    /// toward the quota.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn trim_stranger_messages(
        &self,
        owner: LogOwner,
        (total, per_origin): (u64, u64),
        is_known_sender: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Vec<String>, StorageError> {
        const USAGE: Sql = Sql::with_mysql(
            "SELECT origin, CAST(SUM(bytes) AS bigint) FROM archived_strangers WHERE owner_kind = ? AND owner_id = ? \
             GROUP BY origin",
            "SELECT origin, CAST(SUM(bytes) AS SIGNED) FROM archived_strangers WHERE owner_kind = ? AND owner_id = ? \
             GROUP BY origin",
        );
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let mut usage = Vec::new();
        for row in self.db.rows(USAGE, args![kind, owner_id]).await? {
            usage.push((row.text(0)?, row.int(1)?.unsigned_abs()));
        }
        let cap = fair_cap(usage.iter().map(|(_, bytes)| *bytes).collect(), total).min(per_origin);
        usage.retain(|(_, bytes)| *bytes > cap);
        for (origin, bytes) in &usage {
            let mut excess = bytes - cap;
            while excess > 0 {
                excess = self.trim_origin(owner, origin, excess, is_known_sender).await?;
            }
        }
        Ok(usage.into_iter().map(|(origin, _)| origin).collect())
    }

    /// Deletes one batch of an origin's oldest messages, stopping once `excess` bytes are freed. Returns the remaining
    /// excess.
    async fn trim_origin(
        &self,
        owner: LogOwner,
        origin: &str,
        mut excess: u64,
        is_known_sender: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<u64, StorageError> {
        const SELECT_OLDEST: &str = "SELECT s.id, s.bytes, (SELECT m.peer FROM message_log m WHERE m.id = s.id) \
                              FROM archived_strangers s WHERE s.owner_kind = ? AND s.owner_id = ? AND s.origin = ? \
                              ORDER BY s.id LIMIT ?";
        const DELETE_QUOTA_ENTRIES: &str = with_id_list!("DELETE FROM archived_strangers WHERE id");
        const DELETE_INDEX_ENTRIES: Sql = Sql::per_dialect(
            with_id_list!("DELETE FROM message_words WHERE rowid"),
            with_id_list!("DELETE FROM message_words WHERE id"),
            with_id_list!("DELETE FROM message_words WHERE id"),
        );
        // Undelivered messages are removed from the archive but stay in the offline queue.
        const UNARCHIVE: &str = with_id_list!("UPDATE message_log SET archived = 0 WHERE id");
        const DELETE: &str = with_id_list!("DELETE FROM message_log WHERE delivered = 1 AND id");

        let (kind, owner_id) = owner.columns();
        let rows = self
            .db
            .rows(SELECT_OLDEST, args![kind, owner_id, origin, BATCH_SIZE])
            .await?;
        let mut quota_entry_ids = Vec::new();
        let mut ids_to_delete = Vec::new();
        for row in &rows {
            if excess == 0 {
                break;
            }
            let id: LogId = row.log_id(0)?;
            excess = excess.saturating_sub(row.int(1)?.unsigned_abs());
            quota_entry_ids.push([Value::from(id)]);
            if !is_known_sender(&row.maybe_text(2)?.unwrap_or_default()) {
                ids_to_delete.push([Value::from(id)]);
            }
        }

        let mut tx = self.db.begin().await?;
        tx.lock_search_index().await?;
        for statement in [DELETE_INDEX_ENTRIES, UNARCHIVE.into(), DELETE.into()] {
            tx.execute_for_rows(statement, &ids_to_delete).await?;
        }
        tx.execute_for_rows(DELETE_QUOTA_ENTRIES.into(), &quota_entry_ids)
            .await?;
        tx.commit().await?;
        Ok(if rows.is_empty() { 0 } else { excess })
    }
}

impl Transaction {
    /// Records which of the newly inserted `rows` came from strangers.
    pub(super) async fn record_stranger_messages(&mut self, rows: &[StoredMessage]) -> Result<(), StorageError> {
        const INSERT_QUOTA_ENTRIES: Sql = insert_missing!(
            "INSERT INTO archived_strangers (id, owner_kind, owner_id, origin, bytes) VALUES ",
            "(?, ?, ?, ?, ?)"
        );
        let entries = rows.iter().filter_map(|row| {
            let origin = row.stranger_origin.as_deref()?;
            let (kind, owner_id) = row.owner.columns();
            let bytes = i64::try_from(StoredMessage::archived_bytes(row.stanza.len())).unwrap_or(i64::MAX);
            Some([
                Value::from(row.id),
                kind.into(),
                owner_id.into(),
                origin.into(),
                bytes.into(),
            ])
        });
        let entries: Vec<_> = entries.collect();
        self.execute_for_rows(INSERT_QUOTA_ENTRIES, &entries).await
    }
}

/// Returns the largest cap on each of `sizes` that keeps their sum within `total` (max-min fairness).
fn fair_cap(mut sizes: Vec<u64>, mut total: u64) -> u64 {
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let fair_share = total / (sizes.len() - index) as u64;
        if *size > fair_share {
            return fair_share;
        }
        total -= size;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_largest_origins_are_trimmed() {
        for (sizes, expected) in [
            (vec![], u64::MAX),
            (vec![40, 60], u64::MAX),
            (vec![500], 100),
            (vec![500, 10], 90),
            (vec![500, 10, 80], 45),
            (vec![30; 10], 10),
        ] {
            assert_eq!(fair_cap(sizes.clone(), 100), expected, "{sizes:?}");
        }
    }
}
