//! `/settings/{topic}`: a single form for all of a topic's properties. If any value is invalid, nothing is saved.

use std::collections::{BTreeMap, HashMap};

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    properties::{ListProperties, Property, PropertySource, SetProperties},
};

use super::{setting_conflict::conflict, setting_loss::loss};
use crate::{
    error_page::{self, rendered},
    frame::Frame,
    language::{Label, filters, n, t, t1, translate_message},
    page_request::{Answer, PageRequest, Refusal},
    routes::Route,
    setting_field::{SettingField, sent_value, value_before},
    topics::Topic,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/settings/{topic}", ListProperties::NEEDS, page),
        Route::post("/settings/{topic}", SetProperties::NEEDS, save),
    ]
}

#[derive(Template)]
#[template(path = "settings_topic.html")]
struct Page {
    frame: Frame,
    topic: &'static Topic,
    fields: Vec<SettingField>,
    /// The submitted recipient of the test email.
    receiver: String,
    error: Option<String>,
}

/// The reason a submission failed.
enum Refused {
    /// Validation errors, by property name.
    Wrong(BTreeMap<String, OpsError>),
    /// Warnings about concurrent edits, by property name.
    Conflicts(HashMap<String, String>),
    /// Data loss warnings, by property name.
    Unconfirmed(HashMap<String, String>),
    /// The test email could not be sent.
    Test(OpsError),
    Other(OpsError),
}

async fn page(request: PageRequest) -> Answer {
    show(&request, request.param("topic"), None).await
}

/// Shows the email properties along with the error from sending a test email.
pub(super) async fn mail_test_failed(request: &PageRequest, error: OpsError) -> Answer {
    show(request, "mail", Some(Refused::Test(error))).await
}

async fn save(request: PageRequest) -> Answer {
    let slug = request.param("topic");
    let (_, infos) = of_topic(&request, slug).await?;
    let (mut values, mut conflicts, mut warnings) = (Vec::new(), HashMap::new(), HashMap::new());
    let mut needs_restart = false;
    for info in &infos {
        let Some(value) = sent_value(&request.form, &info.name, info) else {
            continue;
        };
        if value_before(&request.form, &info.name).as_ref() == Some(&value) {
            continue;
        }
        if let Some(text) = conflict(&request, &info.name, info, &value).await {
            conflicts.insert(info.name.clone(), text);
        }
        if let Some(text) = loss(&request, &info.name, info) {
            warnings.insert(info.name.clone(), text);
        }
        needs_restart |= info.needs_restart;
        values.push((info.name.clone(), value));
    }

    if !conflicts.is_empty() {
        return show(&request, slug, Some(Refused::Conflicts(conflicts))).await;
    }
    if !warnings.is_empty() {
        return show(&request, slug, Some(Refused::Unconfirmed(warnings))).await;
    }

    let (path, notice) = (format!("/settings/{slug}"), notice(values.len(), needs_restart));
    let refused = match request.call(SetProperties::of(values)).await {
        Ok(()) => return Ok(request.done(&path, notice)),
        Err(OpsError::Values(errors)) => Refused::Wrong(errors),
        Err(error) => Refused::Other(error),
    };
    show(&request, slug, Some(refused)).await
}

fn notice(changed: usize, needs_restart: bool) -> Label {
    match (changed, needs_restart) {
        (0, _) => Label("No changes to save."),
        (_, true) => Label("The properties were saved. Some take effect after a restart."),
        (_, false) => Label("The properties were saved."),
    }
}

/// Looks up a topic by slug and returns it with its properties in display order.
async fn of_topic(request: &PageRequest, slug: &str) -> Result<(&'static Topic, Vec<Property>), Refusal> {
    let mut infos = request.call(ListProperties::default()).await?.properties;
    let topic = Topic::find(slug);
    infos.retain(|info| topic.is_some_and(|topic| Topic::of(&info.name).slug == topic.slug));
    infos.sort_by_key(|info| info.place);
    match topic {
    Some(topic) if !infos.is_empty() => Ok((topic, infos)),
    _ => Err(Refusal::new(
            StatusCode::NOT_FOUND,
            t("Property topic not found."),
        )),
    }
}

async fn show(request: &PageRequest, slug: &str, refused: Option<Refused>) -> Answer {
    let (topic, infos) = of_topic(request, slug).await?;
    let (status, error) = match &refused {
        None => (StatusCode::OK, None),
        Some(Refused::Other(error)) => (error_page::status(error), Some(translate_message(error))),
        Some(Refused::Test(error)) => {
            let text = t1("Could not send the test email: {0}.", translate_message(error));
            (error_page::status(error), Some(text))
        }
        Some(Refused::Wrong(errors)) => {
            let text = n(
                "Nothing was saved: one field is invalid.|Nothing was saved: {0} fields are invalid.",
                errors.len() as u64,
            );
            (StatusCode::UNPROCESSABLE_ENTITY, Some(text))
        }
        Some(Refused::Conflicts(_)) => {
            let text = t("Nothing was saved yet: another administrator changed the same properties.");
            (StatusCode::CONFLICT, Some(text.to_owned()))
        }
        Some(Refused::Unconfirmed(_)) => {
            let text = t("Nothing was saved yet: one of your changes would delete data.");
            (StatusCode::CONFLICT, Some(text.to_owned()))
        }
    };

    let fields = infos.into_iter().map(|info| field(info, request, refused.as_ref()));
    let page = Page {
        frame: request.frame(topic.title.translate()).await,
        topic,
        fields: fields.collect(),
        receiver: request.form.get("address"),
        error,
    };
    Ok((status, rendered(&page)).into_response())
}

fn field(info: Property, request: &PageRequest, refused: Option<&Refused>) -> SettingField {
    let name = info.name.clone();
    let mut field = SettingField::new(info, &name);
    field.has_link = true;
    field.locked = match field.info.source {
        PropertySource::Pinned => field
            .info
            .pinned_by
            .as_ref()
            .map(|by| t1("This value is pinned by {0}. Change it there.", by)),
        PropertySource::Node => Some(t("This node overrides the value. Change it on the property’s page.").to_owned()),
        PropertySource::Default | PropertySource::Cluster => None,
    };

    let Some(refused) = refused else {
        return field;
    };
    let now = field.was.clone();
    field = field.with_sent(&request.form);
    match refused {
        Refused::Wrong(errors) => field.error = errors.get(&name).map(|error| field.error_text(error)),
        Refused::Conflicts(conflicts) => {
            if let Some(text) = conflicts.get(&name) {
                field.error = Some(text.clone());
                // The user has now seen the conflicting value, so let the next submission overwrite it.
                field.was = now;
            }
        }
        Refused::Unconfirmed(warnings) => {
            if let Some(text) = warnings.get(&name) {
                field = field.with_warning(text, &request.form);
            }
        }
        Refused::Test(_) | Refused::Other(_) => {}
    }
    field
}
