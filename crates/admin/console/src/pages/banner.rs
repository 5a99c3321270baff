//! `/banner/events`: live banner updates for pages that have no event stream of their own.

use ops::Needs;

use crate::{
    event_stream::{self, Source, SseUpdates},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/banner/events", Needs::Login, events)]
}

/// An update source that never changes.
struct NoUpdates;

async fn events(request: PageRequest) -> PageResult {
    Ok(event_stream::stream_banner(request, NoUpdates))
}

impl Source for NoUpdates {
    async fn changed(&mut self) -> bool {
        std::future::pending().await
    }

    async fn update(&mut self, _: &PageRequest, _: &mut SseUpdates) {}
}
