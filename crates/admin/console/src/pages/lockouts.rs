//! `/lockouts`: IP addresses that are blocked or throttled after failed logins.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    access::{ClearLockout, ListLockouts, Lockout, LockoutKind},
};

use crate::{
    error_page::{self, render_html},
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/lockouts", ListLockouts::PERMISSION, page),
        Route::post("/lockouts/clear", ClearLockout::PERMISSION, clear),
    ]
}

#[derive(Template)]
#[template(path = "lockouts.html")]
struct Page {
    layout: PageLayout,
    rows: Vec<Lockout>,
    /// Number of lockouts omitted from `rows`.
    more: u64,
    error: Option<String>,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Lifts the lockout on an IP address.
async fn clear(request: PageRequest) -> PageResult {
    let address = request.form.get("address");
    match request
        .call(ClearLockout {
            address: address.clone(),
        })
        .await
    {
        Ok(()) => {
            Ok(request.redirect_with_notice("/lockouts", Label("Logins from this IP address are allowed again.")))
        }
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, error: Option<OpsError>) -> PageResult {
    let list = request.call(ListLockouts {}).await?;
    let status = error.as_ref().map_or(StatusCode::OK, error_page::status);
    let page = Page {
        layout: request.layout(t("Blocked logins")).await,
        more: list.total.saturating_sub(list.lockouts.len()) as u64,
        rows: list.lockouts,
        error: error.map(|error| translate_message(&error)),
    };
    Ok((status, render_html(&page)).into_response())
}

/// Returns the name of the interface that a lockout applies to.
fn kind(info: &Lockout) -> &'static str {
    match info.login {
        LockoutKind::Xmpp => t("chat"),
        LockoutKind::Console => t("the console"),
        LockoutKind::Api => t("the REST API"),
    }
}
