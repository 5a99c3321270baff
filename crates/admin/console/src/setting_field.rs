//! A setting in a form, with the input elements that fit its value.

use ops::{
    OpsError,
    properties::{Property, PropertySource},
    settings::Value,
};

use crate::{
    fields::{Choice, Fields},
    language::{Label, t, t1, t2, translate_message},
    setting_units::Measure,
};

/// Longest list in a field of one line, in bytes.
const LINE_MAX: usize = 60;

/// A setting in a form.
pub(crate) struct SettingField {
    pub(crate) info: Property,
    /// Name and id of the input element.
    pub(crate) id: String,
    pub(crate) label: String,
    /// Whether its name is shown, as a link to its history.
    pub(crate) has_link: bool,
    pub(crate) is_switch: bool,
    /// Whether the value may have several lines.
    pub(crate) has_lines: bool,
    pub(crate) choices: Vec<Choice>,
    /// Units of a number. Their values are their sizes.
    pub(crate) units: Vec<Choice>,
    /// Contents of the input element.
    pub(crate) value: String,
    /// Value when the form was opened.
    pub(crate) was: String,
    pub(crate) default: String,
    /// Description of the allowed values, unless the form offers them all.
    pub(crate) allowed: Option<String>,
    /// Reason why it cannot be changed here.
    pub(crate) locked: Option<String>,
    pub(crate) needs_restart: bool,
    /// Value that the user confirms by saving again.
    pub(crate) to_confirm: Option<String>,
    pub(crate) error: Option<String>,
}

impl SettingField {
    /// A field with the present value of a setting.
    pub(crate) fn new(info: Property, id: &str) -> Self {
        let measure = Measure::of(&info.name);
        let was = info.value.to_string();
        let (number, size) = match info.value.as_int() {
            Some(value) => measure.split(value),
            None => (0, 1),
        };
        // The value of a secret is hidden, and has no type.
        let is_switch = info.value.as_bool().is_some();
        let mut field = Self {
            id: id.to_owned(),
            label: translate_message(&info.label),
            has_link: false,
            is_switch,
            has_lines: (info.has_lines || is_long_list(&info.value)) && !info.is_secret,
            choices: if is_switch { Vec::new() } else { choices(&info, &was) },
            units: if info.value.as_int().is_some() {
                units(measure)
            } else {
                Vec::new()
            },
            value: match &info.value {
                Value::Int(_) => number.to_string(),
                Value::List(texts) => texts.join(", "),
                Value::Bool(_) | Value::Text(_) => was.clone(),
            },
            was,
            default: in_words(&info, &info.default),
            allowed: allowed(&info),
            locked: None,
            needs_restart: info.needs_restart,
            to_confirm: None,
            error: None,
            info,
        };
        select(&mut field.units, &size.to_string());
        field
    }

    /// The field with what a form has sent, after an error.
    pub(crate) fn with_sent(mut self, form: &Fields) -> Self {
        let Some(value) = sent_value(form, &self.id, &self.info) else {
            return self;
        };
        self.value = match form.sent(&self.id) {
            Some(typed) if !self.is_switch => typed.to_owned(),
            _ => value,
        };
        select(&mut self.units, form.sent(&unit_field(&self.id)).unwrap_or("1"));
        let chosen = self.value.clone();
        select(&mut self.choices, &chosen);
        if let Some(was) = value_before(form, &self.id) {
            self.was = was;
        }
        self
    }

    /// The field with a warning. The user confirms the value that was sent by saving again.
    pub(crate) fn with_warning(mut self, warning: &str, form: &Fields) -> Self {
        self.to_confirm = sent_value(form, &self.id, &self.info);
        self.error = Some(warning.to_owned());
        self
    }

    /// Text for an error, which stands beside the field.
    pub(crate) fn error_text(&self, error: &OpsError) -> String {
        match (error, &self.allowed) {
            (OpsError::BadValue { .. }, Some(allowed)) => t1("invalid value (expected: {0})", allowed),
            (error, _) => translate_message(error),
        }
    }
}

/// The value of a setting that a form sends. None if the form does not have the setting.
pub(crate) fn sent_value(form: &Fields, id: &str, info: &Property) -> Option<String> {
    let Some(text) = form.sent(id) else {
        // Browsers do not send switches that are off.
        let is_off = info.value.as_bool().is_some() && value_before(form, id).is_some();
        return is_off.then(|| false.to_string());
    };
    let text = plain(text);
    if matches!(info.value, Value::List(_)) {
        return Some(plain_list(&text));
    }
    let size = form.sent(&unit_field(id)).and_then(|size| size.parse::<i64>().ok());
    Some(match (size, text.parse::<i64>()) {
        (Some(size), Ok(number)) => number.saturating_mul(size).to_string(),
        _ => text,
    })
}

/// Value of a setting when its form was opened.
pub(crate) fn value_before(form: &Fields, id: &str) -> Option<String> {
    form.sent(&format!("was:{id}")).map(plain)
}

/// A value without surrounding spaces. Browsers send other line breaks than the server has.
pub(crate) fn plain(text: &str) -> String {
    text.trim().replace("\r\n", "\n")
}

/// A list as the server writes it. In a form, its parts can also stand on lines of their own.
fn plain_list(text: &str) -> String {
    let parts = text.split([',', '\n']).map(str::trim);
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join(",")
}

/// Whether a list is too long for a field of one line.
fn is_long_list(value: &Value) -> bool {
    matches!(value, Value::List(_)) && value.to_string().len() > LINE_MAX
}

/// Name of the field with the value that the user was warned about.
pub(crate) fn confirmation_field(id: &str) -> String {
    format!("confirmed:{id}")
}

/// Name of the field for the unit of a number.
fn unit_field(id: &str) -> String {
    format!("unit:{id}")
}

/// A value of a setting for people, with its unit.
pub(crate) fn in_words(info: &Property, value: &Value) -> String {
    match value {
        Value::Int(number) => Measure::of(&info.name).text(*number),
        Value::List(texts) => texts.join(", "),
        Value::Bool(_) | Value::Text(_) => choice(info, &value.to_string()),
    }
}

/// Label of a value. Values without a label are shown as they are.
fn choice(info: &Property, value: &str) -> String {
    let mut labels = info.choices.iter().zip(&info.choice_labels);
    match (labels.find(|(word, _)| *word == value), value) {
        (Some((_, label)), _) => translate_message(label),
        (None, "true") => t("on").to_owned(),
        (None, "false") => t("off").to_owned(),
        (None, value) => value.to_owned(),
    }
}

/// Origin of a value.
pub(crate) fn source(info: &Property) -> String {
    match info.source {
        PropertySource::Default => t("default").to_owned(),
        PropertySource::Cluster => t("set for all servers").to_owned(),
        PropertySource::Node => t("set for this server").to_owned(),
        PropertySource::Pinned => t1("pinned by {0}", info.pinned_by.as_deref().unwrap_or_default()),
    }
}

fn choices(info: &Property, now: &str) -> Vec<Choice> {
    let option = |value: &String| Choice {
        value: value.clone(),
        label: choice(info, value),
        is_selected: value == now,
    };
    let mut choices: Vec<Choice> = info.choices.iter().map(option).collect();
    if !choices.is_empty() && choices.iter().all(|choice| !choice.is_selected) {
        choices.push(option(&now.to_owned()));
    }
    choices
}

fn units(measure: Measure) -> Vec<Choice> {
    let option = |(size, label): &(i64, Label)| Choice {
        value: size.to_string(),
        label: label.to_string(),
        is_selected: false,
    };
    measure.units().iter().map(option).collect()
}

fn select(choices: &mut [Choice], value: &str) {
    for choice in choices {
        choice.is_selected = choice.value == value;
    }
}

fn allowed(info: &Property) -> Option<String> {
    let measure = Measure::of(&info.name);
    match info.range {
        Some((min, max)) if measure != Measure::Count => {
            Some(t2("from {0} to {1}", measure.text(min), measure.text(max)))
        }
        _ if info.choices.is_empty() => Some(translate_message(&info.allowed)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_list_can_stand_on_lines_of_their_own() {
        assert_eq!(plain_list("admin, root\nwww,,\n help "), "admin,root,www,help");
    }
}
