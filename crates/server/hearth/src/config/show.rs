//! `hearth config show`: all effective values with their origins.

use base::settings::Value;
use serde::Serialize;

use super::{Configuration, keys::KEYS};

/// One row of `hearth config show`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ConfigEntry {
    /// The configuration key, or `properties.<name>` for a pinned property.
    pub name: String,
    /// The effective value, with secrets redacted.
    pub value: Value,
    /// The file and line, environment variable or flag that set the value, or `default`.
    pub origin: String,
}

/// Lists all configuration keys, followed by the pinned properties.
pub fn show(configuration: &Configuration) -> Vec<ConfigEntry> {
    let keys = KEYS.iter().map(|key| {
        let value = match key.field.get(&configuration.config) {
            Value::Text(text) => Value::Text(key.masked(&text)),
            other => other,
        };
        let origin = configuration.origin(key.field.name).to_string();
        ConfigEntry {
            name: key.field.name.to_owned(),
            value,
            origin,
        }
    });
    let pins = configuration.pinned_properties.iter().map(|pin| ConfigEntry {
        name: format!("properties.{}", pin.name),
        value: if base::settings::is_secret_name(&pin.name) {
            Value::Text("****".to_owned())
        } else {
            pin.value.clone()
        },
        origin: pin.origin.to_string(),
    });
    keys.chain(pins).collect()
}
