//! `/rooms/{room}/archive`: a room's message archive (MAM).

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use i18n::text;
use ops::{
    Operation as _, OpsError,
    accounts::ArchivePage,
    rooms::{DeleteRoomArchive, RetractMessage, RoomArchive, SearchRoomArchive, ShowRoomArchive},
};

use super::{archive::read_search, room_nav::RoomNav};
use crate::{
    error_page::{self, render_html},
    format,
    frame::PageLayout,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/rooms/{room}/archive", ShowRoomArchive::PERMISSION, page),
        Route::post("/rooms/{room}/archive/search", SearchRoomArchive::PERMISSION, search),
        Route::post("/rooms/{room}/archive/retract", RetractMessage::PERMISSION, retract),
        Route::post("/rooms/{room}/archive/delete", DeleteRoomArchive::PERMISSION, delete),
    ]
}

#[derive(Template)]
#[template(path = "room_archive.html")]
struct Page {
    layout: PageLayout,
    nav: RoomNav,
    archive: RoomArchive,
    /// Search filter: the sender.
    with: String,
    /// Search filter: text that the message must contain.
    text: String,
    /// Search filter: the first day to include.
    since: String,
    /// Search filter: the last day to include.
    until: String,
    /// The search results, if a search was submitted.
    results: Option<ArchivePage>,
    error: Option<String>,
}

const SUBPAGE: &str = "/archive";

async fn page(request: PageRequest) -> PageResult {
    show(&request, None, None).await
}

/// Searches the archive. The search is recorded in the audit log.
async fn search(request: PageRequest) -> PageResult {
    let search = match read_search(&request) {
        Ok(search) => search,
        Err(error) => return show(&request, None, Some(error)).await,
    };
    match request
        .call(SearchRoomArchive {
            room: request.param("room").to_owned(),
            body: search,
        })
        .await
    {
        Ok(results) => show(&request, Some(results), None).await,
        Err(error) => show(&request, None, Some(error)).await,
    }
}

/// Retracts one message.
async fn retract(request: PageRequest) -> PageResult {
    let room = request.param("room");
    let retracted = match request.form.raw("message").parse::<i64>() {
        Ok(id) => {
            request
                .call(RetractMessage {
                    room: room.to_owned(),
                    message: id.to_string(),
                    reason: String::new(),
                })
                .await
        }
        Err(_) => Err(OpsError::MessageNotFound),
    };
    redirect_or_show(&request, retracted, Label("The message was deleted.")).await
}

/// Deletes all messages, provided the confirmation box is checked.
async fn delete(request: PageRequest) -> PageResult {
    if !request.form.is_set("sure") {
        let error = OpsError::Rejected(text!("check the box to confirm that all messages should be deleted"));
        return show(&request, None, Some(error)).await;
    }
    let deleted = request
        .call(DeleteRoomArchive {
            room: request.param("room").to_owned(),
        })
        .await;
    redirect_or_show(&request, deleted.map(drop), Label("The archive was deleted.")).await
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => {
            let path = super::room::path(request.param("room"));
            Ok(request.redirect_with_notice(&format!("{path}{SUBPAGE}"), notice))
        }
        Err(error) => show(request, None, Some(error)).await,
    }
}

async fn show(request: &PageRequest, results: Option<ArchivePage>, failure: Option<OpsError>) -> PageResult {
    let nav = RoomNav::find(request, SUBPAGE).await?;
    let archive = request
        .call(ShowRoomArchive {
            room: nav.room.jid.clone(),
        })
        .await?;
    let page = Page {
        layout: request.layout(&nav.room.jid).await,
        nav,
        archive,
        with: request.form.get("with"),
        text: request.form.get("text"),
        since: request.form.get("since"),
        until: request.form.get("until"),
        results,
        error: failure.as_ref().map(translate_message),
    };
    let status = failure.as_ref().map_or(StatusCode::OK, error_page::status);
    Ok((status, render_html(&page)).into_response())
}
