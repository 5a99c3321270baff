//! The registry of all properties.

use std::ops::Deref;

use crate::settings::{Declaration, Kind, Properties, Value};

/// A registered property: a setting that is stored in the database and can be changed at runtime.
#[derive(Debug, Clone)]
pub struct Definition {
    /// Name, help text and allowed values.
    pub declaration: Declaration,
    /// Zero-based position in declaration order.
    pub position: usize,
    /// Value used while the property is unset.
    pub default: Value,
    /// Whether the value is encrypted in the database and never displayed.
    pub is_secret: bool,
}

impl Deref for Definition {
    type Target = Declaration;

    fn deref(&self) -> &Declaration {
        &self.declaration
    }
}

/// Returns whether the last segment of `name` marks the value as a secret, as in `ldap.bind_password`.
#[must_use]
pub fn is_secret_name(name: &str) -> bool {
    const SECRET_SUFFIXES: [&str; 5] = ["password", "passphrase", "secret", "secrets", "token"];
    let last = name.rsplit(['.', '_']).next();
    last.is_some_and(|last| SECRET_SUFFIXES.contains(&last))
}

/// Determines when a property change takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applies {
    /// Immediately.
    Live,
    /// After the next restart.
    Restart,
}

/// All property definitions, sorted by name.
#[derive(Debug, Clone, Default)]
pub struct Catalogue {
    definitions: Vec<Definition>,
}

impl Catalogue {
    /// Registers the properties declared by `S`.
    ///
    /// # Panics
    /// Panics if a declared range does not fit the field's type.
    #[must_use]
    pub fn with<S: Properties>(mut self) -> Self {
        S::default().visit(&mut |declaration, field| {
            self.add(declaration, field.get());
            if let Kind::Int { min, max } = declaration.kind {
                let mut fits = |number| field.set(&Value::Int(number)).is_some();
                assert!(
                    fits(min) && fits(max),
                    "the range of {} does not fit its field",
                    declaration.name
                );
            }
        });
        self
    }

    /// Registers a single property.
    pub fn add(&mut self, declaration: Declaration, default: Value) {
        let definition = Definition {
            declaration,
            position: self.definitions.len(),
            default,
            is_secret: is_secret_name(declaration.name),
        };
        let index = self.definitions.partition_point(|other| other.name < declaration.name);
        self.definitions.insert(index, definition);
    }

    /// Finds a property by name.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<&Definition> {
        self.definitions.iter().find(|definition| definition.name == name)
    }

    /// Iterates over all properties, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Definition> {
        self.definitions.iter()
    }

    /// Iterates over all property names in sorted order.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.definitions.iter().map(|definition| definition.name)
    }
}

#[cfg(test)]
mod tests {
    use super::is_secret_name;

    #[test]
    fn last_name_segment_marks_secrets() {
        for (name, expected) in [
            ("ldap.password", true),
            ("ldap.bind_password", true),
            ("component.secret", true),
            ("webhook.token", true),
            ("password", true),
            ("login.password_min_length", false),
            ("tokens.keep_days", false),
            ("registration.enabled", false),
            ("", false),
        ] {
            assert_eq!(is_secret_name(name), expected, "{name}");
        }
    }
}
