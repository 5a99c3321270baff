//! `/accounts/new`: creates an account.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    accounts::{AddAccount, CheckNewAccount},
    hosts::ListDomains,
};

use super::new_password;
use crate::{
    error_page::{self, render_html},
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/new", AddAccount::PERMISSION, new),
        Route::post("/accounts/new", AddAccount::PERMISSION, add),
    ]
}

#[derive(Template)]
#[template(path = "account_new.html")]
struct NewPage {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    name: String,
    full_name: String,
    email: String,
    name_error: Option<String>,
    /// Whether the username can be confused with an existing one. If so, the form shows a checkbox for allowing it
    /// anyway.
    is_lookalike: bool,
    /// Whether the user has checked the box that allows a lookalike username.
    allow_lookalike: bool,
    password_error: Option<String>,
    error: Option<String>,
}

async fn new(request: PageRequest) -> PageResult {
    show_new(&request, FormErrors::default()).await
}

async fn add(request: PageRequest) -> PageResult {
    let form = &request.form;
    let jid = format!("{}@{}", form.get("name"), form.get("host"));
    let allow_lookalike = !form.raw("lookalike").is_empty();
    let check = |password| {
        request.call(CheckNewAccount {
            jid: jid.clone(),
            password,
            allow_lookalike,
        })
    };
    let password = new_password::read(form);
    let account = AddAccount {
        jid: jid.clone(),
        password: password.clone(),
        full_name: form.get("full_name"),
        email: form.get("email"),
        allow_lookalike,
        is_administrator: false,
    };

    match request.call(account).await {
        Ok(_) => {
            new_password::success_response(&request, &jid, &password, Label("The account was created.").translate())
                .await
        }
        Err(error) => {
            // `AddAccount` stops at an invalid username without checking the password. Check the password separately so
            // that the form can show both errors together.
            let errors = [Some(error), check(password).await?.password].into_iter().flatten();
            show_new(&request, FormErrors::new(errors)).await
        }
    }
}

/// Errors from creating an account, by form field.
#[derive(Default)]
struct FormErrors {
    name: Option<OpsError>,
    password: Option<String>,
    other: Option<OpsError>,
}

impl FormErrors {
    fn new(errors: impl IntoIterator<Item = OpsError>) -> Self {
        let mut by_field = Self::default();
        for error in errors {
            match error {
                OpsError::Password(_) => by_field.password = Some(translate_message(&error)),
                OpsError::AccountExists(_)
                | OpsError::InAuthBackend(_)
                | OpsError::NameReserved(_)
                | OpsError::LookalikeName { .. }
                | OpsError::InvalidAccountJid(_)
                | OpsError::HostNotFound { .. } => by_field.name = Some(error),
                _ => by_field.other = Some(error),
            }
        }
        by_field
    }

    fn status(&self) -> StatusCode {
        match (&self.other, &self.name, &self.password) {
            (Some(error), ..) => error_page::status(error),
            (None, None, None) => StatusCode::OK,
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        }
    }
}

async fn show_new(request: &PageRequest, errors: FormErrors) -> PageResult {
    let hosts = request.call(ListDomains).await?;
    let status = errors.status();
    let allow_lookalike = !request.form.raw("lookalike").is_empty();
    let page = NewPage {
        layout: request.layout(t("New account")).await,
        hosts,
        host: request.form.get("host"),
        name: request.form.get("name"),
        full_name: request.form.get("full_name"),
        email: request.form.get("email"),
        is_lookalike: allow_lookalike || matches!(errors.name, Some(OpsError::LookalikeName { .. })),
        allow_lookalike,
        name_error: errors.name.map(translate_message),
        password_error: errors.password,
        error: errors.other.map(translate_message),
    };
    Ok((status, render_html(&page)).into_response())
}
