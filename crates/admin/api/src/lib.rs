//! REST API for administration: one adapter over the table of operations in `ops`, which have their routes, their roles
//! and their types. Over the network, every route needs a token. The command line uses the same routes over the control
//! socket, without a token.
//!
//! The API returns no HTML and ignores cookies. So another website cannot use a browser's console login to call it
//! (CSRF).
//!
//! It is separate from `console`, which has pages, forms and cookies but no JSON. Of Hearth's crates, both use only
//! `ops`.
//!
//! | subject | module |
//! |---|---|
//! | the adapter: an endpoint for each operation, and its response | `endpoint` |
//! | the routes of the endpoints | `routes` |
//! | the caller, who is known before any route | `auth` |
//! | response headers, allowed networks, timeout | `middleware` |
//! | the fields of a request; reading them from path, query and body | `fields`; `request` |
//! | errors (RFC 9457) | `problem` |
//! | the paths of Openfire's plugin REST API | `openfire/` |
//! | the secret addresses of rooms, on the listener for browsers | `room_webhooks` |
//! | the OpenAPI description | `description` |
//! | the API for commands, without a listener; addresses of their requests | `local`; `url` |

mod aliases;
mod auth;
mod description;
mod endpoint;
mod fields;
mod local;
mod middleware;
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

pub use aliases::DEPRECATION_NOTICE;
pub use description::description;
pub use endpoint::{Endpoint, declare};
pub use local::LocalApi;
pub use problem::Problem;
pub use room_webhooks::room_webhook_router;
pub use routes::{PUBLIC, table};
pub use url::{path_of, query_of};

/// Clients that a listener accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerScope {
    /// Only clients on this machine: without TLS, tokens must not cross the network.
    ThisMachine,
    /// Clients on any machine.
    Anywhere,
    /// Users of this machine who could change the server's files themselves. The caller of [`LocalApi`] has checked
    /// this, and names the user of each request. No token is needed.
    ControlSocket,
}

impl ListenerScope {
    /// Maximum size of a request body in bytes. Over the network it is enough for the longest property value with every
    /// character escaped; on the control socket, for the largest document that can be imported.
    pub(crate) fn body_bytes_max(self) -> usize {
        match self {
            Self::ThisMachine | Self::Anywhere => 256 * 1024,
            Self::ControlSocket => 80 * 1024 * 1024,
        }
    }

    /// Longer than any route needs; the slowest ones wait for other nodes or for the database. The command line has its
    /// own timeout, and none while no server runs: its process then does the work itself.
    pub(crate) fn request_timeout(self) -> Duration {
        match self {
            Self::ThisMachine | Self::Anywhere => Duration::from_secs(20),
            Self::ControlSocket => Duration::MAX,
        }
    }
}

/// State shared by all handlers. Keep it small: each route has several copies.
#[derive(Clone)]
pub(crate) struct Api {
    services: Arc<Services>,
    scope: ListenerScope,
    /// Changes in progress.
    changes: TaskTracker,
}

/// Path prefix of [`router`].
pub const PREFIX: &str = "/api";

/// Builds the API's router, to be nested at [`PREFIX`]. A change is a task of `changes`, because it goes on when its
/// client disconnects. Wait for these tasks before the database closes.
pub fn router(services: Arc<Services>, scope: ListenerScope, changes: &TaskTracker) -> Router {
    let api = Api {
        services,
        scope,
        changes: changes.clone(),
    };
    let all_routes = auth::require_caller(routes::protected(), &api).merge(routes::public());
    middleware::wrap(all_routes, &api)
}

/// Path prefix of [`openfire_router`].
pub const OPENFIRE_PREFIX: &str = "/plugins";

/// Like [`router`], for the paths of Openfire. They refuse all requests unless `openfire_api.enabled` is set.
pub fn openfire_router(services: Arc<Services>, scope: ListenerScope, changes: &TaskTracker) -> Router {
    let api = Api {
        services,
        scope,
        changes: changes.clone(),
    };
    let routes = Router::new().route("/{*path}", axum::routing::any(openfire::handle));
    middleware::wrap(routes.with_state(api.clone()), &api)
}
