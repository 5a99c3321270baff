//! The route table, which collects every page's routes and attaches their role checks.

use axum::{
    Router,
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{MethodFilter, MethodRouter, get, on, post},
};
use futures_util::future::BoxFuture;
use ops::Permission;
use std::sync::Arc;

use crate::{
    Console, assets, auth,
    error_page::PlainError,
    language::t,
    manual,
    page_request::{PageRequest, PageResult, Rejection},
    pages, reauth, sso,
};

/// A route's method, path and access requirements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteInfo {
    /// `GET` or `POST`.
    pub method: &'static str,
    /// Path pattern, with parameters in braces.
    pub path: &'static str,
    /// The permission that the user's role must grant.
    pub permission: Permission,
    /// Whether the route requires recent authentication because it grants access or is destructive. Always true for
    /// owner-only POST routes.
    pub needs_reauth: bool,
}

/// A route and its handler, declared in the page module's `routes()` function.
pub(crate) struct Route {
    info: RouteInfo,
    handler: MethodRouter<Console>,
}

type Handler = Arc<dyn Fn(PageRequest) -> BoxFuture<'static, PageResult> + Send + Sync>;

/// Describes every route that requires a login.
#[must_use]
pub fn table() -> Vec<RouteInfo> {
    routes().into_iter().map(|route| route.info).collect()
}

/// Collects the routes that require a login.
fn routes() -> Vec<Route> {
    [
        pages::overview::routes(),
        pages::banner::routes(),
        pages::search::routes(),
        pages::warnings::routes(),
        pages::accounts::routes(),
        pages::account_new::routes(),
        pages::account_bulk::routes(),
        pages::account::routes(),
        pages::avatar::routes(),
        pages::account_export::routes(),
        pages::contacts::routes(),
        pages::blocked::routes(),
        pages::offline::routes(),
        pages::held::routes(),
        pages::archive::routes(),
        pages::vcard::routes(),
        pages::pubsub::routes(),
        pages::pubsub_node::routes(),
        pages::groups::routes(),
        pages::group::routes(),
        pages::rooms::routes(),
        pages::destroyed_rooms::routes(),
        pages::registrations::routes(),
        pages::room_administrators::routes(),
        pages::room_services::routes(),
        pages::room_webhooks::routes(),
        pages::integrations::routes(),
        pages::compliance::routes(),
        pages::import::routes(),
        pages::room::routes(),
        pages::room_settings::routes(),
        pages::room_archive::routes(),
        pages::room_visits::routes(),
        pages::invitations::routes(),
        pages::mail::routes(),
        pages::files::routes(),
        pages::sessions::routes(),
        pages::session::routes(),
        pages::announce::routes(),
        pages::abuse::routes(),
        pages::strangers::routes(),
        pages::reports::routes(),
        pages::blocklist::routes(),
        pages::statistics::routes(),
        pages::cluster::routes(),
        pages::cluster_history::routes(),
        pages::events::routes(),
        pages::node::routes(),
        pages::cache::routes(),
        pages::hosts::routes(),
        pages::host_remove::routes(),
        pages::auth_backends::routes(),
        pages::auth_backend::routes(),
        pages::federation::routes(),
        pages::components::routes(),
        pages::certificates::routes(),
        pages::certificate_import::routes(),
        pages::acme::routes(),
        pages::certificate::routes(),
        pages::settings::routes(),
        pages::settings_topic::routes(),
        pages::property::routes(),
        pages::history::routes(),
        pages::administrators::routes(),
        pages::tokens::routes(),
        pages::trace::routes(),
        pages::lockouts::routes(),
        pages::connection_failures::routes(),
        pages::database::routes(),
        pages::backups::routes(),
        pages::jobs::routes(),
        pages::self_test::routes(),
        pages::logs::routes(),
        pages::log_download::routes(),
        pages::audit::routes(),
        pages::export::routes(),
        pages::welcome::routes(),
        pages::profile::routes(),
        pages::second_factor::routes(),
        pages::login::routes(),
        reauth::routes(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Builds the router for pages that require a login, adding each route's role and re-authentication checks.
pub(crate) fn protected(console: &Console) -> Router<Console> {
    let router = routes().into_iter().fold(Router::new(), |router, route| {
        let page = if route.info.needs_reauth {
            reauth::require_reauth(route.handler, console)
        } else {
            route.handler
        };
        router.route(route.info.path, auth::require_role(page, route.info.permission))
    });
    router.fallback(not_found)
}

/// Builds the router for pages that do not require a login.
pub(crate) fn public(console: &Console) -> Router {
    use pages::setup;
    Router::new()
        .route("/login", get(pages::login::page).post(pages::login::log_in))
        .route(sso::PATH, get(pages::login::start_sso))
        .route(sso::CALLBACK, get(pages::login::sso_callback))
        .route("/language", post(pages::language::choose))
        .route(
            "/login/code",
            get(pages::two_factor::page).post(pages::two_factor::verify),
        )
        .route("/setup", get(setup::start::page).post(setup::start::begin))
        .route("/setup/domain", get(setup::domain::page).post(setup::domain::choose))
        .route(
            "/setup/database",
            get(setup::database::page).post(setup::database::choose),
        )
        .route(
            "/setup/account",
            get(setup::account::page).post(setup::account::create_owner),
        )
        .route("/assets/{version}/{name}", get(assets::serve))
        .route("/manual", get(manual::first_page))
        .route("/manual/{*path}", get(manual::file))
        .route("/favicon.ico", get(no_icon))
        .with_state(console.clone())
}

async fn not_found(request: PageRequest) -> Response {
    let rejection = Rejection::new(StatusCode::NOT_FOUND, t("Page not found."));
    request.reject(rejection).await
}

/// Responds with 404. Browsers request `/favicon.ico` automatically, even though the pages declare a different icon.
async fn no_icon() -> Response {
    PlainError(StatusCode::NOT_FOUND, t("Icon not found.")).into_response()
}

impl Route {
    /// Declares a GET route.
    pub(crate) fn get<F>(path: &'static str, permission: Permission, handler: fn(PageRequest) -> F) -> Self
    where
        F: Future<Output = PageResult> + Send + 'static,
    {
        Self::new(
            MethodFilter::GET,
            path,
            permission,
            Arc::new(move |request| Box::pin(handler(request))),
        )
    }

    /// Declares a POST route.
    pub(crate) fn post<F>(path: &'static str, permission: Permission, handler: fn(PageRequest) -> F) -> Self
    where
        F: Future<Output = PageResult> + Send + 'static,
    {
        Self::new(
            MethodFilter::POST,
            path,
            permission,
            Arc::new(move |request| Box::pin(handler(request))),
        )
    }

    fn new(filter: MethodFilter, path: &'static str, permission: Permission, page: Handler) -> Self {
        let method = if filter == MethodFilter::GET { "GET" } else { "POST" };
        let handler = on(filter, |request: PageRequest| async move {
            match page(request.clone()).await {
                Ok(response) => response,
                Err(rejection) => request.reject(rejection).await,
            }
        });
        let info = RouteInfo {
            method,
            path,
            permission,
            needs_reauth: method == "POST" && permission == Permission::Owner,
        };
        Self { info, handler }
    }

    /// Requires recent authentication even if the route is not owner-only.
    pub(crate) fn with_reauth(mut self) -> Self {
        self.info.needs_reauth = true;
        self
    }
}
