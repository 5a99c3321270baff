//! Sources of accounts, such as an LDAP directory. The crate `auth_backends` does the work.
//!
//! | to find | look in |
//! |---|---|
//! | the list, and a comparison on request | here |
//! | adding, changing, testing and removing a source | `change` |
//! | linking accounts to new identities | `relink` |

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

/// Longest wait for a comparison in seconds. The command line waits 120 s for an answer.
const WAIT_SECS_MAX: u64 = 100;

/// The sources of each host, in their order.
type Hosts = BTreeMap<String, Vec<SourceConfig>>;

/// List the sources of accounts, in their order.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListSources {
    /// Only the sources of this host.
    #[arg(long)]
    pub host: Option<String>,
}

/// The sources of accounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SourceList {
    /// The sources, by host and position. A host with only its own accounts has none.
    pub sources: Vec<Source>,
}

/// A source of accounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = AccountSource)]
pub struct Source {
    /// The host.
    pub host: String,
    /// Its name. `local` stands for the accounts whose passwords are stored here.
    pub name: String,
    /// Its kind: ldap, sql, http, jwt, oidc or local.
    pub kind: String,
    /// Its place in the order, from 1. Of two sources with the same name of a person, the first one has the account.
    pub position: usize,
    /// The settings that differ from their defaults. Dots stand for secrets.
    pub settings: BTreeMap<String, String>,
    /// The reason why it does not answer this server now.
    #[schema(value_type = Option<String>)]
    pub outage: Option<Text>,
    /// Result of the last comparison.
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
            ["HOST", "POSITION", "NAME", "KIND", "PEOPLE", "PROBLEM"],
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

/// Show the settings of a source, and the result of its last comparison.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowSource {
    /// Domain of the host.
    pub host: String,
    /// Name of the source.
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
        lines.extend(source.outage.iter().map(|why| format!("it does not answer: {why}")));
        let report =
            |report: &SourceReport| format!("\nlast comparison: {}\n{}", time_text(report.at), printout(report).text);
        lines
            .into_iter()
            .chain(source.last_comparison.as_ref().map(report))
            .collect()
    }
}

/// Take over people, profiles and groups from a source now, and log out those who have left.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct CompareSource {
    /// Domain of the host.
    pub host: String,
    /// Name of the source.
    pub name: String,
    /// Seconds to wait for the result, 100 at most. Over the network, a request ends after 20.
    #[serde(default)]
    #[arg(long, value_name = "SECONDS", default_value_t = WAIT_SECS_MAX)]
    pub wait_secs: u64,
}

/// Result of a request for a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Comparison {
    /// None: it is still running. The source will have it as its last comparison.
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
        // This server may not have noticed the last change yet, and would return the report for earlier settings.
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
                "the comparison is running; its result will be in: hearth auth-backend show {} {}",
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
    /// Name of the source that stands for the accounts whose passwords are stored here.
    pub const LOCAL: &str = SourceConfig::LOCAL;

    /// Whether it is [`Self::LOCAL`].
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.name == Self::LOCAL
    }

    /// The reason why it is away, or was not fully taken over.
    #[must_use]
    pub fn problem(&self) -> Option<&Text> {
        self.outage
            .as_ref()
            .or_else(|| self.last_comparison.as_ref()?.problems.first())
    }

    /// All settings of its kind with their values, in the order of a form.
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

/// A report as commands print it. They fail if it has problems.
#[must_use]
pub fn printout(report: &SourceReport) -> Printout {
    let mut lines = Vec::new();
    let mut list = |heading: &str, count: u64, examples: Vec<String>| {
        lines.push(format!("{heading}: {count}"));
        lines.extend(examples.iter().map(|example| format!("  {}", crate::one_line(example))));
        lines.extend((count > examples.len() as u64).then(|| "  …".to_owned()));
    };
    if report.problems.is_empty() || report.people_count + report.left_out_count > 0 {
        list("people", report.people_count, report.people.clone());
        list("groups", report.group_count, report.groups.clone());
        let left_out = report
            .left_out
            .iter()
            .map(|entry| format!("{}: {}", entry.name, entry.why));
        list("left out", report.left_out_count, left_out.collect());
    }
    if report.revoked_count > 0 {
        list("access revoked", report.revoked_count, report.revoked.clone());
    }
    if report.taken_over_count > 0 {
        lines.push(format!(
            "existing accounts that it takes over: {}; their present passwords stop working",
            report.taken_over_count
        ));
    }
    if let Some(verdict) = &report.verdict {
        lines.push(verdict.to_string());
    } else if report.is_sample {
        lines.push("the source is too large or too slow for a test, so this is only a part".to_owned());
    } else if report.problems.is_empty() && !report.is_complete {
        lines.push("the source answers; others get their accounts with their first login".to_owned());
    }
    let problems: Vec<String> = report.problems.iter().map(Text::to_string).collect();
    Printout::from_iter(lines).with_failure((!problems.is_empty()).then(|| problems.join("; ")))
}

/// The stored sources.
///
/// # Errors
/// If their secrets cannot be read now. A change would lose them.
async fn stored(cx: Call<'_>) -> Result<Settings, OpsError> {
    let mut values = Values::default();
    for (name, held) in cx.properties.effective_values().await? {
        if let Some(why) = held.problem.filter(|_| Settings::PROPERTIES.contains(&name)) {
            return Err(OpsError::Refused(why));
        }
        values.0.insert(name, held.value);
    }
    Ok(values.read())
}

/// Finds a source other than the host's own accounts.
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

/// Whether a host has a source with this name.
pub async fn exists(cx: Call<'_>, host: &str, name: &str) -> Result<bool, OpsError> {
    Ok(find(&stored(cx).await?.by_host(), host, name).is_ok())
}
