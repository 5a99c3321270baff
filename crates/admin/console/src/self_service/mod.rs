//! `/account`: the account portal, where end users manage their own password, devices and data. It is served on the
//! public HTTP listeners.
//!
//! This module defines the routes and per-request checks. The handlers are in:
//!
//! - `login`: login, logout and password reset.
//! - `account`: the account page and its forms.
//! - `recovery`: confirmation of a recovery email address.

mod account;
mod login;
mod recovery;

use std::{net::IpAddr, sync::Arc};

use axum::{
    Router,
    body::to_bytes,
    extract::{Request, State},
    http::{HeaderMap, StatusCode, request::Parts},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Redirect, Response},
    routing::{MethodRouter, get, post},
};
use logins::self_service::{CONFIRMATION_PATH, SelfService, User};
use ops::{OpsError, access::Token, accounts::Password};
use tokio_util::task::TaskTracker;

use crate::{
    Scheme,
    brand::Brand,
    cookies::{self, Cookie},
    error_page,
    fields::Fields,
    invite::MAX_FORM_BYTES,
    language::{self, t, translate_message},
    request_checks, sso,
};

pub(crate) const PATH: &str = "/account";

/// State shared by the handlers.
#[derive(Clone)]
struct Portal {
    ops: Arc<SelfService>,
    scheme: Scheme,
    /// Tracks in-flight requests.
    tasks: TaskTracker,
}

/// A parsed request that has passed the access checks.
struct PortalRequest {
    portal: Portal,
    parts: Parts,
    client_ip: IpAddr,
    /// The virtual host that corresponds to the requested hostname.
    host: String,
    /// The form fields or, for a GET request, the query parameters.
    fields: Fields,
}

type PortalResult = Result<Response, OpsError>;

/// Builds the account portal's router for the public HTTP listeners. It relies on [`invite_router`] serving the shared
/// assets on the same origin.
///
/// Each request runs in a task that is spawned on `tasks`. Wait for these to finish before closing the database.
///
/// [`invite_router`]: crate::invite_router
pub fn portal_router(ops: Arc<SelfService>, scheme: Scheme, tasks: &TaskTracker) -> Router {
    Router::new()
        .route(PATH, page(account::page))
        .route("/account/", page(account::page))
        .route("/account/login", form(login::log_in))
        .route("/account/ticket", form(login::redeem_ticket))
        .route("/account/logout", authenticated_form(login::log_out))
        .route(
            "/account/forgot",
            page(login::forgot_password_page).merge(form(login::request_reset)),
        )
        .route("/account/devices", authenticated_form(account::add_device))
        .route("/account/devices/end", authenticated_form(account::revoke_device))
        .route("/account/password", authenticated_form(account::change_password))
        .route("/account/mail", authenticated_form(account::set_recovery_address))
        .route(CONFIRMATION_PATH, page(recovery::page).merge(form(recovery::confirm)))
        .route("/account/export", authenticated_form(account::export))
        .route(sso::PATH, page(login::start_sso))
        .route(sso::CALLBACK, page(login::sso_callback))
        .route_layer(from_fn_with_state(scheme, validate_request))
        .route_layer(from_fn_with_state(scheme, language::set_language))
        .with_state(Portal {
            ops,
            scheme,
            tasks: tasks.clone(),
        })
}

/// Middleware that validates a request and adds security headers to the response.
pub(crate) async fn validate_request(State(scheme): State<Scheme>, request: Request, next: Next) -> Response {
    request_checks::serve_public(scheme, error_page::without_layout, request, next).await
}

/// Returns the logged-in user, or `None` if there is no valid login cookie or the portal is disabled.
pub(crate) async fn user(
    ops: &SelfService,
    scheme: Scheme,
    headers: &HeaderMap,
    client_ip: IpAddr,
) -> Result<Option<User>, OpsError> {
    match Cookie::User.read(headers, scheme).and_then(Token::parse) {
        Some(token) if ops.is_enabled() => ops.find(token, client_ip).await,
        _ => Ok(None),
    }
}

/// Builds a GET route.
fn page<F: Future<Output = PortalResult> + Send + 'static>(handler: fn(PortalRequest) -> F) -> MethodRouter<Portal> {
    get(move |State(portal): State<Portal>, request: Request| portal.serve(request, handler))
}

/// Builds a POST route that does not require a login.
fn form<F: Future<Output = PortalResult> + Send + 'static>(handler: fn(PortalRequest) -> F) -> MethodRouter<Portal> {
    post(move |State(portal): State<Portal>, request: Request| portal.serve(request, handler))
}

/// Builds a POST route that requires a login and a matching CSRF token.
fn authenticated_form<F: Future<Output = PortalResult> + Send + 'static>(
    handler: fn(PortalRequest, User) -> F,
) -> MethodRouter<Portal> {
    let checked_handler = move |request: PortalRequest| async move {
        match request
            .user()
            .await?
            .filter(|user| cookies::constant_time_eq(&user.token.csrf(), request.fields.raw("csrf")))
        {
            Some(user) => handler(request, user).await,
            None => Ok(login::show(
                &request,
                StatusCode::UNAUTHORIZED,
                Some(t("you are no longer logged in, so nothing was changed").to_owned()),
            )),
        }
    };
    post(move |State(portal): State<Portal>, request: Request| portal.serve(request, checked_handler))
}

impl Portal {
    /// Runs a handler in its own task, so that a change completes even if the browser disconnects.
    async fn serve<F: Future<Output = PortalResult> + Send + 'static>(
        self,
        request: Request,
        handler: impl FnOnce(PortalRequest) -> F,
    ) -> Response {
        if !self.ops.is_enabled() {
            return error_page::without_layout(StatusCode::NOT_FOUND, t("Page not found."));
        }
        let Some(client_ip) =
            request_checks::client_ip(&request).filter(|client_ip| self.ops.is_ip_allowed(*client_ip))
        else {
            return error_page::without_layout(
                StatusCode::FORBIDDEN,
                t("Logging in from your network is not allowed."),
            );
        };

        let host = self
            .ops
            .services()
            .web_client
            .login_domain(&request_checks::hostname(&request).unwrap_or_default());
        let (parts, body) = request.into_parts();
        let fields = match parts.method.is_safe() {
            true => Fields::parse(parts.uri.query().unwrap_or_default().as_bytes()),
            // An oversized form is treated as empty.
            false => Fields::parse(&to_bytes(body, MAX_FORM_BYTES).await.unwrap_or_default()),
        };

        let tasks = self.tasks.clone();
        let work = handler(PortalRequest {
            portal: self,
            parts,
            client_ip,
            host,
            fields,
        });
        let work = ops::charge_to_ip(client_ip, language::Locale::current().scope(work));
        match tasks.spawn(work).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => error_page::without_layout(error_page::status(&error), &error_text(&error)),
            Err(_) => {
                error_page::without_layout(StatusCode::INTERNAL_SERVER_ERROR, t("The request failed. Try again."))
            }
        }
    }
}

impl PortalRequest {
    fn ops(&self) -> &SelfService {
        &self.portal.ops
    }

    async fn user(&self) -> Result<Option<User>, OpsError> {
        user(self.ops(), self.portal.scheme, &self.parts.headers, self.client_ip).await
    }

    /// Returns the branding for the requested host.
    fn brand(&self) -> Brand {
        Brand::for_host(&self.ops().services().web_client, &self.host)
    }

    /// Returns the branding for the user's own host.
    fn brand_for(&self, user: &User) -> Brand {
        Brand::for_host(&self.ops().services().web_client, user.jid.domain())
    }

    fn password(&self, field: &str) -> Password {
        Password::new(self.fields.raw(field).to_owned())
    }

    /// Sets the login cookie and redirects to `path`.
    fn redirect_with_login(&self, token: &Token, path: &str) -> Response {
        cookies::with_cookie(
            Cookie::User.set(&token.reveal(), self.portal.scheme),
            Redirect::to(path).into_response(),
        )
    }
}

/// Returns an error message for end users, hiding database details that are meant for administrators.
fn error_text(error: &OpsError) -> String {
    match error.is_unavailable() {
        true => t("the server is temporarily unavailable; try again later").to_owned(),
        false => translate_message(error),
    }
}
