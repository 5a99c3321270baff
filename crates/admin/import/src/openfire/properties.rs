//! Openfire's system properties. Older versions keep some of them in `openfire.xml` instead of the database.

use std::collections::{BTreeMap, BTreeSet};

use i18n::{Text, text};
use protocol::Element;

use crate::openfire::{security::SecurityConfig, tables::Tables};

/// The contents of `openfire.xml`, as a map from dotted element path to `(value, IV)`. The IV is `Some`, though
/// possibly empty, exactly when the value is encrypted.
#[derive(Default)]
pub(crate) struct XmlProperties(BTreeMap<String, (String, Option<String>)>);

/// All properties, decrypted.
pub(crate) struct Properties {
    values: BTreeMap<String, String>,
    /// Names of the properties that could not be decrypted.
    pub(crate) undecryptable: BTreeSet<String>,
}

impl XmlProperties {
    pub(crate) fn from_xml(root: &Element) -> Self {
        let mut values = BTreeMap::new();
        let mut stack = vec![(String::new(), root)];
        while let Some((path, parent)) = stack.pop() {
            for element in parent.elements() {
                let name = format!("{path}{}", element.name);
                let value = element.own_text();
                stack.push((format!("{name}."), element));
                let iv = (element.get("encrypted") == Some("true"))
                    .then(|| element.get("iv").unwrap_or_default().to_owned());
                if !value.trim().is_empty() {
                    values.insert(name, (value.trim().to_owned(), iv));
                }
            }
        }
        Self(values)
    }

    /// Returns a value as stored, without decrypting it.
    pub(crate) fn raw(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|(value, _)| value.as_str())
    }

    /// Returns a decrypted value, or an empty string if the property is missing.
    pub(crate) fn get(&self, name: &str, security: &SecurityConfig) -> Result<String, Text> {
        match self.0.get(name) {
            Some((value, Some(iv))) => security
                .decrypt(value, Some(iv))
                .ok_or_else(|| security.wrong_key_error(Text::untranslated(name))),
            other => Ok(other.map_or_default(|(value, _)| value.clone())),
        }
    }
}

impl Properties {
    pub(crate) fn read(tables: &Tables, xml: &XmlProperties, security: &SecurityConfig) -> Result<Self, Text> {
        let is_system = |name: &&String| {
            ["provider.", "ldap.", "jdbc", "hybrid", "admin.", "database."]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        };
        let mut all: BTreeMap<String, Option<String>> = xml
            .0
            .keys()
            .filter(is_system)
            .map(|name| (name.clone(), xml.get(name, security).ok()))
            .collect();

        for row in tables.load_rows("ofproperty")? {
            let name = row.text("name");
            let value = row.text("propvalue");
            let is_listed_as_encrypted = security.encrypted_properties.iter().any(|listed| listed == name);
            // Prefer `openfire.xml` for the connection settings, because the table's copies may be stale.
            if name.starts_with("database.") && all.contains_key(name) {
                continue;
            }
            let plaintext = match (row.flag("encrypted"), is_listed_as_encrypted) {
                _ if value.is_empty() => Some(String::new()),
                (true, _) => security.decrypt(value, row.get("iv")),
                // Even if `security.xml` lists the property as encrypted, the value stays in plaintext until Openfire
                // next starts.
                (false, true) => security
                    .decrypt(value, None)
                    .or_else(|| (!looks_encrypted(value)).then(|| value.to_owned())),
                (false, false) => Some(value.to_owned()),
            };
            all.insert(name.to_owned(), plaintext);
        }

        Ok(Self {
            undecryptable: all
                .iter()
                .filter(|(_, value)| value.is_none())
                .map(|(name, _)| name.clone())
                .collect(),
            values: all
                .into_iter()
                .filter_map(|(name, value)| Some((name, value?)))
                .collect(),
        })
    }

    /// Returns the trimmed value, or `None` if it is missing or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values
            .get(name)
            .map(|value| value.trim())
            .filter(|value| !value.is_empty())
    }

    /// Returns whether a property or list has a value, even one that cannot be decrypted.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        !self.list(name).is_empty() || self.undecryptable.contains(name)
    }

    pub(crate) fn is_true(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns a list's entries, which may be comma-separated or stored in numbered child properties.
    pub(crate) fn list(&self, name: &str) -> Vec<&str> {
        let is_entry = |other: &str| {
            other.strip_prefix(name).is_some_and(|rest| {
                rest.is_empty()
                    || rest
                        .strip_prefix('.')
                        .is_some_and(|suffix| suffix.parse::<u32>().is_ok())
            })
        };
        let values = self.values.iter().filter(|(other, _)| is_entry(other));
        values
            .flat_map(|(_, value)| value.split(','))
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .collect()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().chain(&self.undecryptable).map(String::as_str)
    }

    /// Returns the unqualified names of the Java classes that provide Openfire's data for `subsystem` (`auth`, `user`,
    /// `group` and so on). A hybrid provider, which chains up to three others, is replaced by those providers.
    pub(crate) fn providers(&self, subsystem: &str) -> Vec<&str> {
        let class_name = |name: &str| self.get(name).and_then(|class| class.rsplit('.').next());
        match class_name(&format!("provider.{subsystem}.className")) {
            None => vec!["Default"],
            Some(hybrid) if hybrid.starts_with("Hybrid") => {
                // For example, `HybridAuthProvider` is configured by `hybridAuthProvider.primaryProvider.className`.
                let delegate = |rank| class_name(&format!("h{}.{rank}Provider.className", &hybrid[1..]));
                ["primary", "secondary", "tertiary"]
                    .into_iter()
                    .filter_map(delegate)
                    .collect()
            }
            Some(provider) => vec![provider],
        }
    }

    /// Returns whether Openfire stores at least some of the data for `subsystem` in its own tables.
    pub(crate) fn uses_default_provider(&self, subsystem: &str) -> bool {
        self.providers(subsystem)
            .iter()
            .any(|provider| provider.starts_with("Default"))
    }
}

/// Returns whether `value` looks like Blowfish or AES ciphertext.
fn looks_encrypted(value: &str) -> bool {
    let is_hex =
        value.len() >= 32 && value.len().is_multiple_of(16) && value.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex || value.len() >= 24 && value.ends_with('=')
}

/// Returns the error for a missing or invalid `xmpp.domain`.
pub(crate) fn missing_domain_error() -> Text {
    text!(
        "the property xmpp.domain is missing from the database or is not a valid domain: specify a domain with \
         --host"
    )
}
