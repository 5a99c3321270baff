//! Error pages.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{Html, IntoResponse, Response},
};
use ops::OpsError;

use crate::{
    assets,
    frame::Frame,
    language::{filters, t},
};

/// An error for a client that may not be logged in: status and reason.
pub(crate) struct PlainError(pub(crate) StatusCode, pub(crate) &'static str);

#[derive(Template)]
#[template(path = "error_plain.html")]
struct BarePage<'a> {
    style: &'static str,
    icon: &'static str,
    title: &'a str,
    why: &'a str,
}

#[derive(Template)]
#[template(path = "error.html")]
struct FramedPage<'a> {
    frame: Frame,
    why: &'a str,
}

/// An error page without menu and banner.
pub(crate) fn bare(status: StatusCode, why: &str) -> Response {
    let page = BarePage {
        style: assets::style(),
        icon: assets::icon(),
        title: title(status),
        why,
    };
    (status, rendered(&page)).into_response()
}

/// An error page with menu and banner.
pub(crate) fn framed(mut frame: Frame, status: StatusCode, why: &str) -> Response {
    frame.title = title(status).to_owned();
    (status, rendered(&FramedPage { frame, why })).into_response()
}

/// HTTP status for an error of `ops`.
pub(crate) fn status(error: &OpsError) -> StatusCode {
    match error {
        OpsError::Denied { .. } => StatusCode::FORBIDDEN,
        OpsError::NoHost { .. }
        | OpsError::NoAccount(_)
        | OpsError::NoProperty { .. }
        | OpsError::NoNode(_)
        | OpsError::NoRoom(_)
        | OpsError::NoRoomAddress(_)
        | OpsError::NoGroup(_)
        | OpsError::NoMember(_)
        | OpsError::NoMessage
        | OpsError::NoInvitation
        | OpsError::NoFile
        | OpsError::NoPublished(_)
        | OpsError::NoBackup(_)
        | OpsError::NoReport
        | OpsError::NoDevice
        | OpsError::NoSource(_)
        | OpsError::NoCache(_)
        | OpsError::NoSession(_)
        | OpsError::NoSessionAddress(_)
        | OpsError::NoToken(_)
        | OpsError::NoIntegration(_)
        | OpsError::NoChange(_)
        | OpsError::NoAccountAddress(_) => StatusCode::NOT_FOUND,
        OpsError::TooManyCodes | OpsError::TooManyTries => StatusCode::TOO_MANY_REQUESTS,
        OpsError::BadCursor | OpsError::Malformed { .. } => StatusCode::BAD_REQUEST,
        error if error.is_unavailable() => StatusCode::SERVICE_UNAVAILABLE,
        OpsError::Storage(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    }
}

/// Renders a page as HTML.
pub(crate) fn rendered(page: &impl Template) -> Response {
    match page.render() {
        Ok(html) => Html(html).into_response(),
        Err(error) => {
            tracing::error!(%error, "could not render a page");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

/// Renders a page that shows this error, if there is one. The HTTP status fits it.
pub(crate) fn rendered_with(page: &impl Template, error: Option<&OpsError>) -> Response {
    (error.map_or(StatusCode::OK, status), rendered(page)).into_response()
}

fn title(status: StatusCode) -> &'static str {
    match status {
        StatusCode::BAD_REQUEST => t("Invalid request"),
        StatusCode::UNAUTHORIZED => t("Please log in"),
        StatusCode::FORBIDDEN => t("Not allowed"),
        StatusCode::NOT_FOUND => t("Not found"),
        StatusCode::SERVICE_UNAVAILABLE => t("The database is not responding"),
        _ => t("The request failed"),
    }
}

impl IntoResponse for PlainError {
    fn into_response(self) -> Response {
        bare(self.0, self.1)
    }
}
