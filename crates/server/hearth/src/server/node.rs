//! Starts the cluster engine and registers the node's RPC handlers. A standalone node goes through the same steps.

use std::sync::Arc;

use assembly::{ClusterEventHandler, FailedLogins, PendingNode, Platform};
use base::logging::Logs;
use diagnostics::HealthMonitor;
use ops::cluster::HistoryRecorder;
use transport::ConnectionLimiter;

use super::{store::Store, xmpp::Xmpp};
use crate::{
    cluster::{self, BoshForwarding},
    config::Config,
    latency::LatencyMonitor,
    node_metrics::MetricsCollector,
};

/// The cluster node, together with its monitors and job runner.
pub(super) struct Node {
    pub(super) core: assembly::Node,
    pub(super) failed_logins: FailedLogins,
    pub(super) cluster_handler: Arc<ClusterEventHandler>,
    pub(super) metrics: Arc<MetricsCollector>,
    pub(super) latency: Arc<LatencyMonitor>,
    pub(super) history: HistoryRecorder,
    pub(super) health: HealthMonitor,
    pub(super) jobs: base::jobs::Runner,
}

impl Node {
    /// Starts the cluster engine. The router runs standalone until this node has joined.
    pub(super) async fn start(
        platform: &Platform,
        config: &Config,
        store: &Store,
        xmpp: &Xmpp,
        limiter: &Arc<ConnectionLimiter>,
        logs: &Arc<Logs>,
    ) -> anyhow::Result<Self> {
        let pending = PendingNode::new(&xmpp.server, &store.settings);
        let cluster_handler = Arc::clone(&pending.cluster_handler);
        let failed_logins = pending.failed_logins.clone();
        let latency = Arc::<LatencyMonitor>::default();
        let metrics = MetricsCollector::new(&xmpp.server.router, &cluster_handler, limiter, &latency);
        let options = cluster::options(config, &store.data_dir)?;
        let history = HistoryRecorder::new(store.storage.clone(), options.server_key.clone());

        cluster::register(
            &pending.rpc,
            &xmpp.server.router,
            &xmpp.server.cache,
            &metrics,
            logs,
            &xmpp.certificate_manager,
            &store.key,
        );
        let health = HealthMonitor::new(&config.node_name);
        diagnostics::members::register(&pending.rpc, health.clone());
        diagnostics::self_test::register(&pending.rpc, xmpp.certificate_manager.clone());
        let jobs = base::jobs::Runner::default();
        cluster::register_jobs(&pending.rpc, jobs.clone());
        cluster::register_backups(&pending.rpc, store.storage.clone());
        let bosh = BoshForwarding::register(&pending.rpc, &xmpp.bosh);

        let core = pending.start(platform, options).await?;
        store.key.set_cluster(&core.cluster);
        bosh.join(&core.cluster);
        Ok(Self {
            core,
            failed_logins,
            cluster_handler,
            metrics,
            latency,
            history,
            health,
            jobs,
        })
    }
}
