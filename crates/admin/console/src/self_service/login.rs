//! Account portal login and password reset. Responses never reveal whether an account exists.

use std::sync::Arc;

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use logins::self_service::User;
use ops::{OpsError, access::Token};

use super::{PATH, PortalRequest, PortalResult, error_text};
use crate::{
    brand::Brand,
    cookies::{self, Cookie},
    error_page::{self, render_html},
    language::filters,
    sso::{self, Link, Site},
};

#[derive(Template)]
#[template(path = "user_login.html")]
struct LoginPage<'a> {
    brand: Brand,
    host: &'a str,
    jid: String,
    providers: Vec<Link>,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "user_forgot.html")]
struct ForgotPasswordPage<'a> {
    brand: Brand,
    host: &'a str,
    /// Whether this server offers password reset by email.
    is_reset_available: bool,
    is_sent: bool,
}

/// Renders the login form.
pub(super) fn show(request: &PortalRequest, status: StatusCode, error: Option<String>) -> Response {
    let page = LoginPage {
        brand: request.brand(),
        host: &request.host,
        jid: request.fields.get("address"),
        providers: sso::user_links(request.ops().services(), &request.host, PATH),
        error,
    };
    (status, render_html(&page)).into_response()
}

pub(super) async fn log_in(request: PortalRequest) -> PortalResult {
    let jid = request.fields.get("address");
    let password = request.password("password");
    Ok(
        match request
            .ops()
            .log_in(&request.host, &jid, &password, request.client_ip)
            .await
        {
            Ok(token) => request.redirect_with_login(&token, PATH),
            Err(error @ OpsError::Rejected(_)) => show(&request, StatusCode::UNAUTHORIZED, Some(error_text(&error))),
            Err(error) => show(&request, error_page::status(&error), Some(error_text(&error))),
        },
    )
}

/// Exchanges a ticket for a session cookie.
///
/// The admin console issues a ticket when an administrator opens the web client, so that they do not have to log in
/// again.
pub(super) async fn redeem_ticket(request: PortalRequest) -> PortalResult {
    let token = match Token::parse(request.fields.raw("ticket")) {
        Some(ticket) => {
            request
                .ops()
                .redeem_ticket(&ticket, request.user().await?.as_ref(), request.client_ip)
                .await?
        }
        None => None,
    };
    let cookie = token.and_then(|token| Cookie::User.set(&token.reveal(), request.portal.scheme));
    Ok(cookies::with_cookie(cookie, StatusCode::NO_CONTENT))
}

pub(super) async fn log_out(request: PortalRequest, user: User) -> PortalResult {
    request.ops().log_out(&user).await?;
    Ok(cookies::with_cookie(
        Cookie::User.unset(request.portal.scheme),
        Redirect::to(PATH),
    ))
}

/// Redirects to the identity provider.
pub(super) async fn start_sso(request: PortalRequest) -> PortalResult {
    Ok(site(&request).begin(&request.fields, None).await)
}

/// Handles the callback from the identity provider, replacing any existing session in this browser.
pub(super) async fn sso_callback(request: PortalRequest) -> PortalResult {
    let callback = match site(&request).finish(&request.parts).await {
        Ok(callback) => callback,
        Err(response) => return Ok(response),
    };
    if let Some(previous) = request.user().await? {
        request.ops().log_out(&previous).await?;
    }
    let token = request
        .ops()
        .sso_login(&callback.backend, &callback.identity, request.client_ip)
        .await?;
    Ok(cookies::with_cookie(
        Cookie::Sso.unset(request.portal.scheme),
        request.redirect_with_login(&token, &callback.next),
    ))
}

fn site(request: &PortalRequest) -> Site<'_> {
    Site {
        services: request.ops().services(),
        scheme: request.portal.scheme,
        origin: None,
    }
}

pub(super) async fn forgot_password_page(request: PortalRequest) -> PortalResult {
    Ok(render_forgot_password(&request, false))
}

/// Emails a password reset link.
///
/// The account is looked up in the background, so that the response time does not reveal whether it exists.
pub(super) async fn request_reset(request: PortalRequest) -> PortalResult {
    request.ops().check_reset_rate_limit(request.client_ip)?;
    let ops = Arc::clone(&request.portal.ops);
    let host = request.host.clone();
    let jid = request.fields.get("address");
    let client_ip = request.client_ip;
    let send = async move { ops.send_reset_link(&host, &jid, client_ip).await };
    request.portal.tasks.spawn(ops::charge_to_ip(client_ip, send));
    Ok(render_forgot_password(&request, true))
}

fn render_forgot_password(request: &PortalRequest, is_sent: bool) -> Response {
    render_html(&ForgotPasswordPage {
        brand: request.brand(),
        host: &request.host,
        is_reset_available: request.ops().is_reset_available(),
        is_sent,
    })
}
