//! `/registrations`: accounts that people have created themselves, and their approval. `/registrations/deleted`: names
//! that they cannot have.

use askama::Template;
use axum::response::Response;
use ops::{Needs, OpsError, RegistrationInfo, RegistrationPage};

use crate::{
    error_page::rendered_with,
    fields::address,
    format,
    frame::Frame,
    language::{Label, filters, t, translate_message},
    page_request::PageRequest,
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, Needs::Login, page),
        Route::post("/registrations/approve", Needs::Change, approve),
        Route::post("/registrations/reject", Needs::Change, reject),
        Route::post("/registrations/lift-limits", Needs::Change, lift_limits),
        Route::get(DELETED, Needs::Login, deleted_page),
        Route::post(DELETED, Needs::Change, release),
    ]
}

#[derive(Template)]
#[template(path = "registrations.html")]
struct Page {
    frame: Frame,
    network: String,
    is_waiting: bool,
    registrations: Vec<RegistrationInfo>,
    paging: Paging,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "deleted_accounts.html")]
struct DeletedPage {
    frame: Frame,
    hosts: Vec<String>,
    host: String,
    /// JIDs, each with the time of its deletion.
    accounts: Vec<(String, i64)>,
    paging: Paging,
    error: Option<String>,
}

const PATH: &str = "/registrations";
const DELETED: &str = "/registrations/deleted";
/// Accounts per page.
const PAGE: u32 = 100;

/// Address of the list with the registrations from one IP address.
pub(crate) fn path_from(client: &std::net::IpAddr) -> String {
    address(PATH, &[("network", &client.to_string())])
}

async fn page(request: PageRequest) -> Response {
    show(&request, None).await
}

async fn approve(request: PageRequest) -> Response {
    let (accounts, jid) = (&request.services().accounts, request.form.raw("jid"));
    let approved = accounts.approve(request.actor(), jid).await;
    after_decision(&request, approved, Label("The account was approved.")).await
}

async fn reject(request: PageRequest) -> Response {
    let (accounts, jid) = (&request.services().accounts, request.form.raw("jid"));
    let rejected = accounts.reject(request.actor(), jid).await;
    after_decision(&request, rejected, Label("The account was rejected and deleted.")).await
}

async fn after_decision(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> Response {
    match result {
        Ok(()) => request.done(&address(PATH, &[("waiting", "yes")]), notice),
        Err(error) => show(request, Some(error)).await,
    }
}

async fn lift_limits(request: PageRequest) -> Response {
    let (accounts, jid) = (&request.services().accounts, request.form.raw("jid"));
    match accounts.lift_limits(request.actor(), jid).await {
        Ok(()) => request.done(
            &super::account::path(jid),
            Label("The account has the usual limits now."),
        ),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, mut wrong: Option<OpsError>) -> Response {
    let (network, waiting) = (request.query.get("network"), request.query.raw("waiting"));
    let found = async {
        let page = RegistrationPage {
            host: "",
            network: &network,
            is_waiting: !waiting.is_empty(),
            before: request.cursor("before")?,
            limit: PAGE,
        };
        request.services().accounts.registrations(request.actor(), page).await
    };
    let (registrations, next) = match found.await {
        Ok(found) => found,
        Err(error @ OpsError::Field(_)) => {
            wrong = Some(error);
            (Vec::new(), None)
        }
        Err(error) => return request.refuse(&error).await,
    };
    let url = |before: &str| address(PATH, &[("network", &network), ("waiting", waiting), ("before", before)]);
    let page = Page {
        frame: request.frame(t("Registrations")).await,
        is_waiting: !waiting.is_empty(),
        registrations,
        paging: Paging::new(request.query.raw("before"), next.map(|next| next.to_string()), url),
        error: wrong.as_ref().map(translate_message),
        network,
    };
    rendered_with(&page, wrong.as_ref())
}

async fn deleted_page(request: PageRequest) -> Response {
    show_deleted(&request, None).await
}

async fn release(request: PageRequest) -> Response {
    let (accounts, jid) = (&request.services().accounts, request.form.raw("jid"));
    match accounts.release(request.actor(), jid).await {
        Ok(()) => {
            let host = request.form.get("host");
            request.done(
                &address(DELETED, &[("host", &host)]),
                Label("The address was released."),
            )
        }
        Err(error) => show_deleted(&request, Some(error)).await,
    }
}

async fn show_deleted(request: &PageRequest, wrong: Option<OpsError>) -> Response {
    let (hosts, host) = match request.hosts().await {
        Ok(hosts) => hosts,
        Err(error) => return request.refuse(&error).await,
    };
    let (accounts, after) = (&request.services().accounts, request.query.raw("after"));
    let (accounts, next) = match accounts.deleted(request.actor(), &host, after, PAGE).await {
        Ok(found) => found,
        Err(error) => return request.refuse(&error).await,
    };
    let url = |after: &str| address(DELETED, &[("host", host.as_str()), ("after", after)]);
    let page = DeletedPage {
        frame: request.frame(t("Deleted accounts")).await,
        accounts,
        paging: Paging::new(after, next, url),
        error: wrong.as_ref().map(translate_message),
        hosts,
        host,
    };
    rendered_with(&page, wrong.as_ref())
}
