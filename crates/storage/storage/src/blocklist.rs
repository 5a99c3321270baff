//! The server-wide blocklist. Subscriptions to third-party lists are in `shared_blocklists`.

use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, MAX_JID_BYTES, Row, Sql, Transaction, args, checked_key};
use crate::{Clock, StorageError};

/// Storage handle for the server-wide blocklist and the shared lists that the server subscribes to.
#[derive(Clone)]
pub struct Blocklist {
    pub(crate) db: Db,
    clock: Arc<dyn Clock>,
}

/// A blocklist entry added by an administrator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlocklistEntry {
    /// A bare JID, or a domain (which includes its subdomains).
    pub jid: String,
    /// Whether this is an exemption, which overrides broader entries and shared lists.
    pub is_exempt: bool,
    /// The administrator's explanation. May be empty.
    pub reason: String,
    /// The administrator who added the entry.
    pub added_by: String,
    /// When the entry was added or last replaced.
    pub added_at: Timestamp,
    /// Number of stanzas and streams rejected because of this entry.
    pub hits: u64,
}

impl Blocklist {
    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Returns the blocklist version, which increases whenever any node changes who is blocked.
    #[crate::boxed]
    pub async fn version(&self) -> Result<i64, StorageError> {
        let row = self.db.row(VERSION, args![]).await?;
        row.map_or(Ok(0), |row| row.int(0))
    }

    /// Adds or replaces the entry for `jid`. Returns the new version, or `None` if the list already has `max_entries`
    /// other entries.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the JID is too long.
    #[crate::boxed]
    pub async fn put(
        &self,
        jid: &str,
        is_exempt: bool,
        reason: &str,
        added_by: &str,
        max_entries: u32,
    ) -> Result<Option<i64>, StorageError> {
        const REPLACE: &str =
            "UPDATE blocklist SET is_exempt = ?, reason = ?, added_by = ?, added_at = ? WHERE jid = ?";
        const ADD: &str =
            "INSERT INTO blocklist (is_exempt, reason, added_by, added_at, jid, hits) VALUES (?, ?, ?, ?, ?, 0)";
        const COUNT_OTHERS: &str = "SELECT COUNT(*) FROM blocklist WHERE jid <> ?";
        let jid = checked_key(StaticText("the size of the blocked JID in bytes"), jid, MAX_JID_BYTES)?;
        let (mut tx, version) = self.begin_change().await?;
        let others = tx
            .row(COUNT_OTHERS, args![jid])
            .await?
            .map_or(Ok(0), |row| row.int(0))?;
        if others >= i64::from(max_entries) {
            return Ok(None);
        }
        let values = args![is_exempt, reason, added_by, self.clock.now(), jid];
        if tx.execute(REPLACE, values).await? == 0 {
            tx.execute(ADD, values).await?;
        }
        self.commit_change(tx).await?;
        Ok(Some(version))
    }

    /// Removes an entry. Returns `false` if it does not exist.
    pub async fn remove(&self, jid: &str) -> Result<bool, StorageError> {
        self.delete("DELETE FROM blocklist WHERE jid = ?", jid).await
    }

    /// Removes a blocking entry. Returns `false` if the entry does not exist or is an exemption.
    pub async fn unblock(&self, jid: &str) -> Result<bool, StorageError> {
        self.delete("DELETE FROM blocklist WHERE jid = ? AND is_exempt = 0", jid)
            .await
    }

    #[crate::boxed]
    async fn delete(&self, statement: &'static str, jid: &str) -> Result<bool, StorageError> {
        let (mut tx, _) = self.begin_change().await?;
        if tx.execute(statement, args![jid]).await? == 0 {
            return Ok(false);
        }
        self.commit_change(tx).await?;
        Ok(true)
    }

    /// Reads a page of entries sorted by JID. `after` is the previous page's last JID, or empty for the first page.
    #[crate::boxed]
    pub async fn list(&self, after: &str, limit: u32) -> Result<Vec<BlocklistEntry>, StorageError> {
        const LIST: &str = "SELECT jid, is_exempt, reason, added_by, added_at, hits FROM blocklist WHERE jid > ? \
                            ORDER BY jid LIMIT ?";
        let rows = self.db.rows(LIST, args![after, i64::from(limit)]).await?;
        rows.iter().map(BlocklistEntry::read).collect()
    }

    /// Reads all entries as `(jid, is_exempt)` pairs.
    #[crate::boxed]
    pub async fn jids(&self) -> Result<Vec<(String, bool)>, StorageError> {
        let rows = self.db.rows("SELECT jid, is_exempt FROM blocklist", args![]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.flag(1)?))).collect()
    }

    /// Adds to the hit counters. `entries` holds `(JID, new hits)` pairs for individual entries, and `lists` holds
    /// `(list ID, new hits)` pairs for shared lists.
    #[crate::boxed]
    pub async fn add_hits(&self, entries: &[(String, u32)], lists: &[(i64, u32)]) -> Result<(), StorageError> {
        const ENTRY_HITS: &str = "UPDATE blocklist SET hits = hits + ? WHERE jid = ?";
        const LIST_HITS: &str = "UPDATE shared_blocklists SET hits = hits + ? WHERE id = ?";
        let mut tx = self.db.begin().await?;
        // Every writer to these tables takes this lock first, which prevents deadlocks.
        tx.row(Sql::for_update(VERSION), args![]).await?;
        for (jid, hits) in entries {
            tx.execute(ENTRY_HITS, args![i64::from(*hits), jid.as_str()]).await?;
        }
        for (id, hits) in lists {
            tx.execute(LIST_HITS, args![i64::from(*hits), *id]).await?;
        }
        tx.commit().await
    }

    /// Begins a transaction, bumps the version and returns the new value. The counter's row lock serializes changes.
    pub(crate) async fn begin_change(&self) -> Result<(Transaction, i64), StorageError> {
        const INCREMENT: Sql = Sql::with_mysql(
            "INSERT INTO counters (name, value) VALUES ('blocklist', 1) \
             ON CONFLICT (name) DO UPDATE SET value = counters.value + 1",
            "INSERT INTO counters (name, value) VALUES ('blocklist', 1) ON DUPLICATE KEY UPDATE value = value + 1",
        );
        let mut tx = self.db.begin().await?;
        tx.execute(INCREMENT, args![]).await?;
        let version = tx.row(VERSION, args![]).await?.map_or(Ok(0), |row| row.int(0))?;
        Ok((tx, version))
    }

    /// Commits a change and notifies all nodes.
    pub(crate) async fn commit_change(&self, tx: Transaction) -> Result<(), StorageError> {
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }
}

const VERSION: &str = "SELECT value FROM counters WHERE name = 'blocklist'";

impl BlocklistEntry {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            jid: row.text(0)?,
            is_exempt: row.flag(1)?,
            reason: row.text(2)?,
            added_by: row.text(3)?,
            added_at: row.time(4)?,
            hits: row.int(5)?.unsigned_abs(),
        })
    }
}
