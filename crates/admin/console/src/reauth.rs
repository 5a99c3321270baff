//! Password confirmation before critical actions, in case somebody else uses an open browser. The confirmation form
//! keeps the fields of the original form, so that the action continues at once.

use askama::Template;
use axum::{
    extract::{Request, State},
    http::StatusCode,
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::MethodRouter,
};
use logins::{LoginError, Logins};
use ops::{Needs, accounts::Password};

use crate::{
    Console,
    auth::CurrentUser,
    error_page::{PlainError, rendered},
    fields::Fields,
    frame::Frame,
    language::{filters, t, translate_message},
    page_request::{Answer, PageRequest},
    request_checks,
    routes::Route,
    sign_on::{self, Link},
};

#[derive(Template)]
#[template(path = "reauth.html")]
struct Page<'a> {
    frame: Frame,
    path: &'a str,
    fields: Vec<(&'a str, &'a str)>,
    needs_code: bool,
    /// Whether the administrator can confirm only at a provider.
    uses_sign_on: bool,
    /// Providers at which the administrator can confirm instead.
    providers: Vec<Link>,
    error: Option<String>,
}

/// Names of the fields for password and code. No other form uses them.
const PASSWORD: &str = "proof-password";
const CODE: &str = "proof-code";

/// Path of the page after a confirmation at a provider, which happens in another tab.
const CONFIRMED: &str = "/me/confirmed";

#[derive(Template)]
#[template(path = "confirmed.html")]
struct ConfirmedPage {
    frame: Frame,
    is_proven: bool,
}

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get(CONFIRMED, Needs::Login, confirmed)]
}

async fn confirmed(request: PageRequest) -> Answer {
    Ok(rendered(&ConfirmedPage {
        frame: request.frame(t("Confirm that it is you")).await,
        is_proven: request.user.is_proven,
    }))
}

/// Requires a recent password confirmation for a page.
pub(crate) fn require_reauth(page: MethodRouter<Console>, console: &Console) -> MethodRouter<Console> {
    page.layer(from_fn_with_state(console.clone(), check))
}

async fn check(State(console): State<Console>, request: Request, next: Next) -> Response {
    let extensions = request.extensions();
    let (user, fields) = (
        extensions.get::<CurrentUser>().cloned(),
        extensions.get::<Fields>().cloned(),
    );
    let (Some(user), Some(fields), Some(client)) = (user, fields, request_checks::client(&request)) else {
        return PlainError(StatusCode::UNAUTHORIZED, t("You are not logged in.")).into_response();
    };
    if user.is_proven {
        return next.run(request).await;
    }
    let path = request.uri().path().to_owned();
    if fields.raw(PASSWORD).is_empty() {
        return show_form(&console, &user, &path, &fields, None).await;
    }
    let (password, code) = (Password::new(fields.raw(PASSWORD).to_owned()), fields.raw(CODE));
    let logins = console.services.subsystem::<Logins>();
    let confirmation = logins.prove(&user.actor, &user.token, &password, code, client);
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
        Some(LoginError::NotNow(_)) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::FORBIDDEN,
    };
    let summary = console.services.clustering.summary().await;
    let actor = user.actor.to_string();
    let host = actor.rsplit('@').next();
    let page = Page {
        providers: sign_on::console_links(&console.services, host, CONFIRMED),
        frame: Frame::new(t("Confirm that it is you"), path, user, &summary),
        path,
        fields: fields
            .iter()
            .filter(|(name, _)| ![PASSWORD, CODE, "csrf"].contains(name))
            .collect(),
        uses_sign_on: logins::uses_sign_on(&console.services, &user.actor)
            .await
            .unwrap_or(false),
        needs_code: user.has_second_factor,
        error: error.map(|error| match error {
            LoginError::Wrong => t("the password is wrong").to_owned(),
            error => translate_message(&error),
        }),
    };
    (status, rendered(&page)).into_response()
}
