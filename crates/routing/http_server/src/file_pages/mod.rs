//! HTTP endpoints for file uploads (XEP-0363).
//!
//! `PUT` requires a signed URL, while `GET` and `HEAD` are open to anyone who knows a file's URL. Quotas and file
//! stores are in the `uploads` crate.

mod download;
mod media_type;
mod range;

use std::net::IpAddr;

use axum::{
    Router,
    extract::{Path, RawQuery, Request, State},
    http::{
        HeaderMap, HeaderName, HeaderValue, StatusCode,
        header::{
            ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
            ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ALLOW, CONTENT_LENGTH, CONTENT_SECURITY_POLICY,
            CONTENT_TYPE, RETRY_AFTER,
        },
    },
    middleware::map_response,
    response::{IntoResponse, Response},
    routing::get,
};
use base::limits::{Bound, Budget, Limit, UNLIMITED, Unit};
use tokio_util::task::TaskTracker;
use uploads::{Files, UploadError, UploadRequest};

/// State shared by the handlers.
#[derive(Clone)]
struct FileHttpState {
    files: Files,
    /// Uploads in progress.
    upload_tasks: TaskTracker,
    /// Download permits by client IP address.
    downloads: Budget<IpAddr>,
}

/// Maximum number of concurrent downloads per IP address. Further downloads wait.
///
/// Each download holds buffers and an open file or S3 connection until the client has finished reading.
const MAX_DOWNLOADS_PER_IP: usize = 200;

pub(crate) const DOWNLOADS: Limit = Limit {
    name: "files_downloads",
    subject: "Concurrent downloads",
    unit: Unit::Count,
    bounds: &[("IP address", Bound::Fixed(MAX_DOWNLOADS_PER_IP))],
    when_exceeded: "The download waits, and is rejected if it times out.",
};

const METHODS: &str = "GET, HEAD, PUT, OPTIONS";

/// Headers added to every response.
///
/// The content security policy stops uploaded files from running scripts under this server's origin. Cross-origin
/// uploads and downloads are allowed because these endpoints use no cookies.
const HEADERS: [(HeaderName, &str); 4] = [
    (
        CONTENT_SECURITY_POLICY,
        "default-src 'none'; img-src 'self'; media-src 'self'; style-src 'unsafe-inline'; frame-ancestors 'none'; \
         sandbox",
    ),
    (HeaderName::from_static("cross-origin-resource-policy"), "cross-origin"),
    (ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
    (ACCESS_CONTROL_EXPOSE_HEADERS, "Content-Range, ETag"),
];

/// Builds the file router for all virtual hosts.
///
/// Each upload runs as a task in `upload_tasks`, so that partial data is cleaned up even if the client disconnects.
/// Wait for those tasks before closing the database.
pub fn file_routes(files: Files, upload_tasks: &TaskTracker) -> Router {
    let state = FileHttpState {
        files,
        upload_tasks: upload_tasks.clone(),
        downloads: Budget::new(&DOWNLOADS, UNLIMITED, MAX_DOWNLOADS_PER_IP),
    };
    let path = format!("{}/{{id}}/{{name}}", uploads::PATH);
    Router::new()
        .route(
            &path,
            get(download::handle_download).put(handle_upload).options(preflight),
        )
        .route_layer(map_response(add_headers))
        .with_state(state)
}

async fn add_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Handles CORS preflight requests.
async fn preflight() -> Response {
    let headers = [
        (ALLOW, METHODS),
        (ACCESS_CONTROL_ALLOW_METHODS, METHODS),
        (
            ACCESS_CONTROL_ALLOW_HEADERS,
            "Content-Type, Range, If-Range, If-None-Match",
        ),
        (ACCESS_CONTROL_MAX_AGE, "7200"),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}

async fn handle_upload(
    State(state): State<FileHttpState>,
    Path((id, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    request: Request,
) -> Response {
    let upload_tasks = state.upload_tasks.clone();
    let upload = async move {
        let headers = request.headers();
        let bytes = content_length(headers);
        let media_type = header_str(headers, &CONTENT_TYPE).to_owned();
        let upload = UploadRequest {
            id: &id,
            name: &name,
            permission: permission(query.as_deref().unwrap_or_default()),
            bytes,
            media_type: &media_type,
        };
        state
            .files
            .receive(upload, request.into_body().into_data_stream())
            .await
    };
    match upload_tasks.spawn(upload).await {
        Ok(Ok(())) => StatusCode::CREATED.into_response(),
        Ok(Err(error)) => error_response(&error),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Extracts the `permission` parameter, the signed token that authorizes an upload. The token never contains characters
/// that need percent-decoding.
fn permission(query: &str) -> &str {
    let mut fields = query.split('&');
    fields
        .find_map(|field| field.strip_prefix("permission="))
        .unwrap_or_default()
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    header_str(headers, &CONTENT_LENGTH).parse().ok()
}

/// Returns a header's value, or an empty string if it is missing or not valid text.
fn header_str<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

fn error_response(error: &UploadError) -> Response {
    let status = match error {
        UploadError::InvalidPermission | UploadError::NoAccount | UploadError::Locked => StatusCode::FORBIDDEN,
        UploadError::NoLength => StatusCode::LENGTH_REQUIRED,
        UploadError::SizeMismatch(_) => StatusCode::PAYLOAD_TOO_LARGE,
        UploadError::TypeMismatch => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        UploadError::Exists => StatusCode::CONFLICT,
        UploadError::QuotaExceeded => StatusCode::INSUFFICIENT_STORAGE,
        UploadError::Busy => {
            let headers = [(RETRY_AFTER, "30")];
            return (StatusCode::SERVICE_UNAVAILABLE, headers, error_text(error)).into_response();
        }
        UploadError::Interrupted => StatusCode::REQUEST_TIMEOUT,
        UploadError::NoKey | UploadError::Store(_) | UploadError::Storage(_) => {
            tracing::error!(target: "files", %error, "failed to store uploaded file");
            return unavailable();
        }
    };
    (status, error_text(error)).into_response()
}

/// Builds the response for a file store or database failure. The details are only logged.
fn unavailable() -> Response {
    let text = "File storage is temporarily unavailable. Try again later.\n";
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

fn error_text(error: &UploadError) -> String {
    format!("Upload failed: {error}.\n")
}
