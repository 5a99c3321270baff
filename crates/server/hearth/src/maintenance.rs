//! Tasks that keep `/readyz` up to date.

use std::{sync::Arc, time::Duration};

use ::cluster::MemberStatus;
use base::metrics::Exporter;
use http_server::Readiness;
use storage::Storage;
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

/// Periodically probes the database for `/readyz` and runs the metrics exporter's upkeep.
pub(crate) async fn watch_database(
    storage: Storage,
    metrics: Exporter,
    readiness: Arc<Readiness>,
    stop: CancellationToken,
) {
    /// Short enough for load balancer health checks, without putting much load on the database.
    const PERIOD: Duration = Duration::from_secs(2);
    let mut ticks = tokio::time::interval(PERIOD);
    let mut was_unavailable = false;
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let diagnostics = storage.diagnostics();
        let mut lock = diagnostics.probe_log_lock().await;
        let problem = match timeout(PERIOD, storage.check()).await {
            Ok(result) => result.err().map(|error| error.to_string()),
            Err(_) => Some("not responding".to_owned()),
        };
        if problem.is_some() && lock.is_none() {
            // A lock taken just now may have filled the connection pool.
            lock = diagnostics.probe_log_lock().await;
        }
        let can_read = problem.is_none() || lock.is_some();
        let problem = lock
            .or_else(|| diagnostics.write_error())
            .map(|error| error.to_string())
            .or(problem);

        match (std::mem::replace(&mut was_unavailable, problem.is_some()), &problem) {
            (false, Some(reason)) => tracing::warn!(reason, "the database is unavailable"),
            (true, None) => tracing::info!("the database is available again"),
            _ => {}
        }
        match problem {
            None => readiness.set_ready("database"),
            // Report only a degraded state while users can still log in, either from the database or from the login
            // cache. All nodes share the database, so if they all reported "not ready", a load balancer would lock
            // every user out.
            Some(reason) if can_read || storage.accounts().is_serving_cached_logins().await => {
                readiness.set_degraded("database", reason);
            }
            Some(reason) => readiness.set_not_ready("database", reason),
        }
        metrics.upkeep();
    }
}

/// Keeps `/readyz` in sync with this node's cluster membership.
pub(crate) async fn watch_membership(
    mut cluster_status: watch::Receiver<::cluster::ClusterStatus>,
    readiness: Arc<Readiness>,
    stop: CancellationToken,
) {
    loop {
        let member_status = cluster_status.borrow_and_update().member_status;
        report_membership(&readiness, member_status);
        match stop.run_until_cancelled(cluster_status.changed()).await {
            Some(Ok(())) => {}
            _ => return,
        }
    }
}

/// Updates the `cluster` component of `/readyz`.
pub(crate) fn report_membership(readiness: &Readiness, status: MemberStatus) {
    match status {
        MemberStatus::Standalone | MemberStatus::Member => readiness.set_ready("cluster"),
        MemberStatus::Joining => readiness.set_not_ready("cluster", "this node has not joined yet"),
        MemberStatus::Fenced => readiness.set_not_ready("cluster", "this node is fenced"),
        MemberStatus::Leaving => readiness.set_not_ready("cluster", "this node is leaving"),
    }
}
