//! `hearth config show`: all effective values with their origins.

use base::settings::Value;
use serde::Serialize;

use super::{Configuration, keys::KEYS};

/// One row of `hearth config show`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ShownKey {
    /// The configuration key, or `properties.<name>` for a pinned property.
    pub name: String,
    /// The effective value, with secrets redacted.
    pub value: Value,
    /// The file line, variable or flag that set the value, or `default`.
    pub origin: String,
}

/// Lists all configuration keys, followed by the pinned properties.
pub fn show(configuration: &Configuration) -> Vec<ShownKey> {
    let keys = KEYS.iter().map(|key| {
        let value = match key.setting.get(&configuration.config) {
            Value::Text(text) => Value::Text(key.masked(&text)),
            other => other,
        };
        let origin = configuration.origin(key.setting.name).to_string();
        ShownKey {
            name: key.setting.name.to_owned(),
            value,
            origin,
        }
    });
    let pins = configuration.pins.iter().map(|pin| ShownKey {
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
