//! `/login/code`: the two-factor authentication (2FA) step of a login.

use askama::Template;
use axum::{
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header::SET_COOKIE},
    response::{IntoResponse, Redirect, Response},
};
use logins::{LoginError, Logins};

use super::login;
use crate::{
    Console, assets, auth,
    cookies::{self, Cookie},
    error_page::{PlainError, render_html},
    fields::Fields,
    language::{filters, t, translate_message},
    pending_form::PendingForm,
    request_checks,
};

#[derive(Template)]
#[template(path = "code.html")]
struct Page<'a> {
    style: &'static str,
    icon: &'static str,
    csrf_token: &'a str,
    /// The path to redirect to after logging in.
    next: &'a str,
    /// Hidden fields that preserve a form submitted after the console session expired.
    pending_fields: Vec<(String, String)>,
    error: Option<String>,
}

/// Shows the 2FA form, or redirects to `/login` if the password step has not been completed.
pub(crate) async fn page(State(console): State<Console>, request: Request) -> Response {
    let token = cookies::pending_login_token(request.headers(), console.scheme);
    let is_pending = match token {
        Some(token) => console
            .services
            .subsystem::<Logins>()
            .is_pending(&token)
            .await
            .unwrap_or(false),
        None => false,
    };
    if !is_pending {
        return Redirect::to("/login").into_response();
    }
    let query = Fields::parse(request.uri().query().unwrap_or_default().as_bytes());
    show(&console, request.headers(), &query, StatusCode::OK, None)
}

/// Verifies the code and completes the login.
pub(crate) async fn verify(State(console): State<Console>, request: Request) -> Response {
    let Some(client_ip) = request_checks::client_ip(&request) else {
        return PlainError(StatusCode::FORBIDDEN, t("Could not determine your IP address.")).into_response();
    };
    let (parts, form) = match auth::read_form(request).await {
        Ok(form) => form,
        Err(response) => return response,
    };
    let headers = &parts.headers;
    let scheme = console.scheme;
    if !cookies::csrf_token_matches(headers, scheme, form.raw("csrf")) {
        let message = t("This form has expired, or your browser does not accept cookies. Try again.").to_owned();
        return show(&console, headers, &form, StatusCode::FORBIDDEN, Some(message));
    }
    let Some(pending_login) = cookies::pending_login_token(headers, scheme) else {
        return Redirect::to("/login").into_response();
    };

    match console
        .services
        .subsystem::<Logins>()
        .verify_code(&pending_login, form.raw("code"), client_ip)
        .await
    {
        Ok((token, actor)) => {
            tracing::info!(%actor, address = %client_ip, "administrator logged in");
            let mut response = login::finish_login(&console, headers, &token, &form).await;
            if let Some(cookie) = Cookie::PendingLogin.unset(scheme) {
                response.headers_mut().append(SET_COOKIE, cookie);
            }
            response
        }
        Err(LoginError::Expired) => Redirect::to("/login").into_response(),
        Err(error) => {
            let status = match error {
                LoginError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::UNAUTHORIZED,
            };
            show(&console, headers, &form, status, Some(translate_message(&error)))
        }
    }
}

pub(super) fn show(
    console: &Console,
    headers: &HeaderMap,
    fields: &Fields,
    status: StatusCode,
    error: Option<String>,
) -> Response {
    let csrf_token = cookies::csrf_token(headers, console.scheme);
    let page = Page {
        style: assets::style(),
        icon: assets::icon(),
        csrf_token: &csrf_token,
        next: login::safe_path(fields.raw("next")),
        pending_fields: PendingForm::from_login_form(fields).map_or_else(Vec::new, |form| form.hidden_fields()),
        error,
    };
    let mut response = (status, render_html(&page)).into_response();
    if let Some(cookie) = Cookie::Csrf.set(&csrf_token, console.scheme) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}
