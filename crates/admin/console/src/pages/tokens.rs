//! `/tokens`: lists, creates and revokes REST API tokens.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use jiff::{SignedDuration, Timestamp};
use ops::{
    Operation as _, OpsError,
    access::{CreateToken, ListTokens, RevokeToken, RoleName, TokenInfo},
    hosts::ListDomains,
};

use super::roles;
use crate::{
    error_page::{self, render_html},
    fields::Choice,
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult, Rejection},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/tokens", ListTokens::PERMISSION, page),
        Route::post("/tokens", CreateToken::PERMISSION, add),
        Route::post("/tokens/revoke", RevokeToken::PERMISSION, revoke),
    ]
}

#[derive(Template)]
#[template(path = "tokens.html")]
struct Page {
    layout: PageLayout,
    rows: Vec<TokenInfo>,
    roles: Vec<Choice>,
    /// A newly created token, which is shown only once.
    created: Option<String>,
    name: String,
    days: String,
    scopes: String,
    name_error: Option<String>,
    days_error: Option<String>,
    error: Option<String>,
}

/// The result of a form submission.
enum Outcome {
    NotSubmitted,
    Created(String),
    InvalidLifetime,
    Failed(OpsError),
}

/// Maximum token lifetime (ten years).
const MAX_LIFETIME_DAYS: i64 = 3_650;

async fn page(request: PageRequest) -> PageResult {
    show(&request, Outcome::NotSubmitted).await
}

/// Creates a token. Renders the page instead of redirecting, because the token is not stored and cannot be shown later.
async fn add(request: PageRequest) -> PageResult {
    let Some(role) = roles::read(&request.form) else {
        return Err(Rejection::new(
            StatusCode::BAD_REQUEST,
            t("Unknown role. No changes were made."),
        ));
    };
    let Ok(expires_at) = expiry(&request.form.get("days")) else {
        return show(&request, Outcome::InvalidLifetime).await;
    };
    let scopes: Vec<String> = request
        .form
        .get("scopes")
        .split([' ', ','])
        .filter(|scope| !scope.is_empty())
        .map(str::to_owned)
        .collect();

    let (role, host) = RoleName::from_role(&role);
    // The form preselects the read-only role. If scopes are given, treat that default as no role, so that the scopes
    // alone define the token's permissions.
    let role = (scopes.is_empty() || role != RoleName::ReadOnly).then_some(role);
    let params = CreateToken {
        name: request.form.get("name"),
        role,
        host,
        scopes,
        expires_at,
        owner: None,
    };
    match request.call(params).await {
        Ok(created) => show(&request, Outcome::Created(created.token)).await,
        Err(error) => show(&request, Outcome::Failed(error)).await,
    }
}

async fn revoke(request: PageRequest) -> PageResult {
    let name = request.form.get("name");
    match request.call(RevokeToken { name: name.clone() }).await {
        Ok(()) => Ok(request.redirect_with_notice("/tokens", Label("The token was revoked."))),
        Err(error) => show(&request, Outcome::Failed(error)).await,
    }
}

/// Converts a lifetime in days to an expiry time. An empty field yields `None`, meaning no expiry.
fn expiry(days: &str) -> Result<Option<Timestamp>, ()> {
    match days.parse() {
        _ if days.is_empty() => Ok(None),
        Ok(days @ 1..=MAX_LIFETIME_DAYS) => Ok(Some(Timestamp::now() + SignedDuration::from_hours(days * 24))),
        _ => Err(()),
    }
}

async fn show(request: &PageRequest, outcome: Outcome) -> PageResult {
    let rows = request.call(ListTokens {}).await?.tokens;
    let hosts = request.call(ListDomains).await?;
    let mut page = Page {
        layout: request.layout(t("API tokens")).await,
        rows,
        roles: roles::choices(&hosts, roles::read(&request.form).as_ref()),
        created: None,
        name: request.form.get("name"),
        days: request.form.get("days"),
        scopes: request.form.get("scopes"),
        name_error: None,
        days_error: None,
        error: None,
    };

    let mut status = StatusCode::OK;
    match outcome {
        Outcome::NotSubmitted => page.days = "90".to_owned(),
        Outcome::Created(token) => {
            page.created = Some(token);
            page.name.clear();
            page.scopes.clear();
        }
        Outcome::InvalidLifetime => {
            status = StatusCode::UNPROCESSABLE_ENTITY;
            page.days_error = Some(t1(
                "enter 1 to {0} days, or leave the field empty for a token that never expires",
                MAX_LIFETIME_DAYS,
            ));
        }
        Outcome::Failed(error @ (OpsError::InvalidTokenName | OpsError::TokenExists(_))) => {
            status = error_page::status(&error);
            page.name_error = Some(translate_message(&error));
        }
        Outcome::Failed(error) => {
            status = error_page::status(&error);
            page.error = Some(translate_message(&error));
        }
    }
    Ok((status, render_html(&page)).into_response())
}
