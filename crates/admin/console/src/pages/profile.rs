//! `/me`: the current administrator's console logins and two-factor authentication status.

use askama::Template;
use axum::{
    http::header::SET_COOKIE,
    response::{IntoResponse, Redirect},
};
use logins::{LoginInfo, Logins};
use ops::{
    Operation as _, Permission,
    access::{SecondFactorStatus, ShowSecondFactor},
};

use crate::{
    cookies::Cookie,
    error_page::render_html,
    format,
    frame::PageLayout,
    language::{filters, t},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/me", ShowSecondFactor::PERMISSION, page),
        Route::post("/me/logout-everywhere", Permission::AnyAdmin, log_out_everywhere),
    ]
}

#[derive(Template)]
#[template(path = "profile.html")]
struct Page {
    layout: PageLayout,
    /// URL path of the administrator's account page.
    account: String,
    factor: SecondFactorStatus,
    /// Whether the administrator is required to use two-factor authentication.
    is_required: bool,
    uses_sso: bool,
    logins: Vec<LoginInfo>,
}

async fn page(request: PageRequest) -> PageResult {
    let services = request.services();
    let actor = request.actor();
    let factor = request.call(ShowSecondFactor).await?;
    let logins = services.subsystem::<Logins>().list(&request.user.token).await?;
    Ok(render_html(&Page {
        layout: request.layout(t("Your account")).await,
        account: super::account::path(&actor.to_string()),
        factor,
        is_required: request.user.is_second_factor_required,
        uses_sso: logins::uses_sso(services, actor).await?,
        logins,
    }))
}

/// Invalidates all of the user's logins, including this one.
async fn log_out_everywhere(request: PageRequest) -> PageResult {
    logins::log_out_everywhere(request.services(), request.actor(), &request.user.token).await?;
    let mut response = Redirect::to("/login").into_response();
    if let Some(cookie) = Cookie::Login.unset(request.console.scheme) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    Ok(response)
}
