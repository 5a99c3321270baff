//! `/settings/{topic}`: one form for the settings of a topic. If one value is wrong, nothing is saved.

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
    /// Receiver of the last test mail.
    receiver: String,
    error: Option<String>,
}

/// Reason why nothing was saved.
enum Refused {
    /// Errors by name of the setting.
    Wrong(BTreeMap<String, OpsError>),
    /// Changes of somebody else, by name of the setting.
    Conflicts(HashMap<String, String>),
    /// Warnings about deleted data, by name of the setting.
    Unconfirmed(HashMap<String, String>),
    /// The test mail was not sent.
    Test(OpsError),
    Other(OpsError),
}

async fn page(request: PageRequest) -> Answer {
    show(&request, request.param("topic"), None).await
}

/// Shows the mail settings with the reason why the test mail was not sent.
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
        (_, true) => Label("The settings were saved. Some take effect after a restart."),
        (_, false) => Label("The settings were saved."),
    }
}

/// The topic with this name in paths, with its properties.
async fn of_topic(request: &PageRequest, slug: &str) -> Result<(&'static Topic, Vec<Property>), Refusal> {
    let mut infos = request.call(ListProperties::default()).await?.properties;
    let topic = Topic::find(slug);
    infos.retain(|info| topic.is_some_and(|topic| Topic::of(&info.name).slug == topic.slug));
    infos.sort_by_key(|info| info.place);
    match topic.filter(|_| !infos.is_empty()) {
        Some(topic) => Ok((topic, infos)),
        None => Err(Refusal::new(
            StatusCode::NOT_FOUND,
            t("There are no settings of this name."),
        )),
    }
}

async fn show(request: &PageRequest, slug: &str, refused: Option<Refused>) -> Answer {
    let (topic, infos) = of_topic(request, slug).await?;
    let (status, error) = match &refused {
        None => (StatusCode::OK, None),
        Some(Refused::Other(error)) => (error_page::status(error), Some(translate_message(error))),
        Some(Refused::Test(error)) => {
            let text = t1("The test mail was not sent: {0}.", translate_message(error));
            (error_page::status(error), Some(text))
        }
        Some(Refused::Wrong(errors)) => {
            let text = n(
                "Nothing was saved: one field is wrong.|Nothing was saved: {0} fields are wrong.",
                errors.len() as u64,
            );
            (StatusCode::UNPROCESSABLE_ENTITY, Some(text))
        }
        Some(Refused::Conflicts(_)) => {
            let text = t("Nothing was saved yet: somebody else has changed the same settings.");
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
            .map(|by| t1("This value is locked by {0}. Change it there.", by)),
        PropertySource::Node => Some(t("This server has its own value. Change it on the setting’s page.").to_owned()),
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
                // The user has been told of this value, so the form can replace it.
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
