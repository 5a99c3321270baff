//! Connects the cluster to the router.
//!
//! | to find | look in |
//! |---|---|
//! | requests from the router to other nodes | `peers` |
//! | events from the cluster to the router | `host` |
//! | requests for BOSH sessions of other nodes | `bosh` |
//! | format of a session in the session directory | `entry` |
//! | cluster operations for administrators, on this and other nodes | `operations`, `requests`, `drain` |
//! | failed logins, shared by all nodes | `failed_logins` |
//! | logins while the database is away | `outage_logins` |
//! | start options of the cluster | `options` |

mod bosh;
mod drain;
mod entry;
mod failed_logins;
mod host;
mod operations;
mod options;
pub(crate) mod outage_logins;
mod peers;
mod requests;

pub(crate) use bosh::BoshForwarding;
pub(crate) use failed_logins::FailedLogins;
pub(crate) use host::{ClusterHost, set_standalone};
pub(crate) use operations::LocalCluster;
pub(crate) use options::options;
pub(crate) use requests::{register_backups, register_jobs};

use std::sync::Arc;

use cluster::{ClusterServices, ClusteredCache};
use router::Router;

use crate::node_metrics::NodeMetrics;
use certificates::CertificateManager;
use logs::Logs;
use sealing::KeyFile;

/// Services of this server for the cluster. Must be called within the tokio runtime.
pub(crate) fn services(
    host: &Arc<ClusterHost>,
    router: &Arc<Router>,
    caches: &ClusteredCache,
    node_metrics: &Arc<NodeMetrics>,
    logs: &Arc<Logs>,
    certificates: &CertificateManager,
    key: &KeyFile,
) -> ClusterServices {
    let handlers = router.services().rpc().child();
    drain::register(&handlers);
    requests::register(&handlers, router, caches, node_metrics, logs);
    requests::register_certificates(&handlers, certificates);
    key.register(&handlers);
    ClusterServices {
        handler: Arc::clone(host) as _,
        caches: caches.clone(),
        rpc: handlers,
    }
}
