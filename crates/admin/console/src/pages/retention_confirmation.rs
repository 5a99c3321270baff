//! Requires confirmation before shortening a retention period, which permanently deletes data.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    OpsError,
    properties::{Property, PropertyEdit, deletes_messages},
};

use crate::{
    error_page::render_html,
    frame::PageLayout,
    language::{filters, n, t},
    page_request::{PageRequest, Rejection},
    setting_field::{confirmation_field, submitted_value},
};

/// A confirmation page that resubmits the original form.
#[derive(Template)]
#[template(path = "setting_loss.html")]
struct Page<'a> {
    layout: PageLayout,
    path: &'a str,
    fields: Vec<(&'a str, &'a str)>,
    /// The warning to display.
    text: String,
}

/// Returns a warning if the submitted value would delete messages and the user has not yet confirmed it.
pub(super) fn data_loss_warning(request: &PageRequest, field_id: &str, info: &Property) -> Option<String> {
    let value = submitted_value(&request.form, field_id, info)?;
    let current_days = info.value.as_int()?;
    let days = value.parse::<i64>().ok()?;
    if !deletes_messages(&info.name, current_days, days)
        || request.form.raw_opt(&confirmation_field(field_id)) == Some(value.as_str())
    {
        return None;
    }
    Some(n(
        "Archived messages older than {0} day will be deleted within an hour. Undo cannot bring them back. Save again to \
         confirm.|Archived messages older than {0} days will be deleted within an hour. Undo cannot bring them back. \
         Save again to confirm.",
        days.unsigned_abs(),
    ))
}

/// Succeeds if the edit deletes nothing or has been confirmed. Otherwise, rejects the request with a confirmation page.
pub(super) async fn require_confirmation(request: &PageRequest, edit: PropertyEdit<'_>) -> Result<(), Rejection> {
    if request.form.is_set("confirmed") {
        return Ok(());
    }
    let days = match request.services().properties.require_no_data_loss(edit).await {
        Ok(()) => return Ok(()),
        Err(OpsError::DeletesMessages(days)) => days,
        Err(error) => return Err(error.into()),
    };

    let fields = request.form.iter().filter(|(name, _)| *name != "csrf");
    let page = Page {
        layout: request.layout(t("Delete archived messages?")).await,
        path: request.path(),
        fields: fields.collect(),
        text: n(
            "Archived messages older than {0} day will be deleted within an hour. Undo cannot bring them back.|Archived \
             messages older than {0} days will be deleted within an hour. Undo cannot bring them back.",
            days.unsigned_abs(),
        ),
    };
    let prompt = (StatusCode::CONFLICT, render_html(&page)).into_response();
    Err(Rejection::Confirmation(Box::new(prompt)))
}
