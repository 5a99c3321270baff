//! Creating, configuring and destroying rooms.

use std::collections::BTreeMap;

use protocol::{
    Element, IqType, Jid, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        muc::CONFIG_FORM,
    },
};

use super::{Room, ShowRoom, find_room, locate_room, parse_reason, resolve_user, room_audit_entry, validate_text};
use crate::{Success, operation::prelude::*};

/// Name of the room password setting.
const PASSWORD_FIELD: &str = "muc#roomconfig_roomsecret";
/// Maximum number of settings in one request.
const MAX_CHANGES: usize = 100;

/// List a room's settings.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowRoomSettings {
    /// Room JID, such as garden@conference.localhost.
    pub room: String,
}

/// A room's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomSettings {
    /// All settings.
    pub settings: Vec<RoomSetting>,
}

/// A field in the room configuration form (XEP-0045).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomSetting {
    /// Field name.
    #[schema(example = "muc#roomconfig_membersonly")]
    pub name: String,
    /// Human-readable description.
    pub label: String,
    /// Current values. Passwords are omitted.
    pub values: Vec<String>,
    /// Allowed values. Empty if the field is free-form.
    pub options: Vec<String>,
    /// English label for each option.
    #[serde(skip)]
    pub option_labels: Vec<String>,
    /// The field's value type.
    #[serde(skip)]
    pub kind: RoomSettingKind,
}

/// The value type of a room setting.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RoomSettingKind {
    /// `1` or `0`.
    Flag,
    /// A string or a number.
    #[default]
    Text,
    /// A write-only string. Submitting an empty value leaves it unchanged.
    Password,
    /// One of the options, or a number.
    Choice,
    /// Any number of the options.
    Choices,
}

impl Operation for ShowRoomSettings {
    const NAME: &str = "room.settings";
    const ROUTE: Route = Route::get("/rooms/{room}/settings");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomSettings;

    async fn run(self, cx: Call<'_>) -> Result<RoomSettings, OpsError> {
        let found = find_room(cx, &self.room).await?;
        let query = Element::new("query", ns::MUC_OWNER);
        let response = cx.rooms.request(&found.jid, IqType::Get, query).await?;
        let form = response.as_ref().and_then(Form::find_in);
        let fields = form.map_or_default(|form| form.fields);
        Ok(RoomSettings {
            settings: fields.into_iter().filter_map(RoomSetting::from_field).collect(),
        })
    }
}

impl Command for ShowRoomSettings {
    fn print(&self, list: &RoomSettings) -> Printout {
        Printout::table(&list.settings, ["NAME", "VALUE", "DESCRIPTION"], |setting| {
            [setting.name.clone(), setting.values.join(" "), setting.label.clone()]
        })
    }
}

/// Change a room's settings. Omitted settings are left unchanged.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ConfigureRoom {
    /// Room JID.
    pub room: String,
    /// New values, keyed by setting name.
    pub settings: BTreeMap<String, Vec<String>>,
}

impl Operation for ConfigureRoom {
    const NAME: &str = "room.configure";
    const ROUTE: Route = Route::put("/rooms/{room}/settings").body("RoomSettingsChange");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomSettings;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_audit_entry(&self.room).after(describe_changes(&self.settings)))
    }

    async fn run(self, cx: Call<'_>) -> Result<RoomSettings, OpsError> {
        let found = find_room(cx, &self.room).await?;
        let query = Element::new("query", ns::MUC_OWNER).child(submission_form(&self.settings)?.to_element());
        found.send_change(cx, query).await?;
        cx.call(ShowRoomSettings { room: self.room }).await
    }
}

/// Create a room on behalf of a user. It can be joined immediately.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct CreateRoom {
    /// Room JID.
    #[schema(example = "garden@conference.example.org")]
    pub jid: String,
    /// Bare JID of the owner.
    pub owner: String,
    /// Settings that override the defaults, keyed by name.
    #[serde(default)]
    pub settings: BTreeMap<String, Vec<String>>,
}

impl Operation for CreateRoom {
    const NAME: &str = "room.create";
    const ROUTE: Route = Route::post("/rooms")
        .body("NewRoom")
        .success(Success::Created("/rooms/{jid}"));
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = Room;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = format!("owner {} {}", self.owner, describe_changes(&self.settings));
        Some(Entry::new(&self.jid).after(after.trim().to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<Room, OpsError> {
        let (jid, service) = locate_room(cx, &self.jid).await?;
        if cx
            .storage
            .rooms()
            .get(service, jid.local().unwrap_or_default())
            .await?
            .is_some()
        {
            return Err(OpsError::RoomExists(jid));
        }

        let owner = resolve_user(cx, &self.owner).await?;
        cx.rooms.create(&jid, &owner, submission_form(&self.settings)?).await?;
        tracing::info!(actor = %cx.actor, room = %jid, "room created");
        cx.call(ShowRoom { room: self.jid }).await
    }
}

/// Destroy a room, deleting its messages and removing its occupants.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DestroyRoom {
    /// Room JID, such as garden@conference.localhost.
    pub room: String,
    /// Reason shown to the room's occupants.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub reason: String,
    /// JID of a room that replaces this one.
    #[serde(default)]
    #[arg(long, default_value = "", value_name = "ROOM")]
    pub alternate: String,
}

impl Operation for DestroyRoom {
    const NAME: &str = "room.destroy";
    const ROUTE: Route = Route::delete("/rooms/{room}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = format!("{} {}", self.reason.trim(), self.alternate.trim());
        Some(room_audit_entry(&self.room).after(Some(after.trim().to_owned()).filter(|after| !after.is_empty())))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = find_room(cx, &self.room).await?;
        let alternate = match self.alternate.trim() {
            "" => None,
            other => Some(
                other
                    .parse::<Jid>()
                    .map_err(|_| OpsError::InvalidRoomJid(other.to_owned()))?,
            ),
        };
        let reason = parse_reason(&self.reason)?.map(|text| Element::new("reason", ns::MUC_OWNER).text(text));
        let destroy = Element::new("destroy", ns::MUC_OWNER)
            .maybe_attr("jid", alternate)
            .children_from(reason);
        found
            .send_change(cx, Element::new("query", ns::MUC_OWNER).child(destroy))
            .await
    }
}

/// Builds the configuration form submission for these changes.
fn submission_form(changes: &BTreeMap<String, Vec<String>>) -> Result<Form, OpsError> {
    if changes.len() > MAX_CHANGES {
        return Err(OpsError::InvalidInput(text!(
            "a request can change at most {max} settings",
            max = MAX_CHANGES
        )));
    }
    let mut form = Form::with_form_type(FormKind::Submit, CONFIG_FORM);
    for (name, values) in changes {
        let name = validate_text(name)?;
        if name == PASSWORD_FIELD && values.iter().all(String::is_empty) {
            continue;
        }
        let values: Vec<&str> = values
            .iter()
            .map(|value| validate_text(value))
            .collect::<Result<_, _>>()?;
        let field = Field {
            var: Some(name.to_owned()),
            ..Field::default()
        };
        form.fields.push(field.values_from(values));
    }
    Ok(form)
}

/// Formats changes for the audit log. The password is redacted even if its setting name is misspelled.
fn describe_changes(changes: &BTreeMap<String, Vec<String>>) -> String {
    let change = |(name, values): (&String, &Vec<String>)| {
        if name.contains("secret") {
            format!("{name} (hidden)")
        } else {
            format!("{name} = {}", values.join(" "))
        }
    };
    changes.iter().map(change).collect::<Vec<_>>().join(", ")
}

impl RoomSetting {
    /// Converts a form field, or returns `None` if it is not a setting.
    fn from_field(field: Field) -> Option<Self> {
        let kind = match field.kind? {
            FieldKind::Boolean => RoomSettingKind::Flag,
            FieldKind::TextSingle | FieldKind::TextMulti => RoomSettingKind::Text,
            FieldKind::TextPrivate => RoomSettingKind::Password,
            FieldKind::ListSingle => RoomSettingKind::Choice,
            FieldKind::ListMulti => RoomSettingKind::Choices,
            // JID fields are managed as affiliations instead.
            FieldKind::JidMulti | FieldKind::JidSingle | FieldKind::Hidden | FieldKind::Fixed => return None,
        };
        let name = field.var?;
        let with_label = |(label, value): (Option<String>, String)| (value.clone(), label.unwrap_or(value));
        let (options, option_labels) = field.options.into_iter().map(with_label).unzip();
        Some(Self {
            label: field.label.unwrap_or_else(|| name.clone()),
            options,
            option_labels,
            values: match kind {
                RoomSettingKind::Password => Vec::new(),
                _ => field.values,
            },
            name,
            kind,
        })
    }
}
