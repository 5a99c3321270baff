//! Operations on authentication backends, such as an LDAP directory. The backends themselves are implemented in the
//! `auth_backends` crate.
//!
//! This module lists and syncs backends. `change` adds, updates, tests and removes them, and `relink` links accounts to
//! new identities.

mod change;
mod relink;

use std::{collections::BTreeMap, time::Duration};

use auth_backends::{BackendConfig, Settings, redact_urls};
use base::settings::{Value, Values};
use storage::Redaction;

pub use auth_backends::{BackendError, KINDS, Kind, SkippedEntry, SsoAttempt, SsoLogin, SsoProviderInfo, SyncReport};
pub use change::*;
pub use relink::RelinkBackend;

use crate::{operation::prelude::*, properties::Property};

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ListBackends>();
    table.add_with_command::<ShowBackend>();
    table.add::<SetBackend>();
    table.add::<TestBackend>();
    table.add_with_command::<SyncBackend>();
    table.add_with_command::<RelinkBackend>();
    table.add_with_command::<RemoveBackend>();
}

/// Maximum time to wait for a sync, which must stay below the CLI's 120-second request timeout.
const MAX_WAIT_SECS: u64 = 100;

/// Each host's backends, in priority order.
type BackendsByHost = BTreeMap<String, Vec<BackendConfig>>;

/// List authentication backends in priority order.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListBackends {
    /// Only backends for this host.
    #[arg(long)]
    pub host: Option<String>,
}

/// The configured authentication backends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackendList {
    /// Backends, sorted by host and position. Hosts with only local accounts have no entries.
    #[serde(rename = "sources")]
    pub backends: Vec<BackendInfo>,
}

/// An authentication backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = AuthBackend)]
pub struct BackendInfo {
    /// Domain of the host.
    pub host: String,
    /// Backend name. `local` represents the accounts whose passwords are stored on this server.
    pub name: String,
    /// Backend type: ldap, sql, http, jwt, oidc or local.
    pub kind: String,
    /// Position in the priority order, starting at 1. If several backends have the same username, the first one owns
    /// the account.
    pub position: usize,
    /// Settings that differ from their defaults. Secrets are redacted.
    pub settings: BTreeMap<String, String>,
    /// Connection error, if the backend is currently unreachable from this node.
    #[schema(value_type = Option<String>)]
    pub outage: Option<Text>,
    /// Result of the last sync.
    #[serde(rename = "last_comparison")]
    pub last_sync: Option<SyncReport>,
}

impl Operation for ListBackends {
    const NAME: &str = "source.list";
    const ROUTE: Route = Route::get("/auth-backends");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = BackendList;

    async fn run(self, cx: Call<'_>) -> Result<BackendList, OpsError> {
        let mut hosts = cx.properties.values().await?.read::<Settings>().by_host();
        let mut backends = Vec::new();
        hosts.retain(|host, _| self.host.as_ref().is_none_or(|wanted| wanted == host));
        for (position, mut config) in hosts.into_values().flat_map(|configs| (1..).zip(configs)) {
            for (name, value) in &mut config.settings {
                *value = match base::settings::is_secret_name(name) {
                    true => Redaction::MASK.to_owned(),
                    false => redact_urls(value),
                };
            }
            let BackendConfig {
                host,
                name,
                kind,
                settings,
            } = config;
            let outage = cx
                .backends
                .outage(&host, &name)
                .map(|reason| reason.on_node(cx.node_name()));
            let last_sync = cx.backends.last_report(&host, &name).await?;
            backends.push(BackendInfo {
                host,
                name,
                kind,
                position,
                settings,
                outage,
                last_sync,
            });
        }
        Ok(BackendList { backends })
    }
}

impl Command for ListBackends {
    const COMMAND: &str = "auth-backend.list";

    fn print(&self, list: &BackendList) -> Printout {
        Printout::table(
            &list.backends,
            ["HOST", "POSITION", "NAME", "KIND", "USERS", "PROBLEM"],
            |backend| {
                [
                    backend.host.clone(),
                    backend.position.to_string(),
                    backend.name.clone(),
                    backend.kind.clone(),
                    or_dash(backend.last_sync.as_ref().map(|report| report.user_count)),
                    or_dash(backend.problem()),
                ]
            },
        )
    }
}

/// Show an authentication backend's settings and the result of its last sync.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowBackend {
    /// Domain of the host.
    pub host: String,
    /// Backend name.
    pub name: String,
}

impl Operation for ShowBackend {
    const NAME: &str = "source.show";
    const ROUTE: Route = Route::get("/auth-backends/{host}/{name}");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = BackendInfo;

    async fn run(self, cx: Call<'_>) -> Result<BackendInfo, OpsError> {
        let backends = cx.call(ListBackends { host: Some(self.host) }).await?.backends;
        let found = backends.into_iter().find(|backend| backend.name == self.name);
        found.ok_or(OpsError::AuthBackendNotFound(self.name))
    }
}

impl Command for ShowBackend {
    const COMMAND: &str = "auth-backend.show";

    fn print(&self, backend: &BackendInfo) -> Printout {
        let mut lines = vec![format!("kind: {}\nposition: {}", backend.kind, backend.position)];
        lines.extend(backend.settings.iter().map(|(name, value)| format!("{name}={value}")));
        lines.extend(backend.outage.iter().map(|reason| format!("unreachable: {reason}")));
        let report = |report: &SyncReport| {
            format!(
                "\nlast sync: {}\n{}",
                format_timestamp(report.at),
                format_report(report).text
            )
        };
        lines
            .into_iter()
            .chain(backend.last_sync.as_ref().map(report))
            .collect()
    }
}

/// Sync users, vCards and groups from an authentication backend now, and log out users who were removed from it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct SyncBackend {
    /// Domain of the host.
    pub host: String,
    /// Backend name.
    pub name: String,
    /// Seconds to wait for the result, up to 100. A request made over the network times out after 20 seconds
    /// regardless.
    #[serde(default)]
    #[arg(long, value_name = "SECONDS", default_value_t = MAX_WAIT_SECS)]
    pub wait_secs: u64,
}

/// Result of a sync request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SyncResult {
    /// The sync report. Null if the sync is still running, in which case the report will appear on the backend when it
    /// finishes.
    pub report: Option<SyncReport>,
}

impl Operation for SyncBackend {
    const NAME: &str = "source.compare";
    const ROUTE: Route = Route::post("/auth-backends/{host}/{name}/sync");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = SyncResult;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(audit_entry(&self.host, &self.name))
    }

    async fn run(self, cx: Call<'_>) -> Result<SyncResult, OpsError> {
        let settings = load_settings(cx).await?;
        find_backend(&settings.by_host(), &self.host, &self.name)?;
        // This node may not have seen the latest settings yet, and would otherwise return a stale report.
        cx.backends.configure(&settings);
        let wait = Duration::from_secs(self.wait_secs.min(MAX_WAIT_SECS));
        Ok(SyncResult {
            report: cx.backends.request_sync(&self.host, &self.name, wait).await?,
        })
    }
}

impl Command for SyncBackend {
    const COMMAND: &str = "auth-backend.sync";
    const NEEDS_SERVER: bool = true;

    fn print(&self, result: &SyncResult) -> Printout {
        let running = || {
            format!(
                "the sync is still running; to see its result, run: hearth auth-backend show {} {}",
                self.host, self.name
            )
            .into()
        };
        result
            .report
            .as_ref()
            .map_or_else(running, format_report)
            .with_json(&result.report)
    }
}

impl BackendInfo {
    /// Name of the pseudo-backend for accounts with a locally stored password.
    pub const LOCAL: &str = BackendConfig::LOCAL;

    /// Returns whether this is the [`Self::LOCAL`] backend.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.name == Self::LOCAL
    }

    /// Returns the connection error, or else the first error from the last sync.
    #[must_use]
    pub fn problem(&self) -> Option<&Text> {
        self.outage
            .as_ref()
            .or_else(|| self.last_sync.as_ref()?.problems.first())
    }

    /// Returns every setting for this backend type with its current value, in the order that the console displays them.
    #[must_use]
    pub fn fields(&self) -> Vec<Property> {
        let definitions = Kind::from_name(&self.kind).map_or_default(Kind::settings);
        let field = |definition: &base::settings::Definition| {
            let configured = self.settings.get(definition.name);
            Property::with_value(
                definition,
                configured.map(|text| {
                    definition
                        .kind
                        .parse(text)
                        .unwrap_or_else(|_| Value::Text(text.clone()))
                }),
            )
        };
        definitions.iter().map(field).collect()
    }
}

/// Formats a sync or test report for the CLI. The command fails if the report contains problems.
#[must_use]
pub fn format_report(report: &SyncReport) -> Printout {
    let mut lines = Vec::new();
    let mut add_section = |heading: &str, count: u64, examples: Vec<String>| {
        lines.push(format!("{heading}: {count}"));
        lines.extend(examples.iter().map(|example| format!("  {}", crate::one_line(example))));
        lines.extend((count > examples.len() as u64).then(|| "  …".to_owned()));
    };

    if report.problems.is_empty() || report.user_count + report.skipped_count > 0 {
        add_section("users", report.user_count, report.users.clone());
        add_section("groups", report.group_count, report.groups.clone());
        let skipped = report
            .skipped
            .iter()
            .map(|entry| format!("{}: {}", entry.name, entry.reason));
        add_section("skipped", report.skipped_count, skipped.collect());
    }
    if report.revoked_count > 0 {
        add_section("access revoked", report.revoked_count, report.revoked.clone());
    }
    if report.adopted_count > 0 {
        lines.push(format!(
            "existing accounts adopted by this backend: {}; their current passwords will stop working",
            report.adopted_count
        ));
    }
    if let Some(verdict) = &report.verdict {
        lines.push(verdict.to_string());
    } else if report.is_sample {
        lines.push("the backend is too large or too slow to test in full, so this is only a sample".to_owned());
    } else if report.problems.is_empty() && !report.is_complete {
        lines.push("the backend is reachable; accounts for other users are created at their first login".to_owned());
    }

    let problems: Vec<String> = report.problems.iter().map(Text::to_string).collect();
    Printout::from_iter(lines).with_failure((!problems.is_empty()).then(|| problems.join("; ")))
}

/// Loads the stored backend configuration.
///
/// # Errors
/// Fails if the backends' secrets are currently unreadable, because writing the configuration back would lose them.
async fn load_settings(cx: Call<'_>) -> Result<Settings, OpsError> {
    let mut values = Values::default();
    for (name, property) in cx.properties.effective_values().await? {
        if let Some(reason) = property.problem
            && Settings::PROPERTIES.contains(&name)
        {
            return Err(OpsError::Rejected(reason));
        }
        values.0.insert(name, property.value);
    }
    Ok(values.read())
}

/// Looks up an external backend. The `local` pseudo-backend is never matched.
fn find_backend<'a>(hosts: &'a BackendsByHost, host: &str, name: &str) -> Result<&'a BackendConfig, OpsError> {
    let found = hosts
        .get(host)
        .into_iter()
        .flatten()
        .find(|backend| backend.name == name && !backend.is_local());
    found.ok_or_else(|| OpsError::AuthBackendNotFound(name.to_owned()))
}

fn audit_entry(host: &str, name: &str) -> Entry {
    Entry::new(format!("{name} of {host}"))
}

impl From<BackendError> for OpsError {
    fn from(error: BackendError) -> Self {
        Self::Rejected(error.text())
    }
}

/// Returns whether a host has an external backend with this name.
pub async fn exists(cx: Call<'_>, host: &str, name: &str) -> Result<bool, OpsError> {
    Ok(find_backend(&load_settings(cx).await?.by_host(), host, name).is_ok())
}
