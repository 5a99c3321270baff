//! `/accounts/{address}/archive`: an account's message archive (MAM) and its retention limits.

use askama::Template;
use i18n::text;
use ops::{
    Operation as _, OpsError,
    accounts::{
        Archive, ArchiveLimits, ArchivePage, DeleteArchive, MessageSearch, SearchArchive, SetArchiveLimits, ShowArchive,
    },
};

use super::account_nav::AccountNav;
use crate::{
    error_page::render_with_status,
    format,
    frame::PageLayout,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}/archive", ShowArchive::PERMISSION, page),
        Route::post("/accounts/{address}/archive/search", SearchArchive::PERMISSION, search),
        Route::post(
            "/accounts/{address}/archive/limits",
            SetArchiveLimits::PERMISSION,
            set_limits,
        ),
        Route::post("/accounts/{address}/archive/delete", DeleteArchive::PERMISSION, delete),
    ]
}

#[derive(Template)]
#[template(path = "archive.html")]
struct Page {
    layout: PageLayout,
    nav: AccountNav,
    archive: Archive,
    /// Search filter: the other party's JID.
    with: String,
    /// Search filter: text that the message must contain.
    text: String,
    /// Search filter: the first day to include.
    since: String,
    /// Search filter: the last day to include.
    until: String,
    /// The search results, if a search was submitted.
    results: Option<ArchivePage>,
    limits: LimitFields,
    error: Option<String>,
}

/// Values for the archive limits form. An empty value means that the default applies.
pub(super) struct LimitFields {
    pub(super) days: String,
    pub(super) messages: String,
}

impl LimitFields {
    pub(super) fn new(limits: ArchiveLimits) -> Self {
        let format_limit = |limit: Option<u32>| limit.map_or_default(|limit| limit.to_string());
        Self {
            days: format_limit(limits.keep_days),
            messages: format_limit(limits.max_messages),
        }
    }
}

/// Parses the archive limits form.
pub(super) fn read_limits(request: &PageRequest) -> Result<ArchiveLimits, OpsError> {
    let limit = |name: &str| match request.form.get(name).as_str() {
        "" => Ok(None),
        text => text
            .parse()
            .map(Some)
            .map_err(|_| OpsError::InvalidInput(text!("enter a whole number as the limit, or leave it empty"))),
    };
    Ok(ArchiveLimits {
        keep_days: limit("days")?,
        max_messages: limit("messages")?,
    })
}

/// Parses the message search form. Both dates are inclusive.
pub(super) fn read_search(request: &PageRequest) -> Result<MessageSearch, OpsError> {
    let day = |name: &str, days_later| match request.form.get(name).as_str() {
        "" => Ok(None),
        day => {
            let invalid_date = || OpsError::InvalidInput(text!("enter a date like 2026-11-28"));
            format::day_start(day, days_later).ok_or_else(invalid_date).map(Some)
        }
    };
    Ok(MessageSearch {
        with: request.form.get("with"),
        text: request.form.get("text"),
        since: day("since", 0)?,
        until: day("until", 1)?,
        before: request.form.raw("before").parse().ok().map(|id: i64| id.to_string()),
    })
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
    let results = request
        .call(SearchArchive {
            jid: request.param("address").to_owned(),
            body: search,
        })
        .await;
    match results {
        Ok(results) => show(&request, Some(results), None).await,
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn set_limits(request: PageRequest) -> PageResult {
    let limits = match read_limits(&request) {
        Ok(limits) => limits,
        Err(error) => return show(&request, None, Some(error)).await,
    };
    let saved = request
        .call(SetArchiveLimits {
            jid: request.param("address").to_owned(),
            body: limits,
        })
        .await;
    redirect_or_show(&request, saved, Label("The limits were saved.")).await
}

/// Deletes the archive, provided the confirmation box is checked.
async fn delete(request: PageRequest) -> PageResult {
    if !request.form.is_set("sure") {
        let error = OpsError::Rejected(text!("check the box to confirm that all messages should be deleted"));
        return show(&request, None, Some(error)).await;
    }
    let deleted = request
        .call(DeleteArchive {
            jid: request.param("address").to_owned(),
        })
        .await;
    redirect_or_show(&request, deleted.map(drop), Label("The archive was deleted.")).await
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => {
            let path = super::account::path(request.param("address"));
            Ok(request.redirect_with_notice(&format!("{path}{SUBPAGE}"), notice))
        }
        Err(error) => show(request, None, Some(error)).await,
    }
}

async fn show(request: &PageRequest, results: Option<ArchivePage>, failure: Option<OpsError>) -> PageResult {
    let nav = AccountNav::find(request, SUBPAGE).await?;
    let archive = request.call(ShowArchive { jid: nav.jid.clone() }).await?;
    let page = Page {
        layout: request.layout(&nav.jid).await,
        with: request.form.get("with"),
        text: request.form.get("text"),
        since: request.form.get("since"),
        until: request.form.get("until"),
        limits: LimitFields::new(archive.limits),
        error: failure.as_ref().map(translate_message),
        archive,
        results,
        nav,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
