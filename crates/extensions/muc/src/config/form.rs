//! Converts a room configuration to and from a data form (XEP-0004).

use std::collections::BTreeSet;

use i18n::StaticText;
use protocol::{
    Condition, Element, StanzaError,
    element::Node,
    ns,
    stream::tree,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        muc::{CONFIG_FORM, Role},
    },
};
use storage::RoomConfig;

use super::{
    Config,
    fields::{MAX_TEXT_BYTES, PRIVATE_MESSAGES_FROM, ROLES, SETTINGS, Setting, ValueMut},
};
use crate::hats::{HatDefinition, Hats};

/// XEP-0122: Data Forms Validation.
const VALIDATE: &str = "http://jabber.org/protocol/xdata-validate";
/// Occupant limits offered as options in the form.
const SUGGESTED_LIMITS: [u32; 6] = [10, 20, 50, 100, 200, 500];
/// Form value meaning unlimited.
const NO_LIMIT: &str = "none";
const PASSWORD: &str = "muc#roomconfig_roomsecret";
const PASSWORD_PROTECTED: &str = "muc#roomconfig_passwordprotectedroom";
const ARCHIVE: &str = "muc#roomconfig_enablearchiving";
/// ejabberd's name for [`ARCHIVE`]. It is accepted in submitted forms, but not offered.
const ARCHIVE_ALIAS: &str = "mam";
/// ejabberd's field for CAPTCHA protection, which Hearth does not support.
const CAPTCHA: &str = "captcha_protected";

impl Config {
    /// Returns whether `var` names a known setting.
    pub(crate) fn has_setting(var: &str) -> bool {
        var == ARCHIVE_ALIAS || SETTINGS.iter().any(|setting| setting.var == var)
    }

    /// Builds the configuration form, filled in with the current values.
    pub(crate) fn form(&self) -> Form {
        let mut config = self.clone();
        let mut form = Form::with_form_type(FormKind::Form, CONFIG_FORM).title("Room configuration");
        form.fields
            .extend(SETTINGS.iter().map(|setting| setting.field(&mut config)));
        form
    }

    /// Returns the value of `muc#roomconfig_allowpm`.
    pub(crate) fn private_messages_value(&self) -> &'static str {
        let mut options = PRIVATE_MESSAGES_FROM.iter();
        let chosen = options.find(|(audience, ..)| *audience == self.private_messages_from);
        chosen.map_or("", |(_, value, _)| value)
    }

    /// Returns a copy with the submitted fields applied and all other settings unchanged. Submitting a password without
    /// the protection flag enables protection.
    ///
    /// # Errors
    /// Returns `not-acceptable` if a value is invalid or a requested protection would have no effect.
    pub(crate) fn with_form(&self, form: &Form) -> Result<Self, StanzaError> {
        let mut config = self.clone();
        for setting in SETTINGS {
            if let Some(field) = setting.submitted_in(form) {
                setting.set(&mut config, &field.values)?;
            }
        }

        if form.find(PASSWORD).is_some() && form.find(PASSWORD_PROTECTED).is_none() {
            config.is_password_protected |= !config.password.is_empty();
        }
        // If the form sets both `ARCHIVE` and its alias and they disagree, choose privacy and disable the archive.
        if form.get_bool(ARCHIVE_ALIAS) == Some(false) {
            config.is_archived = false;
        }
        if form.get_bool(CAPTCHA) == Some(true) {
            return Err(not_acceptable(
                "CAPTCHA is not supported; make the room moderated or members-only instead",
            ));
        }
        match (config.is_password_protected, config.password.is_empty()) {
            (true, true) => Err(not_acceptable("a password-protected room must have a password")),
            (false, false) if config.password != self.password => Err(not_acceptable(
                "the new password would have no effect; enable \"Require a password\" or leave the password empty",
            )),
            _ => Ok(config),
        }
    }

    /// Returns a copy that requires `password` to join. An empty password does not enable protection.
    ///
    /// # Errors
    /// Returns `not-acceptable` if the password is too long.
    pub(crate) fn with_password(&self, password: &str) -> Result<Self, StanzaError> {
        let field = Field::new(PASSWORD, FieldKind::TextPrivate).value(password);
        self.with_form(&Form::new(FormKind::Submit).field(field))
    }

    /// Serializes the settings as XML for the database, with hat definitions as the form's items.
    pub(crate) fn to_stored(&self) -> Vec<u8> {
        let mut config = self.clone();
        let mut form = Form::new(FormKind::Submit);
        form.fields.extend(SETTINGS.iter().map(|setting| Field {
            values: setting.field(&mut config).values,
            var: Some(setting.storage_key().to_owned()),
            ..Field::default()
        }));
        form.items = self.hats.definitions().iter().map(HatDefinition::to_item).collect();
        form.to_element().to_xml().into_bytes()
    }

    /// Parses the output of [`Config::to_stored`]. Missing or invalid settings fall back to their defaults.
    pub(crate) fn from_stored(xml: &[u8]) -> Self {
        let mut config = Self::default();
        let form = tree::parse(xml, ns::CLIENT).ok().as_ref().and_then(Form::parse);
        for setting in SETTINGS {
            let values = form.as_ref().and_then(|form| form.find(setting.storage_key()));
            if let Some(field) = values
                && let Err(error) = setting.set(&mut config, &field.values)
            {
                tracing::warn!(target: "muc", setting = setting.var, ?error, "invalid stored room setting");
            }
        }
        config.hats = form.map_or_default(|form| Hats::from_items(&form.items));
        config
    }
}

impl Setting {
    fn submitted_in<'a>(&self, form: &'a Form) -> Option<&'a Field> {
        match self.var {
            ARCHIVE => form.find(ARCHIVE).or_else(|| form.find(ARCHIVE_ALIAS)),
            var => form.find(var),
        }
    }

    fn storage_key(&self) -> &'static str {
        match self.var {
            ARCHIVE => RoomConfig::ARCHIVE_KEY,
            var => var,
        }
    }

    fn field(&self, config: &mut Config) -> Field {
        let field = |kind| Field::new(self.var, kind).label(self.label.0);
        match (self.value_mut)(config) {
            ValueMut::Flag(flag) => field(FieldKind::Boolean).value(if *flag { "1" } else { "0" }),
            ValueMut::Text(text) => field(FieldKind::TextSingle).value(text.as_str()),
            ValueMut::Password(text) => field(FieldKind::TextPrivate).value(text.as_str()),
            ValueMut::Number(number, _) => field(FieldKind::TextSingle).value(number.to_string()),
            ValueMut::Limit(limit) => SUGGESTED_LIMITS
                .iter()
                .fold(field(FieldKind::ListSingle), |field, number| {
                    let number = number.to_string();
                    field.option(&number, &number)
                })
                .option(StaticText("No limit").0, NO_LIMIT)
                .value(limit.map_or(NO_LIMIT.to_owned(), |limit| limit.to_string()))
                .with_values_as_options(),
            ValueMut::Roles(roles) => ROLES
                .iter()
                .fold(field(FieldKind::ListMulti), |field, (role, label)| {
                    field.option(label.0, role.as_str())
                })
                .values_from(roles.iter().map(|role| role.as_str())),
            ValueMut::Audience(audience, options) => {
                let chosen = options.iter().filter(|(option, ..)| *option == *audience);
                let chosen = chosen.map(|(_, value, _)| *value);
                options
                    .iter()
                    .fold(field(FieldKind::ListSingle), |field, (_, value, label)| {
                        field.option(label.0, value)
                    })
                    .values_from(chosen)
            }
        }
    }

    fn set(&self, config: &mut Config, values: &[String]) -> Result<(), StanzaError> {
        let value = values.first().map_or("", String::as_str).trim();
        let invalid = || not_acceptable(&format!("invalid value for \"{}\"", self.label));
        match (self.value_mut)(config) {
            ValueMut::Flag(flag) => {
                *flag = match value {
                    "1" | "true" => true,
                    "0" | "false" => false,
                    _ => return Err(invalid()),
                }
            }
            ValueMut::Text(text) | ValueMut::Password(text) if value.len() <= MAX_TEXT_BYTES => value.clone_into(text),
            ValueMut::Text(_) | ValueMut::Password(_) => return Err(invalid()),
            ValueMut::Number(number, max) => {
                let chosen = value.parse::<u32>().ok().filter(|chosen| *chosen <= max);
                *number = chosen.ok_or_else(invalid)?;
            }
            // Openfire writes 0 for no limit.
            ValueMut::Limit(limit) if matches!(value, NO_LIMIT | "" | "0") => *limit = None,
            ValueMut::Limit(limit) => *limit = Some(value.parse().map_err(|_| invalid())?),
            ValueMut::Roles(roles) => {
                let chosen = values.iter().map(|value| parse_role(value).ok_or_else(invalid));
                *roles = chosen.collect::<Result<BTreeSet<Role>, _>>()?;
            }
            ValueMut::Audience(audience, options) => {
                let chosen = options.iter().find(|(_, option, _)| *option == value);
                *audience = chosen.ok_or_else(invalid)?.0;
            }
        }
        Ok(())
    }
}

/// Parses a role from a form value. Accepts the plural, which Openfire and some clients use.
fn parse_role(text: &str) -> Option<Role> {
    Role::parse(text.trim().trim_end_matches('s')).filter(|role| *role != Role::None)
}

fn not_acceptable(text: &str) -> StanzaError {
    StanzaError::with_text(Condition::NotAcceptable, text.to_owned())
}

/// Adds the range validation that XEP-0500 §5.1 requires to the form's slow mode field.
pub(crate) fn add_validation(form: &mut Element) {
    let fields = form.nodes.iter_mut().filter_map(|node| match node {
        Node::Element(field) => Some(field),
        Node::Text(_) => None,
    });
    for field in fields.filter(|field| field.get("var") == Some("muc#roomconfig_slow_mode_duration")) {
        let range = Element::new("range", VALIDATE).attr("min", "0");
        let validate = Element::new("validate", VALIDATE).attr("datatype", "xs:integer");
        field.nodes.push(Node::Element(validate.child(range)));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::config::Audience;

    /// Returns a configuration in which every setting differs from its default.
    fn non_default_config() -> Config {
        let submitted = SETTINGS.iter().fold(Form::new(FormKind::Submit), |form, setting| {
            let mut config = Config::default();
            let value = match (setting.value_mut)(&mut config) {
                ValueMut::Flag(flag) => if *flag { "0" } else { "1" }.to_owned(),
                ValueMut::Text(_) | ValueMut::Password(_) => "<&> 'ä'".to_owned(),
                ValueMut::Number(number, _) => (*number + 7).to_string(),
                ValueMut::Limit(_) => "33".to_owned(),
                ValueMut::Roles(_) => "moderator".to_owned(),
                ValueMut::Audience(audience, options) => {
                    let other = options.iter().find(|(option, ..)| *option != *audience);
                    other.unwrap().1.to_owned()
                }
            };
            form.field(Field::new(setting.var, FieldKind::TextSingle).value(value))
        });
        Config::default().with_form(&submitted).unwrap()
    }

    #[test]
    fn settings_round_trip_through_form_and_storage() {
        let defaults = Config::default();
        let custom = non_default_config();
        for setting in SETTINGS {
            let values = |config: &Config| setting.field(&mut config.clone()).values;
            assert_ne!(values(&defaults), values(&custom), "{}", setting.var);
        }
        assert_eq!(defaults.with_form(&custom.form()), Ok(custom.clone()));
        assert_eq!(Config::from_stored(&custom.to_stored()), custom);
        assert_eq!(Config::from_stored(&defaults.to_stored()), defaults);
    }

    #[test]
    fn settings_omitted_from_form_are_unchanged() {
        let form = Form::new(FormKind::Submit)
            .field(Field::new("muc#roomconfig_whois", FieldKind::ListSingle).value("anyone"))
            .field(Field::new("unknown", FieldKind::Boolean).value("1"));
        let changed = non_default_config().with_form(&form).unwrap();
        let expected = Config {
            real_jids_visible_to: Audience::Anyone,
            ..non_default_config()
        };
        assert_eq!(changed, expected);
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (var, value) in [
            ("muc#roomconfig_publicroom", "perhaps"),
            ("muc#roomconfig_whois", "nobody"),
            ("muc#roomconfig_maxusers", "many"),
            ("muc#maxhistoryfetch", "201"),
            ("muc#maxhistoryfetch", "-1"),
            ("muc#roomconfig_presencebroadcast", "none"),
            ("muc#roomconfig_roomname", "x".repeat(MAX_TEXT_BYTES + 1).as_str()),
            ("muc#roomconfig_passwordprotectedroom", "1"),
            ("captcha_protected", "1"),
        ] {
            let form = Form::new(FormKind::Submit).field(Field::new(var, FieldKind::TextSingle).value(value));
            let error = Config::default().with_form(&form).unwrap_err();
            assert_eq!(error.condition, Condition::NotAcceptable, "{var}");
        }
    }

    #[test]
    fn corrupt_stored_settings_fall_back_to_defaults() {
        assert_eq!(Config::from_stored(b""), Config::default());
        let xml = b"<x xmlns='jabber:x:data' type='submit'><field var='muc#maxhistoryfetch'><value>x</value></field>\
                    <field var='muc#roomconfig_roomname'><value>Coven</value></field></x>";
        let expected = Config {
            title: "Coven".into(),
            ..Config::default()
        };
        assert_eq!(Config::from_stored(xml), expected);
    }
}
