//! HTTP endpoints: XMPP over WebSocket and BOSH, file uploads, health checks, metrics and ACME challenges.
//!
//! - `clients`: the client listener, with WebSocket, BOSH and `/.well-known/host-meta`
//! - `bosh`: BOSH session state
//! - `file_pages`: uploads and downloads
//! - `health`: `/healthz` and `/readyz`
//! - `settings`, `web_origin`: properties, and the origins that they contain
//! - `serve`, `connection_slots`: the general-purpose listener and its connection limits
//! - `security_headers`, `forwarded`, `coalesced_body`: security headers, proxy support and body coalescing for all
//!   listeners
//!
//! `/metrics` is served from this file, and the metrics are defined in `base::metrics`.

mod bosh;
mod clients;
mod coalesced_body;
mod connection_slots;
mod file_pages;
mod forwarded;
mod health;
mod security_headers;
mod serve;
mod settings;
#[cfg(test)]
mod tests;
mod web_origin;

// Public async functions return boxed futures, so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;

pub use bosh::{Bosh, BoshCondition, BoshForwarder, BoshResponse, BoshSettings, BoxFuture, MAX_BOSH_REQUEST_BYTES};
pub use clients::{
    ClientHttpState, ClientListener, DirectTlsPorts, ProviderFileError, ProviderFiles, default_provider_details,
    provider_file_route, serve_clients,
};
pub use file_pages::file_routes;
pub use health::Readiness;
pub use serve::{HttpLimits, HttpListener, serve};
pub use settings::HttpSettings;
pub use web_origin::{InvalidOrigin, WebOrigin};

use std::sync::Arc;

use axum::{Router, extract::State, http::header::CONTENT_TYPE, response::IntoResponse, routing::get};
use protocol::xep::Xep;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &clients::LARGE_REQUESTS,
    &clients::UNREAD_RESPONSES,
    &file_pages::DOWNLOADS,
];

/// XEPs that this crate implements.
pub const XEPS: &[Xep] = &[
    Xep(124, "1.11.2"),
    Xep(156, "1.4.0"),
    Xep(206, "1.4"),
    Xep(363, "1.2.0"),
    Xep(487, "0.1.0"),
];

/// Shared state for the monitoring endpoints.
#[derive(Clone)]
pub struct MonitoringEndpoints {
    /// The status reported by `/readyz`.
    pub readiness: Arc<Readiness>,
    /// Renders the metrics in the Prometheus text format.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
}

impl MonitoringEndpoints {
    /// Builds the monitoring router. It returns 405 for methods other than GET and HEAD, and 404 for unknown paths.
    pub fn into_router(self) -> Router {
        Router::new()
            .route("/healthz", get(health::healthz))
            .route("/readyz", get(health::readyz))
            .route("/metrics", get(metrics))
            .with_state(self)
    }
}

async fn metrics(State(pages): State<MonitoringEndpoints>) -> impl IntoResponse {
    const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";
    ([(CONTENT_TYPE, TEXT_FORMAT)], (pages.metrics)())
}
