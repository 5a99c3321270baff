//! `/rooms/{room}/visits`: a room's join and leave history.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    accounts::MessageSearch,
    rooms::{SearchVisits, VisitPage},
};

use super::{archive::read_search, room_nav::RoomNav};
use crate::{
    error_page::render_with_status,
    format,
    frame::PageLayout,
    language::{filters, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/rooms/{room}/visits", SearchVisits::PERMISSION, page),
        Route::post("/rooms/{room}/visits", SearchVisits::PERMISSION, search),
    ]
}

#[derive(Template)]
#[template(path = "room_visits.html")]
struct Page {
    layout: PageLayout,
    /// `None` if the room no longer exists.
    nav: Option<RoomNav>,
    path: String,
    /// Search filter: the occupant.
    with: String,
    /// Search filter: the first day to include.
    since: String,
    /// Search filter: the last day to include.
    until: String,
    /// The search results, if a search was submitted.
    found: Option<VisitPage>,
    error: Option<String>,
}

const PAGE_SIZE: u32 = 100;

/// Returns the path of a room's visit history.
pub(super) fn path(room: &str) -> String {
    format!("{}/visits", super::room::path(room))
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None, None).await
}

/// Searches the visit history. The search is recorded in the audit log.
async fn search(request: PageRequest) -> PageResult {
    let MessageSearch {
        with,
        since,
        until,
        before,
        ..
    } = match read_search(&request) {
        Ok(search) => search,
        Err(error) => return show(&request, None, Some(error)).await,
    };
    let search = SearchVisits {
        room: request.param("room").to_owned(),
        with,
        since,
        until,
        before,
        limit: Some(PAGE_SIZE),
    };
    match request.call(search).await {
        Ok(results) => show(&request, Some(results), None).await,
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn show(request: &PageRequest, visits: Option<VisitPage>, failure: Option<OpsError>) -> PageResult {
    let room = request.param("room");
    let nav = match RoomNav::find(request, "/visits").await {
        Err(OpsError::RoomNotFound(_)) => None,
        result => Some(result?),
    };
    let page = Page {
        layout: request.layout(room).await,
        path: path(room),
        nav,
        with: request.form.get("with"),
        since: request.form.get("since"),
        until: request.form.get("until"),
        found: visits,
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
