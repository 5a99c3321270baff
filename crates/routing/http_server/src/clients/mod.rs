//! HTTP endpoints for XMPP clients, mostly browsers: WebSocket (RFC 7395), BOSH (XEP-0206) and endpoint discovery
//! (XEP-0156).
//!
//! - `listener`: connection limits, TLS and proxy support
//! - `origins`: origin checks and CORS
//! - `websocket`, `websocket_transport`, `metered_io`: WebSocket
//! - `bosh_requests`, `bosh_memory`: the HTTP side of BOSH, whose sessions are in `crate::bosh`
//! - `host_meta`: `/.well-known/host-meta`
//! - `provider_file`: metadata for providers.xmpp.net

mod bosh_memory;
mod bosh_requests;
mod host_meta;
mod listener;
mod metered_io;
mod origins;
mod provider_file;
mod websocket;
mod websocket_transport;

use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::{
    Extension, Router,
    extract::{Request, State},
    http::{
        HeaderMap, Method, StatusCode, Uri,
        header::{ACCEPT, ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_TYPE, UPGRADE},
    },
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{any, get},
};
use c2s::{ClientTransport, LoginFailure};

use crate::{Bosh, HttpSettings};
use bosh_memory::BodyBudget;
use host_meta::HostMeta;
use listener::HttpClient;

pub(crate) use bosh_memory::{LARGE_REQUESTS, UNREAD_RESPONSES};
pub use host_meta::DirectTlsPorts;
pub use listener::{ClientListener, serve_clients};
pub(crate) use provider_file::is_valid_details;
pub use provider_file::{ProviderFileError, ProviderFiles, default_provider_details, provider_file_route};

/// WebSocket paths, covering the defaults of Openfire, ejabberd and Prosody.
const WEBSOCKET_PATHS: [&str; 4] = ["/ws", "/ws/", "/xmpp-websocket", "/xmpp-websocket/"];
/// BOSH paths, covering the defaults of Openfire, Prosody and ejabberd.
const BOSH_PATHS: [&str; 4] = ["/http-bind", "/http-bind/", "/bosh", "/bosh/"];

/// Shared state and routes for the client HTTP listener.
#[derive(Clone)]
pub struct ClientHttpState {
    /// The c2s server that runs the XMPP streams.
    pub clients: Arc<c2s::Server>,
    /// This node's BOSH session registry.
    pub bosh: Arc<Bosh>,
    /// Settings, which may change while the listener runs.
    pub settings: Arc<ArcSwap<HttpSettings>>,
    /// Ports advertised in `/.well-known/host-meta.json`.
    pub direct_tls: DirectTlsPorts,
    /// Additional routes on the same listener, such as uploads. Their handlers obtain the client's IP address as
    /// described for [`serve`](crate::serve()).
    pub extra_routes: Router,
    /// Fallback routes for browsers, including the 404 page. Other clients receive a short plain-text 404 instead.
    pub browser_routes: Router,
}

impl ClientHttpState {
    fn router(self) -> Router {
        let extra_routes = self.extra_routes.clone();
        let browser_routes = self.browser_routes.clone();
        let mut router = Router::new()
            .route("/.well-known/host-meta", get(host_meta_xml))
            .route("/.well-known/host-meta.json", get(host_meta_json));
        for path in WEBSOCKET_PATHS {
            router = router.route(path, any(websocket::connect));
        }
        for path in BOSH_PATHS {
            router = router.route(path, bosh_requests::methods());
        }
        router
            .fallback_service(browser_routes.layer(from_fn_with_state(Arc::clone(&self.clients), require_browser)))
            .layer(Extension(BodyBudget::default()))
            .with_state(self)
            .merge(extra_routes)
    }

    /// Returns whether the request's origin may open XMPP connections.
    fn is_origin_allowed(&self, headers: &HeaderMap) -> bool {
        let settings = self.settings.load();
        origins::is_allowed(headers, &settings.origins)
            || origins::is_own_origin(headers, &settings.public_url, |domain| self.clients.serves(domain))
    }

    /// Returns the endpoint URLs for a request, or an error that explains how to configure them.
    fn host_meta(
        &self,
        client: HttpClient,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<HostMeta, (StatusCode, &'static str)> {
        let found = HostMeta::for_request(uri, headers, client.is_tls, &self.settings.load(), |domain| {
            self.clients.serves(domain)
        });
        let text = "This server does not serve the requested host. If it is behind a proxy, set its public URL: hearth \
             property set http.public_url https://...\n";
        found.ok_or((StatusCode::NOT_FOUND, text))
    }
}

async fn host_meta_xml(
    State(state): State<ClientHttpState>,
    Extension(client): Extension<HttpClient>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    match state.host_meta(client, &uri, &headers) {
        Ok(meta) => document("application/xrd+xml", meta.to_xml()),
        Err(error) => error.into_response(),
    }
}

async fn host_meta_json(
    State(state): State<ClientHttpState>,
    Extension(client): Extension<HttpClient>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    match state.host_meta(client, &uri, &headers) {
        Ok(meta) => {
            let settings = state.settings.load();
            let json = meta.to_json(&settings.public_addresses, state.direct_tls);
            document("application/json", json.to_string())
        }
        Err(error) => error.into_response(),
    }
}

/// Builds a response that any origin may read (XEP-0156 §5).
fn document(content_type: &'static str, text: String) -> Response {
    let headers = [(CONTENT_TYPE, content_type), (ACCESS_CONTROL_ALLOW_ORIGIN, "*")];
    (headers, text).into_response()
}

/// Middleware that lets through only browser requests, identified by `Accept: text/html`.
async fn require_browser(
    State(clients): State<Arc<c2s::Server>>,
    Extension(client): Extension<HttpClient>,
    request: Request,
    next: Next,
) -> Response {
    let accepted = request.headers().get(ACCEPT).and_then(|types| types.to_str().ok());
    if accepted.is_some_and(|types| types.contains("text/html")) {
        return next.run(request).await;
    }
    // The path is not recorded, because links contain secrets.
    if request.method() == Method::POST || request.headers().contains_key(UPGRADE) {
        let attempt = clients.begin_connection(ClientTransport::Http, client.address.ip());
        attempt.fail_with(LoginFailure::BadHttpRequest, "unknown path");
    }
    let text = "Not found. XMPP clients connect to /ws (WebSocket) or /http-bind (BOSH).\n";
    (StatusCode::NOT_FOUND, text).into_response()
}
