//! `/banner/events`: server-sent events that keep the status banner at the top of each page up to date.
//!
//! Pages with live content receive banner updates through their own event stream. All other pages use this one.

use ops::Permission;

use crate::{
    event_stream::{self, Source, SseUpdates},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/banner/events", Permission::AnyAdmin, events)]
}

/// A placeholder for the page's live content. It never changes, so the stream carries only banner updates.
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
