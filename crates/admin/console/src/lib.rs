//! The admin console: administration in a browser. Pages, forms and authorization are here; the work is done by the
//! operations of `ops`.
//!
//! A page is one file in `pages/` and one template in `/web/templates`. `routes()` in its file has the paths, each
//! with the role of its operation, and `menu` has the entries of the menu. All of these pages need a login, which `auth` checks.
//!
//! | subject | module |
//! |---|---|
//! | all pages together, and the role check | `routes` |
//! | login, role and CSRF token, checked before any page | `auth` |
//! | response headers, allowed networks and host names, timeout | `request_checks` |
//! | password confirmation for critical actions | `reauth` |
//! | common parts of every page: banner, menu | `frame`, `menu` |
//! | fields of forms and query strings | `fields` |
//! | forms whose login had ended | `kept_form` |
//! | style sheet, scripts and icon | `assets` |
//! | installed files: those of the chat page and of the manual | `static_files` |
//! | the manual, and the chapter for each page | `manual` |
//! | QR codes | `qr_code` |
//! | translation, and the language of a request | `language/` |
//! | live updates of pages | `event_stream` |
//! | diagram of the cluster, charts | `cluster_diagram`, `chart` |
//! | settings in forms: topics, labels, units, input elements | `topics`, `setting_…` |
//! | one page | `pages/` |
//! | pages for invited people, who have no login | `invite/` |
//! | the page for users | `self_service/` |
//! | single sign-on, for the console and for users | `sign_on` |
//! | a host's name, colour and logo on the pages for users | `brand` |
//! | the chat page | `chat/` |
//! | start page at the address for web clients | `start_page` |
//! | chat apps to install | `chat_apps` |

mod assets;
mod auth;
mod brand;
mod chart;
mod chat;
mod chat_apps;
mod cluster_diagram;
mod cookies;
mod error_page;
mod event_stream;
mod fields;
mod format;
mod frame;
mod invite;
mod kept_form;
mod language;
mod manual;
mod menu;
mod page_request;
mod pages;
mod paging;
mod qr_code;
mod reauth;
mod request_checks;
mod routes;
mod self_service;
mod setting_field;
mod setting_units;
mod sign_on;
mod start_page;
mod static_files;
mod topics;

use std::{path::Path, sync::Arc};

use axum::{Router, extract::FromRef, middleware::from_fn_with_state};
use logins::Setup;
use ops::Services;
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use chat::chat_pages;
pub use invite::invite_pages;
pub use routes::{RouteInfo, table};
pub use self_service::account_pages;
pub use start_page::start_pages;

/// The connection between browser and listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    /// Without TLS: for browsers on this machine only.
    Plain,
    /// With TLS.
    Tls,
}

/// State shared by all handlers. Keep it small: each route has several copies.
#[derive(Clone)]
pub(crate) struct Console {
    services: Arc<Services>,
    /// Initial setup, which creates the first administrator.
    setup: Arc<Setup>,
    /// Directory of the built manual, which may be missing.
    manual: Arc<Path>,
    channel: Channel,
    stop: CancellationToken,
    /// Changes in progress.
    changes: TaskTracker,
    /// Limit for open pages with live updates.
    live: Arc<Semaphore>,
    /// Limit for open pages on which only the banner changes.
    banners: Arc<Semaphore>,
}

impl FromRef<Console> for Channel {
    fn from_ref(console: &Console) -> Self {
        console.channel
    }
}

/// Maximum number of open pages with live updates.
const LIVE_MAX: usize = 24;
/// Maximum number of open pages on which only the banner changes. Hidden browser tabs do not count. Both limits
/// together leave connections free for other requests.
const BANNERS_MAX: usize = 24;

/// Builds the console's router for a listener. Live updates end when `stop` is cancelled. A change is a task of
/// `changes`, because it goes on when its browser disconnects. Wait for these tasks before the database closes.
/// `manual` is the directory of the built manual.
pub fn pages(
    services: Arc<Services>,
    setup: Setup,
    manual: &Path,
    channel: Channel,
    stop: &CancellationToken,
    changes: &TaskTracker,
) -> Router {
    let console = Console {
        services,
        setup: Arc::new(setup),
        manual: manual.into(),
        channel,
        stop: stop.clone(),
        changes: changes.clone(),
        live: Arc::new(Semaphore::new(LIVE_MAX)),
        banners: Arc::new(Semaphore::new(BANNERS_MAX)),
    };
    let protected = auth::require_login(routes::protected(&console), &console);
    let all_routes = routes::public(&console).fallback_service(protected);
    let checked = request_checks::wrap(all_routes, &console);
    checked.layer(from_fn_with_state(channel, language::set_language))
}
