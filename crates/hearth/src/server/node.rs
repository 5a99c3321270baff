//! This server as a node of the cluster. A server without clustering is a node, too, but stands alone.

use std::sync::Arc;

use ::cluster::Cluster;
use assembly::ClusterHost;
use config::Config;
use diagnostics::HealthMonitor;
use logs::Logs;
use ops::cluster::History;
use push::Devices;
use tokio::sync::watch;
use transport::ConnectionLimiter;

use super::{store::Store, xmpp::Xmpp};
use crate::{
    cluster::{self, BoshForwarding},
    node_metrics::NodeMetrics,
    waits::Waits,
};

/// Cluster membership and metrics of this node.
pub(super) struct Node {
    pub(super) cluster: Arc<Cluster>,
    pub(super) host: Arc<ClusterHost>,
    pub(super) metrics: Arc<NodeMetrics>,
    pub(super) waits: Arc<Waits>,
    pub(super) history: History,
    pub(super) health: HealthMonitor,
    pub(super) jobs: jobs::Runner,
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
        let (sender, current_settings) = watch::channel(store.settings.read::<::cluster::Settings>());
        store.settings.apply(move |values| {
            sender.send_if_modified(|settings| std::mem::replace(settings, values.read()) != *settings);
        });
        let host = ClusterHost::new(&xmpp.router, &xmpp.caches, current_settings.clone());
        let waits = Arc::<Waits>::default();
        let metrics = NodeMetrics::new(&xmpp.router, &host, limiter, &waits);
        let options = cluster::options(config, &store.data_dir)?;
        Devices::of(&xmpp.router).records.set_server_key(&options.server_key);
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
        xmpp.failed_logins.register(&services.rpc);
        let health = HealthMonitor::new(&config.node_name);
        diagnostics::members::register(&services.rpc, health.clone());
        diagnostics::self_test::register(&services.rpc, xmpp.certificate_manager.clone());
        let jobs = jobs::Runner::default();
        cluster::register_jobs(&services.rpc, jobs.clone());
        cluster::register_backups(&services.rpc, store.storage.clone());
        let bosh = BoshForwarding::register(&services.rpc, &xmpp.bosh);
        assembly::outage_logins::register(&services.rpc, store.storage.accounts());
        let registry = store.storage.cluster().clone();
        let cluster = Arc::new(Cluster::start(options, current_settings, registry, services).await?);
        store.key.join(&cluster);
        bosh.join(&cluster);
        assembly::outage_logins::join(&cluster, store.storage.accounts());
        store.storage.log().set_node(cluster.status().node.0);
        assembly::set_standalone(&xmpp.router, cluster.fence()).await;
        Ok(Self {
            cluster,
            host,
            metrics,
            waits,
            history,
            health,
            jobs,
        })
    }
}
