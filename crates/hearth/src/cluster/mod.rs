//! Connects the cluster to the router.
//!
//! | to find | look in |
//! |---|---|
//! | requests from the router to other nodes | `peers`, `session_updates` |
//! | events from the cluster to the router | `host` |
//! | requests for BOSH sessions of other nodes | `bosh` |
//! | format of a session in the cluster's session table | `entry` |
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
mod session_updates;

pub(crate) use bosh::BoshForwarding;
pub(crate) use failed_logins::FailedLogins;
pub(crate) use host::{ClusterHost, set_standalone};
pub(crate) use operations::LocalCluster;
pub(crate) use options::options;
pub(crate) use requests::{register_backups, register_jobs};

use std::sync::Arc;

use cluster::{Caches, ClusterServices, state::CacheId};
use router::Router;

use crate::node_metrics::NodeMetrics;
use certificates::CertificateManager;
use logs::Logs;
use sealing::KeyFile;

// Cache IDs are never reused.

/// Sessions by full JID. Each entry belongs to the node of its session.
const SESSIONS: CacheId = CacheId(1);
/// Failed logins by address.
const FAILED_LOGINS: CacheId = CacheId(2);
/// Chat rooms by address. Each entry belongs to the node that runs the room.
pub(crate) const ROOMS: CacheId = CacheId(10);
/// Components by domain. Each entry belongs to the node that the component is connected to.
pub(crate) const COMPONENTS: CacheId = CacheId(11);
/// Pubsub services by domain. Each entry belongs to the node that makes the changes of the service.
const WRITERS: CacheId = CacheId(12);
/// The node that numbers events and sends webhooks.
pub(crate) const EVENTS: CacheId = CacheId(13);

/// Services of this server for the cluster. Must be called within the tokio runtime.
pub(crate) fn services(
    host: &Arc<ClusterHost>,
    router: &Arc<Router>,
    caches: &Caches,
    node_metrics: &Arc<NodeMetrics>,
    logs: &Arc<Logs>,
    certificates: &CertificateManager,
    key: &KeyFile,
) -> ClusterServices {
    let router_for_lookups = Arc::downgrade(router);
    caches.observe(SESSIONS, "sessions", host::SESSIONS_DESCRIPTION, move || {
        router_for_lookups
            .upgrade()
            .map_or((0, 0), |router| router.session_table().remote_lookups())
    });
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
