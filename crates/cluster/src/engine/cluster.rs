//! The cluster's handle for the rest of the server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::rpc::{Request, RpcError};
use jiff::Timestamp;
use parking_lot::Mutex;
use storage::{NewServer, NodeStatus, ServerState, StorageError};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{mpsc, oneshot, watch};

use super::driver::{Driver, Parts};
use super::fence::Fence;
use super::handler::ClusterServices;
use super::heartbeat::{Registered, keep_registered};
use super::input::{INBOX, Input};
use super::membership::Membership;
use crate::cache::ClusteredCache;
use crate::calls::{Endpoint, Targets};
use crate::events::{Event, Events, ListenerResult};
use crate::link::{IdentityError, LinkSettings, PROTOCOL, ProcessKey, RefusedServer, ServerKeys};
use crate::{NodeId, Settings};

/// Options for starting the cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// Unique key of this server, the same after every restart.
    pub server_key: String,
    /// Name for the console.
    pub name: String,
    /// Version of the server.
    pub version: String,
    /// Settings of the links, including the addresses to listen on.
    pub links: LinkSettings,
    /// Address under which other nodes reach this machine, if it listens on all addresses.
    pub local_address: std::net::IpAddr,
    /// Address that other nodes must use instead, as `host:port`, if the operator has set one.
    pub advertise: Option<String>,
    /// Secret that all servers of the cluster have. With it, the right to write to the database is not enough to join.
    pub secret: Option<String>,
}

/// Error when the cluster is started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The server registry cannot be written.
    #[error("this server could not be registered in the database: {0}")]
    Registry(#[from] StorageError),
    /// The key of this process cannot be created.
    #[error(transparent)]
    Key(#[from] IdentityError),
    /// The cluster's threads cannot be started.
    #[error("the cluster's threads could not be started: {0}")]
    Threads(#[from] std::io::Error),
}

/// Status of a server in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStatus {
    /// Clustering is switched off.
    Alone,
    /// The server looks for a cluster, or waits to be admitted.
    Joining,
    /// The server is a member.
    Member,
    /// The server was cut off and does nothing until it is a member again.
    Fenced,
    /// The server is leaving.
    Leaving,
}

/// A member, as seen by this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    /// Node id.
    pub node: NodeId,
    /// Time of joining.
    pub joined_at: Timestamp,
    /// `true` if it is a Raft voter.
    pub is_voter: bool,
}

/// Status of the cluster, as seen by this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus {
    /// Status of this node.
    pub member_status: MemberStatus,
    /// Id of this node.
    pub node: NodeId,
    /// Current group, as text.
    pub group: Option<String>,
    /// The leader ("senior member" in Openfire).
    pub senior: Option<NodeId>,
    /// All members, including this node.
    pub members: Vec<MemberInfo>,
    /// Reason why this server has not joined although clustering is on.
    pub problem: Option<String>,
    /// Addresses on which this node listens for other nodes.
    pub addresses: Vec<SocketAddr>,
    /// Servers that tried to join in the last hour, but are not in the database of this one.
    pub refused: Vec<RefusedServer>,
}

/// The cluster, seen from this server. Exists also while clustering is off.
pub struct Cluster {
    inbox: mpsc::Sender<Input>,
    fence: Arc<Fence>,
    status: watch::Receiver<ClusterStatus>,
    settings: watch::Receiver<Settings>,
    events: Arc<Events>,
    caches: ClusteredCache,
    endpoint: Endpoint,
    runtime: Mutex<Option<Runtime>>,
}

/// Threads of the cluster's runtime. Two, so that a busy Raft log does not delay heartbeats.
const THREADS: usize = 2;
/// Timeout for the threads to end.
const THREADS_TIMEOUT: Duration = Duration::from_secs(1);

impl Cluster {
    /// Registers this server, and joins or leaves the cluster as the settings say. The cluster runs on its own threads.
    ///
    /// # Errors
    /// If the registry cannot be written, or the threads cannot be started.
    #[crate::boxed]
    pub async fn start(
        options: Options,
        settings: watch::Receiver<Settings>,
        registry: storage::Cluster,
        services: ClusterServices,
    ) -> Result<Self, StartError> {
        Self::start_on(None, options, settings, registry, services).await
    }

    /// Like [`start`](Self::start), but uses `runtime` if there is one. [`end`](Self::end) leaves that runtime running.
    ///
    /// # Errors
    /// If the registry cannot be written, or the threads cannot be started.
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
            MemberStatus::Alone
        };
        let process_key = ProcessKey::generate()?;
        let server = NewServer {
            server_key: options.server_key.clone(),
            name: options.name.clone(),
            version: options.version.clone(),
            protocol_min: u32::from(PROTOCOL.lowest),
            protocol_max: u32::from(PROTOCOL.highest),
            link_key: process_key.hash(),
            state: ServerState {
                node_status: member_status.node_status(),
                addresses: Vec::new(),
            },
        };
        let number = registry.register(&server).await?;
        let registered_for = registered_for(&registry, number).await?;
        let (runtime, own_runtime) = match runtime {
            Some(runtime) => (runtime, None),
            None => {
                let own = dedicated_runtime()?;
                (own.handle().clone(), Some(own))
            }
        };
        let fence = Arc::new(Fence::new());
        if member_status == MemberStatus::Alone {
            fence.open();
        }
        services.caches.set_fence(&fence);
        let (inbox, inputs) = mpsc::channel(INBOX);
        let registered = watch::Sender::new(Registered {
            number,
            state: server.state.clone(),
        });
        let heartbeat = runtime.spawn(keep_registered(
            registry.clone(),
            server,
            registered.subscribe(),
            number,
        ));
        let events = Arc::new(Events::start());
        let caches = services.caches.clone();
        let endpoint = Endpoint::new(&services);
        let own_settings = settings.clone();
        let parts = Parts {
            options,
            settings,
            server_keys: Arc::new(ServerKeys::new(registry.clone(), process_key.hash())),
            process_key: Arc::new(process_key),
            registry,
            services,
            events: Arc::clone(&events),
            fence: Arc::clone(&fence),
            inbox: inbox.clone(),
            registered,
            heartbeat,
        };
        let (driver, status) = Driver::new(parts, NodeId(number), registered_for);
        runtime.spawn(driver.run(inputs));
        Ok(Self {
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

    /// Returns the fence, which tells whether this node may act.
    #[must_use]
    pub fn fence(&self) -> &Arc<Fence> {
        &self.fence
    }

    /// Returns the status of the cluster, as seen by this node.
    #[must_use]
    pub fn status(&self) -> ClusterStatus {
        self.status.borrow().clone()
    }

    /// Returns the status as a value that can be watched for changes.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<ClusterStatus> {
        self.status.clone()
    }

    /// Returns the membership, while this node is a member.
    #[must_use]
    pub fn membership(&self) -> Option<Arc<Membership>> {
        self.caches.membership().filter(|membership| !membership.is_over())
    }

    /// Calls a listener for every event from now on. First it gets events that describe the current state. Listeners
    /// are called one after another, in the order of their subscription. Each event reaches all listeners before the
    /// next one.
    pub fn subscribe<F>(&self, name: &'static str, listener: impl Fn(Event) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ListenerResult> + Send + 'static,
    {
        self.events.subscribe(name, listener);
    }

    /// Sends a request to nodes, also to this one if it is a target. Returns one result for each node. The timeout
    /// defaults to the one in the settings.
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
        let (membership, me) = (self.caches.membership(), self.status.borrow().node);
        self.endpoint.call(membership, me, targets, request, timeout).await
    }

    /// Leaves the cluster and the server registry, within `timeout`. The threads run until [`end`](Self::end).
    #[crate::boxed]
    pub async fn stop(&self, timeout: Duration) {
        let (done, is_done) = oneshot::channel();
        let stopping = async {
            if self.inbox.send(Input::Stop(done)).await.is_ok() {
                // If the driver has ended, it has stopped already.
                let _ = is_done.await;
            }
        };
        if tokio::time::timeout(timeout, stopping).await.is_err() {
            tracing::warn!(target: "cluster", "timeout while leaving the cluster");
        }
    }

    /// Ends the threads. Close the storage before: its connections that were opened by these threads fail without them.
    #[crate::boxed]
    pub async fn end(&self) {
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            // Waits for the runtime's threads, which needs a blocking thread. A thread that panicked has ended as well.
            let _ = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(THREADS_TIMEOUT)).await;
        }
    }
}

impl Drop for Cluster {
    /// A runtime must not be dropped inside another runtime.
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

async fn registered_for(registry: &storage::Cluster, number: u64) -> Result<Duration, StorageError> {
    let servers = registry.servers().await?;
    let mine = servers.iter().find(|server| server.id == number);
    let millis = mine.map_or(0, |server| server.known_millis);
    Ok(Duration::from_millis(u64::try_from(millis).unwrap_or(0)))
}

impl MemberStatus {
    pub(super) fn node_status(self) -> NodeStatus {
        match self {
            Self::Alone => NodeStatus::Alone,
            Self::Joining => NodeStatus::Joining,
            Self::Member => NodeStatus::Member,
            Self::Fenced => NodeStatus::Fenced,
            Self::Leaving => NodeStatus::Draining,
        }
    }
}
