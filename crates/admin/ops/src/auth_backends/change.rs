//! Adding, updating, testing and removing authentication backends. A single property stores the backends for all hosts.

use std::collections::BTreeMap;

use auth_backends::{BackendConfig, KINDS, Kind, SyncReport, redact_urls};
use base::settings::{Value, is_secret_name};
use storage::Redaction;

use super::{BackendsByHost, audit_entry, find_backend, load_settings};
use crate::{
    accounts::Password,
    operation::prelude::*,
    properties::{SetProperties, retry_on_conflict},
};

/// Bounds the backends per host, because a login with an unknown username queries every one.
const MAX_BACKENDS: usize = 8;
const MAX_NAME_BYTES: usize = 32;
/// Settings that determine where a backend's secrets are sent.
const ENDPOINT_SETTINGS: [&str; 2] = ["url", "issuer"];

/// Works around `utoipa` treating any type named `Value` as arbitrary JSON and omitting its schema.
type PropertyValue = Value;

/// A partial update to an authentication backend. Omitted fields are left unchanged.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackendChange {
    /// Type of a new backend: ldap, sql, http, jwt or oidc. Defaults to the backend's name.
    pub kind: Option<String>,
    /// Position in the priority order, starting at 1. By default, a new user directory such as LDAP is placed before
    /// the local accounts, and other types are placed last.
    pub position: Option<usize>,
    /// Values keyed by setting name. The manual lists the settings for each backend type.
    pub settings: BTreeMap<String, PropertyValue>,
}

/// Add an authentication backend to a host, or update an existing one.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct SetBackend {
    /// Domain of the host.
    pub host: String,
    /// Backend name: lowercase letters, digits and hyphens.
    pub name: String,
    /// Changes to apply.
    pub body: BackendChange,
}

impl Operation for SetBackend {
    const NAME: &str = "source.set";
    const ROUTE: Route = Route::put("/auth-backends/{host}/{name}")
        .body("BackendChange")
        .aliases(NameKind::BackendSetting, "body/settings");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl, Effect::Outbound];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            audit_entry(&self.host, &self.name)
                .with_log(|actor, _, source| tracing::info!(%actor, source, "authentication backend saved")),
        )
    }

    async fn has_effect(&self, _: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        Ok(effect != Effect::FullControl || self.body.has_effect(effect))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        cx.host(&self.host).await?;
        update_backends(cx, |hosts| self.body.apply(cx, hosts, &self.host, &self.name)).await
    }
}

/// Test an authentication backend's settings without changing anything. Shows the users and groups found, and the
/// entries skipped.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct TestBackend {
    /// Domain of the host.
    pub host: String,
    /// Backend name.
    pub name: String,
    /// Overrides for the stored settings.
    #[serde(default)]
    pub change: BackendChange,
    /// Look up only the user with this name.
    #[serde(rename = "person", default)]
    pub username: String,
    /// Password to verify for that user. For a token-based backend, this is the token to verify.
    #[schema(value_type = Option<String>)]
    pub password: Option<Password>,
}

impl Operation for TestBackend {
    const NAME: &str = "source.test";
    const ROUTE: Route = Route::post("/auth-backends/{host}/{name}/test")
        .optional_body("BackendTest")
        .aliases(NameKind::BackendSetting, "change/settings");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl, Effect::Outbound];
    type Output = SyncReport;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(audit_entry(&self.host, &self.name).after(self.change.summary()))
    }

    async fn has_effect(&self, _: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        Ok(effect == Effect::Outbound || self.change.has_effect(effect))
    }

    async fn run(self, cx: Call<'_>) -> Result<SyncReport, OpsError> {
        cx.host(&self.host).await?;
        let mut hosts = load_settings(cx).await?.by_host();
        self.change.apply(cx, &mut hosts, &self.host, &self.name)?;
        let password = self.password.as_ref().map(Password::reveal);
        Ok(cx
            .backends
            .test(&hosts[&self.host], &self.name, &self.username, password)
            .await)
    }
}

/// Remove an authentication backend. Its users keep their data, but need a local password or another backend to log in.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveBackend {
    /// Domain of the host.
    pub host: String,
    /// Backend name.
    pub name: String,
}

impl Operation for RemoveBackend {
    const NAME: &str = "source.remove";
    const ROUTE: Route = Route::delete("/auth-backends/{host}/{name}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            audit_entry(&self.host, &self.name)
                .with_log(|actor, _, source| tracing::info!(%actor, source, "authentication backend removed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let removed = find_backend(&load_settings(cx).await?.by_host(), &self.host, &self.name)?.clone();
        update_backends(cx, |hosts| {
            hosts
                .entry(self.host.clone())
                .or_default()
                .retain(|backend| backend.name != self.name);
            Ok(())
        })
        .await?;
        Ok(cx.backends.revoke_backend_access(&removed).await?)
    }
}

impl Command for RemoveBackend {
    const COMMAND: &str = "auth-backend.remove";

    fn print(&self, (): &()) -> Printout {
        format!("removed the authentication backend {} from {}", self.name, self.host).into()
    }
}

/// Removes a deleted host's backends, so that a new host with the same domain does not inherit them.
pub(crate) async fn remove_all(cx: Call<'_>, host: &str) -> Result<(), OpsError> {
    if !cx
        .properties
        .values()
        .await?
        .read::<auth_backends::Settings>()
        .by_host()
        .contains_key(host)
    {
        return Ok(());
    }
    update_backends(cx, |hosts| {
        hosts.remove(host);
        Ok(())
    })
    .await
}

/// Atomically updates the stored backend configuration, retrying on concurrent changes.
async fn update_backends(
    cx: Call<'_>,
    change: impl Fn(&mut BackendsByHost) -> Result<(), OpsError> + Send + Sync,
) -> Result<(), OpsError> {
    let change = &change;
    retry_on_conflict(cx, |version| async move {
        let settings = load_settings(cx).await?;
        let mut hosts = settings.by_host();
        change(&mut hosts)?;
        let request = SetProperties {
            read_version: Some(version),
            ..SetProperties::new(settings.changes_for(hosts))
        };
        cx.call(request).await.map_err(OpsError::into_first_error)
    })
    .await?;
    // Apply the change locally now, since the next request may depend on it. Peers follow shortly.
    cx.backends.configure(&load_settings(cx).await?);
    Ok(())
}

impl BackendChange {
    /// Returns whether any changed setting declares `effect`, for any backend type.
    fn has_effect(&self, effect: Effect) -> bool {
        let mut definitions = KINDS.iter().flat_map(Kind::settings);
        definitions
            .any(|definition| self.settings.contains_key(definition.name) && definition.effects.contains(&effect))
    }

    /// Lists the changed settings for the audit log. Only SQL queries include their value, since the rest may contain
    /// secrets.
    fn summary(&self) -> String {
        let settings = self
            .settings
            .iter()
            .map(|(name, value)| match name.ends_with("_query") {
                true => format!("{name} = {value}"),
                false => name.clone(),
            });
        settings.collect::<Vec<_>>().join("; ")
    }

    /// Validates the change without storing it.
    pub async fn check(&self, cx: Call<'_>, host: &str, name: &str) -> Result<(), OpsError> {
        self.apply(cx, &mut load_settings(cx).await?.by_host(), host, name)
    }

    /// Applies the change to a host's backend list and validates the result.
    fn apply(&self, cx: Call<'_>, hosts: &mut BackendsByHost, host: &str, name: &str) -> Result<(), OpsError> {
        let list = hosts
            .entry(host.to_owned())
            .or_insert_with(|| vec![BackendConfig::local(host)]);
        let (index, mut backend) = match list.iter().position(|backend| backend.name == name) {
            Some(index) => (index, list.remove(index)),
            None => self.new_backend(list, host, name)?,
        };
        if self.kind.as_ref().is_some_and(|kind| *kind != backend.kind) {
            return Err(OpsError::invalid(
                "kind",
                text!("a backend of a different type is already named {name}: choose another name"),
            ));
        }

        let before = backend.clone();
        let result = self
            .apply_settings(&mut backend)
            .and_then(|()| cx.backends.check_change(&before, &backend));
        result.map_err(|reason| OpsError::invalid("settings", reason))?;

        let index = self.position.map_or(index, |position| position.saturating_sub(1));
        list.insert(index.min(list.len()), backend);
        Ok(())
    }

    /// Creates a backend with no settings, and returns it with its default index in the list.
    fn new_backend(&self, list: &[BackendConfig], host: &str, name: &str) -> Result<(usize, BackendConfig), OpsError> {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_plain) {
            return Err(OpsError::invalid(
                "name",
                text!(
                    "a backend name can have up to {max} lowercase letters, digits and hyphens",
                    max = MAX_NAME_BYTES
                ),
            ));
        } else if list.len() >= MAX_BACKENDS {
            return Err(OpsError::Rejected(text!(
                "a host can have at most {max} authentication backends",
                max = MAX_BACKENDS
            )));
        }

        let kind = Kind::from_name(self.kind.as_deref().unwrap_or(name))
            .map_err(|reason| OpsError::invalid("kind", reason))?;
        let index = list
            .iter()
            .position(|other| kind.precedes_local_accounts && other.is_local())
            .unwrap_or(list.len());
        Ok((
            index,
            BackendConfig {
                host: host.to_owned(),
                name: name.to_owned(),
                kind: kind.name.to_owned(),
                settings: BTreeMap::new(),
            },
        ))
    }

    fn apply_settings(&self, backend: &mut BackendConfig) -> Result<(), Text> {
        if self.settings.is_empty() {
            return Ok(());
        }
        let definitions = Kind::from_name(&backend.kind)?.settings();
        let before = backend.settings.clone();
        let mut unchanged_secrets: Vec<&String> = before.keys().filter(|name| is_secret_name(name)).collect();
        for (name, value) in &self.settings {
            let text = value.to_string();
            // The form showed a placeholder instead of the secret, and the administrator left it unchanged.
            if text == Redaction::MASK {
                continue;
            }
            // A URL with a redacted password is acceptable only if the rest of the URL is unchanged too.
            if text.contains(Redaction::MASK) {
                if before.get(name).is_some_and(|stored| redact_urls(stored) == text) {
                    continue;
                }
                return Err(text!(
                    "the URL has changed: enter the setting {secret} again",
                    secret = name
                ));
            }
            let is_default = definitions
                .iter()
                .any(|definition| definition.name == name && definition.default.to_string() == text);
            match is_default {
                true => backend.settings.remove(name),
                false => backend.settings.insert(name.clone(), text),
            };
            unchanged_secrets.retain(|secret| *secret != name);
        }

        // Require secrets to be re-entered when the endpoint changes, or an administrator could exfiltrate them to
        // their own server.
        let endpoint_changed = ENDPOINT_SETTINGS
            .iter()
            .any(|name| before.get(*name) != backend.settings.get(*name));
        match unchanged_secrets.first() {
            Some(secret) if endpoint_changed => Err(text!("the URL has changed: enter the setting {secret} again")),
            _ => Ok(()),
        }
    }
}
