//! `/account`: the page for users, at the address for web clients.
//!
//! | to find | look in |
//! |---|---|
//! | the routes, and the checks of every request | here |
//! | logging in and out; a forgotten password | `login` |
//! | the page of an account, and its forms | `account` |
//! | confirming a recovery address | `recovery` |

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
    Channel,
    brand::Brand,
    cookies::{self, Cookie},
    error_page,
    fields::Fields,
    invite::FORM_BYTES_MAX,
    language::{self, t, translate_message},
    request_checks, sign_on,
};

/// Path of the page.
pub(crate) const PATH: &str = "/account";

/// State shared by the handlers.
#[derive(Clone)]
struct Pages {
    ops: Arc<SelfService>,
    channel: Channel,
    /// Changes in progress.
    changes: TaskTracker,
}

/// A request that has passed the checks.
struct Visit {
    pages: Pages,
    parts: Parts,
    client: IpAddr,
    /// The host whose users log in at this address.
    host: String,
    /// Fields of the form, or of the query of a GET request.
    fields: Fields,
}

type Answer = Result<Response, OpsError>;

/// Builds the router of these pages, for the listeners for web clients. It needs the files of [`invite_pages`] at the
/// same address. A request is a task of `changes`: wait for these before the database closes.
///
/// [`invite_pages`]: crate::invite_pages
pub fn account_pages(ops: Arc<SelfService>, channel: Channel, changes: &TaskTracker) -> Router {
    Router::new()
        .route(PATH, page(account::page))
        .route("/account/", page(account::page))
        .route("/account/login", form(login::log_in))
        .route("/account/ticket", form(login::redeem_ticket))
        .route("/account/logout", user_form(login::log_out))
        .route("/account/forgot", page(login::forgot_page).merge(form(login::forgot)))
        .route("/account/devices", user_form(account::add_device))
        .route("/account/devices/end", user_form(account::end_device))
        .route("/account/password", user_form(account::change_password))
        .route("/account/mail", user_form(account::set_reset_address))
        .route(CONFIRMATION_PATH, page(recovery::page).merge(form(recovery::confirm)))
        .route("/account/export", user_form(account::export))
        .route(sign_on::PATH, page(login::sign_on))
        .route(sign_on::CALLBACK, page(login::signed_on))
        .route_layer(from_fn_with_state(channel, check))
        .route_layer(from_fn_with_state(channel, language::set_language))
        .with_state(Pages {
            ops,
            channel,
            changes: changes.clone(),
        })
}

/// Checks a request, and adds the security headers to its response.
pub(crate) async fn check(State(channel): State<Channel>, request: Request, next: Next) -> Response {
    request_checks::serve_public(channel, error_page::bare, request, next).await
}

/// The user whose login a request has.
pub(crate) async fn user(
    ops: &SelfService,
    channel: Channel,
    headers: &HeaderMap,
    client: IpAddr,
) -> Result<Option<User>, OpsError> {
    match Cookie::User
        .read(headers, channel)
        .and_then(Token::read)
        .filter(|_| ops.is_enabled())
    {
        Some(token) => ops.find(token, client).await,
        None => Ok(None),
    }
}

fn page<F: Future<Output = Answer> + Send + 'static>(handler: fn(Visit) -> F) -> MethodRouter<Pages> {
    get(move |State(pages): State<Pages>, request: Request| pages.serve(request, handler))
}

fn form<F: Future<Output = Answer> + Send + 'static>(handler: fn(Visit) -> F) -> MethodRouter<Pages> {
    post(move |State(pages): State<Pages>, request: Request| pages.serve(request, handler))
}

/// A form that needs a login, and its CSRF token.
fn user_form<F: Future<Output = Answer> + Send + 'static>(handler: fn(Visit, User) -> F) -> MethodRouter<Pages> {
    let checked = move |visit: Visit| async move {
        match visit
            .user()
            .await?
            .filter(|user| cookies::is_same(&user.token.csrf(), visit.fields.raw("csrf")))
        {
            Some(user) => handler(visit, user).await,
            None => Ok(login::show(
                &visit,
                StatusCode::UNAUTHORIZED,
                Some(t("you are no longer logged in, so nothing was changed").to_owned()),
            )),
        }
    };
    post(move |State(pages): State<Pages>, request: Request| pages.serve(request, checked))
}

impl Pages {
    /// Runs a handler in a task of its own, so that a change goes on when its browser disconnects.
    async fn serve<F: Future<Output = Answer> + Send + 'static>(
        self,
        request: Request,
        handler: impl FnOnce(Visit) -> F,
    ) -> Response {
        if !self.ops.is_enabled() {
            return error_page::bare(StatusCode::NOT_FOUND, t("There is no page at this address."));
        }
        let Some(client) = request_checks::client(&request).filter(|client| self.ops.is_address_allowed(*client))
        else {
            return error_page::bare(StatusCode::FORBIDDEN, t("Users cannot log in from your network."));
        };
        let host = self
            .ops
            .services()
            .chat_page
            .domain_at(&request_checks::host_of(&request).unwrap_or_default());
        let (parts, body) = request.into_parts();
        let fields = match parts.method.is_safe() {
            true => Fields::parse(parts.uri.query().unwrap_or_default().as_bytes()),
            // A form that is too large has no fields.
            false => Fields::parse(&to_bytes(body, FORM_BYTES_MAX).await.unwrap_or_default()),
        };
        let changes = self.changes.clone();
        let work = handler(Visit {
            pages: self,
            parts,
            client,
            host,
            fields,
        });
        let work = ops::on_behalf_of(client, language::Locale::current().scope(work));
        match changes.spawn(work).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => error_page::bare(error_page::status(&error), &error_text(&error)),
            Err(_) => error_page::bare(StatusCode::INTERNAL_SERVER_ERROR, t("The request failed. Try again.")),
        }
    }
}

impl Visit {
    fn ops(&self) -> &SelfService {
        &self.pages.ops
    }

    async fn user(&self) -> Result<Option<User>, OpsError> {
        user(self.ops(), self.pages.channel, &self.parts.headers, self.client).await
    }

    /// The look of the host at this address.
    fn brand(&self) -> Brand {
        Brand::of(&self.ops().services().chat_page, &self.host)
    }

    /// The look of a user's own host.
    fn brand_of(&self, user: &User) -> Brand {
        Brand::of(&self.ops().services().chat_page, user.jid.domain())
    }

    fn password(&self, field: &str) -> Password {
        Password::new(self.fields.raw(field).to_owned())
    }

    /// Gives the browser a login, and leads it to a path.
    fn enter(&self, token: &Token, path: &str) -> Response {
        cookies::with(
            Cookie::User.set(&token.reveal(), self.pages.channel),
            Redirect::to(path).into_response(),
        )
    }
}

/// The text of an error. That of the database is for administrators only.
fn error_text(error: &OpsError) -> String {
    match error.is_unavailable() {
        true => t("the server cannot answer now; try again later").to_owned(),
        false => translate_message(error),
    }
}
