//! HTTP for chat clients and for machines: WebSocket, BOSH and their addresses; uploaded files; health, readiness,
//! metrics and ACME challenges.
//!
//! | to find | look in |
//! |---|---|
//! | WebSocket, BOSH, `/.well-known/host-meta` | `clients/` |
//! | BOSH sessions | `bosh/` |
//! | uploaded files | `file_pages/` |
//! | `/healthz`, `/readyz` | `health` |
//! | `/metrics` | here; the module `base::metrics` has the metrics |
//! | listener and connection limits of everything else | `serve`, `connection_slots` |
//! | security headers of all responses | `sandbox` |
//! | addresses of clients behind a proxy | `forwarded` |
//! | bodies of requests that arrive in small pieces | `joined_body` |

mod bosh;
mod clients;
mod connection_slots;
mod file_pages;
mod forwarded;
mod health;
mod joined_body;
mod sandbox;
mod serve;
mod settings;
#[cfg(test)]
mod tests;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use bosh::{BOSH_REQUEST_BYTES, Bosh, BoshCondition, BoshNodes, BoshResponse, BoshSettings, BoxFuture};
pub use clients::{
    ClientListener, ClientPages, DirectTlsPorts, ProviderFileError, ProviderFiles, provider_file_route, serve_clients,
    unknown_details,
};
pub use file_pages::file_routes;
pub use health::Readiness;
pub use serve::{HttpLimits, HttpListener, serve};
pub use settings::HttpSettings;

use std::sync::Arc;

use axum::{Router, extract::State, http::header::CONTENT_TYPE, response::IntoResponse, routing::get};
use protocol::xep::Xep;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[&clients::LARGE_REQUESTS, &clients::UNREAD, &file_pages::DOWNLOADS];

/// XEPs about HTTP.
pub const XEPS: &[Xep] = &[
    Xep(124, "1.11.2"),
    Xep(156, "1.4.0"),
    Xep(206, "1.4"),
    Xep(363, "1.2.0"),
    Xep(487, "0.1.0"),
];

/// Data behind the monitoring endpoints.
#[derive(Clone)]
pub struct MonitoringPages {
    /// Readiness of this server.
    pub readiness: Arc<Readiness>,
    /// Returns the metrics in Prometheus' text format.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
}

impl MonitoringPages {
    /// Router for the monitoring endpoints; methods other than GET and HEAD get 405, other paths 404.
    pub fn pages(self) -> Router {
        Router::new()
            .route("/healthz", get(health::healthz))
            .route("/readyz", get(health::readyz))
            .route("/metrics", get(metrics))
            .with_state(self)
    }
}

async fn metrics(State(pages): State<MonitoringPages>) -> impl IntoResponse {
    const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";
    ([(CONTENT_TYPE, TEXT_FORMAT)], (pages.metrics)())
}
