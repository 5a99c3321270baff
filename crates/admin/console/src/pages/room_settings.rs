//! `/rooms/{room}/settings`: a room's configuration form.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    rooms::{ConfigureRoom, RoomSetting, RoomSettingKind, ShowRoomSettings},
};
use std::collections::BTreeMap;

use super::room_nav::RoomNav;
use crate::{
    error_page::render_with_status,
    fields::{Choice, Fields},
    frame::PageLayout,
    language::{Label, filters, translate_label, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/rooms/{room}/settings", ShowRoomSettings::PERMISSION, page),
        Route::post("/rooms/{room}/settings", ConfigureRoom::PERMISSION, save),
    ]
}

#[derive(Template)]
#[template(path = "room_settings.html")]
struct Page {
    layout: PageLayout,
    nav: RoomNav,
    fields: Vec<SettingField>,
    error: Option<String>,
}

/// The form control for one room setting.
struct SettingField {
    /// The input's `name` and `id`.
    name: String,
    label: String,
    /// Whether the setting is a boolean.
    is_checkbox: bool,
    is_password: bool,
    /// Whether multiple choices can be selected.
    is_list: bool,
    choices: Vec<Choice>,
    value: String,
    /// The value when the form was loaded, used to detect edits.
    original: String,
}

const SUBPAGE: &str = "/settings";
/// The values of a boolean setting, false first.
const FLAG_VALUES: [&str; 2] = ["0", "1"];

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Saves only the settings that the user edited, so that concurrent changes to the others are not overwritten.
async fn save(request: PageRequest) -> PageResult {
    let room = request.param("room");
    let settings = request.call(ShowRoomSettings { room: room.to_owned() }).await?.settings;
    let changes: BTreeMap<_, _> = settings
        .iter()
        .filter_map(|setting| submitted_change(&request.form, setting))
        .collect();

    let saved = if changes.is_empty() {
        Ok(())
    } else {
        request
            .call(ConfigureRoom {
                room: room.to_owned(),
                settings: changes,
            })
            .await
            .map(drop)
    };
    match saved {
        Ok(()) => {
            let path = super::room::path(room);
            Ok(request.redirect_with_notice(&format!("{path}{SUBPAGE}"), Label("The settings were saved.")))
        }
        Err(error) => show(&request, Some(error)).await,
    }
}

/// Returns the setting's name and new values if the user edited it.
fn submitted_change(form: &Fields, setting: &RoomSetting) -> Option<(String, Vec<String>)> {
    let original = form.raw_opt(&original_value_field(&setting.name))?;
    let values = submitted_values(form, setting);
    (values.join(" ") != original).then(|| (setting.name.clone(), values))
}

/// Reads a setting's values from the submitted form.
fn submitted_values(form: &Fields, setting: &RoomSetting) -> Vec<String> {
    match setting.kind {
        RoomSettingKind::Flag => vec![FLAG_VALUES[usize::from(form.is_set(&setting.name))].to_owned()],
        RoomSettingKind::Choices => form.all(&setting.name).into_iter().map(str::to_owned).collect(),
        RoomSettingKind::Text | RoomSettingKind::Choice => vec![form.get(&setting.name)],
        RoomSettingKind::Password => vec![form.raw(&setting.name).to_owned()],
    }
}

/// Returns the name of the hidden field that holds a setting's original value.
fn original_value_field(name: &str) -> String {
    format!("was:{name}")
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let nav = RoomNav::find(request, SUBPAGE).await?;
    let settings = request
        .call(ShowRoomSettings {
            room: nav.room.jid.clone(),
        })
        .await?
        .settings;
    let page = Page {
        layout: request.layout(&nav.room.jid).await,
        nav,
        fields: settings
            .into_iter()
            .map(|setting| SettingField::new(&request.form, setting))
            .collect(),
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

impl SettingField {
    /// Builds the control from the submitted value, falling back to the setting's current value.
    fn new(form: &Fields, setting: RoomSetting) -> Self {
        let (original, values) = match form.raw_opt(&original_value_field(&setting.name)) {
            Some(original) => (original.to_owned(), submitted_values(form, &setting)),
            None => (setting.values.join(" "), setting.values.clone()),
        };
        let choice = |(value, label): (String, String)| Choice {
            is_selected: values.contains(&value),
            label: translate_label(&label),
            value,
        };
        let mut choices: Vec<Choice> = setting
            .options
            .into_iter()
            .zip(setting.option_labels)
            .map(choice)
            .collect();
        // A numeric setting may have a value that is not among the suggested options.
        if setting.kind == RoomSettingKind::Choice && choices.iter().all(|choice| !choice.is_selected) {
            choices.extend(values.iter().map(|value| Choice {
                value: value.clone(),
                label: value.clone(),
                is_selected: true,
            }));
        }

        Self {
            label: translate_label(&setting.label),
            is_checkbox: setting.kind == RoomSettingKind::Flag,
            is_password: setting.kind == RoomSettingKind::Password,
            is_list: setting.kind == RoomSettingKind::Choices,
            choices,
            value: match setting.kind {
                RoomSettingKind::Password => String::new(),
                _ => values.join(" "),
            },
            original,
            name: setting.name,
        }
    }
}
