//! `/abuse`: domains and accounts that write to strangers or hit limits, each with a button that stops it.

use askama::Template;
use axum::response::Response;
use ops::{Needs, SenderInfo, SenderKind, SenderList};

use crate::{
    error_page::rendered,
    frame::Frame,
    language::{filters, t, translate_message},
    page_request::PageRequest,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/abuse", Needs::Login, page)]
}

#[derive(Template)]
#[template(path = "abuse.html")]
struct Page {
    frame: Frame,
    list: SenderList,
}

async fn page(request: PageRequest) -> Response {
    match request.services().senders.list(request.actor()).await {
        Ok(list) => rendered(&Page {
            frame: request.frame(t("Abuse")).await,
            list,
        }),
        Err(error) => request.refuse(&error).await,
    }
}

fn warning(sender: &SenderInfo) -> Option<String> {
    sender.warning().map(translate_message)
}
