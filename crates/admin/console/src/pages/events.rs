//! `/cluster/events`: live updates for the clustering page. All open pages share one cluster snapshot.

use std::sync::Arc;

use ops::{
    Operation as _,
    cluster::{ClusterSnapshot, WatchCluster},
};
use tokio::sync::watch;

use crate::{
    event_stream::{self, Source, SseUpdates},
    page_request::{Answer, PageRequest},
    pages::cluster::View,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/cluster/events", WatchCluster::NEEDS, stream)]
}

/// Live update state for one browser.
struct Page {
    snapshots: watch::Receiver<Option<Arc<ClusterSnapshot>>>,
    view: String,
}

async fn stream(request: PageRequest) -> Answer {
    let snapshots = request.call(WatchCluster).await?;
    Ok(event_stream::stream(
        request,
        Page {
            snapshots,
            view: String::new(),
        },
    ))
}

impl Source for Page {
    async fn changed(&mut self) -> bool {
        self.snapshots.changed().await.is_ok()
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        let Some(snapshot) = self.snapshots.borrow_and_update().clone() else {
            return;
        };
        updates.put("cluster", &View::of(&snapshot, request), &mut self.view);
    }
}
