//! Runs a server as a cluster node, or as a standalone node when clustering is disabled.
//!
//! - `peers` carries the router's requests to the cluster, and `host` delivers cluster events to the router.
//! - `entry` encodes sessions for the session directory.
//! - `failed_logins` shares lockout counters between nodes.
//! - `outage_logins` and `lost_commits` handle database outages and failovers.
//! - `shutdown` defines the shutdown order.

mod entry;
mod failed_logins;
mod host;
mod lost_commits;
mod outage_logins;
mod peers;
mod shutdown;

use std::sync::Arc;

use antispam::Antispam;
use base::settings::CurrentProperties;
use c2s::TlsMode;
use cluster::{Cluster, ClusterServices, Options, Settings, StartError};
use push::Devices;
use router::{Resync, Router};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use transport::Listener;

use crate::{BackgroundTasks, Platform, Server};
pub use failed_logins::{ClearLoginFailures, FailedLogins};
pub use host::ClusterEventHandler;

/// A server with a running cluster engine.
///
/// The node accepts connections only once it is *active*, meaning not fenced. The fence (`cluster::Fence`) keeps a
/// node from serving clients while it is not entitled to, for example before it has joined its cluster.
pub struct Node {
    server: Server,
    /// The cluster engine.
    pub cluster: Arc<Cluster>,
    /// Tasks that run until [`Node::stop`].
    pub background: BackgroundTasks,
}

/// A node that peers cannot reach yet, so RPC handlers can be registered before any request arrives.
pub struct PendingNode {
    server: Server,
    settings: watch::Receiver<Settings>,
    /// Passes cluster events to the router.
    pub cluster_handler: Arc<ClusterEventHandler>,
    /// The cluster-wide lockout counters.
    pub failed_logins: FailedLogins,
    /// Handlers for RPCs from peers.
    pub rpc: base::rpc::Handlers,
}

impl PendingNode {
    /// Prepares a node that joins or leaves the cluster according to `properties`. Requires a tokio runtime.
    #[must_use]
    pub fn new(server: &Server, properties: &CurrentProperties) -> Self {
        let (sender, settings) = watch::channel(properties.read::<Settings>());
        properties.subscribe(move |values| {
            sender.send_if_modified(|settings| std::mem::replace(settings, values.read()) != *settings);
        });

        let rpc = server.router.services().rpc().child();
        let failed_logins = FailedLogins::share(&server.cache, &server.authenticator);
        failed_logins.register(&rpc);
        outage_logins::register(&rpc, server.router.storage().accounts());
        Self {
            server: server.clone(),
            cluster_handler: ClusterEventHandler::new(&server.router, &server.cache, settings.clone()),
            settings,
            failed_logins,
            rpc,
        }
    }

    /// Starts the cluster engine. The router is standalone until the node has joined.
    ///
    /// # Errors
    /// See [`Cluster::start`].
    pub async fn start(self, platform: &Platform, options: Options) -> Result<Node, StartError> {
        let server = self.server;
        let storage = server.router.storage();
        Devices::from_router(&server.router)
            .records
            .set_node_key(&options.node_key);

        let services = ClusterServices {
            handler: self.cluster_handler,
            caches: server.cache.clone(),
            rpc: self.rpc,
        };
        let runtime = platform.engine_runtime();
        let registry = storage.cluster().clone();
        let cluster = Arc::new(Cluster::start_on(runtime, options, self.settings, registry, services).await?);

        outage_logins::connect(&cluster, storage.accounts());
        storage.log().set_node(cluster.status().node.0);
        host::set_standalone(&server.router, cluster.fence()).await;
        Ok(Node {
            server,
            cluster,
            background: BackgroundTasks::default(),
        })
    }
}

impl Node {
    /// Accepts c2s connections once the node is active.
    pub fn serve_clients(&self, starttls: Vec<Listener>, direct_tls: Vec<Listener>) {
        for (tls_mode, listeners) in [(TlsMode::StartTls, starttls), (TlsMode::DirectTls, direct_tls)] {
            for listener in listeners {
                let clients = Arc::clone(self.server.clients());
                self.spawn_when_active(async move { clients.serve(listener, tls_mode).await });
            }
        }
    }

    /// Accepts s2s connections once the node is active.
    pub fn serve_remote_servers(&self, starttls: Vec<Listener>, direct_tls: Vec<Listener>) {
        for (is_direct_tls, listeners) in [(false, starttls), (true, direct_tls)] {
            for listener in listeners {
                let servers = Arc::clone(self.server.remote_servers());
                self.spawn_when_active(async move { servers.serve(listener, is_direct_tls).await });
            }
        }
    }

    /// Accepts external component connections once the node is active.
    pub fn serve_components(&self, listeners: Vec<Listener>) {
        for listener in listeners {
            let components = Arc::clone(self.server.components());
            self.spawn_when_active(async move { components.serve(listener).await });
        }
    }

    /// Runs `task` once the node is active, unless the node stops first. A running task is never cancelled, so it
    /// must exit on its own at shutdown.
    pub fn spawn_when_active(&self, task: impl Future<Output = ()> + Send + 'static) {
        let fence = Arc::clone(self.cluster.fence());
        self.background.spawn(|stop| async move {
            if stop.run_until_cancelled(fence.wait_until_active()).await.is_some() {
                task.await;
            }
        });
    }

    /// Starts the tasks that keep the router in sync with the database. Call it once, after registering all services.
    pub fn spawn_routing_tasks(&self) {
        let background = &self.background;
        let router = &self.server.router;
        background.spawn_until_stopped(Arc::clone(router).watch_shared_groups());
        background.spawn_until_stopped(Resync::watch_journal(router.context()));
        background.spawn_until_stopped(adopt_sessions(Arc::clone(router)));
        background.spawn_until_stopped(watch_blocklist(Arc::clone(router)));
        background.spawn(|stop| write_traces(Arc::clone(router), stop));
        if router.storage().kind().is_shared() {
            background.spawn_until_stopped(lost_commits::watch(Arc::clone(router)));
        }
    }
}

async fn adopt_sessions(router: Arc<Router>) {
    Devices::from_router(&router).hibernator.adopt_sessions(&router).await;
}

async fn watch_blocklist(router: Arc<Router>) {
    Antispam::from_router(&router).blocklist.watch_changes(&router).await;
}

async fn write_traces(router: Arc<Router>, stop: CancellationToken) {
    stop.run_until_cancelled(router.tracer().write_traces()).await;
    if let Err(error) = router.tracer().finish_tracing().await {
        tracing::warn!(target: "hearth", %error, "failed to flush delivery traces");
    }
}
