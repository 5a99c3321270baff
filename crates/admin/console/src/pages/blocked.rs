//! `/accounts/{address}/blocked`: an account's blocklist (XEP-0191).

use askama::Template;
use ops::{
    Operation as _, OpsError,
    accounts::{BlockForAccount, BlockedPage, ListBlocked, UnblockForAccount},
};

use super::{account::path, account_nav::AccountNav};
use crate::{
    error_page::render_with_status,
    fields::with_query,
    frame::PageLayout,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}/blocked", ListBlocked::PERMISSION, page),
        Route::post("/accounts/{address}/blocked", BlockForAccount::PERMISSION, block),
        Route::post(
            "/accounts/{address}/blocked/remove",
            UnblockForAccount::PERMISSION,
            unblock,
        ),
    ]
}

#[derive(Template)]
#[template(path = "blocked.html")]
struct Page {
    layout: PageLayout,
    nav: AccountNav,
    blocked: Vec<String>,
    /// The search filter.
    filter: String,
    paging: Paging,
    /// The submitted JID, redisplayed after an error.
    submitted_jid: String,
    error: Option<String>,
}

const PAGE_SIZE: u32 = 100;
const SUBPAGE: &str = "/blocked";

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn block(request: PageRequest) -> PageResult {
    let jid = request.form.get("jid");
    let blocked = request
        .call(BlockForAccount {
            jid: request.param("address").to_owned(),
            address: jid.clone(),
        })
        .await;
    redirect_or_show(&request, blocked, Label("The JID was blocked.")).await
}

async fn unblock(request: PageRequest) -> PageResult {
    // Use the raw value: the stored list may contain JIDs that would no longer pass validation.
    let jid = request.form.raw("jid");
    let unblocked = request
        .call(UnblockForAccount {
            jid: request.param("address").to_owned(),
            address: jid.to_owned(),
        })
        .await;
    redirect_or_show(&request, unblocked, Label("The JID was unblocked.")).await
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => Ok(request.redirect_with_notice(&format!("{}{SUBPAGE}", path(request.param("address"))), notice)),
        Err(error) => show(request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let nav = AccountNav::find(request, SUBPAGE).await?;
    let filter = request.query.get("text");
    let BlockedPage { blocked, next } = request
        .call(ListBlocked {
            jid: nav.jid.clone(),
            text: filter.clone(),
            page: request.page("after", PAGE_SIZE),
        })
        .await?;
    let path = nav.url();
    let url = |after: &str| with_query(&path, &[("text", filter.as_str()), ("after", after)]);
    let page = Page {
        layout: request.layout(&nav.jid).await,
        paging: request.paging("after", PAGE_SIZE, next, url),
        submitted_jid: request.form.get("jid"),
        error: failure.as_ref().map(translate_message),
        blocked,
        filter: filter.clone(),
        nav,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
