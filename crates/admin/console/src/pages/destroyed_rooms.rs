//! `/rooms/destroyed`: destroyed rooms whose JIDs are still reserved.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    rooms::{DestroyedRoom, DestroyedRoomPage, FindPastRooms, ListDestroyedRooms, PastRoom, ReleaseRoom},
};

use crate::{
    error_page::render_with_status,
    fields::with_query,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/rooms/destroyed", ListDestroyedRooms::PERMISSION, page),
        Route::post("/rooms/destroyed", ReleaseRoom::PERMISSION, release),
    ]
}

#[derive(Template)]
#[template(path = "destroyed_rooms.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    rooms: Vec<DestroyedRoom>,
    /// Rooms that no longer exist, but whose log of joins and leaves is still retained. Empty if the user is not
    /// allowed to view these logs.
    past: Vec<PastRoom>,
    paging: Paging,
    error: Option<String>,
}

const PATH: &str = "/rooms/destroyed";
/// Rooms per page.
const PAGE: u32 = 100;

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn release(request: PageRequest) -> PageResult {
    match request
        .call(ReleaseRoom {
            room: request.form.raw("room").to_owned(),
        })
        .await
    {
        Ok(()) => {
            let host = request.form.get("host");
            Ok(request.redirect_with_notice(&with_query(PATH, &[("host", &host)]), Label("The JID was released.")))
        }
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let (hosts, host) = request.hosts().await?;
    let DestroyedRoomPage { rooms, next } = request
        .call(ListDestroyedRooms {
            host: host.clone(),
            page: request.page("after", PAGE),
        })
        .await?;
    let mut past = Vec::new();
    if request.can_call::<FindPastRooms>() {
        let host = Some(host.clone());
        let text = String::new();
        past = request
            .call(FindPastRooms {
                host,
                text,
                limit: PAGE,
            })
            .await?;
    }
    let url = |after: &str| with_query(PATH, &[("host", host.as_str()), ("after", after)]);
    let page = Page {
        layout: request.layout(t("Destroyed rooms")).await,
        rooms,
        past,
        paging: request.paging("after", PAGE, next, url),
        error: failure.as_ref().map(translate_message),
        hosts,
        host,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
