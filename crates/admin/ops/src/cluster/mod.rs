//! Cluster administration: status, nodes and caches.
//!
//! - `switch`: showing, enabling and disabling clustering
//! - `nodes`: listing, draining, restarting and removing nodes
//! - `live`: the interface to the running cluster
//! - `info`, `report`: status data for administrators, which `snapshot` combines and keeps up to date
//! - `summary`: the brief live status shown on every console page
//! - `history`, `outages`: node metrics and downtime over the last 30 days

mod caches;
mod failed;
mod history;
mod info;
mod live;
mod names;
mod nodes;
mod outages;
mod report;
mod slow;
mod snapshot;
mod summary;
mod switch;

use std::{
    mem,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use i18n::Translatable;
use jiff::Timestamp;
use storage::{NodeStatus, RegisteredNode, Storage, StorageError};

pub use self::{
    caches::*, failed::*, history::*, info::*, live::*, names::*, nodes::*, outages::*, report::*, slow::*,
    snapshot::*, switch::*,
};
use crate::{OperationTable, OpsError, properties::Properties};

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ShowCluster>();
    table.add::<SetClustering>();
    table.add::<ListNodes>();
    table.add::<ShowNode>();
    table.add::<ShowNodeHistory>();
    table.add_with_command::<DrainNode>();
    table.add_with_command::<RestartNode>();
    table.add_with_command::<RemoveNode>();
    table.add_with_command::<ListOutages>();
    table.add::<ListCaches>();
    table.add::<ListCacheEntries>();
    table.add::<ClearCache>();
}

/// This node's view of the cluster.
#[derive(Clone)]
pub struct Clustering {
    storage: Storage,
    properties: Properties,
    /// The running cluster.
    pub live: Arc<dyn ClusterControl>,
    /// How long to wait for this node to join or leave after clustering is enabled or disabled.
    transition_timeout: Duration,
    /// How long a node must go without a heartbeat before it can be removed.
    dead_after: Duration,
    snapshots: SharedSender,
    summaries: summary::SharedSender,
    cached_nodes: Arc<Mutex<CachedNodes>>,
}

/// The node list as last read from the database. It lets the summary keep showing failed and slow nodes while the
/// database is unavailable.
#[derive(Default)]
struct CachedNodes {
    nodes: Vec<RegisteredNode>,
    read_at: Timestamp,
    /// This node's ID when the list was read.
    node: Option<u64>,
}

/// Timeout for joining or leaving the cluster. Forming a cluster takes up to two seconds, or six if a failed node has
/// to be replaced.
const TRANSITION_TIMEOUT: Duration = Duration::from_secs(10);
/// A node may be removed once it has sent no heartbeat for this long.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for reading the node list when building a summary.
const SUMMARY_TIMEOUT: Duration = Duration::from_millis(500);

impl Clustering {
    /// Creates a view of the cluster formed by the nodes that share `storage`.
    #[must_use]
    pub fn new(storage: Storage, properties: Properties, live: Arc<dyn ClusterControl>) -> Self {
        Self {
            storage,
            properties,
            live,
            transition_timeout: TRANSITION_TIMEOUT,
            dead_after: HEARTBEAT_TIMEOUT,
            snapshots: SharedSender::default(),
            summaries: summary::SharedSender::default(),
            cached_nodes: Arc::default(),
        }
    }

    /// Overrides the timeout for enabling and disabling clustering.
    #[must_use]
    pub fn with_timeout(self, transition_timeout: Duration) -> Self {
        Self {
            transition_timeout,
            ..self
        }
    }

    /// Overrides how long a node must go without a heartbeat before it can be removed.
    #[must_use]
    pub fn with_dead_after(self, dead_after: Duration) -> Self {
        Self { dead_after, ..self }
    }

    /// Returns this node's ID, or `None` if the server is not running.
    #[must_use]
    pub fn node(&self) -> Option<u64> {
        self.live.local_state().node
    }

    /// Returns whether this node runs cluster-wide work, because it is either the leader or standalone.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        let local = self.live.local_state();
        local.node_status == NodeStatus::Standalone
            || local.node_status == NodeStatus::Member && local.leader == local.node
    }

    /// Returns the ID, name and URL identifier (see `Node::link_name`) of every node that shares the database.
    ///
    /// If the database is unavailable, returns only this node and the current members.
    pub(crate) async fn named_nodes(&self) -> Vec<(u64, String, String)> {
        let nodes = tokio::time::timeout(SUMMARY_TIMEOUT, self.storage.cluster().nodes()).await;
        let nodes = nodes.ok().and_then(Result::ok).unwrap_or_default();
        let local = self.live.local_state();
        let named = nodes
            .iter()
            .map(|node_row| (node_row.id, node_row.name.clone(), link_name(node_row, &nodes)));
        let mut named: Vec<_> = named.collect();
        for node in local
            .node
            .into_iter()
            .chain(local.members.iter().map(|member| member.node))
        {
            if named.iter().all(|(id, ..)| *id != node) {
                named.push((node, storage::node_name(node), node.to_string()));
            }
        }
        named.sort_by(|one, other| (&one.1, one.0).cmp(&(&other.1, other.0)));
        named
    }

    /// Fails unless the server is running in this process.
    pub(crate) fn require_running(&self) -> Result<(), OpsError> {
        self.live
            .local_state()
            .is_running()
            .then_some(())
            .ok_or(OpsError::NotRunning)
    }

    async fn build_status(
        &self,
        local: &LocalClusterState,
        nodes: &Result<Vec<RegisteredNode>, StorageError>,
    ) -> Cluster {
        let node_name = |node| {
            let node_row = nodes.iter().flatten().find(|node_row| Some(node_row.id) == node);
            node_row.map(|node_row| node_row.name.clone())
        };
        let stored = match nodes {
            Ok(nodes) => self.is_enabled().await.map(|is_enabled| (is_enabled, nodes.len())),
            Err(error) => Err(error.clone().into()),
        };
        let reason = self
            .properties
            .validation_error(CLUSTER_ENABLED, "true")
            .map(|cause| cause.text());
        let vulnerable_until = match nodes {
            Ok(nodes) if local.members.len() > 1 && stored.is_ok() => self.vulnerable_until(nodes).await,
            _ => None,
        };
        Cluster {
            // If the database is unavailable, the node keeps its last known setting.
            enabled: stored
                .as_ref()
                .map_or(local.node_status != NodeStatus::Standalone, |(enabled, _)| *enabled),
            state: local.is_running().then(|| local.node_status.into()),
            node: local.node,
            cluster_id: local.cluster_id.clone(),
            leader: local.leader,
            name: node_name(local.node),
            leader_name: node_name(local.leader),
            members: local.members.len(),
            node_count: stored.as_ref().ok().map(|(_, nodes)| *nodes),
            database: self.storage.kind().name().to_owned(),
            can_enable: reason.is_none(),
            reason,
            problem: local.problem.clone().or_else(|| stored.err().map(|error| error.text())),
            vulnerable_until,
            pending: None,
            rejected_nodes: local.rejected.clone(),
        }
    }

    /// Returns when the newest node will be allowed to take over from unreachable peers (rule 3 in the `cluster` crate's
    /// README), or `None` if it already is.
    async fn vulnerable_until(&self, nodes: &[RegisteredNode]) -> Option<Timestamp> {
        let now = self.storage.now();
        let properties = self.properties.effective_values().await.ok()?;
        let grace_secs = properties.get("cluster.database_outage_grace_secs")?.value.as_int()?;
        let remaining_millis = grace_secs * 1_100 - nodes.iter().map(|node| node.age_millis).min()?;
        if remaining_millis <= 0 {
            return None;
        }

        // Round up to the minute, so that query latency does not change the result.
        let minute = (now.as_millisecond() + remaining_millis) / 60_000 + 1;
        Timestamp::from_second(minute * 60).ok()
    }

    async fn is_enabled(&self) -> Result<bool, OpsError> {
        let property = self.properties.effective_values().await?;
        let is_enabled = property
            .get(CLUSTER_ENABLED)
            .and_then(|property| property.value.as_bool());
        Ok(is_enabled.unwrap_or(false))
    }

    /// Returns a brief cluster status, using a short database timeout. Requires no permissions.
    #[crate::boxed]
    pub async fn summary(&self) -> ClusterSummary {
        let local = self.live.local_state();
        if !self.has_nodes_to_report(&local) {
            return ClusterSummary::new(local, &[], Timestamp::UNIX_EPOCH);
        }
        let nodes = tokio::time::timeout(SUMMARY_TIMEOUT, self.storage.cluster().nodes()).await;
        self.build_summary(local, nodes.ok().and_then(Result::ok))
    }

    /// Like [`Clustering::summary`], but uses the cached node list instead of querying the database.
    #[must_use]
    pub fn cached_summary(&self) -> ClusterSummary {
        let local = self.live.local_state();
        if !self.has_nodes_to_report(&local) {
            return ClusterSummary::new(local, &[], Timestamp::UNIX_EPOCH);
        }
        self.build_summary(local, None)
    }

    /// Returns whether the summary needs the node list. A node with a private database has no peers to report on.
    fn has_nodes_to_report(&self, local: &LocalClusterState) -> bool {
        local.leader.is_some() || local.slowness.is_some() || self.storage.kind().is_shared()
    }

    /// Builds a summary from the given node list and caches the list. Falls back to the cached list on `None`.
    fn build_summary(&self, local: LocalClusterState, nodes: Option<Vec<RegisteredNode>>) -> ClusterSummary {
        let mut cache = self.cached_nodes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(nodes) = nodes {
            let read_at = self.storage.now();
            *cache = CachedNodes {
                nodes,
                read_at,
                node: local.node,
            };
        }
        // This node gets a new ID when it rejoins, and its old row must not be mistaken for a peer.
        if let (Some(old), Some(new)) = (mem::replace(&mut cache.node, local.node), local.node)
            && let Some(own) = cache.nodes.iter_mut().find(|node_row| node_row.id == old)
        {
            own.id = new;
        }
        ClusterSummary::new(local, &cache.nodes, cache.read_at)
    }

    /// Waits until this node's state or the cluster membership changes.
    #[crate::boxed]
    pub async fn changed(&self) {
        self.live.changed().await;
    }
}
