//! HTTP for chat clients, which are mostly web pages: XMPP over WebSocket (RFC 7395) and BOSH (XEP-0206), and the
//! addresses of both (XEP-0156).
//!
//! | to find | look in |
//! |---|---|
//! | connections: limits, TLS, clients behind proxies | `listener` |
//! | web pages that may connect | `origins` |
//! | WebSocket | `websocket`, `websocket_transport`, `metered_io` |
//! | BOSH requests; their sessions are in `crate::bosh` | `bosh_requests`, `bosh_memory` |
//! | `/.well-known/host-meta` | `host_meta` |
//! | the file for providers.xmpp.net | `provider_file` |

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
        HeaderMap, StatusCode, Uri,
        header::{ACCEPT, ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_TYPE},
    },
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::{any, get},
};

use crate::{Bosh, HttpSettings};
use bosh_memory::BodyMemory;
use host_meta::HostMeta;
use listener::HttpClient;

pub(crate) use bosh_memory::{LARGE_REQUESTS, UNREAD};
pub use host_meta::DirectTlsPorts;
pub use listener::{ClientListener, serve_clients};
pub(crate) use provider_file::is_valid_details;
pub use provider_file::{ProviderFileError, ProviderFiles, provider_file_route, unknown_details};

/// Paths for WebSocket: those of Openfire and ejabberd, and that of Prosody.
const WEBSOCKET_PATHS: [&str; 4] = ["/ws", "/ws/", "/xmpp-websocket", "/xmpp-websocket/"];
/// Paths for BOSH: those of Openfire and Prosody, and that of ejabberd.
const BOSH_PATHS: [&str; 4] = ["/http-bind", "/http-bind/", "/bosh", "/bosh/"];

/// Everything that serves chat clients over HTTP.
#[derive(Clone)]
pub struct ClientPages {
    /// Client streams.
    pub clients: Arc<c2s::Server>,
    /// BOSH sessions.
    pub bosh: Arc<Bosh>,
    /// Live settings.
    pub settings: Arc<ArcSwap<HttpSettings>>,
    /// Ports that `/.well-known/host-meta.json` names.
    pub direct_tls: DirectTlsPorts,
    /// Everything else at the same address, such as uploaded files. Its handlers find the client as those of
    /// [`serve`](crate::serve()) do.
    pub others: Router,
    /// Pages for browsers at all other addresses, with one for unknown addresses. Programs get a short text there.
    pub for_browsers: Router,
}

impl ClientPages {
    fn router(self) -> Router {
        let (others, for_browsers) = (self.others.clone(), self.for_browsers.clone());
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
            .fallback_service(for_browsers.layer(from_fn(refuse_programs)))
            .layer(Extension(BodyMemory::default()))
            .with_state(self)
            .merge(others)
    }

    /// Whether the web page that sends this request may connect a chat client.
    fn may_connect(&self, headers: &HeaderMap) -> bool {
        let settings = self.settings.load();
        origins::is_allowed(headers, &settings.origins)
            || origins::is_own(headers, &settings.public_url, |domain| self.clients.serves(domain))
    }

    /// The addresses for a request, or an error that says what to do.
    fn host_meta(
        &self,
        client: HttpClient,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<HostMeta, (StatusCode, &'static str)> {
        let found = HostMeta::find(uri, headers, client.is_tls, &self.settings.load(), |domain| {
            self.clients.serves(domain)
        });
        let text = "This server does not serve the host of this address. If it is behind a proxy, tell it its \
                    public address: hearth property set http.public_url https://...\n";
        found.ok_or((StatusCode::NOT_FOUND, text))
    }
}

async fn host_meta_xml(
    State(pages): State<ClientPages>,
    Extension(client): Extension<HttpClient>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    match pages.host_meta(client, &uri, &headers) {
        Ok(meta) => document("application/xrd+xml", meta.to_xml()),
        Err(error) => error.into_response(),
    }
}

async fn host_meta_json(
    State(pages): State<ClientPages>,
    Extension(client): Extension<HttpClient>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    match pages.host_meta(client, &uri, &headers) {
        Ok(meta) => {
            let settings = pages.settings.load();
            let json = meta.to_json(&settings.public_addresses, pages.direct_tls);
            document("application/json", json.to_string())
        }
        Err(error) => error.into_response(),
    }
}

/// A document that every web page may read (XEP-0156 §5).
fn document(content_type: &'static str, text: String) -> Response {
    let headers = [(CONTENT_TYPE, content_type), (ACCESS_CONTROL_ALLOW_ORIGIN, "*")];
    (headers, text).into_response()
}

/// Passes only requests of browsers on. They accept HTML.
async fn refuse_programs(request: Request, next: Next) -> Response {
    let accepted = request.headers().get(ACCEPT).and_then(|types| types.to_str().ok());
    if accepted.is_some_and(|types| types.contains("text/html")) {
        return next.run(request).await;
    }
    let text = "There is no page here. Chat programs connect to /ws (WebSocket) or /http-bind (BOSH).\n";
    (StatusCode::NOT_FOUND, text).into_response()
}
