//! `/me/second-factor`: enrollment in and removal of two-factor authentication (2FA).

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect},
};
use ops::{
    Operation as _, OpsError,
    access::{
        BeginSecondFactor, ConfirmSecondFactor, Enrollment, RemoveOwnSecondFactor, RenewRecoveryCodes, ShowEnrollment,
    },
};

use crate::{
    error_page::{self, render_html},
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    qr_code::{self, QrImage},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/me/second-factor", ShowEnrollment::PERMISSION, page),
        Route::post("/me/second-factor", BeginSecondFactor::PERMISSION, begin).with_reauth(),
        Route::post("/me/second-factor/confirm", ConfirmSecondFactor::PERMISSION, confirm),
        Route::post("/me/second-factor/codes", RenewRecoveryCodes::PERMISSION, renew_codes).with_reauth(),
        Route::post("/me/second-factor/remove", RemoveOwnSecondFactor::PERMISSION, remove).with_reauth(),
    ]
}

#[derive(Template)]
#[template(path = "second_factor.html")]
struct Page {
    layout: PageLayout,
    enrollment: Option<Enrollment>,
    /// The QR code to scan with an authenticator app.
    qr_image: Option<QrImage>,
    /// Whether the administrator is required to use two-factor authentication.
    is_required: bool,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "recovery_codes.html")]
struct CodesPage {
    layout: PageLayout,
    codes: Vec<String>,
    /// Whether the codes come from enrollment rather than regeneration.
    is_first: bool,
}

/// Shows the pending TOTP secret, or a button to start enrollment.
async fn page(request: PageRequest) -> PageResult {
    if request.user.has_second_factor {
        return Ok(Redirect::to("/me").into_response());
    }
    show(&request, None).await
}

async fn begin(request: PageRequest) -> PageResult {
    request.call(BeginSecondFactor).await?;
    Ok(Redirect::to("/me/second-factor").into_response())
}

/// Verifies the first TOTP code and displays the recovery codes, which cannot be shown again.
async fn confirm(request: PageRequest) -> PageResult {
    let code = request.form.raw("code");
    match request.call(ConfirmSecondFactor { code: code.to_owned() }).await {
        Ok(codes) => show_codes(&request, codes, true).await,
        Err(error @ (OpsError::WrongCode | OpsError::TooManyCodes)) => show(&request, Some(error)).await,
        Err(error) => Err(error.into()),
    }
}

async fn renew_codes(request: PageRequest) -> PageResult {
    let codes = request.call(RenewRecoveryCodes).await?;
    show_codes(&request, codes, false).await
}

async fn remove(request: PageRequest) -> PageResult {
    request.call(RemoveOwnSecondFactor).await?;
    Ok(request.redirect_with_notice("/me", Label("The second factor was removed.")))
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let enrollment = request.call(ShowEnrollment).await?;
    let status = failure.as_ref().map_or(StatusCode::OK, error_page::status);
    let page = Page {
        layout: request.layout(t("Set up two-factor authentication")).await,
        qr_image: enrollment
            .as_ref()
            .and_then(|enrollment| qr_code::encode(&enrollment.uri)),
        enrollment,
        is_required: request.user.is_second_factor_required,
        error: failure.map(|error| translate_message(&error)),
    };
    Ok((status, render_html(&page)).into_response())
}

async fn show_codes(request: &PageRequest, codes: Vec<String>, is_first: bool) -> PageResult {
    Ok(render_html(&CodesPage {
        layout: request.layout(t("Recovery codes")).await,
        codes,
        is_first,
    }))
}
