//! `/cluster/events`: live updates for the clustering page. All open pages share one cluster snapshot.

use std::sync::Arc;

use ops::{
    Operation as _,
    cluster::{ClusterSnapshot, WatchCluster},
};
use tokio::sync::watch;

use crate::{
    event_stream::{self, Source, SseUpdates},
    page_request::{PageRequest, PageResult},
    pages::cluster::View,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/cluster/events", WatchCluster::PERMISSION, stream)]
}

/// Pushes the live part of the page to one browser whenever there is a new snapshot.
struct ClusterUpdates {
    snapshots: watch::Receiver<Option<Arc<ClusterSnapshot>>>,
    /// The HTML most recently sent, used to avoid resending unchanged content.
    last_sent: String,
}

async fn stream(request: PageRequest) -> PageResult {
    let snapshots = request.call(WatchCluster).await?;
    Ok(event_stream::stream(
        request,
        ClusterUpdates {
            snapshots,
            last_sent: String::new(),
        },
    ))
}

impl Source for ClusterUpdates {
    async fn changed(&mut self) -> bool {
        self.snapshots.changed().await.is_ok()
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        let Some(snapshot) = self.snapshots.borrow_and_update().clone() else {
            return;
        };
        updates.replace("cluster", &View::new(&snapshot, request), &mut self.last_sent);
    }
}
