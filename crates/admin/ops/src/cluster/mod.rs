//! The cluster: its state, its servers, and its caches.
//!
//! | to find | look in |
//! |---|---|
//! | what this server knows of the cluster | here |
//! | state of clustering; enabling and disabling it | `switch` |
//! | servers: list, drain, restart, remove | `nodes` |
//! | interface to the running cluster | `live` |
//! | data for operators | `info`, `report`; all of it together, with updates: `snapshot` |
//! | names of servers, failed ones and slow ones | `names`, `failed`, `slow` |
//! | metrics of the last 30 days | `history` |
//! | times in which a server was down | `outages` |
//! | caches and their entries | `caches` |
//! | short summary for all pages, with updates | `summary` |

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

/// This server's view of the cluster.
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

/// The servers as last read. Failed and slow ones stay in the summary while the database does not answer.
#[derive(Default)]
struct LastServers {
    servers: Vec<Server>,
    /// Time of the reading.
    read_at: Timestamp,
    /// Node ID of this server at that time.
    node: Option<u64>,
}
/// Timeout for joining or leaving. A cluster forms within two seconds; replacing a failed node takes six.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a heartbeat after which a server may be removed from the list.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for reading the servers for a summary.
const SUMMARY_TIMEOUT: Duration = Duration::from_millis(500);

impl Clustering {
    /// The cluster of the servers that share `storage`. `live` is this server's view of it.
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

    /// Replaces the timeout for enabling and disabling.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Replaces the time without a heartbeat after which a server may be removed.
    #[must_use]
    pub fn with_dead_after(self, dead_after: Duration) -> Self {
        Self { dead_after, ..self }
    }

    /// Node number of this server. `None` if no server runs.
    #[must_use]
    pub fn node(&self) -> Option<u64> {
        self.live.here().node
    }

    /// Whether this server does the work that one server does for all: it is the senior one, or in no cluster.
    #[must_use]
    pub fn is_senior(&self) -> bool {
        let here = self.live.here();
        here.node_status == NodeStatus::Alone || here.node_status == NodeStatus::Member && here.senior == here.node
    }

    /// This server, the members, and all others that share the database: node ID, name, and the name for links. Without the
    /// database, only the first two kinds.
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

    /// Checks that a server runs here.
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
            // Without its database, a server keeps the last known setting.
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

    /// Whether clustering is enabled.
    async fn is_enabled(&self) -> Result<bool, OpsError> {
        let held = self.properties.effective_values().await?;
        let is_enabled = held.get(CLUSTER_ENABLED).and_then(|held| held.value.as_bool());
        Ok(is_enabled.unwrap_or(false))
    }

    /// Returns a short summary, without waiting long for the database. Needs no permission.
    #[crate::boxed]
    pub async fn summary(&self) -> ClusterSummary {
        let here = self.live.here();
        if !self.has_servers_to_report(&here) {
            return ClusterSummary::of(here, &[], Timestamp::UNIX_EPOCH);
        }
        let servers = tokio::time::timeout(SUMMARY_TIMEOUT, self.storage.cluster().servers()).await;
        self.summary_of(here, servers.ok().and_then(Result::ok))
    }

    /// Like [`Clustering::summary`], with the other servers as they were last read. Does not ask the database.
    #[must_use]
    pub fn last_summary(&self) -> ClusterSummary {
        let here = self.live.here();
        if !self.has_servers_to_report(&here) {
            return ClusterSummary::of(here, &[], Timestamp::UNIX_EPOCH);
        }
        self.summary_of(here, None)
    }

    /// A server with a database of its own has no others to report.
    fn has_servers_to_report(&self, here: &LocalClusterState) -> bool {
        here.senior.is_some() || here.slowness.is_some() || self.storage.kind().is_shared()
    }

    /// Summary of these servers. Without a list, of those that were last read.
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
        // This server gets a new ID when it rejoins. Its old row must not look like another server.
        if let (Some(old), Some(new)) = (mem::replace(&mut last.node, here.node), here.node)
            && let Some(own) = last.servers.iter_mut().find(|server| server.id == old)
        {
            own.id = new;
        }
        ClusterSummary::of(here, &last.servers, last.read_at)
    }

    /// Completes when the state of this server or the list of members changes.
    #[crate::boxed]
    pub async fn changed(&self) {
        self.live.changed().await;
    }
}
