//! Binds a configuration key's name, description and allowed values to its field in `Config`.

use base::settings::{BadValue, Kind, Slot, Value};
use i18n::Translatable;

use crate::config::Config;

/// Metadata and accessor for one `Config` field.
pub(super) struct ConfigField {
    /// Full name, such as `c2s.tls_listen`.
    pub(super) name: &'static str,
    /// Description for administrators, in full sentences.
    pub(super) doc: &'static str,
    /// Allowed values.
    pub(super) kind: Kind,
    /// Returns the field that stores the value.
    pub(super) slot: fn(&mut Config) -> &mut dyn Slot,
}

impl ConfigField {
    /// Reads this field's value from a configuration.
    pub(super) fn get(&self, config: &Config) -> Value {
        (self.slot)(&mut config.clone()).get()
    }

    /// Validates `value` and stores it in this field of a configuration.
    pub(super) fn set(&self, config: &mut Config, value: Value) -> Result<(), BadValue> {
        let value = self.kind.validate(value)?;
        match (self.slot)(config).set(&value) {
            Some(()) => Ok(()),
            None => Err(BadValue {
                allowed: self.kind.text(),
            }),
        }
    }
}
