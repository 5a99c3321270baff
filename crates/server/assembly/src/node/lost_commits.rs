//! Recovery after any node detects that a database failover lost committed transactions.

use std::sync::Arc;

use router::Router;

/// Logs each loss and makes the router reconcile its in-memory state with the database. Returns when storage is closed.
pub(super) async fn watch(router: Arc<Router>) {
    let mut changes = router.storage().cluster().changes();
    let mut last_seen = None;
    while let Some(versions) = changes.changed().await {
        if last_seen
            .replace(versions.lost_commits)
            .is_some_and(|before| before != versions.lost_commits)
        {
            tracing::error!(
                target: "hearth",
                "the database lost committed transactions, probably in a failover to a lagging standby; messages, \
                 accounts and settings from that period may be missing"
            );
            base::metrics::DATABASE_COMMITS_LOST.increment();
            router.on_commits_lost().await;
        }
    }
}
