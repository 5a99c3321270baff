//! Definitions of all system properties.

use std::ops::Deref;

use crate::settings::{Declaration, Kind, Properties, Value};

/// A system property: a setting that is stored in the database and can be changed while the server runs.
#[derive(Debug, Clone)]
pub struct Definition {
    /// Name, texts and allowed values.
    pub declaration: Declaration,
    /// Place in the order of the declarations.
    pub place: usize,
    /// Default value.
    pub default: Value,
    /// Whether the value is a secret: encrypted in the database and never shown.
    pub is_secret: bool,
}

impl Deref for Definition {
    type Target = Declaration;

    fn deref(&self) -> &Declaration {
        &self.declaration
    }
}

/// Whether a setting is a secret by its name. The last word decides.
#[must_use]
pub fn is_secret_name(name: &str) -> bool {
    const WORDS: [&str; 5] = ["password", "passphrase", "secret", "secrets", "token"];
    let last = name.rsplit(['.', '_']).next();
    last.is_some_and(|last| WORDS.contains(&last))
}

/// Time when a change takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applies {
    /// Immediately.
    Live,
    /// At the next start.
    Restart,
}

/// All system properties.
#[derive(Debug, Clone, Default)]
pub struct Catalogue {
    definitions: Vec<Definition>,
}

impl Catalogue {
    /// Adds the properties of these settings.
    ///
    /// # Panics
    /// If a range has numbers that its field cannot hold.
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

    /// Adds one property.
    pub fn add(&mut self, declaration: Declaration, default: Value) {
        let definition = Definition {
            declaration,
            place: self.definitions.len(),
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

    /// All properties by name.
    pub fn iter(&self) -> impl Iterator<Item = &Definition> {
        self.definitions.iter()
    }

    /// Names of all properties.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.definitions.iter().map(|definition| definition.name)
    }
}

#[cfg(test)]
mod tests {
    use super::is_secret_name;

    #[test]
    fn last_word_of_a_name_decides_whether_it_is_a_secret() {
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
