//! `/login`, `/sign-on` and `/logout`: console login by password or single sign-on (SSO), and logout.

use std::time::Duration;

use askama::Template;
use axum::{
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header::SET_COOKIE, request::Parts},
    response::{IntoResponse, Redirect, Response},
};
use logins::{LoginError, LoginStep, Logins, MAX_LOGIN_LIFETIME};
use ops::{OpsError, Permission, access::Token, accounts::Password};

use crate::{
    Console, assets, auth,
    cookies::{self, Cookie},
    error_page::{self, PlainError, render_html},
    fields::{Fields, with_query},
    language::{self, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    pending_form::PendingForm,
    request_checks,
    routes::Route,
    sso::{self, Link, Site},
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::post("/logout", Permission::AnyAdmin, log_out)]
}

#[derive(Template)]
#[template(path = "login.html")]
struct Page<'a> {
    style: &'static str,
    icon: &'static str,
    csrf_token: &'a str,
    /// The submitted JID, redisplayed after an error.
    jid: &'a str,
    /// The path to redirect to after logging in.
    next: &'a str,
    /// Hidden fields that preserve a form submitted after the console session expired.
    pending_fields: Vec<(String, String)>,
    providers: Vec<Link>,
    error: Option<String>,
}

/// Shows the login form, or redirects to setup if there is no administrator yet.
pub(crate) async fn page(State(console): State<Console>, request: Request) -> Response {
    if console.setup.is_open().await.unwrap_or(false) {
        return Redirect::to("/setup").into_response();
    }
    let query = Fields::parse(request.uri().query().unwrap_or_default().as_bytes());
    show(&console, request.headers(), &query, StatusCode::OK, None)
}

/// Handles a form that was submitted after the console session expired. Shows the login page with the form's contents
/// in hidden fields, so that the input is not lost.
pub(crate) async fn preserve_form(console: &Console, request: Request) -> Response {
    let (parts, form) = match auth::read_form(request).await {
        Ok(form) => form,
        Err(response) => return response,
    };
    let Some(pending_form) = PendingForm::capture(&parts, &form) else {
        let message = t("You are no longer logged in. No changes were made.");
        return PlainError(StatusCode::UNAUTHORIZED, message).into_response();
    };
    let fields = Fields::from(pending_form.hidden_fields());
    show(console, &parts.headers, &fields, StatusCode::UNAUTHORIZED, None)
}

/// Verifies the JID and password. A successful login replaces this browser's previous console session.
pub(crate) async fn log_in(State(console): State<Console>, request: Request) -> Response {
    let Some(client_ip) = request_checks::client_ip(&request) else {
        return PlainError(StatusCode::FORBIDDEN, t("Could not determine your IP address.")).into_response();
    };
    let (parts, form) = match auth::read_form(request).await {
        Ok(form) => form,
        Err(response) => return response,
    };
    let headers = &parts.headers;
    if !cookies::csrf_token_matches(headers, console.scheme, form.raw("csrf")) {
        let message = t("This form has expired, or your browser does not accept cookies. Try again.").to_owned();
        return show(&console, headers, &form, StatusCode::FORBIDDEN, Some(message));
    }

    let password = Password::new(form.raw("password").to_owned());
    let logins = console.services.subsystem::<Logins>();
    let step = logins.log_in(form.raw("address"), &password, client_ip).await;
    continue_login(&console, headers, step, &form).await
}

/// Redirects to the identity provider. The `confirm` parameter forces re-authentication there.
pub(crate) async fn start_sso(State(console): State<Console>, parts: Parts) -> Response {
    let query = Fields::parse(parts.uri.query().unwrap_or_default().as_bytes());
    let max_age = if query.is_set("confirm") {
        Duration::ZERO
    } else {
        MAX_LOGIN_LIFETIME
    };
    sso_site(&console, &parts).begin(&query, Some(max_age)).await
}

/// Handles the callback from the identity provider and logs the administrator in.
pub(crate) async fn sso_callback(State(console): State<Console>, parts: Parts) -> Response {
    let callback = match sso_site(&console, &parts).finish(&parts).await {
        Ok(callback) => callback,
        Err(response) => return response,
    };
    let current_login = cookies::login_token(&parts.headers, console.scheme);
    let step = console
        .services
        .subsystem::<Logins>()
        .sso_login(&callback.identity, current_login, callback.client_ip)
        .await;
    let form = Fields::from(vec![("next".to_owned(), callback.next)]);
    cookies::with_cookie(
        Cookie::Sso.unset(console.scheme),
        continue_login(&console, &parts.headers, step, &form).await,
    )
}

fn sso_site<'a>(console: &'a Console, parts: &Parts) -> Site<'a> {
    Site {
        services: &console.services,
        scheme: console.scheme,
        origin: Some(request_checks::origin(console.scheme, parts)),
    }
}

/// Completes the login, prompts for a 2FA code, or shows the error, depending on `step`.
async fn continue_login(
    console: &Console,
    headers: &HeaderMap,
    step: Result<LoginStep, LoginError>,
    form: &Fields,
) -> Response {
    match step {
        Ok(LoginStep::Complete(token, actor)) => {
            tracing::info!(%actor, address = actor.address().map(tracing::field::display), "administrator logged in");
            finish_login(console, headers, &token, form).await
        }
        Ok(LoginStep::NeedsSecondFactor(token)) => {
            let response = match PendingForm::from_login_form(form) {
                // Render the 2FA page directly, because a redirect would lose the hidden fields from `preserve_form`.
                Some(_) => super::two_factor::show(console, headers, form, StatusCode::OK, None),
                None => {
                    let url = with_query("/login/code", &[("next", safe_path(form.raw("next")))]);
                    Redirect::to(&url).into_response()
                }
            };
            cookies::with_cookie(Cookie::PendingLogin.set(&token.reveal(), console.scheme), response)
        }
        Err(error) => {
            let status = match error {
                LoginError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::UNAUTHORIZED,
            };
            show(console, headers, form, status, Some(translate_message(&error)))
        }
    }
}

/// Sets the session cookie, invalidates the previous session, and resumes the page or form that required logging in.
pub(super) async fn finish_login(console: &Console, headers: &HeaderMap, token: &Token, form: &Fields) -> Response {
    let scheme = console.scheme;
    if let Some(previous) = cookies::login_token(headers, scheme).filter(|previous| previous != token)
        && let Err(error) = console.services.subsystem::<Logins>().discard(&previous).await
    {
        tracing::warn!(%error, "failed to invalidate the previous session; it remains valid until it expires");
    }

    let mut response = match PendingForm::from_login_form(form) {
        Some(pending_form) => pending_form.prompt(StatusCode::OK, token),
        None => Redirect::to(safe_path(form.raw("next"))).into_response(),
    };
    let cookies = [Cookie::Login.set(&token.reveal(), scheme), Cookie::Csrf.unset(scheme)];
    for cookie in cookies.into_iter().flatten() {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}

/// Invalidates the console session and clears its cookie.
async fn log_out(request: PageRequest) -> PageResult {
    let result: Result<(), OpsError> = request
        .services()
        .subsystem::<Logins>()
        .log_out(request.actor(), &request.user.token)
        .await;
    if let Err(error) = result {
        return Ok(error_page::without_layout(
            error_page::status(&error),
            &translate_message(&error),
        ));
    }
    let mut response = Redirect::to("/login").into_response();
    if let Some(cookie) = Cookie::Login.unset(request.console.scheme) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    Ok(response)
}

fn show(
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
        jid: &fields.get("address"),
        next: safe_path(fields.raw("next")),
        pending_fields: PendingForm::from_login_form(fields).map_or_else(Vec::new, |form| form.hidden_fields()),
        providers: sso::console_links(&console.services, None, safe_path(fields.raw("next"))),
        error,
    };
    let mut response = (status, render_html(&page)).into_response();
    if let Some(cookie) = Cookie::Csrf.set(&csrf_token, console.scheme) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}

/// Returns a login URL that redirects back to the current page.
pub(crate) fn url_with_return_path() -> String {
    with_query("/login", &[("next", &language::return_path())])
}

/// Guards against open redirects by returning `next` only if it is a plain local path, and `/` otherwise.
pub(crate) fn safe_path(next: &str) -> &str {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%?=&+@,".contains(&byte);
    let is_path = next.starts_with('/') && !next.contains("//") && next.bytes().all(is_plain);
    if is_path { next } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::safe_path;

    #[test]
    fn safe_path_prevents_open_redirects() {
        for path in ["/accounts", "/accounts?host=a.example&prefix=x%20y", "/cluster/nodes/3"] {
            assert_eq!(safe_path(path), path);
        }
        for unsafe_path in [
            "",
            "//evil.example",
            "/\\evil.example",
            "\\\\evil.example",
            "https:evil.example",
            "https://evil.example",
            "/x//evil",
            "javascript:alert(1)",
            "/x\r\nSet-Cookie: a=b",
            "/\t/evil.example",
            " /accounts",
            "/ä",
        ] {
            assert_eq!(safe_path(unsafe_path), "/", "{unsafe_path:?}");
        }
    }
}
