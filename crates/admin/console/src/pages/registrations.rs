//! `/registrations`: self-registered accounts and the approval queue. `/registrations/deleted`: deleted accounts whose
//! JIDs are reserved.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    accounts::{
        ApproveAccount, DeletedAccount, DeletedAccountPage, LiftLimits, ListDeletedAccounts, ListRegistrations,
        Registration, RejectAccount, ReleaseAccountName,
    },
};

use crate::{
    error_page::render_with_status,
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, ListRegistrations::PERMISSION, page),
        Route::post("/registrations/approve", ApproveAccount::PERMISSION, approve),
        Route::post("/registrations/reject", RejectAccount::PERMISSION, reject),
        Route::post("/registrations/lift-limits", LiftLimits::PERMISSION, lift_limits),
        Route::get(DELETED_PATH, ListDeletedAccounts::PERMISSION, deleted_page),
        Route::post(DELETED_PATH, ReleaseAccountName::PERMISSION, release),
    ]
}

#[derive(Template)]
#[template(path = "registrations.html")]
struct Page {
    layout: PageLayout,
    /// The IP address or network that the list is filtered by.
    network: String,
    /// Whether to list only accounts that are awaiting approval.
    is_pending_only: bool,
    registrations: Vec<Registration>,
    paging: Paging,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "deleted_accounts.html")]
struct DeletedPage {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    accounts: Vec<DeletedAccount>,
    paging: Paging,
    error: Option<String>,
}

const PATH: &str = "/registrations";
const DELETED_PATH: &str = "/registrations/deleted";
const PAGE_SIZE: u32 = 100;

/// Returns the URL that lists registrations from one IP address.
pub(crate) fn url_for_ip(client: &std::net::IpAddr) -> String {
    with_query(PATH, &[("network", &client.to_string())])
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn approve(request: PageRequest) -> PageResult {
    let jid = request.form.raw("jid");
    let approved = request.call(ApproveAccount { jid: jid.to_owned() }).await;
    redirect_or_show(&request, approved, Label("The account was approved.")).await
}

async fn reject(request: PageRequest) -> PageResult {
    let jid = request.form.raw("jid");
    let rejected = request.call(RejectAccount { jid: jid.to_owned() }).await;
    redirect_or_show(&request, rejected, Label("The account was rejected and deleted.")).await
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => Ok(request.redirect_with_notice(&with_query(PATH, &[("waiting", "yes")]), notice)),
        Err(error) => show(request, Some(error)).await,
    }
}

/// Lifts the stricter limits that apply to a new account.
async fn lift_limits(request: PageRequest) -> PageResult {
    let jid = request.form.raw("jid");
    match request.call(LiftLimits { jid: jid.to_owned() }).await {
        Ok(()) => Ok(request.redirect_with_notice(
            &super::account::path(jid),
            Label("The normal limits now apply to this account."),
        )),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, mut failure: Option<OpsError>) -> PageResult {
    let network = request.query.get("network");
    let waiting = request.query.raw("waiting");
    let list = ListRegistrations {
        host: None,
        network: Some(network.clone()).filter(|network| !network.is_empty()),
        pending_only: !waiting.is_empty(),
        page: request.page("before", PAGE_SIZE),
    };
    let (registrations, next) = match request.call(list).await {
        Ok(results) => (results.registrations, results.next),
        Err(error @ OpsError::InvalidInput(_)) => {
            failure = Some(error);
            (Vec::new(), None)
        }
        Err(error) => return Err(error.into()),
    };
    let url = |before: &str| with_query(PATH, &[("network", &network), ("waiting", waiting), ("before", before)]);
    let page = Page {
        layout: request.layout(t("Registrations")).await,
        is_pending_only: !waiting.is_empty(),
        registrations,
        paging: request.paging("before", PAGE_SIZE, next, url),
        error: failure.as_ref().map(translate_message),
        network,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

async fn deleted_page(request: PageRequest) -> PageResult {
    show_deleted(&request, None).await
}

async fn release(request: PageRequest) -> PageResult {
    let jid = request.form.raw("jid");
    match request.call(ReleaseAccountName { jid: jid.to_owned() }).await {
        Ok(()) => {
            let host = request.form.get("host");
            Ok(request.redirect_with_notice(
                &with_query(DELETED_PATH, &[("host", &host)]),
                Label("The JID was released."),
            ))
        }
        Err(error) => show_deleted(&request, Some(error)).await,
    }
}

async fn show_deleted(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let (hosts, host) = request.hosts().await?;
    let DeletedAccountPage { accounts, next } = request
        .call(ListDeletedAccounts {
            host: host.clone(),
            page: request.page("after", PAGE_SIZE),
        })
        .await?;
    let url = |after: &str| with_query(DELETED_PATH, &[("host", host.as_str()), ("after", after)]);
    let page = DeletedPage {
        layout: request.layout(t("Deleted accounts")).await,
        accounts,
        paging: request.paging("after", PAGE_SIZE, next, url),
        error: failure.as_ref().map(translate_message),
        hosts,
        host,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
