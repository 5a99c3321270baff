//! HTTP requests of BOSH sessions (XEP-0124 §5).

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

/// Methods that other web pages may use.
const METHODS: &str = "POST, OPTIONS";

/// Methods of the paths for BOSH.
pub(super) fn methods() -> MethodRouter<ClientPages> {
    post(answer).options(preflight).get(explain)
}

async fn answer(
    State(pages): State<ClientPages>,
    Extension(client): Extension<HttpClient>,
    Extension(socket): Extension<Arc<Socket>>,
    Extension(memory): Extension<BodyMemory>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let settings = pages.settings.load_full();
    if is_navigation(&headers) {
        return (StatusCode::FORBIDDEN, explain().await).into_response();
    }
    if !pages.may_connect(&headers) {
        return origins::refusal();
    }
    let client = BoshClient {
        address: client.address,
        is_encrypted: client.is_encrypted,
        page_origin: origins::same_origin(&headers),
    };
    let response = match memory.read(body, client.address.ip()).await {
        Some(body) => pages.bosh.answer(body, &client, &settings.bosh).await,
        // Its session, if it has one, goes on.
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

/// Whether a browser sends a form, and would show the response as a page of this server. The author of the form decides
/// which stanzas are in that response. Without TLS, browsers send only the second header.
fn is_navigation(headers: &HeaderMap) -> bool {
    let mode = headers.get("sec-fetch-mode");
    mode.is_some_and(|mode| mode == "navigate") || headers.contains_key(UPGRADE_INSECURE_REQUESTS)
}

/// Answers browsers that ask whether a page of another site may send requests.
async fn preflight(State(pages): State<ClientPages>, headers: HeaderMap) -> Response {
    let cors = origins::response_headers(&headers, &pages.settings.load().origins, METHODS);
    (StatusCode::NO_CONTENT, cors).into_response()
}

async fn explain() -> &'static str {
    "This address is for chat programs (XMPP over BOSH).\n"
}
