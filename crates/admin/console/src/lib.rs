//! The web admin console and the end-user web pages. This crate handles pages, forms and authorization, and delegates
//! the actual work to the operations in `ops`.
//!
//! Each console page consists of a module in `pages` and a template in `/web/templates`. The module's `routes()`
//! declares its paths along with the permission each one requires, and `menu` lists it in the navigation.
//!
//! - `request_checks`, `auth`, `routes`: the network, login, CSRF and role checks that run before a page's handler.
//! - `reauth`, `pending_form`: re-authentication for sensitive actions, and recovery of forms whose login expired.
//! - `frame`, `menu`, `event_stream`, `language`: shared layout, live updates and localization.
//! - `topics`, `setting_field`, `setting_units`: property forms.
//! - `assets`, `static_files`, `compression`: files embedded in the binary, files installed on disk, and gzip for both.
//! - `invite`, `self_service`, `chat`, `start_page`: invitations, account portal, web client and landing page.
//! - `sso`: single sign-on (SSO) for administrators and users.

mod assets;
mod auth;
mod brand;
mod chart;
mod chat;
mod chat_apps;
mod cluster_diagram;
mod compression;
mod cookies;
mod error_page;
mod event_stream;
mod fields;
mod format;
mod frame;
mod invite;
mod language;
mod manual;
mod menu;
mod page_request;
mod pages;
mod paging;
mod pending_form;
mod qr_code;
mod reauth;
mod request_checks;
mod routes;
mod self_service;
mod setting_field;
mod setting_units;
mod sso;
mod start_page;
mod static_files;
mod topics;

use std::{path::Path, sync::Arc};

use axum::{Router, extract::FromRef, middleware::from_fn_with_state};
use logins::Setup;
use ops::Services;
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use chat::web_client_router;
pub use invite::invite_router;
pub use routes::{RouteInfo, table};
pub use self_service::portal_router;
pub use start_page::start_page_router;

/// The URL scheme that a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// Plain HTTP, only for browsers on this machine.
    Http,
    /// HTTPS.
    Https,
}

/// State shared by all handlers. Keep it small, because each route holds several clones.
#[derive(Clone)]
pub(crate) struct Console {
    services: Arc<Services>,
    /// Initial setup, which creates the first administrator.
    setup: Arc<Setup>,
    /// Directory containing the built manual. May not exist.
    manual: Arc<Path>,
    scheme: Scheme,
    stop: CancellationToken,
    /// Tracks in-flight form submissions so that shutdown can wait for them.
    form_tasks: TaskTracker,
    /// Limits the concurrent event streams of pages whose content updates live.
    live_streams: Arc<Semaphore>,
    /// Limits the concurrent event streams of all other pages, which update only their cluster status banner.
    banner_streams: Arc<Semaphore>,
}

impl FromRef<Console> for Scheme {
    fn from_ref(console: &Console) -> Self {
        console.scheme
    }
}

/// Maximum number of open pages with live updates.
const MAX_LIVE_STREAMS: usize = 24;
/// Maximum number of open pages that update only their cluster status banner, not counting background tabs. Each stream
/// occupies a connection, so both limits are low enough to leave connections free for other requests.
const MAX_BANNER_STREAMS: usize = 24;

/// Builds the console's router for one listener. `manual` is the directory containing the built manual.
///
/// Live updates end when `stop` is canceled. Form submissions are spawned on `form_tasks` so that they complete even if
/// the browser disconnects; wait for those tasks before closing the database.
pub fn pages(
    services: Arc<Services>,
    setup: Setup,
    manual: &Path,
    scheme: Scheme,
    stop: &CancellationToken,
    form_tasks: &TaskTracker,
) -> Router {
    let console = Console {
        services,
        setup: Arc::new(setup),
        manual: manual.into(),
        scheme,
        stop: stop.clone(),
        form_tasks: form_tasks.clone(),
        live_streams: Arc::new(Semaphore::new(MAX_LIVE_STREAMS)),
        banner_streams: Arc::new(Semaphore::new(MAX_BANNER_STREAMS)),
    };
    let protected = auth::require_login(routes::protected(&console), &console);
    let all_routes = routes::public(&console).fallback_service(protected);
    let checked = request_checks::wrap(all_routes, &console);
    checked.layer(from_fn_with_state(scheme, language::set_language))
}
