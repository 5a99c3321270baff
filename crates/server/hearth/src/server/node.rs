//! Starts the cluster engine and registers the node's RPC handlers. A standalone node goes through the same steps.

use std::sync::Arc;

use assembly::{ClusterEventHandler, FailedLogins, PendingNode, Platform};
use base::logging::Logs;
use diagnostics::HealthMonitor;
use ops::cluster::HistoryRecorder;
use transport::ConnectionLimiter;

use super::{store::Persistence, xmpp::XmppStack};
use crate::{
    cluster::{self, BoshForwarding},
    config::Config,
    latency::LatencyMonitor,
    node_metrics::MetricsCollector,
};

/// The cluster node, together with its monitors and job runner.
pub(super) struct Node {
    /// Owns the cluster engine and the background tasks, and accepts XMPP connections.
    pub(super) core: assembly::Node,
    pub(super) failed_logins: FailedLogins,
    pub(super) cluster_handler: Arc<ClusterEventHandler>,
    pub(super) metrics: Arc<MetricsCollector>,
    pub(super) latency: Arc<LatencyMonitor>,
    /// Records this node's metrics in the database.
    pub(super) metrics_history: HistoryRecorder,
    pub(super) health: HealthMonitor,
    pub(super) job_runner: base::jobs::Runner,
}

impl Node {
    /// Starts the cluster engine. The router runs standalone until this node has joined.
    pub(super) async fn start(
        platform: &Platform,
        config: &Config,
        persistence: &Persistence,
        xmpp: &XmppStack,
        limiter: &Arc<ConnectionLimiter>,
        logs: &Arc<Logs>,
    ) -> anyhow::Result<Self> {
        let pending_node = PendingNode::new(&xmpp.server, &persistence.settings);
        let cluster_handler = Arc::clone(&pending_node.cluster_handler);
        let failed_logins = pending_node.failed_logins.clone();
        let latency = Arc::<LatencyMonitor>::default();
        let metrics = MetricsCollector::new(&xmpp.server.router, &cluster_handler, limiter, &latency);
        let options = cluster::options(config, &persistence.data_dir)?;
        let metrics_history = HistoryRecorder::new(persistence.storage.clone(), options.node_key.clone());

        cluster::register_admin_rpcs(
            &pending_node.rpc,
            &xmpp.server.router,
            &xmpp.server.cache,
            &metrics,
            logs,
            &xmpp.certificate_manager,
            &persistence.key_file,
        );
        let health = HealthMonitor::new(&config.node_name);
        diagnostics::members::register(&pending_node.rpc, health.clone());
        diagnostics::self_test::register(&pending_node.rpc, xmpp.certificate_manager.clone());
        let job_runner = base::jobs::Runner::default();
        cluster::register_job_rpcs(&pending_node.rpc, job_runner.clone());
        cluster::register_backup_rpcs(&pending_node.rpc, persistence.storage.clone());
        cluster::register_connection_failure_rpcs(&pending_node.rpc, xmpp.server.authenticator.clone());
        let bosh_forwarding = BoshForwarding::register(&pending_node.rpc, &xmpp.bosh);

        let core = pending_node.start(platform, options).await?;
        persistence.key_file.set_cluster(&core.cluster);
        bosh_forwarding.set_cluster(&core.cluster);
        Ok(Self {
            core,
            failed_logins,
            cluster_handler,
            metrics,
            latency,
            metrics_history,
            health,
            job_runner,
        })
    }
}
