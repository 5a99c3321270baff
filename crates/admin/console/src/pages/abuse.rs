//! `/abuse`: lists possible spammers, with buttons to block or lock them.
//!
//! These are the domains and accounts that hit limits or send messages to users who do not have them as a contact.

use askama::Template;
use i18n::Text;
use ops::{
    Operation as _,
    abuse::{ListSenders, Sender, SenderList},
};

use crate::{
    error_page::render_html,
    frame::PageLayout,
    language::{filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/abuse", ListSenders::PERMISSION, page)]
}

#[derive(Template)]
#[template(path = "abuse.html")]
struct Page {
    layout: PageLayout,
    list: SenderList,
    /// Warning shown when some nodes did not respond.
    incomplete: Option<Text>,
}

async fn page(request: PageRequest) -> PageResult {
    let list = request.call(ListSenders {}).await?;
    let layout = request.layout(t("Spam and abuse")).await;
    let incomplete = list.node_names.incomplete_note(&list.unreachable_nodes);
    Ok(render_html(&Page {
        layout,
        list,
        incomplete,
    }))
}

fn warning(sender: &Sender) -> Option<String> {
    sender.warning.as_ref().map(translate_message)
}
