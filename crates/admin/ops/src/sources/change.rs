//! Adding, changing, testing and removing a source. The lists of all hosts are in one property.

use std::collections::BTreeMap;

use auth_backends::{KINDS, Kind, SourceConfig, SourceReport, redact_urls};
use base::settings::{Value, is_secret_name};
use storage::Audit;

use super::{Hosts, entry, find, stored};
use crate::{
    accounts::Password,
    operation::prelude::*,
    properties::{SetProperties, read_and_set},
};

/// Most sources of a host. A login with an unknown name asks each of them.
const SOURCES_MAX: usize = 8;
/// Longest name of a source.
const NAME_BYTES_MAX: usize = 32;
/// Settings that say who gets the secrets of a source.
const ADDRESSES: [&str; 2] = ["url", "issuer"];

/// `utoipa` takes a field of a type called `Value` for any JSON, and leaves its schema out.
type PropertyValue = Value;

/// A change of a source. Whatever is left out stays as it is.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SourceChange {
    /// Kind of a new source: ldap, sql, http, jwt or oidc. Default: its name.
    pub kind: Option<String>,
    /// Its place in the order, from 1. By default, a new directory comes before the host's own accounts, and other
    /// kinds come last.
    pub position: Option<usize>,
    /// Values by the name of the setting; the manual lists those of each kind.
    pub settings: BTreeMap<String, PropertyValue>,
}

/// Add a source of accounts to a host, or change one.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct SetSource {
    /// Domain of the host.
    pub host: String,
    /// Name of the source: small letters, digits and hyphens.
    pub name: String,
    /// The change.
    pub body: SourceChange,
}

impl Operation for SetSource {
    const NAME: &str = "source.set";
    const ROUTE: Route = Route::put("/auth-backends/{host}/{name}")
        .body("SourceChange")
        .aliases(NameKind::BackendSetting, "body/settings");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::LastingAccess, Effect::FullControl, Effect::Outbound];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            entry(&self.host, &self.name)
                .logged(|actor, _, source| tracing::info!(%actor, source, "a source of accounts was set")),
        )
    }

    async fn has_effect(&self, _: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        Ok(effect != Effect::FullControl || self.body.has_effect(effect))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        cx.host(&self.host).await?;
        change(cx, |hosts| self.body.apply(cx, hosts, &self.host, &self.name)).await
    }
}

/// Show who and what a source has with these settings, and who is left out. Changes nothing.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct TestSource {
    /// Domain of the host.
    pub host: String,
    /// Name of the source.
    pub name: String,
    /// Settings that differ from the stored ones.
    #[serde(default)]
    pub change: SourceChange,
    /// Look only for the person with this name.
    #[serde(default)]
    pub person: String,
    /// Try this password of the person, or this token of an issuer.
    #[schema(value_type = Option<String>)]
    pub password: Option<Password>,
}

impl Operation for TestSource {
    const NAME: &str = "source.test";
    const ROUTE: Route = Route::post("/auth-backends/{host}/{name}/test")
        .optional_body("SourceTest")
        .aliases(NameKind::BackendSetting, "change/settings");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::LastingAccess, Effect::FullControl, Effect::Outbound];
    type Output = SourceReport;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(entry(&self.host, &self.name).after(self.change.summary()))
    }

    async fn has_effect(&self, _: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        Ok(effect == Effect::Outbound || self.change.has_effect(effect))
    }

    async fn run(self, cx: Call<'_>) -> Result<SourceReport, OpsError> {
        cx.host(&self.host).await?;
        let mut hosts = stored(cx).await?.by_host();
        self.change.apply(cx, &mut hosts, &self.host, &self.name)?;
        let password = self.password.as_ref().map(Password::reveal);
        Ok(cx
            .sources
            .test(&hosts[&self.host], &self.name, &self.person, password)
            .await)
    }
}

/// Remove a source. Its people keep their data, but need a password of this server, or another source, to log in.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveSource {
    /// Domain of the host.
    pub host: String,
    /// Name of the source.
    pub name: String,
}

impl Operation for RemoveSource {
    const NAME: &str = "source.remove";
    const ROUTE: Route = Route::delete("/auth-backends/{host}/{name}");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::LastingAccess];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            entry(&self.host, &self.name)
                .logged(|actor, _, source| tracing::info!(%actor, source, "a source of accounts was removed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let removed = find(&stored(cx).await?.by_host(), &self.host, &self.name)?.clone();
        change(cx, |hosts| {
            hosts
                .entry(self.host.clone())
                .or_default()
                .retain(|source| source.name != self.name);
            Ok(())
        })
        .await?;
        Ok(cx.sources.forget(&removed).await?)
    }
}

impl Command for RemoveSource {
    const COMMAND: &str = "auth-backend.remove";

    fn print(&self, (): &()) -> Printout {
        format!("the source {} of {} is removed", self.name, self.host).into()
    }
}

/// Removes the sources of a deleted host, so that a new host of the same name does not get them.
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
    change(cx, |hosts| {
        hosts.remove(host);
        Ok(())
    })
    .await
}

/// Changes the stored sources. Other changes may come at the same time.
async fn change(
    cx: Call<'_>,
    change: impl Fn(&mut Hosts) -> Result<(), OpsError> + Send + Sync,
) -> Result<(), OpsError> {
    let change = &change;
    read_and_set(cx, |version| async move {
        let settings = stored(cx).await?;
        let mut hosts = settings.by_host();
        change(&mut hosts)?;
        let request = SetProperties {
            read_version: Some(version),
            ..SetProperties::of(settings.changes_for(hosts))
        };
        cx.call(request).await.map_err(OpsError::first)
    })
    .await?;
    // The next request may depend on it. Other servers follow within a moment.
    cx.sources.configure(&stored(cx).await?);
    Ok(())
}

impl SourceChange {
    /// Whether one of the settings declares this effect, for any kind of source.
    fn has_effect(&self, effect: Effect) -> bool {
        let mut definitions = KINDS.iter().flat_map(Kind::settings);
        definitions.any(|it| self.settings.contains_key(it.name) && it.effects.contains(&effect))
    }

    /// The settings for the audit log. Only SQL queries have their values, as others may hold secrets.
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

    /// Checks the change without making it.
    pub async fn check(&self, cx: Call<'_>, host: &str, name: &str) -> Result<(), OpsError> {
        self.apply(cx, &mut stored(cx).await?.by_host(), host, name)
    }

    /// Makes the change in the list of a host, and checks the result.
    fn apply(&self, cx: Call<'_>, hosts: &mut Hosts, host: &str, name: &str) -> Result<(), OpsError> {
        let list = hosts
            .entry(host.to_owned())
            .or_insert_with(|| vec![SourceConfig::local(host)]);
        let (place, mut source) = match list.iter().position(|source| source.name == name) {
            Some(place) => (place, list.remove(place)),
            None => self.new_source(list, host, name)?,
        };
        if self.kind.as_ref().is_some_and(|kind| *kind != source.kind) {
            return Err(OpsError::invalid(
                "kind",
                text!("a source of a different kind is already named {name}: choose another name"),
            ));
        }
        let before = source.clone();
        let checked = self
            .apply_settings(&mut source)
            .and_then(|()| cx.sources.check_change(&before, &source));
        checked.map_err(|why| OpsError::invalid("settings", why))?;
        let place = self.position.map_or(place, |position| position.saturating_sub(1));
        list.insert(place.min(list.len()), source);
        Ok(())
    }

    /// A source without settings, and its place in the list.
    fn new_source(&self, list: &[SourceConfig], host: &str, name: &str) -> Result<(usize, SourceConfig), OpsError> {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
            return Err(OpsError::invalid(
                "name",
                text!(
                    "a source name can have up to {max} lowercase letters, digits and hyphens",
                    max = NAME_BYTES_MAX
                ),
            ));
        } else if list.len() >= SOURCES_MAX {
            return Err(OpsError::Refused(text!(
                "a host can have only {max} sources",
                max = SOURCES_MAX
            )));
        }
        let kind = Kind::named(self.kind.as_deref().unwrap_or(name)).map_err(|why| OpsError::invalid("kind", why))?;
        let place = list
            .iter()
            .position(|other| kind.comes_first && other.is_local())
            .unwrap_or(list.len());
        Ok((
            place,
            SourceConfig {
                host: host.to_owned(),
                name: name.to_owned(),
                kind: kind.name.to_owned(),
                settings: BTreeMap::new(),
            },
        ))
    }

    fn apply_settings(&self, source: &mut SourceConfig) -> Result<(), Text> {
        if self.settings.is_empty() {
            return Ok(());
        }
        let (definitions, before) = (Kind::named(&source.kind)?.settings(), source.settings.clone());
        let mut kept_secrets: Vec<&String> = before.keys().filter(|name| is_secret_name(name)).collect();
        for (name, value) in &self.settings {
            let text = value.to_string();
            // A form was sent back without a change of the secret.
            if text == Audit::MASK {
                continue;
            }
            if text.contains(Audit::MASK) {
                if before.get(name).is_some_and(|stored| redact_urls(stored) == text) {
                    continue;
                }
                return Err(text!(
                    "the address has changed: enter the setting {secret} again",
                    secret = name
                ));
            }
            let is_default = definitions
                .iter()
                .any(|it| it.name == name && it.default.to_string() == text);
            match is_default {
                true => source.settings.remove(name),
                false => source.settings.insert(name.clone(), text),
            };
            kept_secrets.retain(|secret| *secret != name);
        }
        // Otherwise an administrator could read a secret by sending it to a server of their own.
        let has_moved = ADDRESSES
            .iter()
            .any(|name| before.get(*name) != source.settings.get(*name));
        match kept_secrets.first() {
            Some(secret) if has_moved => Err(text!("the address has changed: enter the setting {secret} again")),
            _ => Ok(()),
        }
    }
}
