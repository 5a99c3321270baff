//! `/abuse`: domains and accounts that message strangers or hit limits, with actions to block or lock them.

use askama::Template;
use i18n::Text;
use ops::{
    Operation as _,
    abuse::{ListSenders, Sender, SenderList},
};

use crate::{
    error_page::rendered,
    frame::Frame,
    language::{filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/abuse", ListSenders::NEEDS, page)]
}

#[derive(Template)]
#[template(path = "abuse.html")]
struct Page {
    frame: Frame,
    list: SenderList,
    incomplete: Option<Text>,
}

async fn page(request: PageRequest) -> PageResult {
    let list = request.call(ListSenders {}).await?;
    let frame = request.frame(t("Spam and abuse")).await;
    let incomplete = list.node_names.incomplete_note(&list.unreachable_nodes);
    Ok(rendered(&Page {
        frame,
        list,
        incomplete,
    }))
}

fn warning(sender: &Sender) -> Option<String> {
    sender.warning.as_ref().map(translate_message)
}
