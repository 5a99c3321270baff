//! `/compliance`: a host's compliance archive, which users cannot opt out of.

use askama::Template;
use axum::{
    body::Body,
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::IntoResponse as _,
};
use ops::{
    Operation as _, OpsError,
    compliance::{
        ComplianceArchive, ComplianceFilter, DisableCompliance, EnableCompliance, ExportCompliance, PlaceLegalHold,
        RecordedMessages, ReleaseLegalHold, SearchCompliance, ShowCompliance,
    },
};

use super::archive::{read_limits, read_search};
use crate::{
    error_page::render_with_status,
    fields::{Fields, with_query},
    format,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

const PATH: &str = "/compliance";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, ShowCompliance::PERMISSION, page),
        Route::post(PATH, EnableCompliance::PERMISSION, update),
        Route::post("/compliance/search", SearchCompliance::PERMISSION, search),
    ]
}

#[derive(Template)]
#[template(path = "compliance.html")]
struct Page<'a> {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    archive: ComplianceArchive,
    /// Submitted values, used to repopulate the forms.
    form: &'a Fields,
    /// The search results, if a search was submitted.
    results: Option<RecordedMessages>,
    error: Option<String>,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, Ok(None)).await
}

async fn update(request: PageRequest) -> PageResult {
    let (_, host) = request.hosts().await?;
    let path = with_query(PATH, &[("host", &host)]);
    match apply(&request, host).await {
        Ok(notice) => Ok(request.redirect_with_notice(&path, notice)),
        Err(error) => show(&request, Err(error)).await,
    }
}

/// Performs the action named by the form and returns its flash message.
async fn apply(request: &PageRequest, host: String) -> Result<Label, OpsError> {
    let form = &request.form;
    let address = form.get("address");
    let reason = form.get("reason");
    match form.raw("act") {
        "disable" => request.call(DisableCompliance { host }).await?,
        "hold" => {
            if request.call(PlaceLegalHold { host, address, reason }).await?.is_unknown {
                return Ok(Label(
                    "The hold was placed, but no account has this JID. The account may have been deleted, or the \
                     JID may contain a typo.",
                ));
            }
        }
        "release" => request.call(ReleaseLegalHold { host, address }).await?,
        _ => {
            let enable = EnableCompliance {
                host,
                keep_days: read_limits(request)?.keep_days,
                notice: Some(form.get("notice")),
                skip_backfill: !form.is_set("earlier"),
            };
            request.call(enable).await?;
        }
    }
    Ok(Label("The compliance archive was updated."))
}

/// Searches the archive or exports the results as CSV. Both are recorded in the audit log.
async fn search(request: PageRequest) -> PageResult {
    let (_, host) = request.hosts().await?;
    let search = match read_search(&request) {
        Ok(search) => search,
        Err(error) => return show(&request, Err(error)).await,
    };
    let filter = ComplianceFilter {
        participant: request.form.get("of"),
        with: search.with,
        text: search.text,
        since: search.since,
        until: search.until,
    };

    if request.form.raw("act") != "export" {
        let before = search.before;
        let results = request.call(SearchCompliance { host, filter, before }).await;
        return show(&request, results.map(Some)).await;
    }

    let headers = [
        (CONTENT_TYPE, "text/csv; charset=utf-8"),
        (CONTENT_DISPOSITION, "attachment; filename=\"messages.csv\""),
    ];
    match request.call(ExportCompliance { host, filter }).await {
        Ok(file) => Ok((headers, Body::from_stream(file)).into_response()),
        Err(error) => show(&request, Err(error)).await,
    }
}

async fn show(request: &PageRequest, results: Result<Option<RecordedMessages>, OpsError>) -> PageResult {
    let (hosts, host) = request.hosts().await?;
    let failure = results.as_ref().err().cloned();
    let page = Page {
        archive: request.call(ShowCompliance { host: host.clone() }).await?,
        layout: request.layout(t("Compliance archive")).await,
        hosts,
        host,
        form: &request.form,
        results: results.unwrap_or_default(),
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
