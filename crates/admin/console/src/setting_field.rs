//! Renders a property as the form control that suits its type, and parses the submitted value.

use ops::{
    OpsError,
    properties::{Property, PropertySource},
    settings::Value,
};

use crate::{
    fields::{Choice, Fields},
    language::{Label, t, t1, t2, translate_message},
    setting_units::BaseUnit,
};

/// Lists longer than this many bytes get a text area instead of a single-line input.
const MAX_SINGLE_LINE_BYTES: usize = 60;

/// The form control for a property or backend setting.
pub(crate) struct SettingField {
    pub(crate) info: Property,
    /// The input's `name` and `id`.
    pub(crate) id: String,
    pub(crate) label: String,
    /// Whether to show the property name as a link to its history.
    pub(crate) has_link: bool,
    /// Whether the value is a boolean, which is shown as a checkbox.
    pub(crate) is_checkbox: bool,
    /// Whether to render a text area.
    pub(crate) is_multiline: bool,
    pub(crate) choices: Vec<Choice>,
    /// Unit options for a numeric value. Each option's value is its multiplier.
    pub(crate) units: Vec<Choice>,
    pub(crate) value: String,
    /// The value when the form was loaded, used to detect edits and conflicts.
    pub(crate) original: String,
    pub(crate) default: String,
    /// Describes the allowed values. `None` if the control already lists them.
    pub(crate) allowed: Option<String>,
    /// Explains why the value is read-only here.
    pub(crate) read_only_reason: Option<String>,
    pub(crate) needs_restart: bool,
    /// The submitted value, if it triggered a warning. Submitting the same value again confirms it.
    pub(crate) unconfirmed_value: Option<String>,
    pub(crate) error: Option<String>,
}

impl SettingField {
    /// Creates a control that shows the current value.
    pub(crate) fn new(info: Property, id: &str) -> Self {
        let base_unit = BaseUnit::for_property(&info.name);
        let original = info.value.to_string();
        let (number, multiplier) = match info.value.as_int() {
            Some(value) => base_unit.split(value),
            None => (0, 1),
        };
        // This is always false for secrets, because redacting a value discards its type.
        let is_checkbox = info.value.as_bool().is_some();
        let mut field = Self {
            id: id.to_owned(),
            label: translate_message(&info.label),
            has_link: false,
            is_checkbox,
            is_multiline: (info.is_multiline || is_long_list(&info.value)) && !info.is_secret,
            choices: if is_checkbox {
                Vec::new()
            } else {
                choices(&info, &original)
            },
            units: if info.value.as_int().is_some() {
                units(base_unit)
            } else {
                Vec::new()
            },
            value: match &info.value {
                Value::Int(_) => number.to_string(),
                Value::List(entries) => entries.join(", "),
                Value::Bool(_) | Value::Text(_) => original.clone(),
            },
            original,
            default: display_value(&info, &info.default),
            allowed: describe_allowed_values(&info),
            read_only_reason: None,
            needs_restart: info.needs_restart,
            unconfirmed_value: None,
            error: None,
            info,
        };
        select(&mut field.units, &multiplier.to_string());
        field
    }

    /// Repopulates the control from a submitted form, for redisplay after an error.
    pub(crate) fn with_submitted(mut self, form: &Fields) -> Self {
        let Some(value) = submitted_value(form, &self.id, &self.info) else {
            return self;
        };
        self.value = match form.raw_opt(&self.id) {
            Some(input) if !self.is_checkbox => input.to_owned(),
            _ => value,
        };
        select(&mut self.units, form.raw_opt(&unit_field(&self.id)).unwrap_or("1"));
        let selected = self.value.clone();
        select(&mut self.choices, &selected);
        if let Some(original) = original_value(form, &self.id) {
            self.original = original;
        }
        self
    }

    /// Adds a warning. Saving the same value again confirms it.
    pub(crate) fn with_warning(mut self, warning: &str, form: &Fields) -> Self {
        self.unconfirmed_value = submitted_value(form, &self.id, &self.info);
        self.error = Some(warning.to_owned());
        self
    }

    /// Returns the error message to display next to the control.
    pub(crate) fn error_text(&self, error: &OpsError) -> String {
        match (error, &self.allowed) {
            (OpsError::BadValue { .. }, Some(allowed)) => t1("invalid value (expected: {0})", allowed),
            (error, _) => translate_message(error),
        }
    }
}

/// Returns the submitted value in canonical form, or `None` if the form does not include this field.
pub(crate) fn submitted_value(form: &Fields, id: &str, info: &Property) -> Option<String> {
    let Some(text) = form.raw_opt(id) else {
        // Browsers omit unchecked checkboxes.
        let is_off = info.value.as_bool().is_some() && original_value(form, id).is_some();
        return is_off.then(|| false.to_string());
    };

    let text = normalize(text);
    if matches!(info.value, Value::List(_)) {
        return Some(normalize_list(&text));
    }
    let multiplier = form
        .raw_opt(&unit_field(id))
        .and_then(|multiplier| multiplier.parse::<i64>().ok());
    Some(match (multiplier, text.parse::<i64>()) {
        (Some(multiplier), Ok(number)) => number.saturating_mul(multiplier).to_string(),
        _ => text,
    })
}

/// Returns the value that the field had when the form was loaded.
pub(crate) fn original_value(form: &Fields, id: &str) -> Option<String> {
    form.raw_opt(&format!("was:{id}")).map(normalize)
}

/// Trims a value and converts the CRLF line endings that browsers send to LF.
pub(crate) fn normalize(text: &str) -> String {
    text.trim().replace("\r\n", "\n")
}

/// Converts a comma- or newline-separated list to the canonical comma-separated form.
fn normalize_list(text: &str) -> String {
    let parts = text.split([',', '\n']).map(str::trim);
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join(",")
}

/// Returns whether `value` is a list that is too long for a single-line input.
fn is_long_list(value: &Value) -> bool {
    matches!(value, Value::List(_)) && value.to_string().len() > MAX_SINGLE_LINE_BYTES
}

/// Returns the name of the hidden field that holds the value awaiting confirmation.
pub(crate) fn confirmation_field(id: &str) -> String {
    format!("confirmed:{id}")
}

/// Returns the name of a numeric field's unit selector.
fn unit_field(id: &str) -> String {
    format!("unit:{id}")
}

/// Formats a value for display, including its unit.
pub(crate) fn display_value(info: &Property, value: &Value) -> String {
    match value {
        Value::Int(number) => BaseUnit::for_property(&info.name).format(*number),
        Value::List(entries) => entries.join(", "),
        Value::Bool(_) | Value::Text(_) => choice_label(info, &value.to_string()),
    }
}

/// Returns a value's label, falling back to the value itself.
fn choice_label(info: &Property, value: &str) -> String {
    let mut labels = info.choices.iter().zip(&info.choice_labels);
    match (labels.find(|(choice, _)| *choice == value), value) {
        (Some((_, label)), _) => translate_message(label),
        (None, "true") => t("on").to_owned(),
        (None, "false") => t("off").to_owned(),
        (None, value) => value.to_owned(),
    }
}

/// Describes where a property's effective value comes from.
pub(crate) fn describe_source(info: &Property) -> String {
    match info.source {
        PropertySource::Default => t("default").to_owned(),
        PropertySource::Cluster => t("set for all nodes").to_owned(),
        PropertySource::Node => t("set for this node").to_owned(),
        PropertySource::Pinned => t1("pinned by {0}", info.pinned_by.as_deref().unwrap_or_default()),
    }
}

fn choices(info: &Property, current: &str) -> Vec<Choice> {
    let option = |value: &String| Choice {
        value: value.clone(),
        label: choice_label(info, value),
        is_selected: value == current,
    };
    let mut choices: Vec<Choice> = info.choices.iter().map(option).collect();
    if !choices.is_empty() && choices.iter().all(|choice| !choice.is_selected) {
        choices.push(option(&current.to_owned()));
    }
    choices
}

fn units(base_unit: BaseUnit) -> Vec<Choice> {
    let option = |(multiplier, label): &(i64, Label)| Choice {
        value: multiplier.to_string(),
        label: label.to_string(),
        is_selected: false,
    };
    base_unit.units().iter().map(option).collect()
}

fn select(choices: &mut [Choice], value: &str) {
    for choice in choices {
        choice.is_selected = choice.value == value;
    }
}

fn describe_allowed_values(info: &Property) -> Option<String> {
    let base_unit = BaseUnit::for_property(&info.name);
    match info.range {
        Some((min, max)) if base_unit != BaseUnit::Count => {
            Some(t2("from {0} to {1}", base_unit.format(min), base_unit.format(max)))
        }
        _ if info.choices.is_empty() => Some(translate_message(&info.allowed)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_accepts_commas_and_newlines() {
        assert_eq!(normalize_list("admin, root\nwww,,\n help "), "admin,root,www,help");
    }
}
