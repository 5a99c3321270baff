//! Error pages and template rendering helpers.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{Html, IntoResponse, Response},
};
use ops::OpsError;

use crate::{
    assets,
    frame::PageLayout,
    language::{filters, t},
};

/// A status and message, rendered without the console layout because the client may not be logged in.
pub(crate) struct PlainError(pub(crate) StatusCode, pub(crate) &'static str);

#[derive(Template)]
#[template(path = "error_plain.html")]
struct PageWithoutLayout<'a> {
    style: &'static str,
    icon: &'static str,
    title: &'a str,
    message: &'a str,
}

#[derive(Template)]
#[template(path = "error.html")]
struct PageWithLayout<'a> {
    layout: PageLayout,
    message: &'a str,
}

/// Renders an error page without the menu and banner.
pub(crate) fn without_layout(status: StatusCode, message: &str) -> Response {
    let page = PageWithoutLayout {
        style: assets::style(),
        icon: assets::icon(),
        title: title(status),
        message,
    };
    (status, render_html(&page)).into_response()
}

/// Renders an error page with the menu and banner.
pub(crate) fn with_layout(mut layout: PageLayout, status: StatusCode, message: &str) -> Response {
    layout.title = title(status).to_owned();
    (status, render_html(&PageWithLayout { layout, message })).into_response()
}

/// Maps an operation error to an HTTP status.
pub(crate) fn status(error: &OpsError) -> StatusCode {
    match error {
        OpsError::PermissionDenied { .. } => StatusCode::FORBIDDEN,
        OpsError::HostNotFound { .. }
        | OpsError::AccountNotFound(_)
        | OpsError::PropertyNotFound { .. }
        | OpsError::NodeNotFound(_)
        | OpsError::RoomNotFound(_)
        | OpsError::InvalidRoomJid(_)
        | OpsError::GroupNotFound(_)
        | OpsError::NotMember(_)
        | OpsError::MessageNotFound
        | OpsError::InvitationNotFound
        | OpsError::FileNotFound
        | OpsError::PubsubNodeNotFound(_)
        | OpsError::BackupNotFound(_)
        | OpsError::ReportNotFound
        | OpsError::DeviceNotFound
        | OpsError::AuthBackendNotFound(_)
        | OpsError::CacheNotFound(_)
        | OpsError::SessionNotFound(_)
        | OpsError::InvalidSessionJid(_)
        | OpsError::TokenNotFound(_)
        | OpsError::IntegrationNotFound(_)
        | OpsError::PropertyChangeNotFound(_)
        | OpsError::InvalidAccountJid(_) => StatusCode::NOT_FOUND,
        OpsError::TooManyCodes | OpsError::TooManyAttempts => StatusCode::TOO_MANY_REQUESTS,
        OpsError::BadCursor | OpsError::MalformedField { .. } => StatusCode::BAD_REQUEST,
        error if error.is_unavailable() => StatusCode::SERVICE_UNAVAILABLE,
        OpsError::Storage(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    }
}

/// Renders a template as an HTML response. On failure, logs the error and responds with 500.
pub(crate) fn render_html(page: &impl Template) -> Response {
    match page.render() {
        Ok(html) => Html(html).into_response(),
        Err(error) => {
            tracing::error!(%error, "failed to render page");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

/// Renders a template with the HTTP status that corresponds to `error`, or 200 if there is none.
pub(crate) fn render_with_status(page: &impl Template, error: Option<&OpsError>) -> Response {
    (error.map_or(StatusCode::OK, status), render_html(page)).into_response()
}

fn title(status: StatusCode) -> &'static str {
    match status {
        StatusCode::BAD_REQUEST => t("Invalid request"),
        StatusCode::UNAUTHORIZED => t("Please log in"),
        StatusCode::FORBIDDEN => t("Access denied"),
        StatusCode::NOT_FOUND => t("Not found"),
        StatusCode::SERVICE_UNAVAILABLE => t("The database is not responding"),
        _ => t("The request failed"),
    }
}

impl IntoResponse for PlainError {
    fn into_response(self) -> Response {
        without_layout(self.0, self.1)
    }
}
