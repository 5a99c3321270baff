//! `/audit/export`: streams the audit log as CSV or JSON Lines.

use std::io;

use axum::{
    body::Body,
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::IntoResponse,
};
use futures_util::stream;
use ops::{
    MAX_PAGE_SIZE, Operation as _, OpsError, Page,
    audit::{AuditEntry, AuditPage, ListAuditLog},
};

use super::audit::parse_search;
use crate::{
    format,
    language::t,
    page_request::{PageRequest, PageResult, Rejection},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/audit/export", ListAuditLog::PERMISSION, download)]
}

#[derive(Debug, Clone, Copy)]
enum Format {
    /// CSV (RFC 4180).
    Csv,
    /// One JSON object per line.
    JsonLines,
}

const CSV_HEADER: &str = "id,time,actor,address,node,act,target,before,after,outcome\r\n";

/// An export in progress.
struct Export {
    request: PageRequest,
    search: ListAuditLog,
    format: Format,
    /// The next page of entries to send, or `None` when the export is complete.
    next: Option<AuditPage>,
    has_started: bool,
}

async fn download(request: PageRequest) -> PageResult {
    let (format, content_type, name) = match request.query.raw("form") {
        "jsonl" => (Format::JsonLines, "application/jsonl; charset=utf-8", "audit.jsonl"),
        "csv" | "" => (Format::Csv, "text/csv; charset=utf-8", "audit.csv"),
        _ => {
            let message = t("The export format must be csv or jsonl.");
            return Err(Rejection::new(StatusCode::BAD_REQUEST, message));
        }
    };
    let (mut search, date_error) = parse_search(&request.query);
    if let Some(message) = date_error {
        return Err(Rejection::new(StatusCode::BAD_REQUEST, message));
    }

    search.page = Page::first(MAX_PAGE_SIZE);
    // Fetch the first page before starting the response, so that a failure produces an error page rather than a
    // truncated file.
    let first = request.call(search.clone()).await?;
    let export = Export {
        request,
        search,
        format,
        next: Some(first),
        has_started: false,
    };
    let chunks = stream::try_unfold(export, |mut export| async move {
        let chunk = export.next_chunk().await.map_err(io::Error::other)?;
        Ok::<_, io::Error>(chunk.map(|chunk| (chunk, export)))
    });

    let disposition = format!("attachment; filename=\"{name}\"");
    let headers = [
        (CONTENT_TYPE, content_type.to_owned()),
        (CONTENT_DISPOSITION, disposition),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

impl Export {
    /// Returns the next chunk of the file. A database error aborts the response, so that a partial download does not
    /// look complete.
    async fn next_chunk(&mut self) -> Result<Option<String>, OpsError> {
        let Some(page) = self.next.take() else { return Ok(None) };
        let mut text = match self.format {
            Format::Csv if !self.has_started => CSV_HEADER.to_owned(),
            Format::Csv | Format::JsonLines => String::new(),
        };
        self.has_started = true;
        for row in &page.entries {
            match self.format {
                Format::Csv => text += &to_csv_line(row),
                Format::JsonLines => text += &to_json_line(row),
            }
        }
        if let Some(next) = page.next {
            self.search.page.after = next;
            self.next = Some(self.request.call(self.search.clone()).await?);
        }
        Ok(Some(text))
    }
}

/// Encodes an entry as one JSON line. Unlike in the REST API, `id` and `at` (Unix time in microseconds) are numbers.
fn to_json_line(row: &AuditEntry) -> String {
    let mut entry = serde_json::json!(row);
    entry["id"] = row.id.parse::<i64>().ok().into();
    entry["at"] = row.at.as_microsecond().into();
    format!("{entry}\n")
}

fn to_csv_line(row: &AuditEntry) -> String {
    let id = row.id.clone();
    let time = format::exact_time(row.at);
    let or_empty = |value: &Option<String>| value.clone().unwrap_or_default();
    let fields = [
        id,
        time,
        row.actor.clone(),
        or_empty(&row.address),
        row.node.clone(),
        row.operation.clone(),
        row.target.clone(),
        or_empty(&row.before),
        or_empty(&row.after),
        or_empty(&row.outcome),
    ];
    ops::csv_line(&fields.each_ref().map(String::as_str))
}
