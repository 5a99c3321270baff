//! Administration REST API.
//!
//! The API is a generic adapter over the operations in `ops`, each of which declares its route, required role and
//! types. Network clients authenticate with a token. The CLI calls the same routes over the control socket without one.
//!
//! The API never returns HTML and ignores cookies, so another site cannot call it using a browser's console login
//! (CSRF). Pages, forms and cookies belong to the separate `console` crate, which is also built on `ops`.
//!
//! - `endpoint`, `routes`: adapt operations to HTTP handlers and mount them.
//! - `auth`: authenticates the caller before any handler runs.
//! - `middleware`: response headers, network allowlist and timeout.
//! - `fields`, `request`: describe request fields and parse them from the path, query and body.
//! - `problem`: error responses (RFC 9457).
//! - `openfire`: compatibility with Openfire's REST API plugin.
//! - `room_webhooks`: incoming webhooks that post to a room, served on the public HTTP listener.
//! - `openapi`: the OpenAPI document.
//! - `local`, `url`: in-process access and URL construction for the CLI.

mod aliases;
mod auth;
mod endpoint;
mod fields;
mod local;
mod middleware;
mod openapi;
mod openfire;
mod problem;
mod request;
mod room_webhooks;
mod routes;
mod url;

use std::{sync::Arc, time::Duration};

use axum::Router;
use ops::Services;
use tokio_util::task::TaskTracker;

pub use aliases::{DEPRECATION_NOTICE, restore_setting_names};
pub use endpoint::{Endpoint, declare};
pub use local::LocalApi;
pub use openapi::openapi_document;
pub use problem::Problem;
pub use room_webhooks::room_webhook_router;
pub use routes::{OPENAPI_PATH, all_endpoints};
pub use url::{encode_query, expand_path};

/// Determines which clients a listener accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerScope {
    /// Local clients only, because tokens must not cross the network without TLS.
    Loopback,
    /// Clients on any machine.
    Anywhere,
    /// Local OS users who already have write access to the server's files. No token is needed: the caller of
    /// [`LocalApi`] verifies that access and identifies the user for each request.
    ControlSocket,
}

impl ListenerScope {
    /// Returns the request body limit in bytes. The network limit fits the longest property value with every character
    /// escaped. The control socket limit fits the largest importable document.
    pub(crate) fn max_body_bytes(self) -> usize {
        match self {
            Self::Loopback | Self::Anywhere => 256 * 1024,
            Self::ControlSocket => 80 * 1024 * 1024,
        }
    }

    /// Returns a timeout long enough for the slowest routes, which wait on peers or the database.
    ///
    /// The control socket has no timeout. The CLI applies its own, except when no server is running and it does the
    /// work in-process.
    pub(crate) fn request_timeout(self) -> Duration {
        match self {
            Self::Loopback | Self::Anywhere => Duration::from_secs(20),
            Self::ControlSocket => Duration::MAX,
        }
    }
}

/// State shared by all handlers. Keep this small, as it is cloned several times per route.
#[derive(Clone)]
pub(crate) struct Api {
    services: Arc<Services>,
    scope: ListenerScope,
    /// Tracks the tasks that run mutating requests, so that shutdown can wait for them.
    mutation_tasks: TaskTracker,
}

/// Path prefix of [`router`].
pub const PREFIX: &str = "/api";

/// Builds the API router, to be nested at [`PREFIX`].
///
/// Mutating requests are spawned on `mutation_tasks` so that they complete even if the client disconnects. Wait for
/// those tasks before closing the database.
pub fn router(services: Arc<Services>, scope: ListenerScope, mutation_tasks: &TaskTracker) -> Router {
    let api = Api {
        services,
        scope,
        mutation_tasks: mutation_tasks.clone(),
    };
    let all_routes = auth::require_caller(routes::protected(), &api).merge(routes::public());
    middleware::wrap(all_routes, &api)
}

/// Path prefix of [`openfire_router`].
pub const OPENFIRE_PREFIX: &str = "/plugins";

/// Builds the Openfire-compatible counterpart of [`router`], which rejects all requests unless `openfire_api.enabled`
/// is set.
pub fn openfire_router(services: Arc<Services>, scope: ListenerScope, mutation_tasks: &TaskTracker) -> Router {
    let api = Api {
        services,
        scope,
        mutation_tasks: mutation_tasks.clone(),
    };
    let routes = Router::new().route("/{*path}", axum::routing::any(openfire::handle));
    middleware::wrap(routes.with_state(api.clone()), &api)
}
