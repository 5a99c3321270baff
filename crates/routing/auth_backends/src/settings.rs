//! Stored backend configuration. One property lists all backends, and another holds their secrets.

use std::collections::BTreeMap;

use base::aliases::NameKind;
use base::settings::{Check, DAY, Properties, Values, is_secret_name};
use i18n::{StaticText, Text, text};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use storage::BackendLink;

use crate::Kind;

/// The backend configuration for all hosts.
#[derive(Clone, PartialEq, Eq, Properties)]
#[effects(PersistentAccess, FullControl, Outbound)]
pub struct Settings {
    /// Contains the authentication backends for all hosts. To change them, use the Authentication backends page or
    /// hearth auth-backend.
    #[property("auth_backends.list", "Authentication backends (JSON)", text = LIST, managed_by = COMMAND)]
    list: String,
    /// Contains the passwords and other secrets of all authentication backends, as a JSON object whose keys have the
    /// form host/backend/setting.
    #[property("auth_backends.secrets", "Authentication backend secrets (JSON)", text = SECRETS, managed_by = COMMAND)]
    secrets: String,
    /// Set by earlier versions. This value is migrated to the backend list the next time a backend is changed.
    #[property("ldap.directories", "LDAP directories (JSON)", text = DIRECTORIES, managed_by = COMMAND)]
    directories: String,
    /// Set by earlier versions. This value is migrated to the backend list the next time a backend is changed.
    #[property("ldap.secrets", "LDAP bind passwords (JSON)", text = SECRETS, managed_by = COMMAND)]
    directory_passwords: String,
    /// Applies only to LDAP directories configured by earlier versions. Each backend now has its own sync interval.
    #[property("ldap.refresh_secs", "Sync interval", range = 60..=DAY)]
    #[effects(none)]
    #[default(900)]
    directory_refresh_secs: u32,
}

/// The stored configuration for one backend.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendConfig {
    /// The host's domain.
    pub host: String,
    /// The backend's name, unique per host. Accounts are linked to the backend by this name.
    pub name: String,
    /// The name of the backend's [`Kind`].
    pub kind: String,
    /// Settings that differ from their defaults, as text.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
}

type Secrets = BTreeMap<String, String>;

/// The command that maintains these properties.
const COMMAND: &str = "hearth auth-backend";

const LIST: Check = Check {
    allowed: StaticText("a JSON array of backends"),
    is_allowed: |text| parse::<Vec<BackendConfig>>(text).is_some(),
};
const SECRETS: Check = Check {
    allowed: StaticText("a JSON object with string values"),
    is_allowed: |text| parse::<Secrets>(text).is_some(),
};
const DIRECTORIES: Check = Check {
    allowed: StaticText("a JSON array of directories"),
    is_allowed: |text| parse::<Vec<Map<String, Value>>>(text).is_some(),
};

impl Settings {
    /// Properties that store the backends and their secrets.
    pub const PROPERTIES: [&str; 4] = [
        "auth_backends.list",
        "auth_backends.secrets",
        "ldap.directories",
        "ldap.secrets",
    ];

    /// Returns each host's backends in order of precedence, including their secrets and the entry for local accounts.
    /// Hosts with only local accounts are omitted.
    #[must_use]
    pub fn by_host(&self) -> BTreeMap<String, Vec<BackendConfig>> {
        let secrets: Secrets = parse(&self.secrets).unwrap_or_default();
        let mut list: Vec<BackendConfig> = parse(&self.list).unwrap_or_default();
        for backend in &mut list {
            let prefix = backend.secret_prefix();
            let backend_secrets = secrets
                .iter()
                .filter_map(|(name, secret)| Some((name.strip_prefix(&prefix)?.to_owned(), secret.clone())));
            backend.settings.extend(backend_secrets);
            for alias in NameKind::BackendSetting.aliases() {
                if let Some(value) = backend.settings.remove(alias.old) {
                    backend.settings.entry(alias.new.to_owned()).or_insert(value);
                }
            }
        }
        let directories: Vec<Map<String, Value>> = parse(&self.directories).unwrap_or_default();
        list.extend(
            directories
                .into_iter()
                .map(|directory| self.convert_legacy_directory(directory)),
        );

        let locals: Vec<BackendConfig> = list.iter().map(|backend| BackendConfig::local(&backend.host)).collect();
        let mut hosts: BTreeMap<String, Vec<BackendConfig>> = BTreeMap::new();
        for backend in list.into_iter().chain(locals) {
            let backends = hosts.entry(backend.host.clone()).or_default();
            if backends.iter().all(|other| other.name != backend.name) {
                backends.push(backend);
            }
        }
        hosts.retain(|_, backends| backends.len() > 1);
        hosts
    }

    /// Returns the property changes needed to store `hosts` as the new configuration.
    #[must_use]
    pub fn changes_for(&self, hosts: BTreeMap<String, Vec<BackendConfig>>) -> Vec<(&'static str, String)> {
        let mut list: Vec<BackendConfig> = hosts
            .into_values()
            .filter(|backends| backends.len() > 1)
            .flatten()
            .collect();
        let mut secrets = Secrets::new();
        for backend in &mut list {
            let prefix = backend.secret_prefix();
            // Leave an empty value in the list, so that a node that cannot decrypt the secrets knows one is missing.
            let backend_secrets = backend.settings.iter_mut().filter(|(name, _)| is_secret_name(name));
            secrets.extend(backend_secrets.map(|(name, secret)| (format!("{prefix}{name}"), std::mem::take(secret))));
        }
        let before = [&self.list, &self.secrets, &self.directories, &self.directory_passwords];
        let after = [serialize(&list), serialize(&secrets), String::new(), String::new()];
        let all = Self::PROPERTIES.into_iter().zip(after).zip(before);
        all.filter(|((_, after), before)| after != *before)
            .map(|(change, _)| change)
            .collect()
    }

    /// Converts an LDAP directory from the format used before database schema version 14.
    fn convert_legacy_directory(&self, directory: Map<String, Value>) -> BackendConfig {
        const GROUP_FILTER: &str = "(|(objectClass=groupOfNames)(objectClass=posixGroup)(objectClass=group))";
        let mut settings = BTreeMap::from([("name_attribute".to_owned(), "uid".to_owned())]);
        for (name, value) in directory.into_iter().filter(|(_, value)| value != GROUP_FILTER) {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            match name.as_str() {
                "urls" => settings.insert(
                    "url".to_owned(),
                    text.split_whitespace()
                        .filter_map(url_origin)
                        .collect::<Vec<_>>()
                        .join(","),
                ),
                "allows_unencrypted" => settings.insert("allow_unencrypted".to_owned(), text),
                _ => settings.insert(name, text),
            };
        }
        let host = settings.remove("host").unwrap_or_default();
        let password = parse::<Secrets>(&self.directory_passwords).and_then(|mut passwords| passwords.remove(&host));
        let password = password.filter(|password| !password.is_empty());
        settings.extend(password.map(|password| ("bind_password".to_owned(), password)));
        settings.insert("sync_interval_secs".to_owned(), self.directory_refresh_secs.to_string());
        BackendConfig {
            host,
            name: BackendLink::LEGACY_BACKEND.to_owned(),
            kind: "ldap".to_owned(),
            settings,
        }
    }
}

/// Reduces a URL to its scheme, hostname and port.
fn url_origin(url: &str) -> Option<String> {
    let url = url::Url::parse(url).ok()?;
    Some(format!(
        "{}://{}",
        url.scheme(),
        &url[url::Position::BeforeHost..url::Position::AfterPort]
    ))
}

impl BackendConfig {
    /// Name and kind of the pseudo-backend that represents local accounts.
    pub const LOCAL: &str = "local";

    /// Returns the entry that represents a host's local accounts.
    #[must_use]
    pub fn local(host: &str) -> Self {
        Self {
            host: host.to_owned(),
            name: Self::LOCAL.to_owned(),
            kind: Self::LOCAL.to_owned(),
            settings: BTreeMap::new(),
        }
    }

    /// Returns whether this entry represents local accounts.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.name == Self::LOCAL
    }

    /// Parses the settings. Errors never include the value, which may be a secret.
    pub(crate) fn values(&self, kind: &Kind) -> Result<Values, Text> {
        let definitions = kind.settings();
        let mut values = Values::default();
        for (name, text) in &self.settings {
            let Some(setting) = definitions.iter().find(|setting| setting.name == name) else {
                let names = definitions
                    .iter()
                    .map(|setting| setting.name)
                    .collect::<Vec<_>>()
                    .join(", ");
                return Err(text!("unknown setting {name}; expected one of {names}"));
            };
            if text.is_empty() && is_secret_name(name) {
                return Err(text!(
                    "this node cannot read the secret {name} without the encryption key"
                ));
            }
            let value = setting
                .kind
                .parse(text)
                .map_err(|error| text!("the setting {name} only accepts {allowed}", allowed = error.allowed))?;
            values.0.insert(setting.name, value);
        }
        Ok(values)
    }

    fn secret_prefix(&self) -> String {
        format!("{}/{}/", self.host, self.name)
    }
}

/// Parses JSON, treating a blank string as the default value.
fn parse<T: Default + DeserializeOwned>(text: &str) -> Option<T> {
    match text.trim() {
        "" => Some(T::default()),
        text => serde_json::from_str(text).ok(),
    }
}

/// Serializes a value as JSON, or as an empty string if it is the default. This is the inverse of `parse`.
fn serialize<T: Default + PartialEq + Serialize>(value: &T) -> String {
    match *value == T::default() {
        true => String::new(),
        false => serde_json::to_string(value).expect("backend settings are always serializable"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn legacy_directory_loads_as_backend_and_migrates_on_next_change() {
        let before = Settings {
            directories:
                r#"[{"host":"a.org","urls":"ldap://u:p@x:1 ldaps://y/","allows_unencrypted":true,"base_dn":"o=a"}]"#
                    .to_owned(),
            directory_passwords: r#"{"a.org":"hush"}"#.to_owned(),
            ..Settings::default()
        };
        let hosts = before.by_host();
        assert!(hosts["a.org"][0].values(&crate::KINDS[0]).is_ok() && hosts["a.org"][1].is_local());
        assert_eq!(hosts["a.org"][0].settings["url"], "ldap://x:1,ldaps://y");

        let changes = before.changes_for(hosts.clone());
        let with_secret = changes.iter().map(|(name, text)| (*name, text.contains("hush")));
        assert!(with_secret.eq(Settings::PROPERTIES.into_iter().zip([false, true, false, false])));
        let values = changes
            .into_iter()
            .map(|(name, text)| (name, base::settings::Value::Text(text)));
        assert!(Values(values.collect()).read::<Settings>().by_host() == hosts);
    }

    #[test]
    fn backend_is_unusable_without_its_secret() {
        let backend = BackendConfig {
            name: "oidc".to_owned(),
            settings: [("client_secret".to_owned(), "hush".to_owned())].into(),
            ..BackendConfig::local("a.org")
        };
        let hosts = [("a.org".to_owned(), vec![backend, BackendConfig::local("a.org")])].into();
        let without_key = Settings {
            list: Settings::default().changes_for(hosts).remove(0).1,
            ..Settings::default()
        };
        let error = without_key.by_host()["a.org"][0].values(Kind::from_name("oidc").unwrap());
        assert!(error.is_err_and(|reason| reason.to_string().contains("cannot read the secret client_secret")));
    }
}
