//! `/setup`: verifies the setup token, which the server prints to its terminal as part of a link.

use askama::Template;
use axum::{
    extract::{Request, State},
    http::{StatusCode, header::SET_COOKIE},
    response::{IntoResponse, Redirect, Response},
};

use super::{FORM_EXPIRED, Step};
use crate::{
    Console, assets,
    cookies::Cookie,
    fields::Fields,
    language::{filters, translate_message},
};

#[derive(Template)]
#[template(path = "setup_start.html")]
struct Page<'a> {
    style: &'static str,
    icon: &'static str,
    csrf_token: &'a str,
    token: &'a str,
    token_error: Option<String>,
    error: Option<&'static str>,
}

/// Shows the token form, or goes straight to the first step if the URL contains a valid token.
pub(crate) async fn page(State(console): State<Console>, request: Request) -> Response {
    let query = Fields::parse(request.uri().query().unwrap_or_default().as_bytes());
    match Step::read_unverified(&console, request).await {
        Ok(step) if query.get("token").is_empty() => show(&step, StatusCode::OK, "", None, None),
        Ok(step) => verify_token(&step, &query.get("token")).await,
        Err(response) => response,
    }
}

pub(crate) async fn begin(State(console): State<Console>, request: Request) -> Response {
    let step = match Step::read_unverified(&console, request).await {
        Ok(step) => step,
        Err(response) => return response,
    };
    let token = step.form.get("token");
    if !step.has_valid_csrf() {
        let expired = Some(FORM_EXPIRED.translate());
        return show(&step, StatusCode::FORBIDDEN, &token, None, expired);
    }
    verify_token(&step, &token).await
}

/// Verifies the token and stores it in a cookie for the remaining steps.
async fn verify_token(step: &Step<()>, token: &str) -> Response {
    let setup = &step.console.setup;
    let scheme = step.console.scheme;
    if let Err(error) = setup.admit(token, step.client_ip).await {
        return show(
            step,
            StatusCode::FORBIDDEN,
            token,
            Some(translate_message(&error)),
            None,
        );
    }
    let mut response = Redirect::to("/setup/domain").into_response();
    let cookies = [
        Cookie::Setup.set(setup.token(), scheme),
        Cookie::SetupDomain.unset(scheme),
    ];
    for cookie in cookies.into_iter().flatten() {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}

fn show(
    step: &Step<()>,
    status: StatusCode,
    token: &str,
    token_error: Option<String>,
    error: Option<&'static str>,
) -> Response {
    let page = Page {
        style: assets::style(),
        icon: assets::icon(),
        csrf_token: &step.csrf_token,
        token,
        token_error,
        error,
    };
    step.show(status, &page)
}
