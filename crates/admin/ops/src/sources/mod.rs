//! Operations on authentication backends, such as an LDAP directory. The backends themselves are implemented in the
//! `auth_backends` crate.
//!
//! This module lists and syncs backends. `change` adds, updates, tests and removes them, and `relink` links accounts to
//! new identities.

mod change;
mod relink;

use std::{collections::BTreeMap, time::Duration};

use auth_backends::{Settings, SourceConfig, redact_urls};
use base::settings::{Value, Values};
use storage::Audit;

pub use auth_backends::{Attempt, KINDS, Kind, LeftOut, ProviderName, SignedOn, SourceError, SourceReport};
pub use change::*;
pub use relink::RelinkSource;

use crate::{operation::prelude::*, properties::Property};

pub(crate) fn declare(table: &mut impl Table) {
    table.add_with_command::<ListSources>();
    table.add_with_command::<ShowSource>();
    table.add::<SetSource>();
    table.add::<TestSource>();
    table.add_with_command::<CompareSource>();
    table.add_with_command::<RelinkSource>();
    table.add_with_command::<RemoveSource>();
}

/// Maximum time to wait for a sync, which must stay below the CLI's 120-second request timeout.
const WAIT_SECS_MAX: u64 = 100;

/// Each host's backends, in priority order.
type Hosts = BTreeMap<String, Vec<SourceConfig>>;

/// List authentication backends in priority order.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListSources {
    /// Only backends for this host.
    #[arg(long)]
    pub host: Option<String>,
}

/// The configured authentication backends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SourceList {
    /// Backends, sorted by host and position. Hosts with only local accounts have no entries.
    pub sources: Vec<Source>,
}

/// An authentication backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = AuthBackend)]
pub struct Source {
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
    pub last_comparison: Option<SourceReport>,
}

impl Operation for ListSources {
    const NAME: &str = "source.list";
    const ROUTE: Route = Route::get("/auth-backends");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = SourceList;

    async fn run(self, cx: Call<'_>) -> Result<SourceList, OpsError> {
        let (mut hosts, mut sources) = (cx.properties.values().await?.read::<Settings>().by_host(), Vec::new());
        hosts.retain(|host, _| self.host.as_ref().is_none_or(|wanted| wanted == host));
        for (position, mut config) in hosts.into_values().flat_map(|configs| (1..).zip(configs)) {
            for (name, value) in &mut config.settings {
                *value = match base::settings::is_secret_name(name) {
                    true => Audit::MASK.to_owned(),
                    false => redact_urls(value),
                };
            }
            let SourceConfig {
                host,
                name,
                kind,
                settings,
            } = config;
            let (outage, last_comparison) = (
                cx.sources.outage(&host, &name).map(|why| why.on_node(cx.node_name())),
                cx.sources.last_report(&host, &name).await?,
            );
            sources.push(Source {
                host,
                name,
                kind,
                position,
                settings,
                outage,
                last_comparison,
            });
        }
        Ok(SourceList { sources })
    }
}

impl Command for ListSources {
    const COMMAND: &str = "auth-backend.list";

    fn print(&self, list: &SourceList) -> Printout {
        Printout::table(
            &list.sources,
            ["HOST", "POSITION", "NAME", "KIND", "USERS", "PROBLEM"],
            |source| {
                [
                    source.host.clone(),
                    source.position.to_string(),
                    source.name.clone(),
                    source.kind.clone(),
                    or_dash(source.last_comparison.as_ref().map(|report| report.people_count)),
                    or_dash(source.problem()),
                ]
            },
        )
    }
}

/// Show an authentication backend's settings and the result of its last sync.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowSource {
    /// Domain of the host.
    pub host: String,
    /// Backend name.
    pub name: String,
}

impl Operation for ShowSource {
    const NAME: &str = "source.show";
    const ROUTE: Route = Route::get("/auth-backends/{host}/{name}");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = Source;

    async fn run(self, cx: Call<'_>) -> Result<Source, OpsError> {
        let sources = cx.call(ListSources { host: Some(self.host) }).await?.sources;
        let found = sources.into_iter().find(|source| source.name == self.name);
        found.ok_or(OpsError::NoSource(self.name))
    }
}

impl Command for ShowSource {
    const COMMAND: &str = "auth-backend.show";

    fn print(&self, source: &Source) -> Printout {
        let mut lines = vec![format!("kind: {}\nposition: {}", source.kind, source.position)];
        lines.extend(source.settings.iter().map(|(name, value)| format!("{name}={value}")));
        lines.extend(source.outage.iter().map(|why| format!("unreachable: {why}")));
        let report =
            |report: &SourceReport| format!("\nlast sync: {}\n{}", time_text(report.at), printout(report).text);
        lines
            .into_iter()
            .chain(source.last_comparison.as_ref().map(report))
            .collect()
    }
}

/// Sync users, vCards and groups from an authentication backend now, and log out users who were removed from it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct CompareSource {
    /// Domain of the host.
    pub host: String,
    /// Backend name.
    pub name: String,
    /// Seconds to wait for the result, up to 100. Requests over the network time out after 20.
    #[serde(default)]
    #[arg(long, value_name = "SECONDS", default_value_t = WAIT_SECS_MAX)]
    pub wait_secs: u64,
}

/// Result of a sync request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Comparison {
    /// The sync report. Null if the sync is still running, in which case the report will appear on the backend when it
    /// finishes.
    pub report: Option<SourceReport>,
}

impl Operation for CompareSource {
    const NAME: &str = "source.compare";
    const ROUTE: Route = Route::post("/auth-backends/{host}/{name}/sync");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::Outbound];
    type Output = Comparison;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(entry(&self.host, &self.name))
    }

    async fn run(self, cx: Call<'_>) -> Result<Comparison, OpsError> {
        let settings = stored(cx).await?;
        find(&settings.by_host(), &self.host, &self.name)?;
        // This node may not have seen the latest settings yet, and would otherwise return a stale report.
        cx.sources.configure(&settings);
        let wait = Duration::from_secs(self.wait_secs.min(WAIT_SECS_MAX));
        Ok(Comparison {
            report: cx.sources.request_comparison(&self.host, &self.name, wait).await?,
        })
    }
}

impl Command for CompareSource {
    const COMMAND: &str = "auth-backend.sync";
    const NEEDS_SERVER: bool = true;

    fn print(&self, comparison: &Comparison) -> Printout {
        let running = || {
            format!(
                "the sync is still running; to see its result, run: hearth auth-backend show {} {}",
                self.host, self.name
            )
            .into()
        };
        comparison
            .report
            .as_ref()
            .map_or_else(running, printout)
            .with_json(&comparison.report)
    }
}

impl Source {
    /// Name of the pseudo-backend for accounts with a locally stored password.
    pub const LOCAL: &str = SourceConfig::LOCAL;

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
            .or_else(|| self.last_comparison.as_ref()?.problems.first())
    }

    /// Returns every setting for this backend type with its current value, in form order.
    #[must_use]
    pub fn fields(&self) -> Vec<Property> {
        let definitions = Kind::named(&self.kind).map(Kind::settings).unwrap_or_default();
        let field = |definition: &base::settings::Definition| {
            let set = self.settings.get(definition.name);
            Property::with_value(
                definition,
                set.map(|text| {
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
pub fn printout(report: &SourceReport) -> Printout {
    let mut lines = Vec::new();
    let mut list = |heading: &str, count: u64, examples: Vec<String>| {
        lines.push(format!("{heading}: {count}"));
        lines.extend(examples.iter().map(|example| format!("  {}", crate::one_line(example))));
        lines.extend((count > examples.len() as u64).then(|| "  …".to_owned()));
    };

    if report.problems.is_empty() || report.people_count + report.left_out_count > 0 {
        list("users", report.people_count, report.people.clone());
        list("groups", report.group_count, report.groups.clone());
        let left_out = report
            .left_out
            .iter()
            .map(|entry| format!("{}: {}", entry.name, entry.why));
        list("skipped", report.left_out_count, left_out.collect());
    }
    if report.revoked_count > 0 {
        list("access revoked", report.revoked_count, report.revoked.clone());
    }
    if report.taken_over_count > 0 {
        lines.push(format!(
            "existing accounts adopted by this backend: {}; their current passwords will stop working",
            report.taken_over_count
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
async fn stored(cx: Call<'_>) -> Result<Settings, OpsError> {
    let mut values = Values::default();
    for (name, held) in cx.properties.effective_values().await? {
        if let Some(why) = held.problem
            && Settings::PROPERTIES.contains(&name)
        {
            return Err(OpsError::Refused(why));
        }
        values.0.insert(name, held.value);
    }
    Ok(values.read())
}

/// Looks up an external backend. The `local` pseudo-backend is never matched.
fn find<'a>(hosts: &'a Hosts, host: &str, name: &str) -> Result<&'a SourceConfig, OpsError> {
    let found = hosts
        .get(host)
        .into_iter()
        .flatten()
        .find(|source| source.name == name && !source.is_local());
    found.ok_or_else(|| OpsError::NoSource(name.to_owned()))
}

fn entry(host: &str, name: &str) -> Entry {
    Entry::of(format!("{name} of {host}"))
}

impl From<SourceError> for OpsError {
    fn from(error: SourceError) -> Self {
        Self::Refused(error.text())
    }
}

/// Returns whether a host has an external backend with this name.
pub async fn exists(cx: Call<'_>, host: &str, name: &str) -> Result<bool, OpsError> {
    Ok(find(&stored(cx).await?.by_host(), host, name).is_ok())
}
