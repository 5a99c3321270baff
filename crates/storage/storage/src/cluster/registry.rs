//! Registry of all nodes that share this database, whether clustered or standalone.
//!
//! A node gets a new *ID* on every start, whereas its *node key* (the `server_key` column) survives restarts. Its *link
//! key* is the hash of the public key with which it authenticates to peers.

use i18n::StaticText;
use jiff::Timestamp;

use super::{Cluster, read_u64, to_column, with_timeout};
use crate::db::{Row, Sql, Transaction, args, checked_key, timed};
use crate::{OutageCause, StorageError, node_outages};

/// Parameters for registering a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRegistration {
    /// Unique identifier that stays the same across restarts, unlike the node ID. Stored in the node's data directory.
    pub node_key: String,
    /// Human-readable name.
    pub name: String,
    /// The Hearth version that the node runs.
    pub version: String,
    /// The oldest supported version of the link protocol, which nodes use to talk to each other.
    pub protocol_min: u32,
    /// The newest supported version of the link protocol.
    pub protocol_max: u32,
    /// Hash of the node's public key. The cluster admits only nodes whose key is registered.
    pub link_key: [u8; 32],
    /// The initial state.
    pub state: HeartbeatState,
}

/// The mutable state that a node reports with each heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatState {
    /// Cluster membership status.
    pub node_status: NodeStatus,
    /// Socket addresses (`host:port`) at which peers can reach the node. Empty while it is not listening.
    pub addresses: Vec<String>,
}

/// A node's cluster membership status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeStatus {
    /// Clustering is disabled.
    Standalone,
    /// Discovering a cluster or waiting to be admitted.
    Joining,
    /// An active cluster member.
    Member,
    /// Cut off from the cluster, and inactive until readmitted.
    Fenced,
    /// Handing its sessions over to peers before shutting down.
    Draining,
    /// An unrecognized status written by a newer version.
    Unknown,
}

/// A node's report that it is running slowly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slowdown {
    /// The bottleneck.
    pub cause: SlowdownCause,
    /// When the node detected the slowdown.
    pub since: Timestamp,
}

/// The resource that a slow node is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlowdownCause {
    /// The node or its machine is short of CPU time.
    Cpu,
    /// Database latency is high, or the connection pool is exhausted.
    Database,
}

/// An entry in the node registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisteredNode {
    /// Node ID, newly assigned on every start.
    pub id: u64,
    /// Key that identifies the node across restarts.
    pub node_key: String,
    /// Human-readable name.
    pub name: String,
    /// The Hearth version that the node runs.
    pub version: String,
    /// The oldest supported version of the link protocol.
    pub protocol_min: u32,
    /// The newest supported version of the link protocol.
    pub protocol_max: u32,
    /// Hash of the node's public key.
    pub link_key: [u8; 32],
    /// State reported in the last heartbeat.
    pub state: HeartbeatState,
    /// Time since the node first registered, across restarts, according to the database clock.
    pub age_millis: i64,
    /// Time since the last heartbeat, according to the database clock.
    pub heartbeat_age_millis: i64,
    /// Set while the node reports that it is slow.
    pub slowdown: Option<Slowdown>,
}

/// Maximum length of a node's key or version string.
const MAX_KEY_BYTES: usize = 255;
/// Maximum length of a node's name.
const MAX_NAME_BYTES: usize = 1_023;
/// Maximum number of socket addresses per node. A machine is attached to only a few networks.
const MAX_ADDRESSES: usize = 16;
/// Maximum length of a socket address, allowing 253 bytes for the domain name and 5 for the port.
const MAX_ADDRESS_BYTES: usize = 260;
/// Number of past node IDs retained across all nodes. Every node start consumes one.
const RETAINED_IDS: i64 = 10_000;

impl Cluster {
    /// Registers a node, replacing the entry from its previous run, and returns its new ID.
    #[crate::boxed]
    pub async fn register(&self, node: &NodeRegistration) -> Result<u64, StorageError> {
        let id = self.reserve_id().await?;
        self.register_as(id, node).await?;
        Ok(id)
    }

    /// Reserves a node ID. IDs are never reused.
    #[crate::boxed]
    pub async fn reserve_id(&self) -> Result<u64, StorageError> {
        with_timeout(&self.db, async {
            let (mut tx, id) = self.begin().await?;
            let next = "UPDATE cluster SET next_node_id = next_node_id + 1 WHERE id = 1";
            tx.execute(next, args![]).await?;
            tx.commit().await?;
            Ok(id)
        })
        .await
    }

    /// Registers a node under a reserved ID, replacing the entry from its previous run.
    #[crate::boxed]
    pub async fn register_as(&self, id: u64, node: &NodeRegistration) -> Result<(), StorageError> {
        with_timeout(&self.db, self.try_register(id, node)).await
    }

    async fn try_register(&self, id: u64, node: &NodeRegistration) -> Result<(), StorageError> {
        const ADD: Sql = timed!("INSERT INTO cluster_node (id, server_key, name, addresses, version, protocol_min, \
                                 protocol_max, link_key, status, registered_at, heartbeat_at) \
                                 VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, " now " - ?, " now ")");
        const PREVIOUS: Sql =
            timed!("SELECT " now " - registered_at, id, link_key FROM cluster_node WHERE server_key = ?");
        let node_key = checked_key(
            StaticText("the size of the node key in bytes"),
            &node.node_key,
            MAX_KEY_BYTES,
        )?;
        let name = checked_key(
            StaticText("the size of the node name in bytes"),
            &node.name,
            MAX_NAME_BYTES,
        )?;
        let version = checked_key(
            StaticText("the size of the node version in bytes"),
            &node.version,
            MAX_KEY_BYTES,
        )?;
        let addresses = node.state.encode_addresses()?;

        let (mut tx, _) = self.begin().await?;
        let previous = tx.row(PREVIOUS, args![node_key]).await?;
        let age_millis = previous.as_ref().map_or(Ok(0), |row| row.int(0))?;
        // A process keeps its link key when it rejoins the cluster, and deregisters when it stops cleanly. An entry
        // with a different key was therefore left behind by a process that failed.
        if let Some(row) = previous
            && read_link_key(&row, 2)? != node.link_key
        {
            node_outages::begin(&mut tx, row.int(1)?, OutageCause::Failed).await?;
        }
        node_outages::end(&mut tx, node_key).await?;
        tx.execute("DELETE FROM cluster_node WHERE server_key = ?", args![node_key])
            .await?;

        let registered = tx.row("SELECT COUNT(*) FROM cluster_node", args![]).await?;
        if registered.map_or(Ok(0), |row| read_u64(&row, 0))? >= Self::MAX_MEMBERS as u64 {
            let what = StaticText("the registry, in nodes,");
            let limit = Self::MAX_MEMBERS;
            return Err(StorageError::TooLarge { what, limit });
        }
        let values = args![
            to_column(id),
            node_key,
            name,
            addresses.as_str(),
            version,
            i64::from(node.protocol_min),
            i64::from(node.protocol_max),
            node.link_key.as_slice(),
            node.state.node_status.to_column(),
            age_millis,
        ];
        tx.execute(ADD, values).await?;
        record_id(&mut tx, to_column(id), node_key).await?;
        self.commit(tx).await
    }

    /// Begins a registry transaction and returns the next free ID. Locks the cluster row to serialize changes.
    async fn begin(&self) -> Result<(Transaction, u64), StorageError> {
        const LOCK: Sql = Sql::for_update("SELECT next_node_id FROM cluster WHERE id = 1");
        let mut tx = self.db.begin().await?;
        let row = tx.row(LOCK, args![]).await?;
        let row = row.ok_or_else(|| StorageError::corrupt("the cluster row is missing"))?;
        let next = read_u64(&row, 0)?;
        Ok((tx, next))
    }

    /// Records a heartbeat with the node's state. Returns `false` if the node is no longer registered, because its
    /// entry was removed or replaced by a newer process.
    #[crate::boxed]
    pub async fn heartbeat(&self, id: u64, state: &HeartbeatState) -> Result<bool, StorageError> {
        const TOUCH_IF_UNCHANGED: Sql = timed!("UPDATE cluster_node SET heartbeat_at = " now
                                      " WHERE id = ? AND status = ? AND addresses = ?");
        const READ_HEARTBEAT: &str = "SELECT heartbeat_at FROM cluster_node WHERE id = ?";
        let node_status = state.node_status.to_column();
        let addresses = state.encode_addresses()?;
        let write = async {
            let values = args![to_column(id), node_status, addresses.as_str()];
            Ok(self.db.execute(TOUCH_IF_UNCHANGED, values).await? > 0
                || self.change_state(id, node_status, &addresses).await?)
        };
        let Some(primary) = self.db.primary() else {
            return with_timeout(&self.db, write).await;
        };
        let result = with_timeout(&self.db, async {
            // A node detects that a database failover lost commits by finding its last heartbeat missing. Check for a
            // failover first, because the new heartbeat would overwrite that evidence.
            primary.detect_promotion(&self.db).await?;
            let is_registered = write.await?;
            if let Some(row) = self.db.row(READ_HEARTBEAT, args![to_column(id)]).await? {
                primary.commit_marks.set_heartbeat(to_column(id), row.int(0)?);
            }
            Ok(is_registered)
        })
        .await;
        primary.set_write_error(result.as_ref().err());
        result
    }

    async fn change_state(&self, id: u64, node_status: i64, addresses: &str) -> Result<bool, StorageError> {
        const CHANGE: Sql = timed!("UPDATE cluster_node SET heartbeat_at = " now
                                   ", status = ?, addresses = ? WHERE id = ?");
        let (mut tx, _) = self.begin().await?;
        if tx.execute(CHANGE, args![node_status, addresses, to_column(id)]).await? == 0 {
            return Ok(false);
        }
        self.commit(tx).await?;
        Ok(true)
    }

    /// Sets or clears a node's slowdown report. Registering again also clears it.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn set_slowdown(&self, node_key: &str, slowdown: Option<Slowdown>) -> Result<(), StorageError> {
        const SET: &str = "UPDATE cluster_node SET slow_cause = ?, slow_since = ? WHERE server_key = ?";
        let (cause, since) = slowdown.map_or((0, Timestamp::UNIX_EPOCH), |slowdown| {
            (slowdown.cause.to_column(), slowdown.since)
        });
        with_timeout(&self.db, self.db.execute(SET, args![cause, since, node_key])).await?;
        Ok(())
    }

    /// Reads all registered nodes, sorted by ID.
    #[crate::boxed]
    pub async fn nodes(&self) -> Result<Vec<RegisteredNode>, StorageError> {
        const ALL: Sql = timed!("SELECT id, server_key, name, addresses, version, protocol_min, protocol_max, status, "
                                now " - registered_at, " now " - heartbeat_at, link_key, slow_cause, slow_since \
                                 FROM cluster_node ORDER BY id");
        let rows = with_timeout(&self.db, self.db.rows(ALL, args![])).await?;
        let nodes: Vec<RegisteredNode> = rows.iter().map(RegisteredNode::read).collect::<Result<_, _>>()?;
        super::names::cache_names(&nodes);
        Ok(nodes)
    }

    /// Looks up the key of the node that has this ID, or had it before a restart.
    #[crate::boxed]
    pub async fn find_node_key(&self, id: u64) -> Result<Option<String>, StorageError> {
        let find = "SELECT server_key FROM server_ids WHERE id = ?";
        let row = with_timeout(&self.db, self.db.row(find, args![to_column(id)])).await?;
        row.map(|row| row.text(0)).transpose()
    }

    /// Deregisters a node that is shutting down cleanly.
    #[crate::boxed]
    pub async fn leave(&self, id: u64) -> Result<(), StorageError> {
        self.remove(id, 0, OutageCause::Stopped).await.map(|_| ())
    }

    /// Deregisters a node that is permanently gone. Returns `false` if it sent a heartbeat within the last
    /// `heartbeat_age_millis`.
    ///
    /// A stale entry is harmful: during a database outage, the cluster keeps running only while it can account for
    /// every registered node.
    #[crate::boxed]
    pub async fn remove_node(&self, id: u64, heartbeat_age_millis: u32) -> Result<bool, StorageError> {
        self.remove(id, i64::from(heartbeat_age_millis), OutageCause::Failed)
            .await
    }

    async fn remove(&self, id: u64, heartbeat_age_millis: i64, cause: OutageCause) -> Result<bool, StorageError> {
        const REMOVE: Sql = timed!("DELETE FROM cluster_node WHERE id = ? AND heartbeat_at <= " now " - ?");
        with_timeout(&self.db, async {
            let (mut tx, _) = self.begin().await?;
            node_outages::begin(&mut tx, to_column(id), cause).await?;
            if tx.execute(REMOVE, args![to_column(id), heartbeat_age_millis]).await? == 0 {
                return Ok(false);
            }
            self.commit(tx).await?;
            Ok(true)
        })
        .await
    }
}

/// Records which node key an ID belongs to, and prunes the oldest IDs. Idempotent, because a node may register twice
/// under one ID.
async fn record_id(tx: &mut Transaction, id: i64, node_key: &str) -> Result<(), StorageError> {
    const DELETE: &str = "DELETE FROM server_ids WHERE id = ? OR id <= ?";
    const INSERT: &str = "INSERT INTO server_ids (id, server_key) VALUES (?, ?)";
    const SURPLUS: &str = "SELECT id FROM server_ids ORDER BY id DESC LIMIT 1 OFFSET ?";
    let surplus = tx.row(SURPLUS, args![RETAINED_IDS]).await?;
    let surplus = surplus.map_or(Ok(0), |row| row.int(0))?;
    tx.execute(DELETE, args![id, surplus]).await?;
    tx.execute(INSERT, args![id, node_key]).await?;
    Ok(())
}

impl HeartbeatState {
    /// Validates the socket addresses and joins them with newlines.
    fn encode_addresses(&self) -> Result<String, StorageError> {
        if self.addresses.len() > MAX_ADDRESSES {
            let what = StaticText("the node's list of socket addresses");
            let limit = MAX_ADDRESSES;
            return Err(StorageError::TooLarge { what, limit });
        }
        for address in &self.addresses {
            checked_key(
                StaticText("the size of a node's socket address in bytes"),
                address,
                MAX_ADDRESS_BYTES,
            )?;
        }
        Ok(self.addresses.join("\n"))
    }
}

impl NodeStatus {
    const KNOWN: [Self; 5] = [
        Self::Standalone,
        Self::Joining,
        Self::Member,
        Self::Fenced,
        Self::Draining,
    ];

    fn to_column(self) -> i64 {
        match self {
            Self::Standalone => 0,
            Self::Joining => 1,
            Self::Member => 2,
            Self::Fenced => 3,
            Self::Draining => 4,
            Self::Unknown => -1,
        }
    }

    fn from_column(column: i64) -> Self {
        let status = Self::KNOWN
            .into_iter()
            .find(|node_status| node_status.to_column() == column);
        status.unwrap_or(Self::Unknown)
    }
}

impl SlowdownCause {
    fn to_column(self) -> i64 {
        match self {
            Self::Cpu => 1,
            Self::Database => 2,
        }
    }

    fn from_column(column: i64) -> Option<Self> {
        let mut causes = [Self::Cpu, Self::Database].into_iter();
        causes.find(|cause| cause.to_column() == column)
    }
}

impl RegisteredNode {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let since = row.time(12)?;
        Ok(Self {
            id: read_u64(row, 0)?,
            node_key: row.text(1)?,
            name: row.text(2)?,
            version: row.text(4)?,
            protocol_min: read_protocol_version(row, 5)?,
            protocol_max: read_protocol_version(row, 6)?,
            link_key: read_link_key(row, 10)?,
            state: HeartbeatState {
                node_status: NodeStatus::from_column(row.int(7)?),
                addresses: row.text(3)?.lines().map(str::to_owned).collect(),
            },
            age_millis: row.int(8)?,
            heartbeat_age_millis: row.int(9)?,
            slowdown: SlowdownCause::from_column(row.int(11)?).map(|cause| Slowdown { cause, since }),
        })
    }
}

fn read_protocol_version(row: &Row, column: usize) -> Result<u32, StorageError> {
    u32::try_from(row.int(column)?).map_err(|_| StorageError::corrupt("a node's link protocol version is out of range"))
}

fn read_link_key(row: &Row, column: usize) -> Result<[u8; 32], StorageError> {
    <[u8; 32]>::try_from(row.bytes(column)?)
        .map_err(|_| StorageError::corrupt("a node's key hash is not 32 bytes long"))
}
