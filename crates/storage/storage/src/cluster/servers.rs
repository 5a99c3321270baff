//! Registry of all servers that share this database, with or without clustering.

use i18n::StaticText;
use jiff::Timestamp;

use super::{Cluster, column, number, with_timeout};
use crate::db::{Row, Sql, Transaction, args, key, timed};
use crate::{OutageCause, StorageError, node_outages};

/// Data for the registration of a server process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewServer {
    /// Unique key of the server, stored in its data directory. It stays the same after a restart.
    pub server_key: String,
    /// The name shown to people.
    pub name: String,
    /// The program's version.
    pub version: String,
    /// The oldest supported version of the link protocol.
    pub protocol_min: u32,
    /// The newest supported version of the link protocol.
    pub protocol_max: u32,
    /// Hash of the process's public key. The cluster accepts only processes whose key is registered.
    pub link_key: [u8; 32],
    /// The initial state.
    pub state: ServerState,
}

/// State that can change while a server runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerState {
    /// The status in the cluster.
    pub node_status: NodeStatus,
    /// Addresses for other nodes, as `host:port`. Empty while the server does not listen.
    pub addresses: Vec<String>,
}

/// Status of a server in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeStatus {
    /// Clustering is off.
    Alone,
    /// The server searches for a cluster or waits to be admitted.
    Joining,
    /// The server is a member of the cluster.
    Member,
    /// The server lost contact with the cluster. It stays inactive until it is admitted again.
    Fenced,
    /// The server transfers its sessions to other nodes and then stops.
    Draining,
    /// A status that only a newer version knows.
    Unknown,
}

/// Cause and start time of a server's slowness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slowness {
    /// The cause.
    pub cause: SlowCause,
    /// Time when the server found that it is slow.
    pub since: Timestamp,
}

/// Resource that a slow server waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlowCause {
    /// The server or its machine has more work than processor time.
    Processor,
    /// The database answers slowly, or all connections to it are in use.
    Database,
}

/// A registered server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// Id of the running process. Every start of the server gets a new one.
    pub id: u64,
    /// Key of the server, which stays the same after a restart.
    pub server_key: String,
    /// The name shown to people.
    pub name: String,
    /// The program's version.
    pub version: String,
    /// The oldest supported version of the link protocol.
    pub protocol_min: u32,
    /// The newest supported version of the link protocol.
    pub protocol_max: u32,
    /// Hash of the process's public key.
    pub link_key: [u8; 32],
    /// The state from its last heartbeat.
    pub state: ServerState,
    /// Time since the server was first registered, restarts included. In milliseconds of the database's clock.
    pub known_millis: i64,
    /// Time since the last heartbeat, in milliseconds of the database's clock.
    pub silent_millis: i64,
    /// `None` if the server has not reported that it is slow.
    pub slowness: Option<Slowness>,
}

/// Maximum length of a server's key, and of its version.
const MAX_KEY_BYTES: usize = 255;
/// Maximum length of a server's name.
const MAX_NAME_BYTES: usize = 1_023;
/// Maximum number of addresses per server. A machine has only a few networks.
const MAX_ADDRESSES: usize = 16;
/// Maximum length of an address. A domain name has up to 253 bytes, a port 5.
const MAX_ADDRESS_BYTES: usize = 260;
/// Number of ids that are remembered, over all servers. Each start of a server uses one.
const REMEMBERED_IDS: i64 = 10_000;

impl Cluster {
    /// Registers a server process and returns its new id. Replaces the entry of the server's previous process.
    #[crate::boxed]
    pub async fn register(&self, server: &NewServer) -> Result<u64, StorageError> {
        let id = self.take_number().await?;
        self.register_as(id, server).await?;
        Ok(id)
    }

    /// Reserves an id for a server process. Ids are never reused.
    #[crate::boxed]
    pub async fn take_number(&self) -> Result<u64, StorageError> {
        with_timeout(&self.db, async {
            let (mut tx, id) = self.begin().await?;
            let next = "UPDATE cluster SET next_node_id = next_node_id + 1 WHERE id = 1";
            tx.execute(next, args![]).await?;
            tx.commit().await?;
            Ok(id)
        })
        .await
    }

    /// Registers a server process with a reserved id. Replaces the entry of the server's previous process.
    #[crate::boxed]
    pub async fn register_as(&self, id: u64, server: &NewServer) -> Result<(), StorageError> {
        with_timeout(&self.db, self.try_to_register(id, server)).await
    }

    async fn try_to_register(&self, id: u64, server: &NewServer) -> Result<(), StorageError> {
        const ADD: Sql = timed!("INSERT INTO cluster_node (id, server_key, name, addresses, version, protocol_min, \
                                 protocol_max, link_key, status, registered_at, heartbeat_at) \
                                 VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, " now " - ?, " now ")");
        const KNOWN: Sql =
            timed!("SELECT " now " - registered_at, id, link_key FROM cluster_node WHERE server_key = ?");
        let server_key = key(
            StaticText("the server's key, in bytes,"),
            &server.server_key,
            MAX_KEY_BYTES,
        )?;
        let name = key(StaticText("the server's name, in bytes,"), &server.name, MAX_NAME_BYTES)?;
        let version = key(
            StaticText("the server's version, in bytes,"),
            &server.version,
            MAX_KEY_BYTES,
        )?;
        let addresses = server.state.text()?;
        let (mut tx, _) = self.begin().await?;
        let before = tx.row(KNOWN, args![server_key]).await?;
        let known_millis = before.as_ref().map_or(Ok(0), |row| row.int(0))?;
        // A process that joins again keeps its link key.
        if let Some(row) = before
            && link_key(&row, 2)? != server.link_key
        {
            node_outages::begin(&mut tx, row.int(1)?, OutageCause::Failed).await?;
        }
        node_outages::end(&mut tx, server_key).await?;
        tx.execute("DELETE FROM cluster_node WHERE server_key = ?", args![server_key])
            .await?;
        let registered = tx.row("SELECT COUNT(*) FROM cluster_node", args![]).await?;
        if registered.map_or(Ok(0), |row| number(&row, 0))? >= Self::MAX_MEMBERS as u64 {
            let (what, limit) = (StaticText("the registry, in servers,"), Self::MAX_MEMBERS);
            return Err(StorageError::TooLarge { what, limit });
        }
        let values = args![
            column(id),
            server_key,
            name,
            addresses.as_str(),
            version,
            i64::from(server.protocol_min),
            i64::from(server.protocol_max),
            server.link_key.as_slice(),
            server.state.node_status.column(),
            known_millis,
        ];
        tx.execute(ADD, values).await?;
        remember_id(&mut tx, column(id), server_key).await?;
        self.commit(tx).await
    }

    /// Starts a change to the registry and returns the next free id. Locks the cluster's row, so that changes run one
    /// after another.
    async fn begin(&self) -> Result<(Transaction, u64), StorageError> {
        const LOCK: Sql = Sql::locking("SELECT next_node_id FROM cluster WHERE id = 1");
        let mut tx = self.db.begin().await?;
        let row = tx.row(LOCK, args![]).await?;
        let row = row.ok_or_else(|| StorageError::corrupt("the cluster's row is missing"))?;
        let next = number(&row, 0)?;
        Ok((tx, next))
    }

    /// Stores a heartbeat with the server's state. Returns `false` if the process is no longer registered, because a
    /// later one has replaced it or somebody has removed it.
    #[crate::boxed]
    pub async fn heartbeat(&self, id: u64, state: &ServerState) -> Result<bool, StorageError> {
        const UNCHANGED: Sql = timed!("UPDATE cluster_node SET heartbeat_at = " now
                                      " WHERE id = ? AND status = ? AND addresses = ?");
        const WRITTEN: &str = "SELECT heartbeat_at FROM cluster_node WHERE id = ?";
        let (node_status, addresses) = (state.node_status.column(), state.text()?);
        let writing = async {
            let values = args![column(id), node_status, addresses.as_str()];
            Ok(self.db.execute(UNCHANGED, values).await? > 0 || self.change_state(id, node_status, &addresses).await?)
        };
        let Some(primary) = self.db.primary() else {
            return with_timeout(&self.db, writing).await;
        };
        let result = with_timeout(&self.db, async {
            // The new heartbeat would hide that the last one was lost.
            primary.notice_promotion(&self.db).await?;
            let is_registered = writing.await?;
            if let Some(row) = self.db.row(WRITTEN, args![column(id)]).await? {
                primary.marks.set_heartbeat(column(id), row.int(0)?);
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
        if tx.execute(CHANGE, args![node_status, addresses, column(id)]).await? == 0 {
            return Ok(false);
        }
        self.commit(tx).await?;
        Ok(true)
    }

    /// Stores whether the server with this key is slow. A new registration of the server resets this.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn set_slowness(&self, server_key: &str, slowness: Option<Slowness>) -> Result<(), StorageError> {
        const SET: &str = "UPDATE cluster_node SET slow_cause = ?, slow_since = ? WHERE server_key = ?";
        let (cause, since) = slowness.map_or((0, Timestamp::UNIX_EPOCH), |slowness| {
            (slowness.cause.column(), slowness.since)
        });
        with_timeout(&self.db, self.db.execute(SET, args![cause, since, server_key])).await?;
        Ok(())
    }

    /// Reads all registered servers, the process with the lowest id first.
    #[crate::boxed]
    pub async fn servers(&self) -> Result<Vec<Server>, StorageError> {
        const ALL: Sql = timed!("SELECT id, server_key, name, addresses, version, protocol_min, protocol_max, status, "
                                now " - registered_at, " now " - heartbeat_at, link_key, slow_cause, slow_since \
                                 FROM cluster_node ORDER BY id");
        let rows = with_timeout(&self.db, self.db.rows(ALL, args![])).await?;
        let servers: Vec<Server> = rows.iter().map(Server::read).collect::<Result<_, _>>()?;
        super::names::remember(&servers);
        Ok(servers)
    }

    /// Reads the key of the server that has this id, or had it before a restart.
    #[crate::boxed]
    pub async fn server_key_of(&self, id: u64) -> Result<Option<String>, StorageError> {
        let find = "SELECT server_key FROM server_ids WHERE id = ?";
        let row = with_timeout(&self.db, self.db.row(find, args![column(id)])).await?;
        row.map(|row| row.text(0)).transpose()
    }

    /// Removes a server that shuts down normally.
    #[crate::boxed]
    pub async fn leave(&self, id: u64) -> Result<(), StorageError> {
        self.remove(id, 0, OutageCause::Stopped).await.map(|_| ())
    }

    /// Removes a server that will not come back. Returns `false` if it sent a heartbeat within the last
    /// `silent_millis`. While the database is unavailable, a cluster needs an answer from every registered server.
    #[crate::boxed]
    pub async fn remove_server(&self, id: u64, silent_millis: u32) -> Result<bool, StorageError> {
        self.remove(id, i64::from(silent_millis), OutageCause::Failed).await
    }

    async fn remove(&self, id: u64, silent_millis: i64, cause: OutageCause) -> Result<bool, StorageError> {
        const REMOVE: Sql = timed!("DELETE FROM cluster_node WHERE id = ? AND heartbeat_at <= " now " - ?");
        with_timeout(&self.db, async {
            let (mut tx, _) = self.begin().await?;
            node_outages::begin(&mut tx, column(id), cause).await?;
            if tx.execute(REMOVE, args![column(id), silent_millis]).await? == 0 {
                return Ok(false);
            }
            self.commit(tx).await?;
            Ok(true)
        })
        .await
    }
}

/// Stores an id with the key of its server, and deletes the oldest ids. A server may register twice with one id.
async fn remember_id(tx: &mut Transaction, id: i64, server_key: &str) -> Result<(), StorageError> {
    const FORGET: &str = "DELETE FROM server_ids WHERE id = ? OR id <= ?";
    const REMEMBER: &str = "INSERT INTO server_ids (id, server_key) VALUES (?, ?)";
    const SURPLUS: &str = "SELECT id FROM server_ids ORDER BY id DESC LIMIT 1 OFFSET ?";
    let surplus = tx.row(SURPLUS, args![REMEMBERED_IDS]).await?;
    let surplus = surplus.map_or(Ok(0), |row| row.int(0))?;
    tx.execute(FORGET, args![id, surplus]).await?;
    tx.execute(REMEMBER, args![id, server_key]).await?;
    Ok(())
}

impl ServerState {
    /// The addresses, one per line.
    fn text(&self) -> Result<String, StorageError> {
        if self.addresses.len() > MAX_ADDRESSES {
            let (what, limit) = (StaticText("the list of a server's addresses"), MAX_ADDRESSES);
            return Err(StorageError::TooLarge { what, limit });
        }
        for address in &self.addresses {
            key(StaticText("a server's address, in bytes,"), address, MAX_ADDRESS_BYTES)?;
        }
        Ok(self.addresses.join("\n"))
    }
}

impl NodeStatus {
    const KNOWN: [Self; 5] = [Self::Alone, Self::Joining, Self::Member, Self::Fenced, Self::Draining];

    fn column(self) -> i64 {
        match self {
            Self::Alone => 0,
            Self::Joining => 1,
            Self::Member => 2,
            Self::Fenced => 3,
            Self::Draining => 4,
            Self::Unknown => -1,
        }
    }

    fn read(column: i64) -> Self {
        let known = Self::KNOWN
            .into_iter()
            .find(|node_status| node_status.column() == column);
        known.unwrap_or(Self::Unknown)
    }
}

impl SlowCause {
    fn column(self) -> i64 {
        match self {
            Self::Processor => 1,
            Self::Database => 2,
        }
    }

    fn read(column: i64) -> Option<Self> {
        let mut known = [Self::Processor, Self::Database].into_iter();
        known.find(|cause| cause.column() == column)
    }
}

impl Server {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let since = row.time(12)?;
        Ok(Self {
            id: number(row, 0)?,
            server_key: row.text(1)?,
            name: row.text(2)?,
            version: row.text(4)?,
            protocol_min: protocol(row, 5)?,
            protocol_max: protocol(row, 6)?,
            link_key: link_key(row, 10)?,
            state: ServerState {
                node_status: NodeStatus::read(row.int(7)?),
                addresses: row.text(3)?.lines().map(str::to_owned).collect(),
            },
            known_millis: row.int(8)?,
            silent_millis: row.int(9)?,
            slowness: SlowCause::read(row.int(11)?).map(|cause| Slowness { cause, since }),
        })
    }
}

fn protocol(row: &Row, column: usize) -> Result<u32, StorageError> {
    u32::try_from(row.int(column)?)
        .map_err(|_| StorageError::corrupt("a server's link protocol version is out of range"))
}

fn link_key(row: &Row, column: usize) -> Result<[u8; 32], StorageError> {
    <[u8; 32]>::try_from(row.bytes(column)?)
        .map_err(|_| StorageError::corrupt("the hash of a server's key is not 32 bytes long"))
}
