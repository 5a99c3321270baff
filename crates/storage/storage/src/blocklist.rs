//! The block list of the server. `shared_blocklists` has the lists of others that it follows.

use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, MAX_JID_BYTES, Row, Sql, Transaction, args, key};
use crate::{Clock, StorageError};

/// The block list of the server, and the shared lists that it follows.
#[derive(Clone)]
pub struct Blocklist {
    pub(crate) db: Db,
    clock: Arc<dyn Clock>,
}

/// An entry that an administrator has made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlocklistEntry {
    /// Bare JID, or a domain with its subdomains.
    pub jid: String,
    /// Whether it is never blocked, whatever wider entries and shared lists say.
    pub is_exempt: bool,
    /// Explanation by the administrator; may be empty.
    pub reason: String,
    /// The administrator.
    pub added_by: String,
    /// Time of the entry.
    pub added_at: Timestamp,
    /// Number of refused stanzas and streams.
    pub hits: u64,
}

impl Blocklist {
    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// A counter that grows with every change of who is blocked, on any node.
    #[crate::boxed]
    pub async fn version(&self) -> Result<i64, StorageError> {
        let row = self.db.row(VERSION, args![]).await?;
        row.map_or(Ok(0), |row| row.int(0))
    }

    /// Adds an entry, or replaces the one for this JID. Returns the new version; `None` if the list has `max_entries`
    /// others already.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the address is too long.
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
        const OTHERS: &str = "SELECT COUNT(*) FROM blocklist WHERE jid <> ?";
        let jid = key(StaticText("the blocked address, in bytes,"), jid, MAX_JID_BYTES)?;
        let (mut tx, version) = self.begin_change().await?;
        let others = tx.row(OTHERS, args![jid]).await?.map_or(Ok(0), |row| row.int(0))?;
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

    /// Removes an entry that blocks. Returns `false` if it does not exist, or is an exemption.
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

    /// Reads entries in the order of their JIDs. `after` is the last JID of the previous page, or empty.
    #[crate::boxed]
    pub async fn list(&self, after: &str, limit: u32) -> Result<Vec<BlocklistEntry>, StorageError> {
        const LIST: &str = "SELECT jid, is_exempt, reason, added_by, added_at, hits FROM blocklist WHERE jid > ? \
                            ORDER BY jid LIMIT ?";
        let rows = self.db.rows(LIST, args![after, i64::from(limit)]).await?;
        rows.iter().map(BlocklistEntry::read).collect()
    }

    /// Reads the JIDs of all entries, each with whether it is exempt.
    #[crate::boxed]
    pub async fn jids(&self) -> Result<Vec<(String, bool)>, StorageError> {
        let rows = self.db.rows("SELECT jid, is_exempt FROM blocklist", args![]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.flag(1)?))).collect()
    }

    /// Adds to the hits of entries, and of shared lists by their ids.
    #[crate::boxed]
    pub async fn add_hits(&self, entries: &[(String, u32)], lists: &[(i64, u32)]) -> Result<(), StorageError> {
        const OF_ENTRY: &str = "UPDATE blocklist SET hits = hits + ? WHERE jid = ?";
        const OF_LIST: &str = "UPDATE shared_blocklists SET hits = hits + ? WHERE id = ?";
        let mut tx = self.db.begin().await?;
        // All writers of these tables take this lock first, so that they cannot deadlock.
        tx.row(Sql::locking(VERSION), args![]).await?;
        for (jid, hits) in entries {
            tx.execute(OF_ENTRY, args![i64::from(*hits), jid.as_str()]).await?;
        }
        for (id, hits) in lists {
            tx.execute(OF_LIST, args![i64::from(*hits), *id]).await?;
        }
        tx.commit().await
    }

    /// Begins a change, and returns the version after it. Other changes wait until the transaction ends.
    pub(crate) async fn begin_change(&self) -> Result<(Transaction, i64), StorageError> {
        const COUNT: Sql = Sql::differing(
            "INSERT INTO counters (name, value) VALUES ('blocklist', 1) \
             ON CONFLICT (name) DO UPDATE SET value = counters.value + 1",
            "INSERT INTO counters (name, value) VALUES ('blocklist', 1) ON DUPLICATE KEY UPDATE value = value + 1",
        );
        let mut tx = self.db.begin().await?;
        tx.execute(COUNT, args![]).await?;
        let version = tx.row(VERSION, args![]).await?.map_or(Ok(0), |row| row.int(0))?;
        Ok((tx, version))
    }

    /// Commits a change, and tells the nodes.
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
