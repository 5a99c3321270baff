//! Storage for hibernating sessions.
//!
//! When a device with push notifications disconnects, its session *hibernates*: it stays in its rooms, and the device
//! is woken by a push notification when a message arrives. This module stores a record of each such session, so that
//! another node can adopt it if its own node fails, as well as the room messages buffered for the device.
//!
//! The tables for this data are named `sleeping_*`, and their `server_key` column holds the owning node's key.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;

use crate::db::{Db, Sql, Transaction, args};
use crate::{AccountId, Cutoff, LogId, ServerClock, StorageError};

/// Identifies a stored session. There is at most one per account and resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PersistedSession {
    /// The session's account.
    pub account: AccountId,
    /// The session's resource.
    pub resource: String,
    /// Full JID.
    pub jid: String,
    /// The stream resumption ID (XEP-0198 §5).
    pub stream_id: String,
}

/// An update to the stored hibernation state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HibernationChange {
    /// Stores a session record, replacing any existing one for the same resource.
    Save(PersistedSession, Vec<u8>),
    /// Deletes a session record, unless a newer stream has replaced it.
    Delete(PersistedSession),
    /// Buffers a message for a device. Holds the account, the device's resource, a fresh log ID and the stanza.
    Buffer(AccountId, String, LogId, Vec<u8>),
    /// Deletes buffered messages.
    Discard(AccountId, Vec<LogId>),
    /// Stores the node's wake-up progress.
    Progress(WakeProgress),
}

/// How far a node has got in waking devices for room messages. A node that adopts its sessions continues from here.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WakeProgress {
    /// Devices have been woken for all messages up to this time.
    pub until: Timestamp,
    /// Hashes of the most recent messages before `until`.
    pub recent: Vec<u64>,
}

/// Storage handle for session records and buffered messages.
///
/// Each record is owned by one node. The `node_key` parameters take that node's key, which stays the same across
/// restarts.
#[derive(Clone)]
pub struct HibernationStore {
    db: Db,
    clock: Arc<ServerClock>,
}

impl HibernationStore {
    /// Maximum number of buffered messages returned per query.
    pub const MAX_BUFFERED_PER_QUERY: u16 = 2048;

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Applies a node's changes in order, in a single transaction. Changes for deleted accounts are skipped.
    #[crate::boxed]
    pub async fn apply(&self, node_key: &str, changes: &[HibernationChange]) -> Result<(), StorageError> {
        const LOCK: Sql = Sql::for_update("SELECT id FROM accounts WHERE id = ?");
        let mut tx = self.db.begin().await?;
        let mut existing = BTreeSet::new();
        // Lock accounts in a consistent order to avoid deadlocks.
        for account in changes
            .iter()
            .filter_map(HibernationChange::account)
            .collect::<BTreeSet<_>>()
        {
            if tx.row(LOCK, args![account]).await?.is_some() {
                existing.insert(account);
            }
        }
        for change in changes {
            if change.account().is_none_or(|account| existing.contains(&account)) {
                change.apply(&mut tx, node_key).await?;
            }
        }
        tx.commit().await
    }

    /// Returns the keys of all nodes that own session records.
    #[crate::boxed]
    pub async fn nodes(&self) -> Result<Vec<String>, StorageError> {
        const NODES: &str = "SELECT DISTINCT server_key FROM sleeping_sessions";
        let rows = self.db.rows(NODES, args![]).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Returns the sessions whose records a node owns.
    #[crate::boxed]
    pub async fn sessions(&self, node_key: &str) -> Result<Vec<PersistedSession>, StorageError> {
        const LIST: &str = "SELECT account_id, resource, jid, stream_id FROM sleeping_sessions WHERE server_key = ?";
        let rows = self.db.rows(LIST, args![node_key]).await?;
        let sessions = rows.iter().map(|row| {
            Ok(PersistedSession {
                account: row.account(0)?,
                resource: row.text(1)?,
                jid: row.text(2)?,
                stream_id: row.text(3)?,
            })
        });
        sessions.collect()
    }

    /// Returns a node's last stored progress, or the default if there is none.
    #[crate::boxed]
    pub async fn progress(&self, node_key: &str) -> Result<WakeProgress, StorageError> {
        const READ: &str = "SELECT woken_until, recent FROM sleeping_progress WHERE server_key = ?";
        let Some(row) = self.db.row(READ, args![node_key]).await? else {
            return Ok(WakeProgress::default());
        };
        let recent = row.bytes(1)?;
        Ok(WakeProgress {
            until: row.time(0)?,
            recent: recent.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect(),
        })
    }

    /// Looks up a session record by account and stream ID.
    #[crate::boxed]
    pub async fn find_record(&self, account: AccountId, stream_id: &str) -> Result<Option<Vec<u8>>, StorageError> {
        const READ: &str = "SELECT record FROM sleeping_sessions WHERE account_id = ? AND stream_id = ?";
        let row = self.db.row(READ, args![account, stream_id]).await?;
        row.map(|row| row.bytes(0)).transpose()
    }

    /// Transfers a session record between nodes. Returns `false` if `from` no longer owns it.
    #[crate::boxed]
    pub async fn transfer(&self, session: &PersistedSession, from: &str, to: &str) -> Result<bool, StorageError> {
        const TRANSFER: &str = "UPDATE sleeping_sessions SET server_key = ? \
                             WHERE account_id = ? AND stream_id = ? AND server_key = ?";
        let values = args![to, session.account, session.stream_id.as_str(), from];
        Ok(self.db.execute(TRANSFER, values).await? > 0)
    }

    /// Deletes a session record, provided that the given node still owns it.
    #[crate::boxed]
    pub async fn delete(&self, session: &PersistedSession, node_key: &str) -> Result<(), StorageError> {
        const DELETE: &str = "DELETE FROM sleeping_sessions WHERE account_id = ? AND stream_id = ? AND server_key = ?";
        let values = args![session.account, session.stream_id.as_str(), node_key];
        self.db.execute(DELETE, values).await.map(|_| ())
    }

    /// Returns the oldest messages buffered for a device.
    ///
    /// Includes messages for resources that no longer have a push registration, since the device may have changed its
    /// resource.
    #[crate::boxed]
    pub async fn buffered_messages(
        &self,
        account: AccountId,
        resource: &str,
    ) -> Result<Vec<(LogId, Vec<u8>)>, StorageError> {
        const BUFFERED: &str = "SELECT id, stanza FROM sleeping_messages WHERE account_id = ? AND (resource = ? \
                            OR resource NOT IN (SELECT resource FROM push_services WHERE account_id = ?)) \
                            ORDER BY id LIMIT ?";
        let values = args![account, resource, account, i64::from(Self::MAX_BUFFERED_PER_QUERY)];
        let rows = self.db.rows(BUFFERED, values).await?;
        rows.iter().map(|row| Ok((row.log_id(0)?, row.bytes(1)?))).collect()
    }

    /// Returns the count and total size in bytes of an account's buffered messages.
    #[crate::boxed]
    pub async fn usage(&self, account: AccountId) -> Result<(usize, usize), StorageError> {
        const USAGE: Sql = Sql::with_mysql(
            "SELECT COUNT(*), CAST(COALESCE(SUM(LENGTH(stanza)), 0) AS bigint) FROM sleeping_messages \
             WHERE account_id = ?",
            "SELECT COUNT(*), CAST(COALESCE(SUM(LENGTH(stanza)), 0) AS SIGNED) FROM sleeping_messages \
             WHERE account_id = ?",
        );
        let Some(row) = self.db.row(USAGE, args![account]).await? else {
            return Ok((0, 0));
        };
        let number = |column| row.int(column).map(|number| usize::try_from(number).unwrap_or(0));
        Ok((number(0)?, number(1)?))
    }

    /// Deletes buffered messages and progress records older than the cutoff.
    #[crate::boxed]
    pub async fn delete_older(&self, cutoff: Cutoff) -> Result<(), StorageError> {
        const MESSAGES: &str = "DELETE FROM sleeping_messages WHERE id < ?";
        const PROGRESS: &str = "DELETE FROM sleeping_progress WHERE woken_until < ?";
        self.db
            .execute(MESSAGES, args![self.clock.first_id_at(cutoff.time())])
            .await?;
        self.db.execute(PROGRESS, args![cutoff]).await.map(|_| ())
    }
}

impl HibernationChange {
    fn account(&self) -> Option<AccountId> {
        match self {
            Self::Save(session, _) | Self::Delete(session) => Some(session.account),
            Self::Buffer(account, ..) | Self::Discard(account, _) => Some(*account),
            Self::Progress(_) => None,
        }
    }

    /// Applies the change. Must be idempotent, because a commit that reported an error may still have succeeded.
    async fn apply(&self, tx: &mut Transaction, node_key: &str) -> Result<(), StorageError> {
        const SAVE: Sql = Sql::with_mysql(
            "INSERT INTO sleeping_sessions (account_id, resource, jid, stream_id, server_key, record) \
             VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT (account_id, resource) DO UPDATE \
             SET stream_id = excluded.stream_id, server_key = excluded.server_key, record = excluded.record",
            "INSERT INTO sleeping_sessions (account_id, resource, jid, stream_id, server_key, record) \
             VALUES (?, ?, ?, ?, ?, ?) ON DUPLICATE KEY UPDATE \
             stream_id = VALUES(stream_id), server_key = VALUES(server_key), record = VALUES(record)",
        );
        const BUFFER: Sql = Sql::with_mysql(
            "INSERT INTO sleeping_messages (account_id, resource, id, stanza) VALUES (?, ?, ?, ?) \
             ON CONFLICT (account_id, id) DO NOTHING",
            "INSERT INTO sleeping_messages (account_id, resource, id, stanza) VALUES (?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE id = id",
        );
        const PROGRESS: Sql = Sql::with_mysql(
            "INSERT INTO sleeping_progress (server_key, woken_until, recent) VALUES (?, ?, ?) \
             ON CONFLICT (server_key) DO UPDATE SET woken_until = excluded.woken_until, recent = excluded.recent",
            "INSERT INTO sleeping_progress (server_key, woken_until, recent) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE woken_until = VALUES(woken_until), recent = VALUES(recent)",
        );
        const DELETE: &str = "DELETE FROM sleeping_sessions WHERE account_id = ? AND stream_id = ?";
        const DISCARD: &str = "DELETE FROM sleeping_messages WHERE account_id = ? AND id = ?";
        match self {
            Self::Save(session, record) => {
                let resource = &*session.resource;
                let jid = &*session.jid;
                let stream = &*session.stream_id;
                let values = args![session.account, resource, jid, stream, node_key, record.as_slice()];
                tx.execute(SAVE, values).await?;
            }
            Self::Delete(session) => _ = tx.execute(DELETE, args![session.account, &*session.stream_id]).await?,
            Self::Buffer(account, resource, id, stanza) => {
                let values = args![*account, resource.as_str(), *id, stanza.as_slice()];
                tx.execute(BUFFER, values).await?;
            }
            Self::Discard(account, ids) => {
                for id in ids {
                    tx.execute(DISCARD, args![*account, *id]).await?;
                }
            }
            Self::Progress(progress) => {
                let recent: Vec<u8> = progress.recent.iter().flat_map(|hash| hash.to_be_bytes()).collect();
                tx.execute(PROGRESS, args![node_key, progress.until, recent.as_slice()])
                    .await?;
            }
        }
        Ok(())
    }
}
