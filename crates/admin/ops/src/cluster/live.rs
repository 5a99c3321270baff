//! The interface through which operations reach the running cluster.

use std::{net::IpAddr, pin::Pin};

use i18n::{Text, text};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use storage::{NodeStatus, Slowdown};
use utoipa::ToSchema;

use super::{EntriesFilter, EntriesPage, NodeReport};
use crate::{
    certificates::{CertificateAction, CertificateRejection, CertificateResponse},
    server::{JobInfo, LogFilter, LogLevelChange, LogPage},
    sessions::{
        Announcement, FailureFilter, InspectionRequest, InspectionState, NodeFailures, SessionFilter, SessionList,
    },
};

/// Access to the running cluster.
///
/// `Text` errors are sentence fragments, meant to be embedded in a message to the administrator.
pub trait ClusterControl: Send + Sync {
    /// Returns this node's current cluster state.
    fn local_state(&self) -> LocalClusterState;

    /// Returns this node's clustered caches, in arbitrary order.
    fn caches(&self) -> Vec<CacheInfo>;

    /// Fetches a peer's clustered caches.
    fn peer_caches(&self, node: u64) -> NodeReply<'_, Result<Vec<CacheInfo>, Text>>;

    /// Fetches a report from `node`, or from every node if `None`. Set `include_recent` to include the last few minutes of
    /// metrics.
    fn reports(&self, node: Option<u64>, include_recent: bool) -> NodeReplies<'_, NodeReport>;

    /// Fetches cache entries from a node. Returns `None` if it has no such cache.
    fn cache_entries(&self, node: u64, filter: EntriesFilter) -> NodeReply<'_, Result<Option<EntriesPage>, Text>>;

    /// Clears a cache on all nodes. Returns the number of entries removed.
    fn clear_cache(&self, cache: String) -> NodeReply<'_, Result<u64, Text>>;

    /// Clears an IP address's failed logins on all nodes, lifting its lockout.
    fn clear_failed_logins(&self, address: IpAddr) -> NodeReplies<'_, ()>;

    /// Sends an announcement to the sessions on `node`, or on every node if `None`. Returns each node's recipient
    /// count.
    fn announce(&self, node: Option<u64>, announcement: Announcement) -> NodeReplies<'_, u64>;

    /// Sends a request to inspect a session to all nodes. Only the node that has the session returns a result.
    fn inspect(&self, inspection: InspectionRequest) -> NodeReplies<'_, Option<InspectionState>>;

    /// Lists the sessions on `node`, or on every node if `None`.
    fn sessions(
        &self,
        node: Option<u64>,
        filter: SessionFilter,
    ) -> NodeReply<'_, Vec<(u64, Result<SessionList, Text>)>>;

    /// Lists the failed client connections on every node.
    fn connection_failures(&self, filter: FailureFilter) -> NodeReplies<'_, Vec<NodeFailures>>;

    /// Sends a certificate management request to a peer. The outer error means that the peer did not respond.
    fn certificate_action(
        &self,
        node: u64,
        params: CertificateAction,
    ) -> NodeReply<'_, Result<Result<CertificateResponse, CertificateRejection>, Text>>;

    /// Fetches a node's most recent log lines.
    fn log(&self, node: u64, filter: LogFilter) -> NodeReply<'_, Result<LogPage, Text>>;

    /// Temporarily changes a module's log level on a node.
    fn set_log_level(&self, node: u64, params: LogLevelChange) -> NodeReply<'_, Result<(), Text>>;

    /// Lists the scheduled jobs on every node. The default implementation returns no replies.
    fn jobs(&self) -> NodeReplies<'_, Vec<JobInfo>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Reads part of a backup from `node`, or from every node if `None`. Nodes that lack the file reply with `None`.
    ///
    /// The default implementation returns no replies.
    fn backup_part(&self, _node: Option<u64>, _part: BackupPart) -> NodeReplies<'_, Option<Vec<u8>>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Waits until this node's state or the cluster membership changes.
    fn changed(&self) -> NodeReply<'_, ()>;

    /// Starts draining a node, which hands its sessions over to its peers and then stops or restarts.
    ///
    /// Resolves as soon as draining has started.
    fn drain(&self, node: u64, after_drain: AfterDrain) -> NodeReply<'_, Result<(), Text>>;
}

/// A pending reply from one or more nodes, subject to a timeout.
pub type NodeReply<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Pending replies from several nodes, each paired with its node ID.
pub type NodeReplies<'a, T> = NodeReply<'a, Vec<(u64, Result<T, Text>)>>;

/// The action a node takes after handing over its sessions. It is sent between nodes, so only append variants and never
/// reorder them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AfterDrain {
    /// Shut down.
    Stop,
    /// Shut down and start again.
    Restart,
}

/// This node's cluster state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalClusterState {
    /// This node's membership status.
    pub node_status: NodeStatus,
    /// Node ID, assigned at each start. `None` if the server is not running.
    pub node: Option<u64>,
    /// Cluster ID, which is never reused.
    pub cluster_id: Option<String>,
    /// ID of the leader, which runs cluster-wide tasks.
    pub leader: Option<u64>,
    /// Explains why this node has not joined even though clustering is enabled.
    pub problem: Option<Text>,
    /// Cluster members, including this node. Empty if this node is not a member.
    pub members: Vec<ClusterMember>,
    /// Nodes whose join attempts this node rejected in the last hour.
    pub rejected: Vec<RejectedNode>,
    /// Set while this node is slow.
    pub slowness: Option<Slowdown>,
}

/// A node whose attempt to join was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Refused)]
pub struct RejectedNode {
    /// IP address that the node connected from.
    #[schema(value_type = String)]
    pub address: IpAddr,
    /// Time of its last attempt, to the minute.
    pub at: Timestamp,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterMember {
    /// Node ID, assigned at each start.
    pub node: u64,
    /// Number of client sessions.
    pub sessions: u64,
    /// When the node joined.
    pub joined_at: Option<Timestamp>,
    /// Whether the node is a Raft voter.
    pub is_voter: bool,
}

/// Statistics for one clustered cache table on one node.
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
    /// Total size of keys and values, in bytes.
    pub bytes: u64,
    /// Cache hits since the node started.
    pub hits: u64,
    /// Cache misses since the node started.
    pub misses: u64,
    /// Entries evicted to free space.
    pub evictions: u64,
    /// Maximum size in bytes. Null if unlimited.
    pub max_bytes: Option<u64>,
    /// Maximum number of entries. Null if unlimited.
    pub max_entries: Option<u64>,
    /// Description of how long entries live.
    #[schema(value_type = String)]
    pub lifetime: Text,
    /// Reason the cache cannot be cleared. Null if it can.
    #[serde(rename = "kept")]
    #[schema(value_type = Option<String>)]
    pub protected_reason: Option<Text>,
}

const NO_SERVER: Text = text!("no server is running on this data directory");

/// Stub implementation for processes that are not running the server.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoCluster;

impl ClusterControl for NoCluster {
    fn local_state(&self) -> LocalClusterState {
        LocalClusterState::standalone(None)
    }

    fn caches(&self) -> Vec<CacheInfo> {
        Vec::new()
    }

    fn peer_caches(&self, _node: u64) -> NodeReply<'_, Result<Vec<CacheInfo>, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn reports(&self, _node: Option<u64>, _include_recent: bool) -> NodeReplies<'_, NodeReport> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn cache_entries(&self, _node: u64, _filter: EntriesFilter) -> NodeReply<'_, Result<Option<EntriesPage>, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn clear_cache(&self, _cache: String) -> NodeReply<'_, Result<u64, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn clear_failed_logins(&self, _address: IpAddr) -> NodeReplies<'_, ()> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn announce(&self, _node: Option<u64>, _announcement: Announcement) -> NodeReplies<'_, u64> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn inspect(&self, _inspection: InspectionRequest) -> NodeReplies<'_, Option<InspectionState>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn sessions(
        &self,
        _node: Option<u64>,
        _filter: SessionFilter,
    ) -> NodeReply<'_, Vec<(u64, Result<SessionList, Text>)>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn connection_failures(&self, _filter: FailureFilter) -> NodeReplies<'_, Vec<NodeFailures>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn certificate_action(
        &self,
        _node: u64,
        _params: CertificateAction,
    ) -> NodeReply<'_, Result<Result<CertificateResponse, CertificateRejection>, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn log(&self, _node: u64, _filter: LogFilter) -> NodeReply<'_, Result<LogPage, Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn set_log_level(&self, _node: u64, _params: LogLevelChange) -> NodeReply<'_, Result<(), Text>> {
        Box::pin(std::future::ready(Err(NO_SERVER)))
    }

    fn changed(&self) -> NodeReply<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn drain(&self, _node: u64, _after_drain: AfterDrain) -> NodeReply<'_, Result<(), Text>> {
        let reason = text!("no server is running on this data directory; run this command where a server is running");
        Box::pin(std::future::ready(Err(reason)))
    }
}

impl LocalClusterState {
    /// Returns the state of a node with clustering disabled.
    #[must_use]
    pub fn standalone(node: Option<u64>) -> Self {
        Self {
            node_status: NodeStatus::Standalone,
            node,
            cluster_id: None,
            leader: None,
            problem: None,
            members: Vec::new(),
            rejected: Vec::new(),
            slowness: None,
        }
    }

    /// Returns whether the server is running in this process.
    pub(crate) fn is_running(&self) -> bool {
        self.node.is_some()
    }

    pub(crate) fn member(&self, node: u64) -> Option<&ClusterMember> {
        self.members.iter().find(|member| member.node == node)
    }
}

/// A request for a byte range of a backup. It is sent between nodes, so only append fields and never reorder them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPart {
    /// Name of the backup.
    pub name: String,
    /// Byte offset to start reading at.
    pub offset: u64,
    /// Maximum number of bytes to read. Use 0 to check whether the node has the file.
    pub bytes: u32,
}
