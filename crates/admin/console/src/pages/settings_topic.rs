//! `/settings/{topic}`: a single form for all of a topic's properties. If any value is invalid, nothing is saved.

use std::collections::{BTreeMap, HashMap};

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    properties::{ListProperties, Property, PropertySource, SetProperties},
};

use super::{retention_confirmation::data_loss_warning, setting_conflict::conflict_warning};
use crate::{
    error_page::{self, render_html},
    frame::PageLayout,
    language::{Label, filters, n, t, t1, translate_message},
    page_request::{PageRequest, PageResult, Rejection},
    routes::Route,
    setting_field::{SettingField, original_value, submitted_value},
    topics::Topic,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/settings/{topic}", ListProperties::PERMISSION, page),
        Route::post("/settings/{topic}", SetProperties::PERMISSION, save),
    ]
}

#[derive(Template)]
#[template(path = "settings_topic.html")]
struct Page {
    layout: PageLayout,
    topic: &'static Topic,
    fields: Vec<SettingField>,
    /// The submitted recipient of the test email.
    test_recipient: String,
    error: Option<String>,
}

/// The reason a submission failed.
enum FormError {
    /// Validation errors, by property name.
    Invalid(BTreeMap<String, OpsError>),
    /// Warnings about concurrent edits, by property name.
    Conflicts(HashMap<String, String>),
    /// Data loss warnings, by property name.
    Unconfirmed(HashMap<String, String>),
    /// The test email could not be sent.
    TestEmail(OpsError),
    Other(OpsError),
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, request.param("topic"), None).await
}

/// Shows the email properties along with the error from sending a test email.
pub(super) async fn mail_test_failed(request: &PageRequest, error: OpsError) -> PageResult {
    show(request, "mail", Some(FormError::TestEmail(error))).await
}

async fn save(request: PageRequest) -> PageResult {
    let slug = request.param("topic");
    let (_, properties) = load_topic(&request, slug).await?;
    let mut values = Vec::new();
    let mut conflicts = HashMap::new();
    let mut warnings = HashMap::new();
    let mut needs_restart = false;
    for info in &properties {
        let Some(value) = submitted_value(&request.form, &info.name, info) else {
            continue;
        };
        if original_value(&request.form, &info.name).as_ref() == Some(&value) {
            continue;
        }
        if let Some(warning) = conflict_warning(&request, &info.name, info, &value).await {
            conflicts.insert(info.name.clone(), warning);
        }
        if let Some(warning) = data_loss_warning(&request, &info.name, info) {
            warnings.insert(info.name.clone(), warning);
        }
        needs_restart |= info.needs_restart;
        values.push((info.name.clone(), value));
    }

    if !conflicts.is_empty() {
        return show(&request, slug, Some(FormError::Conflicts(conflicts))).await;
    }
    if !warnings.is_empty() {
        return show(&request, slug, Some(FormError::Unconfirmed(warnings))).await;
    }

    let path = format!("/settings/{slug}");
    let notice = notice(values.len(), needs_restart);
    let failure = match request.call(SetProperties::new(values)).await {
        Ok(()) => return Ok(request.redirect_with_notice(&path, notice)),
        Err(OpsError::InvalidProperties(errors)) => FormError::Invalid(errors),
        Err(error) => FormError::Other(error),
    };
    show(&request, slug, Some(failure)).await
}

fn notice(changed: usize, needs_restart: bool) -> Label {
    match (changed, needs_restart) {
        (0, _) => Label("No changes to save."),
        (_, true) => Label("The properties were saved. Some take effect after a restart."),
        (_, false) => Label("The properties were saved."),
    }
}

/// Looks up a topic by slug and returns it with its properties in display order.
async fn load_topic(request: &PageRequest, slug: &str) -> Result<(&'static Topic, Vec<Property>), Rejection> {
    let mut properties = request.call(ListProperties::default()).await?.properties;
    let topic = Topic::find(slug);
    properties.retain(|info| topic.is_some_and(|topic| Topic::for_property(&info.name).slug == topic.slug));
    properties.sort_by_key(|info| info.position);
    match topic {
        Some(topic) if !properties.is_empty() => Ok((topic, properties)),
        _ => Err(Rejection::new(StatusCode::NOT_FOUND, t("Property topic not found."))),
    }
}

async fn show(request: &PageRequest, slug: &str, failure: Option<FormError>) -> PageResult {
    let (topic, properties) = load_topic(request, slug).await?;
    let (status, error) = match &failure {
        None => (StatusCode::OK, None),
        Some(FormError::Other(error)) => (error_page::status(error), Some(translate_message(error))),
        Some(FormError::TestEmail(error)) => {
            let message = t1("Could not send the test email: {0}.", translate_message(error));
            (error_page::status(error), Some(message))
        }
        Some(FormError::Invalid(errors)) => {
            let message = n(
                "Nothing was saved: one field is invalid.|Nothing was saved: {0} fields are invalid.",
                errors.len() as u64,
            );
            (StatusCode::UNPROCESSABLE_ENTITY, Some(message))
        }
        Some(FormError::Conflicts(_)) => {
            let message = t("Nothing was saved yet: another administrator changed the same properties.");
            (StatusCode::CONFLICT, Some(message.to_owned()))
        }
        Some(FormError::Unconfirmed(_)) => {
            let message = t("Nothing was saved yet: one of your changes would delete data.");
            (StatusCode::CONFLICT, Some(message.to_owned()))
        }
    };

    let fields = properties
        .into_iter()
        .map(|info| field(info, request, failure.as_ref()));
    let page = Page {
        layout: request.layout(topic.title.translate()).await,
        topic,
        fields: fields.collect(),
        test_recipient: request.form.get("address"),
        error,
    };
    Ok((status, render_html(&page)).into_response())
}

fn field(info: Property, request: &PageRequest, failure: Option<&FormError>) -> SettingField {
    let name = info.name.clone();
    let mut field = SettingField::new(info, &name);
    field.has_link = true;
    field.read_only_reason = match field.info.source {
        PropertySource::Pinned => field
            .info
            .pinned_by
            .as_ref()
            .map(|origin| t1("This value is pinned by {0}. Change it there.", origin)),
        PropertySource::Node => Some(t("This node overrides the value. Change it on the property’s page.").to_owned()),
        PropertySource::Default | PropertySource::Cluster => None,
    };

    let Some(failure) = failure else {
        return field;
    };
    let current = field.original.clone();
    field = field.with_submitted(&request.form);
    match failure {
        FormError::Invalid(errors) => field.error = errors.get(&name).map(|error| field.error_text(error)),
        FormError::Conflicts(conflicts) => {
            if let Some(warning) = conflicts.get(&name) {
                field.error = Some(warning.clone());
                // The user has now seen the conflicting value, so let the next submission overwrite it.
                field.original = current;
            }
        }
        FormError::Unconfirmed(warnings) => {
            if let Some(warning) = warnings.get(&name) {
                field = field.with_warning(warning, &request.form);
            }
        }
        FormError::TestEmail(_) | FormError::Other(_) => {}
    }
    field
}
