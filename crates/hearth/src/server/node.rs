//! This server as a node of the cluster. A server without clustering is a node, too, but stands alone.

use std::sync::Arc;

use ::cluster::Cluster;
use ops::History;
use tokio::sync::watch;
use transport::ConnectionLimiter;

use super::{store::Store, xmpp::Xmpp};
use crate::{
    cluster::{self, BoshForwarding, ClusterHost},
    config::Config,
    health_monitor::HealthMonitor,
    logs::Logs,
    node_metrics::NodeMetrics,
    waits::Waits,
};

/// Cluster membership and metrics of this node.
pub(super) struct Node {
    pub(super) cluster: Arc<Cluster>,
    pub(super) host: Arc<ClusterHost>,
    pub(super) settings: watch::Sender<::cluster::Settings>,
    pub(super) metrics: Arc<NodeMetrics>,
    pub(super) waits: Arc<Waits>,
    pub(super) history: History,
    pub(super) health: HealthMonitor,
}

impl Node {
    /// Starts the cluster. The router is standalone until this node has joined.
    pub(super) async fn start(
        config: &Config,
        store: &Store,
        xmpp: &Xmpp,
        limiter: &Arc<ConnectionLimiter>,
        logs: &Arc<Logs>,
    ) -> anyhow::Result<Self> {
        let (settings, current_settings) = watch::channel(store.settings.cluster.clone());
        let host = ClusterHost::new(&xmpp.router, current_settings.clone());
        let waits = Arc::<Waits>::default();
        let metrics = NodeMetrics::new(&xmpp.router, &host, limiter, &waits);
        let options = cluster::options(config, &store.data_dir)?;
        xmpp.router.set_server_key(&options.server_key);
        let history = History::new(store.storage.clone(), options.server_key.clone());
        let services = cluster::services(
            &host,
            &xmpp.router,
            &xmpp.caches,
            &metrics,
            logs,
            &xmpp.certificate_manager,
            &store.key,
        );
        xmpp.failed_logins.register(&services.tasks);
        let health = HealthMonitor::new(&config.node_name);
        cluster::warnings::register(&services.tasks, health.clone());
        let bosh = BoshForwarding::register(&services.tasks, &xmpp.bosh);
        let registry = store.storage.cluster().clone();
        let cluster = Arc::new(Cluster::start(options, current_settings, registry, services).await?);
        store.key.join(&cluster);
        bosh.join(&cluster);
        store.storage.log().set_node(cluster.status().node.0);
        cluster::set_standalone(&xmpp.router, cluster.fence()).await;
        Ok(Self {
            cluster,
            host,
            settings,
            metrics,
            waits,
            history,
            health,
        })
    }
}
