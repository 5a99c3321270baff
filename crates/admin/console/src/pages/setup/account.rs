//! `/setup/account`: creates the first administrator.

use askama::Template;
use axum::{
    extract::{Request, State},
    http::{StatusCode, header::SET_COOKIE},
    response::{IntoResponse, Redirect, Response},
};
use logins::{LoginStep, Logins};
use ops::{OpsError, accounts::Password};

use super::{FORM_EXPIRED, Step};
use crate::{
    Console, assets,
    cookies::Cookie,
    error_page,
    fields::Fields,
    language::{filters, t, t1, t2, translate_message},
    pages::welcome,
    request_checks,
};

#[derive(Template)]
#[template(path = "setup_account.html")]
struct Page<'a> {
    style: &'static str,
    icon: &'static str,
    csrf_token: &'a str,
    /// Identifies this server process, so that the restart page can detect when the new process is up.
    instance: &'a str,
    domains: Vec<String>,
    name: &'a str,
    domain: &'a str,
    password_min_length: usize,
    name_error: Option<String>,
    password_error: Option<String>,
    error: Option<String>,
}

/// A form error. The variant identifies the field that displays it.
enum FormError {
    Name(String),
    Password(String),
    Other(String),
}

pub(crate) async fn page(State(console): State<Console>, request: Request) -> Response {
    match Step::read(&console, request).await {
        Ok(step) => show(&step, StatusCode::OK, None).await,
        Err(response) => response,
    }
}

/// Creates the administrator, logs them in, and creates their first invitation.
pub(crate) async fn create_owner(State(console): State<Console>, request: Request) -> Response {
    let client_ip = request_checks::client_ip(&request);
    let step = match Step::read(&console, request).await {
        Ok(step) => step,
        Err(response) => return response,
    };
    if !step.has_valid_csrf() {
        return show(
            &step,
            StatusCode::FORBIDDEN,
            Some(FormError::Other(FORM_EXPIRED.to_string())),
        )
        .await;
    }

    let (jid, password) = match parse_form(&step.form) {
        Ok(values) => values,
        Err(failure) => return show(&step, StatusCode::UNPROCESSABLE_ENTITY, Some(failure)).await,
    };
    let setup = &console.setup;
    let scheme = console.scheme;
    match setup.create_owner(&step.grant, &jid, &password).await {
        Ok(()) => {}
        Err(OpsError::AlreadySetUp) => return Redirect::to("/login").into_response(),
        Err(error) => return show(&step, error_page::status(&error), Some(form_error(&error))).await,
    }

    let mut response = Redirect::to("/welcome").into_response();
    let obsolete = [Cookie::Setup, Cookie::SetupDomain, Cookie::Csrf];
    let mut cookies: Vec<_> = obsolete.map(|cookie| cookie.unset(scheme)).into();
    if let Some(client_ip) = client_ip
        && let Ok(LoginStep::Complete(token, owner)) = console
            .services
            .subsystem::<Logins>()
            .log_in(&jid, &password, client_ip)
            .await
    {
        cookies.push(Cookie::Login.set(&token.reveal(), scheme));
        let invitation = welcome::invite(&console.services, &owner).await;
        cookies.push(invitation.and_then(|token| Cookie::Invitation.set(&token, scheme)));
    }
    for cookie in cookies.into_iter().flatten() {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}

fn parse_form(form: &Fields) -> Result<(String, Password), FormError> {
    let name = form.get("name");
    if name.is_empty() {
        return Err(FormError::Name(
            t("choose a username (the part of the JID before the @)").to_owned(),
        ));
    }
    Ok((
        format!("{name}@{}", form.get("domain")),
        Password::new(form.raw("password").to_owned()),
    ))
}

fn form_error(error: &OpsError) -> FormError {
    let message = translate_message(error);
    match error {
        OpsError::AccountExists(jid) => FormError::Name(t2(
            "{0}. Choose another name, or make that account an administrator by running this on the server: hearth \
             admin grant {1} --role owner",
            message,
            jid,
        )),
        OpsError::LookalikeName { other } => FormError::Name(t1(
            "this name resembles the existing account {0}; choose a different one",
            other,
        )),
        OpsError::InvalidAccountJid(_) | OpsError::HostNotFound { .. } => FormError::Name(message),
        OpsError::Password(_) => FormError::Password(message),
        _ => FormError::Other(message),
    }
}

async fn show(step: &Step, status: StatusCode, failure: Option<FormError>) -> Response {
    let domains = match step.console.setup.domains().await {
        Ok(domains) => domains,
        Err(error) => return error_page::without_layout(error_page::status(&error), &translate_message(&error)),
    };
    let mut name_error = None;
    let mut password_error = None;
    let mut error = None;
    match failure {
        Some(FormError::Name(message)) => name_error = Some(message),
        Some(FormError::Password(message)) => password_error = Some(message),
        Some(FormError::Other(message)) => error = Some(message),
        None => {}
    }
    let page = Page {
        style: assets::style(),
        icon: assets::icon(),
        csrf_token: &step.csrf_token,
        instance: step.console.setup.instance_id(),
        domains,
        name: &step.form.get("name"),
        domain: &step.domain(),
        password_min_length: step.console.setup.password_min_length(),
        name_error,
        password_error,
        error,
    };
    step.show(status, &page)
}
