//! Warnings for administrators: failed or slow nodes, and problems found by any node's health checks.
//!
//! Each administrator can dismiss a warning for themselves. It reappears if its text changes.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use storage::AccountId;

use crate::{
    Services,
    certificates::Severity,
    cluster::{ClusterSummary, FailedNode, NodeState, SlowCause, SlowNode},
    lookup::find_account,
    operation::prelude::*,
    server::{Finding, HealthWarnings},
};

/// Topic of the warning raised when an encryption key problem keeps a node from becoming ready.
pub const ENCRYPTION_KEY_TOPIC: StaticText = StaticText("encryption key");

/// A snapshot of all current warnings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WarningList {
    /// When the health checks last ran, or `None` if they have not run yet.
    pub checked_at: Option<Timestamp>,
    /// Whether new checks are in progress.
    pub is_checking: bool,
    /// Warnings, most severe first.
    pub warnings: Vec<Warning>,
}

/// One problem, merged across all nodes that reported it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// Hash of the warning's text. It changes with the text, but not with the set of reporting nodes.
    pub id: String,
    /// Whether the actor has dismissed the warning.
    pub is_dismissed: bool,
    /// Sorted names of the affected nodes. Empty for a cluster-wide warning.
    pub nodes: Vec<String>,
    cause: WarningCause,
    /// Whether to name the affected nodes, which is unnecessary on a standalone node.
    is_in_cluster: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum WarningCause {
    Failed(FailedNode),
    Slow(SlowNode),
    Finding(Finding),
}

/// Read all warnings, marking those that the actor has dismissed.
#[derive(Debug, Default)]
pub struct ReadWarnings;

impl Operation for ReadWarnings {
    const NAME: &str = "warning.read";
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = WarningList;

    async fn run(self, cx: Call<'_>) -> Result<WarningList, OpsError> {
        let dismissed = match actor_account(cx).await? {
            Some(account) => cx.storage.dismissed_warnings().list(account).await?,
            None => Vec::new(),
        };
        let mut summary = cx.clustering.summary().await;
        let mut health = cx.server.live.health_warnings();

        let server = cx.server.live.info();
        if let Some(outage) = server.database_finding() {
            // Database latency is only a symptom of the outage, and its advice would mislead.
            summary
                .slow
                .retain(|node| node.slowness.bottleneck != SlowCause::Database);
            health.findings.insert(0, (server.node, outage));
        }
        Ok(WarningList::new(summary, health, &dismissed))
    }
}

/// List failed nodes and the problems that running nodes have detected. If the server is not running, use
/// `hearth check`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListWarnings {}

/// All current warnings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = WarningList)]
pub struct DescribedWarnings {
    /// Warnings, most severe first.
    pub warnings: Vec<DescribedWarning>,
    /// When the health checks last ran. Null while the first checks are still in progress.
    pub checked_at: Option<Timestamp>,
    /// Whether new checks are running.
    pub is_checking: bool,
}

/// A problem that needs an administrator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Warning)]
pub struct DescribedWarning {
    /// Warning ID. It changes whenever the warning does.
    pub id: String,
    /// Severity of the problem.
    pub severity: Severity,
    /// The affected node or subsystem.
    pub subject: String,
    /// Description of the problem.
    pub message: String,
    /// Suggested fix, if any.
    pub advice: Option<String>,
    /// Whether the token's owner has dismissed the warning.
    pub is_dismissed: bool,
}

impl Operation for ListWarnings {
    const NAME: &str = "warning.list";
    const ROUTE: Route = Route::get("/warnings");
    const PERMISSION: Permission = ReadWarnings::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = DescribedWarnings;

    async fn run(self, cx: Call<'_>) -> Result<DescribedWarnings, OpsError> {
        let list = cx.call(ReadWarnings).await?;
        let warnings = list.warnings.into_iter().map(|warning| {
            let finding = warning.describe(&format_timestamp);
            DescribedWarning {
                severity: if warning.is_serious() {
                    Severity::Bad
                } else {
                    Severity::Warn
                },
                id: warning.id,
                subject: finding.subject.to_string(),
                message: finding.message.to_string(),
                advice: finding.advice.map(|advice| advice.to_string()),
                is_dismissed: warning.is_dismissed,
            }
        });
        Ok(DescribedWarnings {
            warnings: warnings.collect(),
            checked_at: list.checked_at,
            is_checking: list.is_checking,
        })
    }
}

impl Command for ListWarnings {
    const NEEDS_SERVER: bool = true;

    fn print(&self, list: &DescribedWarnings) -> Printout {
        Printout::table(
            &list.warnings,
            ["SEVERITY", "SUBJECT", "PROBLEM", "ADVICE"],
            |warning| {
                [
                    if warning.severity == Severity::Bad {
                        "error"
                    } else {
                        "warning"
                    }
                    .to_owned(),
                    warning.subject.clone(),
                    warning.message.clone(),
                    warning.advice.clone().unwrap_or_default(),
                ]
            },
        )
    }
}

/// Rerun the DNS and certificate checks on all nodes. Results appear in the warning list within seconds.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RerunChecks {}

impl Operation for RerunChecks {
    const NAME: &str = "warning.check";
    const ROUTE: Route = Route::post("/warnings/check");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        None
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        cx.server.live.rerun_checks();
        Ok(())
    }
}

impl Command for RerunChecks {
    const NEEDS_SERVER: bool = true;

    fn print(&self, (): &()) -> Printout {
        "checks started; results will appear in the warning list within seconds".into()
    }
}

/// Hide a warning from the token owner's console until the warning changes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DismissWarning {
    /// ID of the warning.
    pub warning: String,
}

impl Operation for DismissWarning {
    const NAME: &str = "warning.dismiss";
    const ROUTE: Route = Route::put("/warnings/{warning}/dismissed");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(audit_entry(cx, &self.warning).await)
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let account = authorize_dismissal(cx, &self.warning).await?;
        Ok(cx.storage.dismissed_warnings().add(account, &self.warning).await?)
    }
}

/// Restore a dismissed warning.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RestoreWarning {
    /// ID of the warning.
    pub warning: String,
}

impl Operation for RestoreWarning {
    const NAME: &str = "warning.restore";
    const ROUTE: Route = Route::delete("/warnings/{warning}/dismissed");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(audit_entry(cx, &self.warning).await)
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let account = authorize_dismissal(cx, &self.warning).await?;
        Ok(cx.storage.dismissed_warnings().remove(account, &self.warning).await?)
    }
}

async fn find_warning(cx: Call<'_>, id: &str) -> Option<Warning> {
    let list = cx.call(ReadWarnings).await.ok()?;
    list.warnings.into_iter().find(|warning| warning.id == id)
}

async fn audit_entry(cx: Call<'_>, id: &str) -> Entry {
    Entry::new(
        find_warning(cx, id)
            .await
            .as_ref()
            .map_or_else(|| id.to_owned(), Warning::text),
    )
}

/// Checks that the actor may dismiss or restore this warning, and returns the account to record it for.
async fn authorize_dismissal(cx: Call<'_>, id: &str) -> Result<AccountId, OpsError> {
    // With an API token, this changes what the token's creator sees in the console, so a read-only token is not enough.
    if matches!(cx.actor, Actor::Token { .. }) {
        cx.actor.require(Permission::Owner)?;
    }
    let no_account = || OpsError::Rejected(text!("only an administrator with an account can dismiss a warning"));
    let account = actor_account(cx).await?.ok_or_else(no_account)?;
    match find_warning(cx, id).await {
        Some(_) => Ok(account),
        None => Err(OpsError::Rejected(text!("this warning has changed or been resolved"))),
    }
}

/// Returns the actor's account, or `None` for an actor without one, such as the local CLI.
async fn actor_account(cx: Call<'_>) -> Result<Option<AccountId>, OpsError> {
    let (Actor::Account { jid, .. } | Actor::Token { jid, .. }) = cx.actor else {
        return Ok(None);
    };
    let account = find_account(&cx.storage, jid).await?;
    Ok(account.map(|account| account.id))
}

impl Services {
    /// Returns serious warnings that have not been reported yet. Each is returned only once across the cluster.
    ///
    /// # Errors
    /// Fails if the actor lacks server-wide read access, or on a database error.
    #[crate::boxed]
    pub async fn take_new_warnings(&self, actor: &Actor) -> Result<Vec<Warning>, OpsError> {
        let mut warnings = self.call(actor, ReadWarnings).await?.warnings;
        warnings.retain(Warning::is_serious);
        let ids: Vec<String> = warnings.iter().map(|warning| warning.id.clone()).collect();
        let new = self.storage.reported_warnings().record(&ids).await?;
        warnings.retain(|warning| new.contains(&warning.id));
        Ok(warnings)
    }
}

impl WarningList {
    /// Builds the list from the cluster summary and health check results, merging problems reported by several nodes.
    ///
    /// `dismissed` holds the IDs of dismissed warnings.
    #[must_use]
    pub fn new(summary: ClusterSummary, health: HealthWarnings, dismissed: &[String]) -> Self {
        let failed = summary
            .failed
            .into_iter()
            .map(|peer| (peer.name.clone(), WarningCause::Failed(peer)));
        let slow = summary
            .slow
            .into_iter()
            .map(|peer| (peer.name.clone(), WarningCause::Slow(peer)));
        let problems = health
            .findings
            .into_iter()
            .filter(|(_, finding)| finding.severity != "good");
        let problems = problems.map(|(node, finding)| (node, WarningCause::Finding(finding)));

        let mut warnings: Vec<Warning> = Vec::new();
        for (node, cause) in failed.chain(slow).chain(problems) {
            let index = warnings.iter().position(|warning| warning.cause == cause);
            let index = index.unwrap_or_else(|| {
                warnings.push(Warning {
                    is_in_cluster: summary.state != NodeState::Standalone,
                    ..Warning::new(cause, dismissed)
                });
                warnings.len() - 1
            });
            let nodes = &mut warnings[index].nodes;
            if let Err(position) = nodes.binary_search(&node) {
                nodes.insert(position, node);
            }
        }
        for cause in health.cluster_wide.into_iter().map(WarningCause::Finding) {
            if warnings.iter().all(|warning| warning.cause != cause) {
                warnings.push(Warning::new(cause, dismissed));
            }
        }

        warnings.sort_by_key(|warning| !warning.is_serious());
        Self {
            checked_at: health.checked_at,
            is_checking: health.is_checking,
            warnings,
        }
    }
}

impl Warning {
    fn new(cause: WarningCause, dismissed: &[String]) -> Self {
        let mut warning = Self {
            id: String::new(),
            is_dismissed: false,
            nodes: Vec::new(),
            cause,
            is_in_cluster: false,
        };
        warning.id = HEXLOWER.encode(&Sha256::digest(warning.text()));
        warning.is_dismissed = dismissed.contains(&warning.id);
        warning
    }

    /// Returns the untranslated text, including severity, from which the ID is derived.
    fn text(&self) -> String {
        let Finding {
            severity,
            subject,
            message,
            ..
        } = self.describe_cause(&|time| time.as_microsecond().to_string());
        format!("{severity}: {subject}: {message}")
    }

    /// Returns whether this is an error-level warning, which administrators are notified about.
    #[must_use]
    pub fn is_serious(&self) -> bool {
        match &self.cause {
            WarningCause::Failed(_) => true,
            WarningCause::Slow(_) => false,
            WarningCause::Finding(finding) => finding.severity == "bad",
        }
    }

    /// Returns the lowercase English category, without any node name, such as `server`, `certificate` or `backup`.
    #[must_use]
    pub fn topic(&self) -> String {
        match &self.cause {
            WarningCause::Failed(_) | WarningCause::Slow(_) => "server".to_owned(),
            WarningCause::Finding(finding) => finding.subject.to_string().to_lowercase(),
        }
    }

    /// Renders the warning, using `format_time` to format timestamps. In a cluster, the subject names the affected nodes.
    #[must_use]
    pub fn describe(&self, format_time: &dyn Fn(Timestamp) -> String) -> Finding {
        let mut finding = self.describe_cause(format_time);
        if self.is_in_cluster && matches!(self.cause, WarningCause::Finding(_)) && !self.nodes.is_empty() {
            let subject = finding.subject;
            let servers = self.nodes.join(", ");
            finding.subject = text!("{subject} on {servers}");
        }
        finding
    }

    fn describe_cause(&self, time: &dyn Fn(Timestamp) -> String) -> Finding {
        let node = match &self.cause {
            WarningCause::Finding(finding) => return finding.clone(),
            WarningCause::Slow(node) => {
                return Finding {
                    severity: "warn",
                    subject: text!("node {name}", name = &node.name),
                    message: node.message(&time(node.slowness.since)),
                    advice: Some(node.advice()),
                };
            }
            WarningCause::Failed(node) => node,
        };
        let name = &node.name;
        Finding {
            severity: "bad",
            subject: text!("node {name}"),
            message: match node.silent_since {
                Some(since) => text!("no heartbeat since {since}", since = time(since)),
                None => text!("fenced and not serving clients"),
            },
            advice: Some(match node.silent_since {
                Some(_) => {
                    text!(
                        "restart the node; if it is permanently gone, remove it from the list (hearth cluster \
                         remove)"
                    )
                }
                None => text!("check the node's connections to the database and to its peers"),
            }),
        }
    }

    /// Returns the [`crate::cluster::Node::link_name`] of the failed or slow node, if the warning is about one.
    #[must_use]
    pub fn node_link_name(&self) -> Option<&str> {
        match &self.cause {
            WarningCause::Failed(node) => Some(&node.link_name),
            WarningCause::Slow(node) => Some(&node.link_name),
            WarningCause::Finding(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(silent_since: Option<i64>) -> WarningCause {
        WarningCause::Failed(FailedNode {
            node: 7,
            name: "chat2".to_owned(),
            link_name: "chat2".to_owned(),
            silent_since: silent_since.map(time),
        })
    }

    fn slow(since: i64) -> WarningCause {
        WarningCause::Slow(SlowNode {
            name: "chat2".to_owned(),
            link_name: "chat2".to_owned(),
            slowness: crate::cluster::Slow {
                bottleneck: SlowCause::Cpu,
                since: time(since),
            },
        })
    }

    fn finding(severity: &'static str, advice: Option<Text>) -> WarningCause {
        WarningCause::Finding(Finding {
            severity,
            subject: text!("DNS"),
            message: text!("words"),
            advice,
        })
    }

    #[test]
    fn dismissed_warning_reappears_when_it_changes() {
        let dismissed = [
            Warning::new(failed(Some(1)), &[]).id,
            Warning::new(slow(1), &[]).id,
            Warning::new(finding("warn", None), &[]).id,
        ];
        for (cause, expected) in [
            (failed(Some(1)), true),
            (failed(Some(2)), false),
            (failed(None), false),
            (slow(1), true),
            (slow(2), false),
            (finding("warn", None), true),
            (finding("warn", Some(text!("other words"))), true),
            (finding("bad", None), false),
        ] {
            let warning = Warning::new(cause, &dismissed);
            assert_eq!(warning.is_dismissed, expected, "{warning:?}");
            assert_eq!(warning.id.len(), 64);
        }
    }
}
