//! Cluster operations: state, enabling and disabling, draining and removing nodes.
//!
//! | to find | look in |
//! |---|---|
//! | cluster operations | here |
//! | the property that enables clustering, and its conditions | `switch` |
//! | interface to the running cluster | `live` |
//! | data for operators | `info`, `report`; all of it together, with updates: `snapshot` |
//! | names of servers, failed ones and slow ones | `names`, `failed`, `slow` |
//! | metrics of the last 24 hours | `history` |
//! | cache entries | `entries` |
//! | short summary for all pages, with updates | `summary` |

mod entries;
mod failed;
mod history;
mod info;
mod live;
mod names;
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

use storage::{NodeStatus, Server, Storage, StorageError};
use text::{Text, Translatable, text};
use tokio::time::Instant;

pub use entries::{EntriesFilter, EntriesPage, EntryInfo};
pub use failed::FailedServer;
pub use history::{HISTORY_RETENTION, History};
pub use info::{ClusterStatus, ClusterSummary, NodeInfo, NodeState, is_silent};
pub use live::{
    AfterDrain, CacheInfo, ClusterLive, ClusterMember, Drain, LocalClusterState, NoCluster, NodeReplies, NodeReply,
    RefusedServer,
};
pub use report::{LinkInfo, NodeMetrics, NodeReport, RECENT_MAX};
pub use slow::SlowServer;
pub use snapshot::ClusterSnapshot;
pub use storage::{SlowCause, Slowness};
pub use switch::CLUSTER_ENABLED;
pub(crate) use switch::is_cluster_wide;
pub use switch::unsupported_value;

use crate::{Actor, OpsError, Properties, ValueScope, audit::AuditAction};
use names::find_server;

/// Operations on the cluster.
#[derive(Clone)]
pub struct Clustering {
    storage: Storage,
    properties: Properties,
    live: Arc<dyn ClusterLive>,
    timeout: Duration,
    dead_after: Duration,
    snapshots: snapshot::SharedSender,
    summaries: summary::SharedSender,
    last_servers: Arc<Mutex<LastServers>>,
}

/// The servers as last read. Failed and slow ones stay in the summary while the database does not answer.
#[derive(Default)]
struct LastServers {
    servers: Vec<Server>,
    /// Time of the reading, in microseconds since 1970.
    read_at: i64,
    /// Node ID of this server at that time.
    node: Option<u64>,
}

/// Timeout for joining or leaving. A cluster forms within two seconds; replacing a failed node takes six.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a heartbeat after which a server may be removed from the list.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval for checking the state of this server.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for reading the servers for a summary.
const SUMMARY_TIMEOUT: Duration = Duration::from_millis(500);

impl Clustering {
    /// Operations on the cluster of the servers that share `storage`. `live` is this server's view of it.
    #[must_use]
    pub fn new(storage: Storage, properties: Properties, live: Arc<dyn ClusterLive>) -> Self {
        Self {
            storage,
            properties,
            live,
            timeout: SWITCH_TIMEOUT,
            dead_after: HEARTBEAT_TIMEOUT,
            snapshots: snapshot::SharedSender::default(),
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

    /// Returns the state of clustering and of this server. Works without the database.
    ///
    /// # Errors
    /// If the actor lacks permission.
    #[crate::boxed]
    pub async fn status(&self, actor: &Actor) -> Result<ClusterStatus, OpsError> {
        actor.require_server()?;
        let here = self.live.here();
        let servers = self.storage.cluster().servers().await;
        Ok(self.status_of(&here, servers.map(|servers| servers.len())).await)
    }

    async fn status_of(&self, here: &LocalClusterState, servers: Result<usize, StorageError>) -> ClusterStatus {
        let stored = match servers {
            Ok(servers) => self.is_enabled().await.map(|is_enabled| (is_enabled, servers)),
            Err(error) => Err(error.into()),
        };
        let reason = self.properties.refusal(CLUSTER_ENABLED, "true").map(|why| why.text());
        ClusterStatus {
            // Without its database, a server keeps the last known setting.
            enabled: stored
                .as_ref()
                .map_or(here.node_status != NodeStatus::Alone, |(enabled, _)| *enabled),
            state: here.is_running().then(|| here.node_status.into()),
            node: here.node,
            group: here.group.clone(),
            senior: here.senior,
            members: here.members.len(),
            servers: stored.as_ref().ok().map(|(_, servers)| *servers),
            database: self.storage.kind().name().to_owned(),
            can_enable: reason.is_none(),
            reason,
            problem: here.problem.clone().or_else(|| stored.err().map(|error| error.text())),
            refused: here.refused.clone(),
        }
    }

    /// Whether clustering is enabled.
    async fn is_enabled(&self) -> Result<bool, OpsError> {
        let held = self.properties.effective_values().await?;
        let is_enabled = held.get(CLUSTER_ENABLED).and_then(|held| held.value.as_bool());
        Ok(is_enabled.unwrap_or(false))
    }

    /// Lists all servers that share the database, longest running first.
    ///
    /// # Errors
    /// If the actor lacks permission, or the database fails.
    #[crate::boxed]
    pub async fn nodes(&self, actor: &Actor) -> Result<Vec<NodeInfo>, OpsError> {
        actor.require_server()?;
        let servers = self.storage.cluster().servers().await?;
        let here = self.live.here();
        let nodes = servers.iter().map(|server| NodeInfo::of(server, &here, &servers));
        Ok(nodes.collect())
    }

    /// Returns a short summary, without waiting long for the database. Needs no permission.
    #[crate::boxed]
    pub async fn summary(&self) -> ClusterSummary {
        let here = self.live.here();
        if !self.has_servers_to_report(&here) {
            return ClusterSummary::of(here, &[], 0);
        }
        let servers = tokio::time::timeout(SUMMARY_TIMEOUT, self.storage.cluster().servers()).await;
        self.summary_of(here, servers.ok().and_then(Result::ok))
    }

    /// Like [`Clustering::summary`], with the other servers as they were last read. Does not ask the database.
    #[must_use]
    pub fn last_summary(&self) -> ClusterSummary {
        let here = self.live.here();
        if !self.has_servers_to_report(&here) {
            return ClusterSummary::of(here, &[], 0);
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
            let read_at = self.storage.now_micros();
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

    /// Lists the clustered caches of another node by name.
    ///
    /// # Errors
    /// If the actor lacks permission, or that server does not answer.
    #[crate::boxed]
    pub async fn caches_of(&self, actor: &Actor, node: u64) -> Result<Vec<CacheInfo>, OpsError> {
        actor.require_server()?;
        let caches = self.live.caches_of(node).await;
        let mut caches = caches.map_err(|why| OpsError::NoAnswer { node, why })?;
        caches.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(caches)
    }

    /// Lists the clustered caches of this server by name.
    ///
    /// # Errors
    /// If the actor lacks permission, or no server runs here.
    pub fn caches(&self, actor: &Actor) -> Result<Vec<CacheInfo>, OpsError> {
        actor.require_server()?;
        if !self.live.here().is_running() {
            return Err(OpsError::NoServer);
        }
        let mut caches = self.live.caches();
        caches.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(caches)
    }

    /// Enables clustering for all servers that share the database, and waits until this one has joined.
    ///
    /// # Errors
    /// If clustering is not possible here, or this server has not joined before the timeout. In the second case
    /// clustering stays enabled.
    #[crate::boxed]
    pub async fn enable(&self, actor: &Actor) -> Result<ClusterStatus, OpsError> {
        self.switch(actor, true).await
    }

    /// Disables clustering for all servers that share the database, and waits until this one has left the cluster.
    ///
    /// # Errors
    /// If the setting cannot be changed, or this server has not left before the timeout. In the second case clustering
    /// stays disabled.
    #[crate::boxed]
    pub async fn disable(&self, actor: &Actor) -> Result<ClusterStatus, OpsError> {
        self.switch(actor, false).await
    }

    async fn switch(&self, actor: &Actor, is_on: bool) -> Result<ClusterStatus, OpsError> {
        let text = is_on.to_string();
        self.properties
            .set(actor, ValueScope::Cluster, CLUSTER_ENABLED, &text)
            .await?;
        self.wait_until_switched(is_on).await?;
        self.status(actor).await
    }

    /// Waits until this server has joined or left. Returns at once if no server runs.
    async fn wait_until_switched(&self, is_on: bool) -> Result<(), OpsError> {
        let wanted = if is_on { NodeStatus::Member } else { NodeStatus::Alone };
        let deadline = Instant::now() + self.timeout;
        loop {
            let here = self.live.here();
            if !here.is_running() || here.node_status == wanted {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(OpsError::ClusterTimeout {
                    is_on,
                    secs: self.timeout.as_secs(),
                    why: here
                        .problem
                        .unwrap_or_else(|| text!("it is {state}", state = NodeState::from(here.node_status))),
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Drains a server, given by node ID or name: it moves its sessions to other nodes and stops.
    ///
    /// # Errors
    /// If there is no such server, or it cannot be drained now.
    #[crate::boxed]
    pub async fn drain(&self, actor: &Actor, node: &str) -> Result<NodeInfo, OpsError> {
        let work = self.drain_now(actor, node, AfterDrain::Stop);
        let record = self.properties.record();
        record
            .record(actor, AuditAction::new("cluster.drain", node), work)
            .await
    }

    /// Restarts a server, given by node ID or name. Before, it moves its sessions to other nodes.
    ///
    /// # Errors
    /// Same as [`Clustering::drain`].
    #[crate::boxed]
    pub async fn restart(&self, actor: &Actor, node: &str) -> Result<NodeInfo, OpsError> {
        let work = self.drain_now(actor, node, AfterDrain::Restart);
        let record = self.properties.record();
        record
            .record(actor, AuditAction::new("cluster.restart", node), work)
            .await
    }

    async fn drain_now(&self, actor: &Actor, node: &str, then: AfterDrain) -> Result<NodeInfo, OpsError> {
        actor.require_owner()?;
        if !self.live.here().is_running() {
            return Err(OpsError::NoServer);
        }
        let servers = self.storage.cluster().servers().await?;
        let server = find_server(servers.clone(), node)?;
        let (id, name) = (server.id, server.name.clone());
        tracing::info!(%actor, node = id, name, ?then, "a server is to be drained");
        let drained = self.live.drain(id, then).await;
        drained.map_err(|why| OpsError::NotDrained { name, why })?;
        Ok(NodeInfo::of(&server, &self.live.here(), &servers))
    }

    /// Removes a failed server from the list, that is, its row from the database.
    ///
    /// # Errors
    /// If there is no such server, or it may still be running.
    #[crate::boxed]
    pub async fn remove(&self, actor: &Actor, node: &str) -> Result<(), OpsError> {
        let work = async {
            actor.require_owner()?;
            let server = find_server(self.storage.cluster().servers().await?, node)?;
            let still_running = |why: Text| OpsError::StillRunning {
                name: server.name.clone(),
                why,
            };
            let here = self.live.here();
            if here.node == Some(server.id) {
                return Err(still_running(text!("it is this server")));
            }
            if here.member(server.id).is_some() {
                return Err(still_running(text!("it is a member of the cluster")));
            }
            // Uses the database's clock, in the same statement as the removal.
            let millis = u32::try_from(self.dead_after.as_millis()).unwrap_or(u32::MAX);
            if self.storage.cluster().remove_server(server.id, millis).await? {
                Ok(())
            } else {
                Err(still_running(text!(
                    "it sent a heartbeat within the last {secs} seconds",
                    secs = self.dead_after.as_secs()
                )))
            }
        };
        let record = self.properties.record();
        record
            .record(actor, AuditAction::new("cluster.remove", node), work)
            .await
    }
}
