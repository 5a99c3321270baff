//! HTTP handlers for BOSH (XEP-0124 §5).

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{
        HeaderMap, StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE, UPGRADE_INSECURE_REQUESTS},
    },
    response::{IntoResponse, Response},
    routing::{MethodRouter, post},
};

use super::{
    ClientPages,
    bosh_memory::BodyMemory,
    listener::{HttpClient, Socket},
    origins,
};
use crate::{BoshResponse, bosh::BoshClient};

/// Methods allowed in cross-origin requests.
const METHODS: &str = "POST, OPTIONS";

/// Returns the handlers to mount on each BOSH path.
pub(super) fn methods() -> MethodRouter<ClientPages> {
    post(handle_post).options(preflight).get(describe_endpoint)
}

async fn handle_post(
    State(pages): State<ClientPages>,
    Extension(client): Extension<HttpClient>,
    Extension(socket): Extension<Arc<Socket>>,
    Extension(memory): Extension<BodyMemory>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let settings = pages.settings.load_full();
    if is_navigation(&headers) {
        return (StatusCode::FORBIDDEN, describe_endpoint().await).into_response();
    }
    if !pages.may_connect(&headers) {
        return origins::forbidden();
    }
    let client = BoshClient {
        address: client.address,
        is_encrypted: client.is_encrypted,
        page_origin: origins::same_origin(&headers),
    };
    let response = match memory.read(body, client.address.ip()).await {
        Some(body) => pages.bosh.handle_request(body, &client, &settings.bosh).await,
        // A recoverable error leaves any existing session intact.
        None => BoshResponse::try_again(),
    };
    let BoshResponse {
        status,
        content_type,
        body,
    } = response;
    let body = memory.count_response(body, client.address.ip(), &socket.closing);
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
    let cors = origins::response_headers(&headers, &settings.origins, METHODS);
    let fixed = [(CACHE_CONTROL, "no-store")];
    (status, cors, fixed, [(CONTENT_TYPE, content_type)], body).into_response()
}

/// Returns whether the request is a browser navigation, such as a form submission.
///
/// Such requests must be rejected. A malicious site could submit a form here, and the browser would render stanzas
/// chosen by that site under this server's origin.
///
/// Browsers do not send `Sec-Fetch-Mode` over plain HTTP, so `Upgrade-Insecure-Requests` is checked as well.
fn is_navigation(headers: &HeaderMap) -> bool {
    let mode = headers.get("sec-fetch-mode");
    mode.is_some_and(|mode| mode == "navigate") || headers.contains_key(UPGRADE_INSECURE_REQUESTS)
}

/// Handles CORS preflight requests.
async fn preflight(State(pages): State<ClientPages>, headers: HeaderMap) -> Response {
    let cors = origins::response_headers(&headers, &pages.settings.load().origins, METHODS);
    (StatusCode::NO_CONTENT, cors).into_response()
}

async fn describe_endpoint() -> &'static str {
    "This endpoint is for XMPP clients (BOSH).\n"
}
