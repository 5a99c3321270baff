//! The `hearth status` command.

use std::time::Duration;

use backup::operations::{LastBackup, ReadLastBackup};
use clap::Args;
use jiff::Timestamp;
use ops::{
    Page, Printout,
    certificates::Severity,
    cluster::{ListNodes, Node},
    format_timestamp, one_line,
    server::{Certificate, DescribedWarning, ListWarnings, ReadSelfTest, SelfTest, Server, ShowServer, TestOutcome},
    sessions::ListSessions,
};
use serde::Serialize;

use crate::{Client, Commands, Failure, tree::CustomCommand};

/// Maximum lines per section, so that the report fits on one screen.
const MAX_LINES: usize = 6;
/// Timeout for fetching the [`Details`] while the server reports a database problem.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Status>();
}

/// Summarize server and cluster health. Exits with status 1 if the server is not running, is not ready, has a serious
/// warning, or failed its self-test.
#[derive(Debug, Args)]
pub(crate) struct Status {}

/// The collected status, which is also the `--json` output.
#[derive(Serialize)]
struct Report {
    /// Reasons for exiting with status 1.
    problems: Vec<&'static str>,
    server: Server,
    warnings: Vec<DescribedWarning>,
    /// `None` if a database outage prevents fetching them.
    #[serde(flatten)]
    details: Option<Details>,
}

/// The part of the status that requires the database.
#[derive(Serialize)]
struct Details {
    nodes: Vec<Node>,
    sessions: u64,
    /// Explains why the session count is incomplete.
    #[serde(skip)]
    sessions_note: Option<String>,
    self_test: SelfTest,
    backup: LastBackup,
}

impl CustomCommand for Status {
    const COMMAND: &str = "status";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.require_running()?;
        let server = client.call(&ShowServer {}).await?;
        let warnings = client.call(&ListWarnings {}).await?.warnings;
        // This must be the last request, because a timeout leaves the connection unusable.
        let details = if server.database_problem().is_some() {
            let details = tokio::time::timeout(OUTAGE_TIMEOUT, Details::fetch(client)).await;
            details.ok().and_then(Result::ok)
        } else {
            Some(Details::fetch(client).await?)
        };

        let note = match &details {
            Some(details) => details.sessions_note.clone(),
            None => Some("nodes, sessions, self-test and backup are omitted until the database returns".to_owned()),
        };
        let mut report = Report {
            problems: Vec::new(),
            server,
            warnings,
            details,
        };
        report.problems = report.problems();
        client.output.print(&report, report.printout().with_note(note))
    }
}

impl Details {
    async fn fetch(client: &mut Client) -> Result<Self, Failure> {
        let sessions = ListSessions {
            page: Page::first(1),
            ..ListSessions::default()
        };
        let sessions = client.call(&sessions).await?;
        let mut nodes = client.call(&ListNodes {}).await?.nodes;
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        let self_test = client.call(&ReadSelfTest {}).await?;
        let backup = client.call(&ReadLastBackup {}).await?;
        Ok(Self {
            nodes,
            sessions: sessions.total,
            sessions_note: sessions.incomplete_note().map(|note| format!("sessions: {note}")),
            self_test,
            backup,
        })
    }

    fn lines(&self) -> Vec<String> {
        let sections = [
            section("Nodes", self.nodes.iter().map(format_node), "only this one"),
            section("Sessions", [self.sessions.to_string()], ""),
            section("Self-test", format_self_test(&self.self_test), "none yet"),
            section("Last backup", format_backup(&self.backup), ""),
        ];
        sections.concat()
    }
}

impl Report {
    fn problems(&self) -> Vec<&'static str> {
        let has_serious_warning = self.warnings.iter().any(|warning| warning.severity == Severity::Bad);
        let readiness = if self.server.is_degraded {
            "the server is degraded"
        } else {
            "the server is not ready"
        };
        let problems = [
            (!self.server.not_ready.is_empty()).then_some(readiness),
            has_serious_warning.then_some("there are serious warnings: see hearth warning list"),
            self.details
                .as_ref()
                .is_some_and(|details| details.self_test.has_serious_failure())
                .then_some("the self-test failed: see hearth self-test show"),
        ];
        problems.into_iter().flatten().collect()
    }

    fn printout(&self) -> Printout {
        let server = &self.server;
        let version = format!(
            "{} on {}, running since {}",
            server.version,
            server.node,
            format_timestamp(server.started_at)
        );
        let state = if server.is_degraded { "DEGRADED" } else { "NO" };
        let not_ready = server
            .not_ready
            .iter()
            .map(|check| format!("{state}: {}: {}", check.part, check.reason));
        let no_hosts = if server.database_problem().is_some() {
            "unknown"
        } else {
            "none"
        };
        let sections = [
            section("Hearth", [version], ""),
            section("Ready", not_ready, "yes"),
            section("Hosts", server.hosts.iter().cloned(), no_hosts),
            self.details.as_ref().map_or_else(Vec::new, Details::lines),
            section(
                "Certificates",
                server.certificates.iter().map(format_certificate),
                "none",
            ),
            section("Warnings", self.warnings.iter().map(format_warning), "none"),
        ];
        let printout: Printout = sections.into_iter().flatten().collect();
        printout.with_failure((!self.problems.is_empty()).then(|| self.problems.join("\n")))
    }
}

/// Formats a labeled section with one value per line, truncated to `MAX_LINES` lines.
fn section(name: &str, values: impl IntoIterator<Item = String>, if_empty: &str) -> Vec<String> {
    let mut values: Vec<String> = values.into_iter().collect();
    if values.is_empty() {
        values.push(if_empty.to_owned());
    } else if values.len() > MAX_LINES {
        let more = values.split_off(MAX_LINES - 1).len();
        values.push(format!("and {more} more"));
    }
    let names = std::iter::once(name).chain(std::iter::repeat(""));
    names
        .zip(values)
        .map(|(name, value)| format!("{name:14}{}", one_line(&value)))
        .collect()
}

fn format_node(node: &Node) -> String {
    let marks = [
        node.is_leader.then_some(", leader"),
        node.slow.is_some().then_some(", slow"),
    ];
    let marks: String = marks.into_iter().flatten().collect();
    format!("{}: {}{marks}, version {}", node.name, node.state, node.version)
}

fn format_self_test(test: &SelfTest) -> Option<String> {
    let at = format_timestamp(test.tested_at?);
    Some(match &test.failure {
        Some(failure) => format!("FAILED at {at}: {failure}"),
        None if test.outcome == TestOutcome::Passed => format!("passed at {at}"),
        None => format!("skipped at {at}"),
    })
}

fn format_backup(last: &LastBackup) -> Vec<String> {
    let good = match &last.good {
        Some(good) => format!(
            "good, created at {} by {}",
            format_timestamp(good.started_at),
            good.node
        ),
        None => "none yet".to_owned(),
    };
    let remarks = [
        last.failed
            .as_ref()
            .map(|failed| format!("FAILED: {}", failed.summary_line())),
        last.is_overdue.then(|| "the next backup is OVERDUE".to_owned()),
        last.next_at
            .is_none()
            .then(|| "automatic backups are disabled".to_owned()),
    ];
    std::iter::once(good).chain(remarks.into_iter().flatten()).collect()
}

fn format_certificate(certificate: &Certificate) -> String {
    let name = certificate.names.first().map_or("unnamed", String::as_str);
    let state = if certificate.not_after < Timestamp::now() {
        "EXPIRED at"
    } else {
        "valid until"
    };
    let kind = if certificate.is_self_signed {
        "self-signed, "
    } else {
        ""
    };
    format!("{name}: {kind}{state} {}", format_timestamp(certificate.not_after))
}

fn format_warning(warning: &DescribedWarning) -> String {
    let mark = if warning.severity == Severity::Bad {
        "ERROR: "
    } else {
        ""
    };
    format!("{mark}{}: {}", warning.subject, warning.message)
}
