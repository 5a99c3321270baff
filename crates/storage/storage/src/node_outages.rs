//! Node outage history.
//!
//! Most outages are recorded when the node registry changes. A node removes its own entry on a clean shutdown, so if a
//! restarted node finds its old entry, the previous process must have failed. While a node is still down or
//! partitioned, its peers record the outage.

use jiff::Timestamp;

use crate::db::{Row, Sql, Transaction, args, timed};
use crate::{NodeHistory, StorageError};

/// A period during which a node was not serving clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeOutage {
    /// The node's key, which is stable across restarts.
    pub node_key: String,
    /// The node's name at the time.
    pub name: String,
    /// Whether the node stopped, failed or was partitioned.
    pub cause: OutageCause,
    /// Time of the last heartbeat before the outage.
    pub began_at: Timestamp,
    /// `None` while the outage is ongoing.
    pub ended_at: Option<Timestamp>,
}

/// Cause of an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutageCause {
    /// The node was stopped or restarted.
    Stopped = 0,
    /// The node stopped sending heartbeats without shutting down cleanly.
    Failed = 1,
    /// The node was running but partitioned from the cluster.
    Partitioned = 2,
}

/// Maximum number of outages per query.
const MAX_OUTAGES: i64 = 200;

impl NodeHistory {
    /// Opens an outage for each registry ID in `failed`, and closes the outages of all nodes that are not partitioned
    /// and have sent a heartbeat within `timeout_millis`.
    #[crate::boxed]
    pub async fn record_outages(&self, failed: &[(u64, OutageCause)], timeout_millis: i64) -> Result<(), StorageError> {
        // Status 3 is `NodeStatus::Fenced`, which a partitioned node reports.
        const END: Sql = timed!("UPDATE cluster_outages SET ended_at = " now " WHERE ended_at IS NULL AND server_key IN \
                                 (SELECT server_key FROM cluster_node WHERE status <> 3 AND heartbeat_at > " now " - ?)");
        self.db.execute(END, args![timeout_millis]).await?;
        for (id, cause) in failed {
            let mut tx = self.db.begin().await?;
            begin(&mut tx, id.cast_signed(), *cause).await?;
            tx.commit().await?;
        }
        Ok(())
    }

    /// Returns the 200 most recent outages that are ongoing or ended at or after `from`, newest first.
    #[crate::boxed]
    pub async fn outages(&self, from: Timestamp) -> Result<Vec<NodeOutage>, StorageError> {
        const LIST: &str = "SELECT server_key, name, cause, began_at, ended_at FROM cluster_outages \
                            WHERE ended_at IS NULL OR ended_at >= ? ORDER BY began_at DESC LIMIT ?";
        let rows = self.db.rows(LIST, args![from.as_millisecond(), MAX_OUTAGES]).await?;
        rows.iter().map(NodeOutage::read).collect()
    }
}

/// Opens an outage for the node with this registry ID, unless one is already open.
pub(crate) async fn begin(tx: &mut Transaction, id: i64, cause: OutageCause) -> Result<(), StorageError> {
    const FIND: &str = "SELECT server_key, heartbeat_at, name FROM cluster_node WHERE id = ? AND NOT EXISTS \
                        (SELECT 1 FROM cluster_outages \
                         WHERE cluster_outages.server_key = cluster_node.server_key AND ended_at IS NULL)";
    const ADD: Sql = Sql::with_mysql(
        "INSERT INTO cluster_outages (server_key, began_at, name, cause) VALUES (?, ?, ?, ?) \
         ON CONFLICT (server_key, began_at) DO NOTHING",
        "INSERT IGNORE INTO cluster_outages (server_key, began_at, name, cause) VALUES (?, ?, ?, ?)",
    );
    let Some(row) = tx.row(FIND, args![id]).await? else {
        return Ok(());
    };
    let node_key = row.text(0)?;
    let began_at = row.int(1)?;
    let name = row.text(2)?;
    let values = args![node_key.as_str(), began_at, name.as_str(), cause as i64];
    tx.execute(ADD, values).await.map(|_| ())
}

/// Closes the node's open outage, if any.
pub(crate) async fn end(tx: &mut Transaction, node_key: &str) -> Result<(), StorageError> {
    const END: Sql = timed!("UPDATE cluster_outages SET ended_at = " now " WHERE server_key = ? AND ended_at IS NULL");
    tx.execute(END, args![node_key]).await.map(|_| ())
}

impl NodeOutage {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let time = |millis: i64| crate::time(millis.saturating_mul(1000));
        Ok(Self {
            node_key: row.text(0)?,
            name: row.text(1)?,
            cause: match row.int(2)? {
                0 => OutageCause::Stopped,
                2 => OutageCause::Partitioned,
                _ => OutageCause::Failed,
            },
            began_at: time(row.int(3)?),
            ended_at: row.maybe_int(4)?.map(time),
        })
    }
}
