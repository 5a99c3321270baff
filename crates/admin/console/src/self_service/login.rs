//! Account portal login and password reset. Responses never reveal whether an account exists.

use std::sync::Arc;

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use logins::self_service::User;
use ops::{OpsError, access::Token};

use super::{Answer, PATH, Visit, error_text};
use crate::{
    brand::Brand,
    cookies::{self, Cookie},
    error_page::{self, rendered},
    language::filters,
    sign_on::{self, Link, Site},
};

#[derive(Template)]
#[template(path = "user_login.html")]
struct LoginPage<'a> {
    brand: Brand,
    host: &'a str,
    address: String,
    providers: Vec<Link>,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "user_forgot.html")]
struct ForgotPage<'a> {
    brand: Brand,
    host: &'a str,
    /// Whether this server offers password reset by email.
    is_offered: bool,
    is_sent: bool,
}

/// Renders the login form.
pub(super) fn show(visit: &Visit, status: StatusCode, error: Option<String>) -> Response {
    let page = LoginPage {
        brand: visit.brand(),
        host: &visit.host,
        address: visit.fields.get("address"),
        providers: sign_on::user_links(visit.ops().services(), &visit.host, PATH),
        error,
    };
    (status, rendered(&page)).into_response()
}

pub(super) async fn log_in(visit: Visit) -> Answer {
    let (address, password) = (visit.fields.get("address"), visit.password("password"));
    Ok(
        match visit.ops().log_in(&visit.host, &address, &password, visit.client).await {
            Ok(token) => visit.enter(&token, PATH),
            Err(error @ OpsError::Refused(_)) => show(&visit, StatusCode::UNAUTHORIZED, Some(error_text(&error))),
            Err(error) => show(&visit, error_page::status(&error), Some(error_text(&error))),
        },
    )
}

/// Exchanges the ticket that the console passed to the web client for a login cookie.
pub(super) async fn redeem_ticket(visit: Visit) -> Answer {
    let token = match Token::read(visit.fields.raw("ticket")) {
        Some(ticket) => {
            visit
                .ops()
                .redeem_ticket(&ticket, visit.user().await?.as_ref(), visit.client)
                .await?
        }
        None => None,
    };
    let cookie = token.and_then(|token| Cookie::User.set(&token.reveal(), visit.pages.channel));
    Ok(cookies::with(cookie, StatusCode::NO_CONTENT))
}

pub(super) async fn log_out(visit: Visit, user: User) -> Answer {
    visit.ops().log_out(&user).await?;
    Ok(cookies::with(
        Cookie::User.unset(visit.pages.channel),
        Redirect::to(PATH),
    ))
}

/// Redirects to the identity provider.
pub(super) async fn sign_on(visit: Visit) -> Answer {
    Ok(site(&visit).begin(&visit.fields, None).await)
}

/// Handles the callback from the identity provider, replacing any existing login in this browser.
pub(super) async fn signed_on(visit: Visit) -> Answer {
    let arrival = match site(&visit).finish(&visit.parts).await {
        Ok(arrival) => arrival,
        Err(response) => return Ok(response),
    };
    if let Some(before) = visit.user().await? {
        visit.ops().log_out(&before).await?;
    }
    let token = visit
        .ops()
        .sign_on(&arrival.source, &arrival.person, visit.client)
        .await?;
    Ok(cookies::with(
        Cookie::SignOn.unset(visit.pages.channel),
        visit.enter(&token, &arrival.next),
    ))
}

fn site(visit: &Visit) -> Site<'_> {
    Site {
        services: visit.ops().services(),
        channel: visit.pages.channel,
        origin: None,
    }
}

pub(super) async fn forgot_page(visit: Visit) -> Answer {
    Ok(show_forgot(&visit, false))
}

/// Responds immediately and looks up the account in the background, so that timing does not reveal whether it exists.
pub(super) async fn forgot(visit: Visit) -> Answer {
    visit.ops().admit_reset(visit.client)?;
    let (ops, host, address, client) = (
        Arc::clone(&visit.pages.ops),
        visit.host.clone(),
        visit.fields.get("address"),
        visit.client,
    );
    let send = async move { ops.send_reset_link(&host, &address, client).await };
    visit.pages.changes.spawn(ops::on_behalf_of(client, send));
    Ok(show_forgot(&visit, true))
}

fn show_forgot(visit: &Visit, is_sent: bool) -> Response {
    rendered(&ForgotPage {
        brand: visit.brand(),
        host: &visit.host,
        is_offered: visit.ops().offers_reset(),
        is_sent,
    })
}
