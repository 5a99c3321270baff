//! The landing page and the 404 page on the public HTTP listeners.

use std::sync::Arc;

use askama::Template;
use axum::{
    Router,
    extract::{Request, State},
    http::StatusCode,
    middleware::{Next, from_fn, from_fn_with_state},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use logins::self_service::SelfService;

use crate::{
    Scheme,
    brand::Brand,
    chat,
    chat_apps::Platform,
    error_page::{self, render_html},
    language::{self, filters, t},
    request_checks,
};

#[derive(Template)]
#[template(path = "start_page.html")]
struct StartPage {
    brand: Brand,
    platform: Platform,
    has_account_portal: bool,
}

/// Builds the landing page's router for the public HTTP listeners. It relies on [`invite_router`] serving the shared
/// assets on the same origin.
///
/// [`invite_router`]: crate::invite_router
pub fn start_page_router(self_service: Arc<SelfService>, scheme: Scheme) -> Router {
    Router::new()
        .route("/", get(start))
        .fallback(not_found)
        .layer(from_fn(add_security_headers))
        .layer(from_fn_with_state(scheme, language::set_language))
        .with_state(self_service)
}

async fn add_security_headers(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    request_checks::set_security_headers(response.headers_mut());
    response
}

/// Redirects to the web client or, if it is unavailable, explains how to connect with an app.
async fn start(State(self_service): State<Arc<SelfService>>, request: Request) -> Response {
    let web_client = &self_service.services().web_client;
    let host = request_checks::hostname(&request).unwrap_or_default();
    let platform = Platform::from_headers(request.headers());
    if web_client.find_package().await.is_some() {
        return Redirect::to(chat::PATH).into_response();
    }
    render_html(&StartPage {
        brand: Brand::for_host(web_client, &web_client.login_domain(&host)),
        platform,
        has_account_portal: self_service.is_enabled(),
    })
}

async fn not_found() -> Response {
    error_page::without_layout(StatusCode::NOT_FOUND, t("Page not found."))
}
