//! The `Cluster` handle, through which the rest of the server starts, observes and stops clustering.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::rpc::{Request, RpcError};
use jiff::Timestamp;
use parking_lot::Mutex;
use storage::{HeartbeatState, NodeRegistration, NodeStatus, StorageError};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{mpsc, oneshot, watch};

use super::driver::{Driver, DriverParts};
use super::fence::Fence;
use super::handler::ClusterServices;
use super::heartbeat::{Registration, keep_registered};
use super::input::{INBOX_CAPACITY, Input};
use super::membership::Membership;
use super::registry_view::server_id;
use crate::cache::ClusteredCache;
use crate::calls::{Endpoint, Targets};
use crate::events::{Event, Events, ListenerResult};
use crate::link::{IdentityError, LinkSettings, PROTOCOL, ProcessKey, RejectedPeer, ServerKeys};
use crate::{NodeId, Settings};

/// Options for starting the cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// Uniquely identifies this installation across restarts.
    pub node_key: String,
    /// Node name shown in the admin console.
    pub name: String,
    /// Hearth version reported to peers.
    pub version: String,
    /// Link settings, including the listening addresses.
    pub links: LinkSettings,
    /// IP address to advertise when listening on the wildcard address.
    pub local_address: std::net::IpAddr,
    /// Overrides the advertised address, as `host:port`.
    pub advertise: Option<String>,
    /// Secret shared by all nodes. When set, write access to the database is not enough to join.
    pub secret: Option<String>,
}

/// Errors that prevent the cluster engine from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Writing to the server registry failed.
    #[error("failed to register this node in the database: {0}")]
    Registry(#[from] StorageError),
    /// Generating the process key failed.
    #[error(transparent)]
    Key(#[from] IdentityError),
    /// Starting the cluster runtime failed.
    #[error("failed to start cluster threads: {0}")]
    Threads(#[from] std::io::Error),
}

/// A node's membership state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStatus {
    /// Clustering is disabled.
    Standalone,
    /// The node is looking for a cluster or waiting to be admitted.
    Joining,
    /// The node is a member with a valid lease.
    Member,
    /// The node has been cut off and is inactive until it regains its membership.
    Fenced,
    /// The node is leaving gracefully.
    Leaving,
}

/// A member, as seen by this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    /// The member's node ID.
    pub node: NodeId,
    /// The member's [server ID](Cluster::server_id).
    pub server_id: u64,
    /// Time of admission, by the leader's clock.
    pub joined_at: Timestamp,
    /// Whether the member is a Raft voter rather than a learner.
    pub is_voter: bool,
}

/// Status of the cluster, as seen by this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    /// This node's membership state.
    pub member_status: MemberStatus,
    /// This node's current ID.
    pub node: NodeId,
    /// The current Raft group (epoch and ID), formatted for display.
    pub group: Option<String>,
    /// The Raft leader, if known. Openfire calls it the senior member.
    pub leader: Option<NodeId>,
    /// All members, including this node.
    pub members: Vec<MemberInfo>,
    /// The reason this node has not joined even though clustering is enabled.
    pub problem: Option<String>,
    /// Socket addresses on which this node listens for peers.
    pub addresses: Vec<SocketAddr>,
    /// Nodes that tried to connect within the last hour but are not registered in this node's database.
    pub rejected: Vec<RejectedPeer>,
}

/// Handle to this node's cluster engine, which runs even while clustering is disabled.
pub struct Cluster {
    server_id: u64,
    inbox: mpsc::Sender<Input>,
    fence: Arc<Fence>,
    status: watch::Receiver<ClusterStatus>,
    settings: watch::Receiver<Settings>,
    events: Arc<Events>,
    caches: ClusteredCache,
    endpoint: Endpoint,
    runtime: Mutex<Option<Runtime>>,
}

/// Number of worker threads in the cluster runtime. With two, a busy Raft log does not delay heartbeats.
const THREADS: usize = 2;
/// Maximum time to wait for the runtime to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

impl Cluster {
    /// Registers this node and starts the engine on a dedicated runtime. The engine joins and leaves the cluster
    /// according to `settings`.
    ///
    /// # Errors
    /// Fails if the node cannot be registered or the runtime cannot be started.
    #[crate::boxed]
    pub async fn start(
        options: Options,
        settings: watch::Receiver<Settings>,
        registry: storage::Cluster,
        services: ClusterServices,
    ) -> Result<Self, StartError> {
        Self::start_on(None, options, settings, registry, services).await
    }

    /// Like [`start`](Self::start), but runs on `runtime` if one is given. The caller remains responsible for shutting
    /// that runtime down.
    ///
    /// # Errors
    /// Fails if the node cannot be registered or the runtime cannot be started.
    #[crate::boxed]
    pub async fn start_on(
        runtime: Option<Handle>,
        options: Options,
        settings: watch::Receiver<Settings>,
        registry: storage::Cluster,
        services: ClusterServices,
    ) -> Result<Self, StartError> {
        let member_status = if settings.borrow().is_enabled {
            MemberStatus::Joining
        } else {
            MemberStatus::Standalone
        };
        let process_key = ProcessKey::generate()?;
        let server = NodeRegistration {
            node_key: options.node_key.clone(),
            name: options.name.clone(),
            version: options.version.clone(),
            protocol_min: u32::from(PROTOCOL.lowest),
            protocol_max: u32::from(PROTOCOL.highest),
            link_key: process_key.hash(),
            state: HeartbeatState {
                node_status: member_status.node_status(),
                addresses: Vec::new(),
            },
        };
        let node_id = registry.register(&server).await?;
        let registration_age = read_registration_age(&registry, node_id).await?;

        let (runtime, own_runtime) = match runtime {
            Some(runtime) => (runtime, None),
            None => {
                let own = dedicated_runtime()?;
                (own.handle().clone(), Some(own))
            }
        };
        let fence = Arc::new(Fence::new());
        if member_status == MemberStatus::Standalone {
            fence.open();
        }
        services.caches.set_fence(&fence);

        let (inbox, inputs) = mpsc::channel(INBOX_CAPACITY);
        let registration = watch::Sender::new(Registration {
            node_id,
            state: server.state.clone(),
        });
        let heartbeat = runtime.spawn(keep_registered(
            registry.clone(),
            server,
            registration.subscribe(),
            node_id,
        ));

        let events = Arc::new(Events::start());
        let caches = services.caches.clone();
        let endpoint = Endpoint::new(&services);
        let server_id = server_id(&options.node_key).0;
        let own_settings = settings.clone();
        let parts = DriverParts {
            options,
            settings,
            server_keys: Arc::new(ServerKeys::new(registry.clone(), process_key.hash())),
            process_key: Arc::new(process_key),
            registry,
            services,
            events: Arc::clone(&events),
            fence: Arc::clone(&fence),
            inbox: inbox.clone(),
            registration,
            heartbeat,
        };
        let (driver, status) = Driver::new(parts, NodeId(node_id), registration_age);
        runtime.spawn(driver.run(inputs));
        Ok(Self {
            server_id,
            inbox,
            fence,
            status,
            settings: own_settings,
            events,
            caches,
            endpoint,
            runtime: Mutex::new(own_runtime),
        })
    }

    /// Returns this installation's ID. Unlike the node ID, it survives rejoins and restarts.
    #[must_use]
    pub fn server_id(&self) -> u64 {
        self.server_id
    }

    /// Returns the fence, which is open while this node may serve clients and modify shared state.
    #[must_use]
    pub fn fence(&self) -> &Arc<Fence> {
        &self.fence
    }

    /// Returns the status of the cluster, as seen by this node.
    #[must_use]
    pub fn status(&self) -> ClusterStatus {
        self.status.borrow().clone()
    }

    /// Subscribes to status changes.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<ClusterStatus> {
        self.status.clone()
    }

    /// Returns the current membership, or `None` if this node is not a member.
    #[must_use]
    pub fn membership(&self) -> Option<Arc<Membership>> {
        self.caches.membership().filter(|membership| !membership.has_ended())
    }

    /// Registers an event listener, which first receives events describing the current state.
    ///
    /// Listeners are called sequentially in subscription order, and each event reaches all of them before the next is
    /// dispatched.
    pub fn subscribe<F>(&self, name: &'static str, listener: impl Fn(Event) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ListenerResult> + Send + 'static,
    {
        self.events.subscribe(name, listener);
    }

    /// Sends a request to `targets`, which may include this node, and returns one result per node. Uses the configured
    /// timeout if `timeout` is `None`.
    pub async fn call<T: Request>(
        &self,
        targets: Targets,
        request: &T,
        timeout: Option<Duration>,
    ) -> Vec<(NodeId, Result<T::Response, RpcError>)> {
        let timeout = timeout.unwrap_or_else(|| {
            let secs = self.settings.borrow().task_timeout_secs;
            Duration::from_secs(u64::from(secs))
        });
        let membership = self.caches.membership();
        let me = self.status.borrow().node;
        self.endpoint.call(membership, me, targets, request, timeout).await
    }

    /// Leaves the cluster and deregisters this node, waiting at most `timeout`. The runtime keeps running until it is
    /// shut down separately.
    #[crate::boxed]
    pub async fn stop(&self, timeout: Duration) {
        let (done, is_done) = oneshot::channel();
        let stopping = async {
            if self.inbox.send(Input::Stop(done)).await.is_ok() {
                // An error means that the driver has already stopped.
                let _ = is_done.await;
            }
        };
        if tokio::time::timeout(timeout, stopping).await.is_err() {
            tracing::warn!(target: "cluster", "timed out leaving the cluster");
        }
    }

    /// Shuts down the dedicated runtime. Close storage first, because database connections opened on this runtime fail
    /// once it is gone.
    #[crate::boxed]
    pub async fn shutdown(&self) {
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            // Joining the worker threads blocks. A panic can be ignored, since it ends the thread as well.
            let _ = base::blocking::spawn(move || runtime.shutdown_timeout(SHUTDOWN_TIMEOUT)).await;
        }
    }
}

impl Drop for Cluster {
    /// Shuts down in the background, because dropping a runtime from within another one panics.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.lock().take() {
            runtime.shutdown_background();
        }
    }
}

fn dedicated_runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(THREADS)
        .thread_name("cluster")
        .enable_all()
        .build()
}

/// Returns how long ago the installation with this node ID first registered in the database.
async fn read_registration_age(registry: &storage::Cluster, node_id: u64) -> Result<Duration, StorageError> {
    let servers = registry.nodes().await?;
    let mine = servers.iter().find(|server| server.id == node_id);
    let millis = mine.map_or(0, |server| server.age_millis);
    Ok(Duration::from_millis(u64::try_from(millis).unwrap_or(0)))
}

impl MemberStatus {
    pub(super) fn node_status(self) -> NodeStatus {
        match self {
            Self::Standalone => NodeStatus::Standalone,
            Self::Joining => NodeStatus::Joining,
            Self::Member => NodeStatus::Member,
            Self::Fenced => NodeStatus::Fenced,
            Self::Leaving => NodeStatus::Draining,
        }
    }
}
