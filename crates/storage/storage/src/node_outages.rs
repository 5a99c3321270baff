//! Times in which a server did not serve clients.
//!
//! The registry of servers records most of them: a server that stops removes its row, so a row that another process
//! replaces belongs to a server that has failed. The other servers record what they see before that.

use jiff::Timestamp;

use crate::db::{Row, Sql, Transaction, args, timed};
use crate::{NodeHistory, StorageError};

/// A time in which a server did not serve clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeOutage {
    /// Key of the server, which stays the same after a restart.
    pub server_key: String,
    /// Its name at that time.
    pub name: String,
    /// The cause.
    pub cause: OutageCause,
    /// Its last heartbeat before the outage.
    pub began_at: Timestamp,
    /// `None` until the server is back.
    pub ended_at: Option<Timestamp>,
}

/// Cause of an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutageCause {
    /// The server was stopped or restarted.
    Stopped = 0,
    /// Its heartbeats ended without a stop.
    Failed = 1,
    /// It ran, but had no contact with the cluster.
    CutOff = 2,
}

/// Maximum number of outages per query.
const OUTAGES_MAX: i64 = 200;

impl NodeHistory {
    /// Records that the registered processes with these IDs do not serve clients. Ends the outages of all servers
    /// that are not cut off and have sent a heartbeat within the last `silent_millis`.
    #[crate::boxed]
    pub async fn record_outages(&self, failed: &[(u64, OutageCause)], silent_millis: i64) -> Result<(), StorageError> {
        const END: Sql = timed!("UPDATE cluster_outages SET ended_at = " now " WHERE ended_at IS NULL AND server_key IN \
                                 (SELECT server_key FROM cluster_node WHERE status <> 3 AND heartbeat_at > " now " - ?)");
        self.db.execute(END, args![silent_millis]).await?;
        for (id, cause) in failed {
            let mut tx = self.db.begin().await?;
            begin(&mut tx, id.cast_signed(), *cause).await?;
            tx.commit().await?;
        }
        Ok(())
    }

    /// Reads the latest 200 outages that had not ended before `from`, the newest first.
    #[crate::boxed]
    pub async fn outages(&self, from: Timestamp) -> Result<Vec<NodeOutage>, StorageError> {
        const LIST: &str = "SELECT server_key, name, cause, began_at, ended_at FROM cluster_outages \
                            WHERE ended_at IS NULL OR ended_at >= ? ORDER BY began_at DESC LIMIT ?";
        let rows = self.db.rows(LIST, args![from.as_millisecond(), OUTAGES_MAX]).await?;
        rows.iter().map(NodeOutage::read).collect()
    }
}

/// Begins an outage of the registered process with this ID, unless its server has one.
pub(crate) async fn begin(tx: &mut Transaction, id: i64, cause: OutageCause) -> Result<(), StorageError> {
    const FIND: &str = "SELECT server_key, heartbeat_at, name FROM cluster_node WHERE id = ? AND NOT EXISTS \
                        (SELECT 1 FROM cluster_outages \
                         WHERE cluster_outages.server_key = cluster_node.server_key AND ended_at IS NULL)";
    const ADD: Sql = Sql::differing(
        "INSERT INTO cluster_outages (server_key, began_at, name, cause) VALUES (?, ?, ?, ?) \
         ON CONFLICT (server_key, began_at) DO NOTHING",
        "INSERT IGNORE INTO cluster_outages (server_key, began_at, name, cause) VALUES (?, ?, ?, ?)",
    );
    let Some(row) = tx.row(FIND, args![id]).await? else {
        return Ok(());
    };
    let (server_key, began_at, name) = (row.text(0)?, row.int(1)?, row.text(2)?);
    let values = args![server_key.as_str(), began_at, name.as_str(), cause as i64];
    tx.execute(ADD, values).await.map(|_| ())
}

/// Ends the outage of the server with this key, if it has one.
pub(crate) async fn end(tx: &mut Transaction, server_key: &str) -> Result<(), StorageError> {
    const END: Sql = timed!("UPDATE cluster_outages SET ended_at = " now " WHERE server_key = ? AND ended_at IS NULL");
    tx.execute(END, args![server_key]).await.map(|_| ())
}

impl NodeOutage {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let time = |millis: i64| crate::time(millis.saturating_mul(1000));
        Ok(Self {
            server_key: row.text(0)?,
            name: row.text(1)?,
            cause: match row.int(2)? {
                0 => OutageCause::Stopped,
                2 => OutageCause::CutOff,
                _ => OutageCause::Failed,
            },
            began_at: time(row.int(3)?),
            ended_at: row.maybe_int(4)?.map(time),
        })
    }
}
