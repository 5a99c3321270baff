//! Reaction of a server when any server has found that a failover of the database has lost commits.

use std::sync::Arc;

use router::Router;

/// Logs each loss, and has the router compare its memory with the database. Returns when the storage is closed.
pub(super) async fn follow(router: Arc<Router>) {
    let (mut changes, mut known) = (router.storage().cluster().changes(), None);
    while let Some(versions) = changes.changed().await {
        if known
            .replace(versions.lost_commits)
            .is_some_and(|before| before != versions.lost_commits)
        {
            tracing::error!(
                target: "hearth",
                "the database has lost changes that it had confirmed, probably in a failover to a standby that was behind; \
                 messages, accounts and settings of that time may be missing"
            );
            base::metrics::DATABASE_COMMITS_LOST.increment();
            router.on_commits_lost().await;
        }
    }
}
