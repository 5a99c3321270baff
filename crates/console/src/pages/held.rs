//! `/accounts/{address}/held`: an account's policy for strangers, and the messages that it holds.

use askama::Template;
use axum::response::Response;
use ops::{HeldContent, HeldSender, Needs, OpsError, parse_stranger_policy};
use text::text;

use super::{
    account_nav::AccountNav,
    strangers::{Choice, choices, label},
};
use crate::{
    error_page::rendered_with,
    format,
    frame::Frame,
    language::{Label, filters, translate_message},
    page_request::PageRequest,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}/held", Needs::Login, page),
        Route::post("/accounts/{address}/held/policy", Needs::Change, set_policy),
        Route::post("/accounts/{address}/held/read", Needs::Owner, read),
        Route::post("/accounts/{address}/held/release", Needs::Change, release),
        Route::post("/accounts/{address}/held/discard", Needs::Change, discard),
    ]
}

#[derive(Template)]
#[template(path = "held.html")]
struct Page {
    frame: Frame,
    nav: AccountNav,
    choices: Vec<Choice>,
    host_policy: &'static str,
    senders: Vec<HeldSender>,
    /// The messages that an owner reads, and their sender.
    read: Vec<HeldContent>,
    sender: String,
    error: Option<String>,
}

const SUBPAGE: &str = "/held";

async fn page(request: PageRequest) -> Response {
    show(&request, Vec::new(), None).await
}

async fn set_policy(request: PageRequest) -> Response {
    let saved = async {
        let name = Some(request.form.raw("policy")).filter(|name| !name.is_empty());
        let policy = name.map(parse_stranger_policy).transpose()?;
        let (accounts, address) = (&request.services().accounts, request.param("address"));
        accounts.set_stranger_policy(request.actor(), address, policy).await
    };
    after(&request, saved.await, Label("The policy was saved.")).await
}

/// Shows the messages of one sender. The audit log records who read them.
async fn read(request: PageRequest) -> Response {
    let (accounts, address) = (&request.services().accounts, request.param("address"));
    let sender = request.form.raw("sender");
    match accounts.read_held(request.actor(), address, sender).await {
        Ok(messages) => show(&request, messages, None).await,
        Err(error) => show(&request, Vec::new(), Some(error)).await,
    }
}

async fn release(request: PageRequest) -> Response {
    let (accounts, address) = (&request.services().accounts, request.param("address"));
    let released = accounts.release_held(request.actor(), address, sender(&request)).await;
    let released = released.and_then(|released| match released.kept {
        0 => Ok(()),
        _ => Err(OpsError::Refused(text!(
            "some messages cannot be delivered now, and are still held"
        ))),
    });
    after(&request, released, Label("The messages were released.")).await
}

async fn discard(request: PageRequest) -> Response {
    let (accounts, address) = (&request.services().accounts, request.param("address"));
    let discarded = accounts.discard_held(request.actor(), address, sender(&request)).await;
    after(&request, discarded.map(|_| ()), Label("The messages were deleted.")).await
}

/// The sender in the form; none if a button for all senders was pressed.
fn sender(request: &PageRequest) -> Option<&str> {
    (!request.form.is_set("all")).then(|| request.form.raw("sender"))
}

async fn after(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> Response {
    let path = super::account::path(request.param("address"));
    match result {
        Ok(()) => request.done(&format!("{path}{SUBPAGE}"), notice),
        Err(error) => show(request, Vec::new(), Some(error)).await,
    }
}

async fn show(request: &PageRequest, read: Vec<HeldContent>, wrong: Option<OpsError>) -> Response {
    let nav = match AccountNav::find(request, SUBPAGE).await {
        Ok(nav) => nav,
        Err(response) => return response,
    };
    let info = match request.services().accounts.held(request.actor(), &nav.jid).await {
        Ok(info) => info,
        Err(error) => return request.refuse(&error).await,
    };
    let page = Page {
        frame: request.frame(&nav.jid).await,
        choices: choices(info.policy),
        host_policy: label(info.host_policy),
        senders: info.senders,
        read,
        sender: request.form.get("sender"),
        error: wrong.as_ref().map(translate_message),
        nav,
    };
    rendered_with(&page, wrong.as_ref())
}
