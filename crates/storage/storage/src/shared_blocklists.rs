//! Shared blocklists (RTBLs): local copies of lists published by third parties, and their sync state.

use std::collections::HashSet;

use i18n::StaticText;
use jiff::Timestamp;

use serde::{Deserialize, Serialize};

use crate::db::{MAX_JID_BYTES, MAX_PART_BYTES, Row, Sql, args, checked_key};
use crate::{Blocklist, StorageError};

/// Number of entries added or removed per transaction.
const BATCH_SIZE: usize = 500;

/// SHA-256 of a bare JID or a domain.
pub type JidHash = [u8; 32];

/// A shared blocklist that the server subscribes to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedBlocklist {
    /// List ID. Never reused.
    pub id: i64,
    /// JID of the PubSub service.
    pub service: String,
    /// The PubSub node that holds the list.
    pub node: String,
    /// The local host that acts as the subscriber.
    pub host: String,
    /// Increases whenever the entries change.
    pub version: i64,
    /// Number of entries.
    pub entries: u64,
    /// Number of stanzas and streams rejected because of this list.
    pub hits: u64,
    /// Result of the last attempt to fetch the list.
    pub state: SharedListState,
    /// Error message explaining the state; may be empty.
    pub detail: String,
    /// When the list was last fetched.
    pub fetched_at: Option<Timestamp>,
    /// When the next fetch is due.
    pub due_at: Timestamp,
}

/// Result of the last attempt to fetch a shared list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SharedListState {
    /// No fetch has been attempted yet.
    New,
    /// The local copy is complete, and the service pushes updates.
    Current,
    /// The local copy is complete, but the service does not push updates.
    Unsubscribed,
    /// The service returned only part of the list.
    Incomplete,
    /// The list exceeds the entry limit and was truncated.
    TooLong,
    /// The fetch failed. The local copy is unchanged.
    Failed,
    /// The service has deleted the list.
    Deleted,
}

impl SharedListState {
    const ALL: [Self; 7] = [
        Self::New,
        Self::Current,
        Self::Unsubscribed,
        Self::Incomplete,
        Self::TooLong,
        Self::Failed,
        Self::Deleted,
    ];

    /// Returns the name used in the database and the REST API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Current => "current",
            Self::Unsubscribed => "unsubscribed",
            Self::Incomplete => "incomplete",
            Self::TooLong => "too-long",
            Self::Failed => "failed",
            Self::Deleted => "deleted",
        }
    }
}

impl Blocklist {
    /// Subscribes to a list and schedules an immediate fetch. An existing subscription keeps its entries. Returns
    /// `false` if there are already `max_lists` other lists.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the service JID or list name is too long.
    #[crate::boxed]
    pub async fn add_shared_list(
        &self,
        service: &str,
        node: &str,
        host: &str,
        max_lists: u32,
    ) -> Result<bool, StorageError> {
        const UPDATE: &str = "UPDATE shared_blocklists SET host = ?, due_at = 0 WHERE service = ? AND node = ?";
        const ADD: &str = "INSERT INTO shared_blocklists (id, version, service, node, host, entries, hits, state, \
                           detail, due_at) VALUES (?, ?, ?, ?, ?, 0, 0, 'new', '', 0)";
        let service = checked_key(
            StaticText("the size of the list service JID in bytes"),
            service,
            MAX_JID_BYTES,
        )?;
        let node = checked_key(StaticText("the size of the list name in bytes"), node, MAX_PART_BYTES)?;
        let (mut tx, version) = self.begin_change().await?;
        if tx.execute(UPDATE, args![host, service, node]).await? == 0 {
            let lists = tx.row("SELECT COUNT(*) FROM shared_blocklists", args![]).await?;
            if lists.map_or(Ok(0), |row| row.int(0))? >= i64::from(max_lists) {
                return Ok(false);
            }
            // The offset avoids reusing the ID of a list that was lost in a database failover.
            let id = tx.version_floor() + version;
            tx.execute(ADD, args![id, version, service, node, host]).await?;
        }
        self.commit_change(tx).await?;
        Ok(true)
    }

    /// Deletes a shared list and its entries.
    #[crate::boxed]
    pub async fn remove_shared_list(&self, id: i64) -> Result<(), StorageError> {
        let (mut tx, _) = self.begin_change().await?;
        tx.execute("DELETE FROM shared_blocklists WHERE id = ?", args![id])
            .await?;
        self.commit_change(tx).await
    }

    /// Returns all shared lists, oldest first.
    #[crate::boxed]
    pub async fn shared_lists(&self) -> Result<Vec<SharedBlocklist>, StorageError> {
        const LIST: &str = "SELECT id, service, node, host, version, entries, hits, state, detail, fetched_at, due_at \
                            FROM shared_blocklists ORDER BY id";
        let rows = self.db.rows(LIST, args![]).await?;
        rows.iter().map(SharedBlocklist::read).collect()
    }

    /// Reads the entries of a shared list.
    #[crate::boxed]
    pub async fn shared_entries(&self, id: i64) -> Result<HashSet<JidHash>, StorageError> {
        const ENTRIES: &str = "SELECT hash FROM shared_blocklist_entries WHERE list_id = ?";
        let corrupt = |_| StorageError::corrupt("invalid hash in a shared blocklist");
        let rows = self.db.rows(ENTRIES, args![id]).await?;
        rows.iter()
            .map(|row| JidHash::try_from(row.bytes(0)?).map_err(corrupt))
            .collect()
    }

    /// Removes and adds list entries in small batches. Returns `false` if some were skipped because the list reached
    /// `max_entries`.
    #[crate::boxed]
    pub async fn update_shared_entries(
        &self,
        id: i64,
        removed: &[JidHash],
        added: &[JidHash],
        max_entries: u32,
    ) -> Result<bool, StorageError> {
        for batch in removed.chunks(BATCH_SIZE) {
            self.change_batch(id, batch, &[], max_entries).await?;
        }
        for batch in added.chunks(BATCH_SIZE) {
            if !self.change_batch(id, &[], batch, max_entries).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn change_batch(
        &self,
        id: i64,
        removed: &[JidHash],
        added: &[JidHash],
        max: u32,
    ) -> Result<bool, StorageError> {
        const ENTRIES: &str = "SELECT entries FROM shared_blocklists WHERE id = ?";
        const REMOVE: &str = "DELETE FROM shared_blocklist_entries WHERE list_id = ? AND hash = ?";
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO shared_blocklist_entries (list_id, hash) VALUES (?, ?) ON CONFLICT DO NOTHING",
            "INSERT IGNORE INTO shared_blocklist_entries (list_id, hash) VALUES (?, ?)",
        );
        const UPDATE_LIST: &str = "UPDATE shared_blocklists SET entries = ?, version = ? WHERE id = ?";
        let (mut tx, version) = self.begin_change().await?;
        // An administrator may have removed the list in the meantime.
        let Some(row) = tx.row(ENTRIES, args![id]).await? else {
            return Ok(true);
        };

        let before = row.int(0)?;
        let mut entries = before;
        let mut has_capacity = true;
        for hash in removed {
            entries -= i64::from(tx.execute(REMOVE, args![id, hash.as_slice()]).await? > 0);
        }
        for hash in added {
            has_capacity = entries < i64::from(max);
            if !has_capacity {
                break;
            }
            entries += i64::from(tx.execute(ADD, args![id, hash.as_slice()]).await? > 0);
        }

        if entries != before {
            tx.execute(UPDATE_LIST, args![entries, version, id]).await?;
            self.commit_change(tx).await?;
        }
        Ok(has_capacity)
    }

    /// Records a list's state and next fetch time. A `fetched_at` of `None` leaves the stored value unchanged.
    #[crate::boxed]
    pub async fn set_shared_state(
        &self,
        id: i64,
        state: SharedListState,
        detail: &str,
        fetched_at: Option<Timestamp>,
        due_at: Timestamp,
    ) -> Result<(), StorageError> {
        const SET: &str = "UPDATE shared_blocklists SET state = ?, detail = ?, fetched_at = COALESCE(?, fetched_at), \
                           due_at = ? WHERE id = ?";
        let values = args![state.as_str(), detail, fetched_at, due_at, id];
        self.db.execute(SET, values).await.map(|_| ())
    }
}

impl SharedBlocklist {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let state = row.text(7)?;
        let state = SharedListState::ALL
            .into_iter()
            .find(|candidate| candidate.as_str() == state);
        Ok(Self {
            id: row.int(0)?,
            service: row.text(1)?,
            node: row.text(2)?,
            host: row.text(3)?,
            version: row.int(4)?,
            entries: row.int(5)?.unsigned_abs(),
            hits: row.int(6)?.unsigned_abs(),
            // A newer release may have stored a state that this one does not know.
            state: state.unwrap_or(SharedListState::Failed),
            detail: row.text(8)?,
            fetched_at: row.maybe_time(9)?,
            due_at: row.time(10)?,
        })
    }
}
