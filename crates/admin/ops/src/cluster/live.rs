//! Interface to the cluster of the running server.

use std::{net::IpAddr, pin::Pin};

use i18n::{Text, text};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use storage::{NodeStatus, Slowness};
use utoipa::ToSchema;

use super::{EntriesFilter, EntriesPage, NodeReport};
use crate::{
    certificates::{CertificateAction, CertificateAnswer, CertificateRefusal},
    server::{JobInfo, LogFilter, LogLevelChange, LogPage},
    sessions::{Announcement, Inspected, Inspection, SessionFilter, SessionList},
};

/// Cluster functions that operations use. Without a running server there is no cluster.
pub trait ClusterLive: Send + Sync {
    /// Present state of this server.
    fn here(&self) -> LocalClusterState;

    /// Clustered caches of this server, in no order.
    fn caches(&self) -> Vec<CacheInfo>;

    /// Clustered caches of another node. The error is a clause for the operator.
    fn caches_of(&self, node: u64) -> NodeReply<'_, Result<Vec<CacheInfo>, Text>>;

    /// Reports of all nodes including this one, or of the node with this ID. `is_recent` adds the metrics of the last
    /// minutes.
    fn reports(&self, node: Option<u64>, is_recent: bool) -> NodeReplies<'_, NodeReport>;

    /// Cache entries of a node; none if it has no such cache. The error is a clause for the operator.
    fn entries(&self, node: u64, filter: EntriesFilter) -> NodeReply<'_, Result<Option<EntriesPage>, Text>>;

    /// Clears a cache on all nodes. Returns the number of removed entries. The error is a clause for the operator.
    fn clear(&self, cache: String) -> NodeReply<'_, Result<u64, Text>>;

    /// Forgets the failed logins from an IP address on all nodes, so that it can log in again.
    fn forget_failed_logins(&self, address: IpAddr) -> NodeReplies<'_, ()>;

    /// Sends an announcement to the sessions of all nodes, or of the node with this ID. Returns the number of sessions
    /// for each.
    fn announce(&self, node: Option<u64>, what: Announcement) -> NodeReplies<'_, u64>;

    /// Sends an inspection request to all nodes. Only the node with the session returns a result.
    fn inspect(&self, inspection: Inspection) -> NodeReplies<'_, Option<Inspected>>;

    /// Lists sessions of all nodes including this one, or of the node with this ID.
    fn sessions(
        &self,
        node: Option<u64>,
        filter: SessionFilter,
    ) -> NodeReply<'_, Vec<(u64, Result<SessionList, Text>)>>;

    /// Sends a certificate request to another node. The outer error is a clause for the operator: why the node does not
    /// answer.
    fn certify(
        &self,
        node: u64,
        params: CertificateAction,
    ) -> NodeReply<'_, Result<Result<CertificateAnswer, CertificateRefusal>, Text>>;

    /// Latest log lines of a node. The error is a clause for the operator.
    fn log(&self, node: u64, filter: LogFilter) -> NodeReply<'_, Result<LogPage, Text>>;

    /// Changes the log level of a module on a node for a limited time. The error is a clause for the operator.
    fn switch_level(&self, node: u64, params: LogLevelChange) -> NodeReply<'_, Result<(), Text>>;

    /// The jobs of all nodes including this one. By default, there are none.
    fn jobs(&self) -> NodeReplies<'_, Vec<JobInfo>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Reads a part of a backup at all nodes, or at the node with this ID; none at those that do not have its file. By
    /// default, there are no nodes.
    fn backup_part(&self, _node: Option<u64>, _part: BackupPart) -> NodeReplies<'_, Option<Vec<u8>>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Completes when the state of this server or the list of members changes.
    fn changed(&self) -> NodeReply<'_, ()>;

    /// Starts draining a node: it moves its sessions to other nodes, then stops or restarts. Completes once draining
    /// has started. The error is a clause for the operator.
    fn drain(&self, node: u64, then: AfterDrain) -> NodeReply<'_, Result<(), Text>>;
}

/// Future for the answer of other nodes. It has a timeout.
pub type NodeReply<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Answers of several nodes by node ID. Each error is a clause for the operator.
pub type NodeReplies<'a, T> = NodeReply<'a, Vec<(u64, Result<T, Text>)>>;

/// Action of a node after it has handed over its sessions. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AfterDrain {
    /// It stops.
    Stop,
    /// It starts again.
    Restart,
}

/// Cluster state of this server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalClusterState {
    /// Role of this server in the cluster.
    pub node_status: NodeStatus,
    /// Node ID, new at each start; none if no server runs.
    pub node: Option<u64>,
    /// ID of the cluster; never used again for another one.
    pub group: Option<String>,
    /// Senior node: the one that runs the tasks which only one node may run.
    pub senior: Option<u64>,
    /// Reason why this server is not in the cluster although clustering is enabled.
    pub problem: Option<Text>,
    /// Cluster members including this server; empty if it is not a member.
    pub members: Vec<ClusterMember>,
    /// Servers that this one has refused in the last hour.
    pub refused: Vec<RefusedServer>,
    /// None if this server is not slow.
    pub slowness: Option<Slowness>,
}

/// A server that this one has refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Refused)]
pub struct RefusedServer {
    /// IP address from which it connected.
    #[schema(value_type = String)]
    pub address: IpAddr,
    /// Time of its last attempt, to the minute.
    pub at: Timestamp,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterMember {
    /// Node ID; new at each start.
    pub node: u64,
    /// Number of client sessions.
    pub sessions: u64,
    /// Time of joining.
    pub joined_at: Option<Timestamp>,
    /// Whether the node votes.
    pub is_voter: bool,
}

/// A table of the clustered cache on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Cache)]
pub struct CacheInfo {
    /// Name of the table.
    pub name: String,
    /// Kind of table: session directory, ownership claims or shared entries.
    #[schema(value_type = String)]
    pub kind: Text,
    /// Number of entries.
    pub entries: u64,
    /// Size of all entries in bytes, keys included.
    pub bytes: u64,
    /// Lookups since the start of this server that found an entry.
    pub hits: u64,
    /// Lookups that found none.
    pub misses: u64,
    /// Entries removed to free space.
    pub evictions: u64,
    /// Upper limit for the size in bytes; none: no limit.
    pub max_bytes: Option<u64>,
    /// Upper limit for the number of entries; none: no limit.
    pub max_entries: Option<u64>,
    /// Lifetime of an entry.
    #[schema(value_type = String)]
    pub lifetime: Text,
    /// Reason why the cache must not be cleared, as a clause; none if it may be.
    #[schema(value_type = Option<String>)]
    pub kept: Option<Text>,
}

/// Error for requests to a cluster that does not exist.
const NO_SERVER: Text = text!("no server runs on this data directory");

/// Implementation for processes without a running server.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoCluster;

impl ClusterLive for NoCluster {
    fn here(&self) -> LocalClusterState {
        LocalClusterState::alone(None)
    }

    fn caches(&self) -> Vec<CacheInfo> {
        Vec::new()
    }

    fn caches_of(&self, _node: u64) -> NodeReply<'_, Result<Vec<CacheInfo>, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn reports(&self, _node: Option<u64>, _is_recent: bool) -> NodeReplies<'_, NodeReport> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn entries(&self, _node: u64, _filter: EntriesFilter) -> NodeReply<'_, Result<Option<EntriesPage>, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn clear(&self, _cache: String) -> NodeReply<'_, Result<u64, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn forget_failed_logins(&self, _address: IpAddr) -> NodeReplies<'_, ()> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn announce(&self, _node: Option<u64>, _what: Announcement) -> NodeReplies<'_, u64> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn inspect(&self, _inspection: Inspection) -> NodeReplies<'_, Option<Inspected>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn sessions(
        &self,
        _node: Option<u64>,
        _filter: SessionFilter,
    ) -> NodeReply<'_, Vec<(u64, Result<SessionList, Text>)>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn certify(
        &self,
        _node: u64,
        _params: CertificateAction,
    ) -> NodeReply<'_, Result<Result<CertificateAnswer, CertificateRefusal>, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn log(&self, _node: u64, _filter: LogFilter) -> NodeReply<'_, Result<LogPage, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn switch_level(&self, _node: u64, _params: LogLevelChange) -> NodeReply<'_, Result<(), Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn changed(&self) -> NodeReply<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn drain(&self, _node: u64, _then: AfterDrain) -> NodeReply<'_, Result<(), Text>> {
        let why = text!("no server is running on this data directory; run this command where a server is running");
        Box::pin(std::future::ready(Err(why)))
    }
}

impl LocalClusterState {
    /// State of a server for which clustering is disabled.
    #[must_use]
    pub fn alone(node: Option<u64>) -> Self {
        Self {
            node_status: NodeStatus::Alone,
            node,
            group: None,
            senior: None,
            problem: None,
            members: Vec::new(),
            refused: Vec::new(),
            slowness: None,
        }
    }

    /// Whether a server runs here.
    pub(crate) fn is_running(&self) -> bool {
        self.node.is_some()
    }

    pub(crate) fn member(&self, node: u64) -> Option<&ClusterMember> {
        self.members.iter().find(|member| member.node == node)
    }
}

/// Request for bytes of a backup. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPart {
    /// Name of the backup.
    pub name: String,
    /// Position of the first byte.
    pub offset: u64,
    /// Maximum number of bytes. With 0, the request only asks whether the server has the file.
    pub bytes: u32,
}
