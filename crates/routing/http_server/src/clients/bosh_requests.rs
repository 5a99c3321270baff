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
use c2s::{ClientTransport, LoginFailure};

use super::{
    ClientHttpState,
    bosh_memory::{BodyBudget, BodyError},
    listener::{HttpClient, Socket},
    origins,
};
use crate::{BoshResponse, bosh::BoshClient};

/// Methods allowed in cross-origin requests.
const METHODS: &str = "POST, OPTIONS";

/// Returns the handlers to mount on each BOSH path.
pub(super) fn methods() -> MethodRouter<ClientHttpState> {
    post(handle_post).options(preflight).get(describe_endpoint)
}

async fn handle_post(
    State(state): State<ClientHttpState>,
    Extension(client): Extension<HttpClient>,
    Extension(socket): Extension<Arc<Socket>>,
    Extension(budget): Extension<BodyBudget>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let settings = state.settings.load_full();
    // Most requests belong to a session, whose stream has its own attempt.
    let attempt = || {
        state
            .clients
            .begin_connection(ClientTransport::Bosh, client.address.ip())
    };
    if is_navigation(&headers) {
        attempt().fail_with(LoginFailure::BadHttpRequest, "browser navigation");
        return (StatusCode::FORBIDDEN, describe_endpoint().await).into_response();
    }
    if !state.is_origin_allowed(&headers) {
        origins::note_forbidden(&attempt(), &headers);
        return origins::forbidden();
    }
    let client = BoshClient {
        address: client.address,
        is_encrypted: client.is_encrypted,
        page_origin: origins::same_origin(&headers),
    };
    let response = match budget.read(body, client.address.ip()).await {
        Ok(body) => state.bosh.handle_request(body, &client, &settings.bosh).await,
        // A recoverable error leaves any existing session intact.
        Err(BodyError::TimedOut) => BoshResponse::try_again(),
        Err(BodyError::Malformed) => {
            attempt().fail_with(LoginFailure::BadHttpRequest, "incomplete request body");
            BoshResponse::malformed_http()
        }
    };
    let BoshResponse {
        status,
        content_type,
        body,
    } = response;
    let body = budget.charge_response(body, client.address.ip(), &socket.closing);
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
async fn preflight(
    State(state): State<ClientHttpState>,
    Extension(client): Extension<HttpClient>,
    headers: HeaderMap,
) -> Response {
    // A browser gives up here, without sending the request itself.
    if !state.is_origin_allowed(&headers) {
        let attempt = state
            .clients
            .begin_connection(ClientTransport::Bosh, client.address.ip());
        origins::note_forbidden(&attempt, &headers);
    }
    let cors = origins::response_headers(&headers, &state.settings.load().origins, METHODS);
    (StatusCode::NO_CONTENT, cors).into_response()
}

async fn describe_endpoint() -> &'static str {
    "This endpoint is for XMPP clients (BOSH).\n"
}
