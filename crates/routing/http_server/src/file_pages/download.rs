//! File downloads, with support for conditional and range requests.

use std::{net::IpAddr, time::Duration};

use axum::{
    body::Body,
    extract::{ConnectInfo, Path, State},
    http::{
        HeaderMap, HeaderName, HeaderValue, Method, StatusCode,
        header::{
            ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG,
            IF_NONE_MATCH, IF_RANGE, RANGE, RETRY_AFTER,
        },
    },
    response::{IntoResponse, Response},
};
use base::limits::Permit;
use futures_util::StreamExt;
use tokio::time::timeout;
use transport::client_network;
use uploads::StoredFile;

use super::{FileHttpState, header_str, media_type, range::RequestedRange, unavailable};

/// Upper bound for `max-age` (one year).
const MAX_CACHE_SECS: u64 = 31_536_000;
/// Maximum time a download waits for a permit.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Handles `GET` and `HEAD`.
pub(super) async fn handle_download(
    State(state): State<FileHttpState>,
    Path((id, name)): Path<(String, String)>,
    ConnectInfo(client): ConnectInfo<IpAddr>,
    method: Method,
    headers: HeaderMap,
) -> Response {
    let file = match state.files.find(&id).await {
        Ok(file) => file.filter(|file| file.name == name),
        Err(error) => {
            tracing::error!(target: "files", %error, "failed to look up file");
            return unavailable();
        }
    };
    let Some(file) = file else {
        return (StatusCode::NOT_FOUND, "File not found. It may have expired.\n").into_response();
    };

    let etag = format!("\"{}\"", file.id);
    let cache = format!(
        "public, max-age={}, immutable",
        state.files.seconds_left(&file).min(MAX_CACHE_SECS)
    );
    let caching = [(ETAG, etag.clone()), (CACHE_CONTROL, cache)];
    if is_cached(header_str(&headers, &IF_NONE_MATCH), &etag) {
        return (StatusCode::NOT_MODIFIED, caching).into_response();
    }
    // RFC 9110 §13.1.5: send the whole file if `If-Range` does not match the ETag.
    let is_unchanged = !headers.contains_key(IF_RANGE) || header_str(&headers, &IF_RANGE) == etag;
    // §14.2: ranges apply only to GET.
    let requested_range = if is_unchanged && method == Method::GET {
        RequestedRange::parse(header_str(&headers, &RANGE), file.bytes)
    } else {
        RequestedRange::All
    };
    let (status, bytes) = match requested_range {
        RequestedRange::All => (StatusCode::OK, 0..file.bytes),
        RequestedRange::Bytes(bytes) => (StatusCode::PARTIAL_CONTENT, bytes),
        RequestedRange::Unsatisfiable => {
            let size = [(CONTENT_RANGE, format!("bytes */{}", file.bytes))];
            return (StatusCode::RANGE_NOT_SATISFIABLE, size).into_response();
        }
    };
    let length = [(CONTENT_LENGTH, (bytes.end - bytes.start).to_string())];
    let range = (status == StatusCode::PARTIAL_CONTENT)
        .then(|| format!("bytes {}-{}/{}", bytes.start, bytes.end - 1, file.bytes));

    let content = if method == Method::HEAD {
        Body::empty()
    } else {
        let Ok(permit) = timeout(WAIT_TIMEOUT, state.downloads.acquire(client_network(client), 1)).await else {
            let text = "Too many concurrent downloads from your IP address. Try again later.\n";
            return (StatusCode::TOO_MANY_REQUESTS, [(RETRY_AFTER, "30")], text).into_response();
        };
        match state.files.read(&file, bytes).await {
            Ok(content) => with_permit(Body::from_stream(content), permit),
            Err(error) => {
                tracing::error!(target: "files", %error, "failed to read file");
                return unavailable();
            }
        }
    };

    let mut response = (status, caching, length, content_headers(&file), content).into_response();
    if let Some(range) = range.and_then(|range| HeaderValue::from_str(&range).ok()) {
        response.headers_mut().insert(CONTENT_RANGE, range);
    }
    response
}

/// Holds `permit` until the body has been sent or the connection closes.
fn with_permit(body: Body, permit: Permit<IpAddr>) -> Body {
    Body::from_stream(body.into_data_stream().inspect(move |_| {
        let _permit = &permit;
    }))
}

/// Returns whether an `If-None-Match` header matches the file's ETag (RFC 9110 §13.1.2).
fn is_cached(tags: &str, tag: &str) -> bool {
    let mut tags = tags.split(',').map(str::trim);
    tags.any(|candidate| candidate == "*" || candidate.trim_start_matches("W/") == tag)
}

/// Returns the headers that describe a file's type and name.
fn content_headers(file: &StoredFile) -> [(HeaderName, String); 3] {
    let disposition = if media_type::is_inline(&file.media_type) {
        "inline"
    } else {
        "attachment"
    };
    // RFC 8187 §3.2.
    let name = uploads::percent_encode(&file.name);
    [
        (CONTENT_TYPE, media_type::sanitized(&file.media_type).to_owned()),
        (CONTENT_DISPOSITION, format!("{disposition}; filename*=UTF-8''{name}")),
        (ACCEPT_RANGES, "bytes".to_owned()),
    ]
}
