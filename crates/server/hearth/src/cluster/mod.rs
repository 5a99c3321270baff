//! Administrative and BOSH RPCs between nodes. The `assembly` crate connects the cluster to the router.

mod bosh;
mod drain;
mod operations;
mod options;
mod requests;

pub(crate) use bosh::BoshForwarding;
pub(crate) use operations::LocalCluster;
pub(crate) use options::options;
pub(crate) use requests::{register_backup_rpcs, register_connection_failure_rpcs, register_job_rpcs};

use std::sync::Arc;

use cluster::ClusteredCache;
use router::Router;

use crate::node_metrics::MetricsCollector;
use base::logging::Logs;
use certificates::CertificateManager;
use cluster::secrets::KeyFile;

/// Registers the handlers for administrative requests.
pub(crate) fn register_admin_rpcs(
    handlers: &base::rpc::Handlers,
    router: &Arc<Router>,
    caches: &ClusteredCache,
    node_metrics: &Arc<MetricsCollector>,
    logs: &Arc<Logs>,
    certificates: &CertificateManager,
    key: &KeyFile,
) {
    drain::register(handlers);
    requests::register(handlers, router, caches, node_metrics, logs);
    requests::register_certificate_rpcs(handlers, certificates);
    key.register(handlers);
}
