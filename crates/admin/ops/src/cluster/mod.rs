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
use storage::{NodeStatus, Server, Storage, StorageError};

pub use self::{
    caches::*, failed::*, history::*, info::*, live::*, names::*, nodes::*, outages::*, report::*, slow::*,
    snapshot::*, switch::*,
};
use crate::{OpsError, Table, properties::Properties};

pub(crate) fn declare(table: &mut impl Table) {
    table.add_with_command::<ShowCluster>();
    table.add::<SwitchCluster>();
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
    pub live: Arc<dyn ClusterLive>,
    timeout: Duration,
    dead_after: Duration,
    snapshots: SharedSender,
    summaries: summary::SharedSender,
    last_servers: Arc<Mutex<LastServers>>,
}

/// Cached node list, which keeps failed and slow nodes in the summary while the database is unavailable.
#[derive(Default)]
struct LastServers {
    servers: Vec<Server>,
    read_at: Timestamp,
    /// This node's ID when the list was read.
    node: Option<u64>,
}

/// Timeout for joining or leaving. A cluster forms within two seconds; replacing a failed node takes six.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(10);
/// A node may be removed once it has sent no heartbeat for this long.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for reading the node list when building a summary.
const SUMMARY_TIMEOUT: Duration = Duration::from_millis(500);

impl Clustering {
    /// Creates a view of the cluster formed by the nodes that share `storage`.
    #[must_use]
    pub fn new(storage: Storage, properties: Properties, live: Arc<dyn ClusterLive>) -> Self {
        Self {
            storage,
            properties,
            live,
            timeout: SWITCH_TIMEOUT,
            dead_after: HEARTBEAT_TIMEOUT,
            snapshots: SharedSender::default(),
            summaries: summary::SharedSender::default(),
            last_servers: Arc::default(),
        }
    }

    /// Overrides the timeout for enabling and disabling clustering.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Overrides how long a node must go without a heartbeat before it can be removed.
    #[must_use]
    pub fn with_dead_after(self, dead_after: Duration) -> Self {
        Self { dead_after, ..self }
    }

    /// Returns this node's ID, or `None` if the server is not running.
    #[must_use]
    pub fn node(&self) -> Option<u64> {
        self.live.here().node
    }

    /// Returns whether this node runs cluster-wide work, because it is either the leader or standalone.
    #[must_use]
    pub fn is_senior(&self) -> bool {
        let here = self.live.here();
        here.node_status == NodeStatus::Alone || here.node_status == NodeStatus::Member && here.senior == here.node
    }

    /// Returns `(ID, name, link name)` for every node that shares the database.
    ///
    /// If the database is unavailable, returns only this node and the current members.
    pub(crate) async fn named_servers(&self) -> Vec<(u64, String, String)> {
        let servers = tokio::time::timeout(SUMMARY_TIMEOUT, self.storage.cluster().servers()).await;
        let (servers, here) = (servers.ok().and_then(Result::ok).unwrap_or_default(), self.live.here());
        let named = servers
            .iter()
            .map(|server| (server.id, server.name.clone(), link_name(server, &servers)));
        let mut named: Vec<_> = named.collect();
        for node in here
            .node
            .into_iter()
            .chain(here.members.iter().map(|member| member.node))
        {
            if named.iter().all(|(known, ..)| *known != node) {
                named.push((node, storage::server_name(node), node.to_string()));
            }
        }
        named.sort_by(|one, other| (&one.1, one.0).cmp(&(&other.1, other.0)));
        named
    }

    /// Fails unless the server is running in this process.
    pub(crate) fn require_running(&self) -> Result<(), OpsError> {
        self.live.here().is_running().then_some(()).ok_or(OpsError::NoServer)
    }

    async fn status_of(&self, here: &LocalClusterState, servers: &Result<Vec<Server>, StorageError>) -> Cluster {
        let name_of = |node| {
            let server = servers.iter().flatten().find(|server| Some(server.id) == node);
            server.map(|server| server.name.clone())
        };
        let stored = match servers {
            Ok(servers) => self.is_enabled().await.map(|is_enabled| (is_enabled, servers.len())),
            Err(error) => Err(error.clone().into()),
        };
        let reason = self.properties.refusal(CLUSTER_ENABLED, "true").map(|why| why.text());
        Cluster {
            // If the database is unavailable, the node keeps its last known setting.
            enabled: stored
                .as_ref()
                .map_or(here.node_status != NodeStatus::Alone, |(enabled, _)| *enabled),
            state: here.is_running().then(|| here.node_status.into()),
            node: here.node,
            group: here.group.clone(),
            senior: here.senior,
            name: name_of(here.node),
            senior_name: name_of(here.senior),
            members: here.members.len(),
            servers: stored.as_ref().ok().map(|(_, servers)| *servers),
            database: self.storage.kind().name().to_owned(),
            can_enable: reason.is_none(),
            reason,
            problem: here.problem.clone().or_else(|| stored.err().map(|error| error.text())),
            pending: None,
            refused: here.refused.clone(),
        }
    }

    async fn is_enabled(&self) -> Result<bool, OpsError> {
        let held = self.properties.effective_values().await?;
        let is_enabled = held.get(CLUSTER_ENABLED).and_then(|held| held.value.as_bool());
        Ok(is_enabled.unwrap_or(false))
    }

    /// Returns a brief cluster status, using a short database timeout. Requires no permissions.
    #[crate::boxed]
    pub async fn summary(&self) -> ClusterSummary {
        let here = self.live.here();
        if !self.has_servers_to_report(&here) {
            return ClusterSummary::of(here, &[], Timestamp::UNIX_EPOCH);
        }
        let servers = tokio::time::timeout(SUMMARY_TIMEOUT, self.storage.cluster().servers()).await;
        self.summary_of(here, servers.ok().and_then(Result::ok))
    }

    /// Like [`Clustering::summary`], but uses the cached node list instead of querying the database.
    #[must_use]
    pub fn last_summary(&self) -> ClusterSummary {
        let here = self.live.here();
        if !self.has_servers_to_report(&here) {
            return ClusterSummary::of(here, &[], Timestamp::UNIX_EPOCH);
        }
        self.summary_of(here, None)
    }

    /// Returns whether the summary needs the node list. A node with a private database has no peers to report on.
    fn has_servers_to_report(&self, here: &LocalClusterState) -> bool {
        here.senior.is_some() || here.slowness.is_some() || self.storage.kind().is_shared()
    }

    /// Builds a summary from the given node list and caches the list. Falls back to the cached list on `None`.
    fn summary_of(&self, here: LocalClusterState, servers: Option<Vec<Server>>) -> ClusterSummary {
        let mut last = self.last_servers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(servers) = servers {
            let read_at = self.storage.now();
            *last = LastServers {
                servers,
                read_at,
                node: here.node,
            };
        }
        // This node gets a new ID when it rejoins, and its old row must not be mistaken for a peer.
        if let (Some(old), Some(new)) = (mem::replace(&mut last.node, here.node), here.node)
            && let Some(own) = last.servers.iter_mut().find(|server| server.id == old)
        {
            own.id = new;
        }
        ClusterSummary::of(here, &last.servers, last.read_at)
    }

    /// Waits until this node's state or the cluster membership changes.
    #[crate::boxed]
    pub async fn changed(&self) {
        self.live.changed().await;
    }
}
