//! `/rooms/{room}/webhooks`: incoming webhooks, the secret URLs through which external tools post to a room.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    integrations::{AddRoomWebhook, ListRoomWebhooks, RemoveRoomWebhook, RoomWebhook},
};

use super::room_nav::RoomNav;
use crate::{
    error_page::render_with_status,
    frame::PageLayout,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/rooms/{room}/webhooks", ListRoomWebhooks::PERMISSION, page),
        Route::post("/rooms/{room}/webhooks", AddRoomWebhook::PERMISSION, change),
    ]
}

#[derive(Template)]
#[template(path = "room_webhooks.html")]
struct Page {
    layout: PageLayout,
    nav: RoomNav,
    webhooks: Vec<RoomWebhook>,
    /// A newly created webhook's URL, which is shown only once.
    created: Option<String>,
    error: Option<String>,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None, None).await
}

/// Adds or removes a webhook.
async fn change(request: PageRequest) -> PageResult {
    let room = request.param("room").to_owned();
    let name = request.form.get("name");
    let created = match request.form.raw("act") {
        "remove" => request.call(RemoveRoomWebhook { room, name }).await.map(|()| None),
        _ => request
            .call(AddRoomWebhook { room, name })
            .await
            .map(|webhook| Some(webhook.url)),
    };
    match created {
        Ok(None) => Ok(request.redirect_with_notice(request.path(), Label("The entry was removed."))),
        Ok(url) => show(&request, url, None).await,
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn show(request: &PageRequest, created: Option<String>, failure: Option<OpsError>) -> PageResult {
    let nav = RoomNav::find(request, "/webhooks").await?;
    let room = nav.room.jid.clone();
    let page = Page {
        layout: request.layout(&room).await,
        webhooks: request.call(ListRoomWebhooks { room }).await?.webhooks,
        nav,
        created,
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
