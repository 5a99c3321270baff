//! The work for the block list that one server does for all. In a cluster the senior node does it.

use std::{sync::Arc, time::Duration};

use ops::Clustering;
use router::{Removed, Router};
use tokio::time::{sleep, timeout};

use crate::maintenance::is_responsible;

/// Longest time until a shared list that is due is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Shortest time between two removals. Each one reads all undelivered messages.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(60);

/// Fetches the shared lists when they are due. A list that an administrator adds is due at once.
pub(crate) async fn fetch_shared_lists(router: Arc<Router>, clustering: Clustering, node: String) {
    let mut changes = router.storage().cluster().changes();
    while timeout(CHECK_INTERVAL, changes.changed()).await != Ok(None) {
        if is_responsible(&clustering, &node).await
            && let Err(error) = features::fetch_shared_blocklists(&router.context()).await
        {
            tracing::warn!(%error, "could not store a shared block list; retrying in 30 s");
        }
    }
}

/// Removes what blocked senders have left, after each change of the list. This finds the senders of shared lists, and
/// finishes the removals of administrators that were interrupted.
pub(crate) async fn remove_waiting(router: Arc<Router>, clustering: Clustering, node: String) {
    let mut is_due = false;
    loop {
        // The removal comes one interval after the change. Until then, that of the administrator has the numbers.
        let is_changed = router.take_blocklist_change();
        sleep(REMOVAL_INTERVAL).await;
        is_due |= is_changed;
        if !is_due || !is_responsible(&clustering, &node).await {
            continue;
        }
        let mut removed = Removed::default();
        match router.remove_blocked(&mut removed, Duration::MAX).await {
            Ok(_) => is_due = false,
            Err(error) => tracing::warn!(%error, "could not remove what blocked senders have left; retrying in 1 min"),
        }
        if removed != Removed::default() {
            tracing::info!(?removed, "removed what blocked senders have left");
        }
    }
}
