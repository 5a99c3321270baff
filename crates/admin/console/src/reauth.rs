//! Re-authentication before sensitive actions, which guards against misuse of an unattended browser. The prompt carries
//! the original form's fields, so the action proceeds as soon as the user confirms.

use askama::Template;
use axum::{
    extract::{Request, State},
    http::StatusCode,
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::MethodRouter,
};
use logins::{LoginError, Logins};
use ops::{Permission, accounts::Password};

use crate::{
    Console,
    auth::CurrentUser,
    error_page::{PlainError, render_html},
    fields::Fields,
    frame::PageLayout,
    language::{filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    request_checks,
    routes::Route,
    sso::{self, Link},
};

#[derive(Template)]
#[template(path = "reauth.html")]
struct Page<'a> {
    layout: PageLayout,
    /// The path that the original form was submitted to.
    path: &'a str,
    /// The original form's fields, which are resubmitted along with the credentials.
    fields: Vec<(&'a str, &'a str)>,
    /// Whether to ask for a two-factor authentication code.
    needs_code: bool,
    /// Whether the administrator can re-authenticate only through single sign-on (SSO).
    uses_sso: bool,
    /// Identity providers that can be used instead of a password.
    providers: Vec<Link>,
    error: Option<String>,
}

/// The prompt's own fields have a prefix so that they do not clash with those of the original form.
const PASSWORD_FIELD: &str = "proof-password";
const CODE_FIELD: &str = "proof-code";

/// The landing page after SSO re-authentication, which takes place in a separate tab.
const CONFIRMED_PATH: &str = "/me/confirmed";

#[derive(Template)]
#[template(path = "confirmed.html")]
struct ConfirmedPage {
    layout: PageLayout,
    /// Whether re-authentication succeeded.
    is_reauthenticated: bool,
}

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get(CONFIRMED_PATH, Permission::AnyAdmin, confirmed_page)]
}

async fn confirmed_page(request: PageRequest) -> PageResult {
    Ok(render_html(&ConfirmedPage {
        layout: request.layout(t("Confirm your identity")).await,
        is_reauthenticated: request.user.is_recently_authenticated,
    }))
}

/// Wraps `page` so that it prompts for credentials unless the user authenticated recently.
pub(crate) fn require_reauth(page: MethodRouter<Console>, console: &Console) -> MethodRouter<Console> {
    page.layer(from_fn_with_state(console.clone(), check))
}

async fn check(State(console): State<Console>, request: Request, next: Next) -> Response {
    let extensions = request.extensions();
    let user = extensions.get::<CurrentUser>().cloned();
    let fields = extensions.get::<Fields>().cloned();
    let (Some(user), Some(fields), Some(client_ip)) = (user, fields, request_checks::client_ip(&request)) else {
        return PlainError(StatusCode::UNAUTHORIZED, t("You are not logged in.")).into_response();
    };
    if user.is_recently_authenticated {
        return next.run(request).await;
    }

    let path = request.uri().path().to_owned();
    if fields.raw(PASSWORD_FIELD).is_empty() {
        return show_form(&console, &user, &path, &fields, None).await;
    }

    let password = Password::new(fields.raw(PASSWORD_FIELD).to_owned());
    let code = fields.raw(CODE_FIELD);
    let logins = console.services.subsystem::<Logins>();
    let confirmation = logins.reauthenticate(&user.actor, &user.token, &password, code, client_ip);
    match confirmation.await {
        Ok(()) => next.run(request).await,
        Err(error) => show_form(&console, &user, &path, &fields, Some(error)).await,
    }
}

async fn show_form(
    console: &Console,
    user: &CurrentUser,
    path: &str,
    fields: &Fields,
    error: Option<LoginError>,
) -> Response {
    let status = match error {
        Some(LoginError::Unavailable(_)) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::FORBIDDEN,
    };
    let summary = console.services.clustering.summary().await;
    let actor = user.actor.to_string();
    let host = actor.rsplit('@').next();
    let page = Page {
        providers: sso::console_links(&console.services, host, CONFIRMED_PATH),
        layout: PageLayout::new(t("Confirm your identity"), path, user, &summary),
        path,
        fields: fields
            .iter()
            .filter(|(name, _)| ![PASSWORD_FIELD, CODE_FIELD, "csrf"].contains(name))
            .collect(),
        uses_sso: logins::uses_sso(&console.services, &user.actor).await.unwrap_or(false),
        needs_code: user.has_second_factor,
        error: error.map(|error| match error {
            LoginError::InvalidCredentials => t("incorrect password").to_owned(),
            error => translate_message(&error),
        }),
    };
    (status, render_html(&page)).into_response()
}
