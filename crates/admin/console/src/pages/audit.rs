//! `/audit`: the audit log, which covers administrative actions from every interface.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _,
    audit::{AuditEntry, ListAuditLog},
};

use crate::{
    error_page::render_html,
    fields::{Fields, with_query},
    format,
    frame::PageLayout,
    language::{filters, t},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/audit", ListAuditLog::PERMISSION, page)]
}

#[derive(Template)]
#[template(path = "audit.html")]
struct Page {
    layout: PageLayout,
    search: ListAuditLog,
    since: String,
    until: String,
    date_error: Option<&'static str>,
    rows: Vec<AuditEntry>,
    paging: Paging,
    is_filtered: bool,
    /// URL for exporting the matching entries as CSV.
    csv: String,
    /// URL for exporting the matching entries as JSON Lines.
    json: String,
}

const PAGE_SIZE: u32 = 50;

/// Parses the search filters. Also returns an error message if a date is invalid.
pub(super) fn parse_search(query: &Fields) -> (ListAuditLog, Option<&'static str>) {
    let parse_day = |name: &str, days_later: i64| match query.get(name) {
        text if text.is_empty() => Ok(None),
        text => format::day_start(&text, days_later).map(Some).ok_or(()),
    };
    let since = parse_day("since", 0);
    // The end date is inclusive, so the range extends to the start of the following day.
    let until = parse_day("until", 1);
    let error = (since.is_err() || until.is_err()).then(|| t("Enter a date like 2026-11-28."));
    let search = ListAuditLog {
        actor: query.get("actor"),
        operation: query.get("act"),
        target: query.get("target"),
        text: query.get("text"),
        host: query.get("host"),
        since: since.unwrap_or_default(),
        until: until.unwrap_or_default(),
        page: ops::Page::first(PAGE_SIZE),
    };
    (search, error)
}

async fn page(request: PageRequest) -> PageResult {
    let (mut search, date_error) = parse_search(&request.query);
    search.page = request.page("before", PAGE_SIZE);
    let (rows, next) = match date_error {
        Some(_) => (Vec::new(), None),
        None => request
            .call(search.clone())
            .await
            .map(|page| (page.entries, page.next))?,
    };

    let names = ["actor", "act", "target", "text", "host", "since", "until"];
    let fields = names.map(|name| (name, request.query.get(name)));
    let url = |path: &str, name: &str, value: &str| {
        let params = fields.iter().map(|(name, value)| (*name, value.as_str()));
        let params: Vec<_> = params.chain([(name, value)]).collect();
        with_query(path, &params)
    };

    let page = Page {
        layout: request.layout(t("Audit")).await,
        paging: request.paging("before", PAGE_SIZE, next, |before| url("/audit", "before", before)),
        is_filtered: fields.iter().any(|(_, value)| !value.is_empty()),
        csv: url("/audit/export", "form", "csv"),
        json: url("/audit/export", "form", "jsonl"),
        since: request.query.get("since"),
        until: request.query.get("until"),
        date_error,
        rows,
        search,
    };
    let status = date_error.map_or(StatusCode::OK, |_| StatusCode::BAD_REQUEST);
    Ok((status, render_html(&page)).into_response())
}
