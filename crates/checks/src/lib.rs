//! Checks of configuration, database, certificates, ports, DNS, calls, compliance and limits. Each finding says how to fix
//! its problem.
//!
//! | to find | look in |
//! |---|---|
//! | `hearth check`, and findings | here |
//! | the checks that a running server repeats, for its warnings | `monitor`; those of other nodes: `members` |
//! | the steps of the self-test | `self_test/` |
//! | one check | the module with its name |

mod calls;
mod certificates;
mod clock;
mod cluster;
mod compliance;
mod database;
mod dns;
mod failover;
mod limits;
pub mod members;
mod monitor;
mod ports;
mod reach;
pub mod self_test;
mod sources;
mod turn;

use std::{
    fs, io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use cli::{Client, Connection, Failure, Output};
use compliance::Settings;
pub use database::{opened, wait_for_database};
pub use monitor::{HealthMonitor, StoredState};
use ops::{
    Printout,
    cluster::{Cluster, ShowCluster},
    server::ShowServer,
};
pub use reach::{addresses_of, public_name};
use serde::Serialize;
use text::{StaticText, Text, text};

use ::certificates::{OrderedCertificates, Origins};
use config::{Configuration, DataDir, Problems, warnings};
use setting::Values;

/// Result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Severity.
    pub level: Level,
    /// The part that was checked.
    pub subject: StaticText,
    /// What was found.
    pub message: Text,
    /// Advice to fix it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) advice: Option<Text>,
}

/// Severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// All is well.
    Ok,
    /// Nothing is wrong, but something could be better.
    Note,
    /// Something works badly, or will stop working.
    Warning,
    /// Something does not work.
    Error,
}

const CONFIGURATION: StaticText = StaticText("configuration");

/// The server that runs on the data directory.
pub struct RunningServer {
    /// Its process ID.
    pub pid: u32,
    /// All addresses that it listens on.
    pub listeners: Vec<SocketAddr>,
}

/// Runs all checks and prints the findings.
///
/// # Errors
/// One of the findings is an error.
pub async fn run(configuration: &Configuration, output: Output) -> Result<(), Failure> {
    let mut findings = configured(configuration);
    let data = DataDir::new(&configuration.config.data_dir);
    let connection = match data.holder() {
        Some(_) => Connection::to_server(&data.control_socket()).await,
        None => None,
    };
    let mut server = connection.map(|connection| Client::new(connection, output));
    let (running, cluster_status) = running(server.as_mut()).await.unzip();
    findings.push(data_dir(configuration, running.as_ref()));
    let found = database::check(configuration, running.is_some()).await;
    findings.extend(found.findings);
    findings.extend(failover::check(&configuration.config).await);
    findings.extend(certificates::check(
        &Origins::of(configuration),
        &found.domains,
        &found.ordered,
    ));
    findings.extend(ports::check(&configuration.config, running.as_ref()));
    findings.extend(cluster::check(
        &configuration.config,
        found.is_clustered,
        cluster_status.as_ref(),
    ));
    findings.extend(dns::check(&configuration.config, &found.domains).await);
    if let (Some(server), Some(_)) = (&mut server, &running) {
        findings.extend(reach::check(&configuration.config, &found.domains).await);
        findings.extend(sources::check(server).await);
    }
    if let Some(settings) = &found.settings {
        findings.extend(calls::check(&settings.read::<features::Settings>().external_services).await);
        findings.extend(compliance::check(&configuration.config, &Settings::of(settings), &found.domains).await);
    }
    findings.push(limits::check());
    print(&findings, output);
    match findings.iter().filter(|finding| finding.level == Level::Error).count() {
        0 => Ok(()),
        1 => Err(Failure::Operation("one problem must be fixed".to_owned())),
        errors => Err(Failure::Operation(format!("{errors} problems must be fixed"))),
    }
}

/// Checks whether a domain would work with the running server: DNS, reachability, ports and certificate.
pub async fn domain(configuration: &Configuration, running: &RunningServer, domain: &str) -> Vec<Finding> {
    let domains = [domain.to_owned()];
    let config = &configuration.config;
    let (names, reached) = tokio::join!(dns::check(config, &domains), reach::check(config, &domains));
    let mut findings = names;
    findings.extend(reached);
    findings.extend(ports::check(config, Some(running)));
    findings.extend(certificates::check(
        &Origins::of(configuration),
        &domains,
        &OrderedCertificates::default(),
    ));
    findings
}

/// Regular check of a running server's certificates.
pub fn certificates(origins: &Origins, domains: &[String], ordered: &OrderedCertificates) -> Vec<Finding> {
    certificates::check(origins, domains, ordered)
}

/// Regular check of the DNS records for a running server. Private names are left out, because nobody expects them in
/// public DNS.
pub async fn names(configuration: &Configuration, domains: &[String]) -> Vec<Finding> {
    let public = domains.iter().filter(|domain| !dns::is_private(domain));
    dns::check(&configuration.config, &public.cloned().collect::<Vec<_>>()).await
}

/// Finding for a certificate order with problems.
pub(crate) fn certificate_order(message: Text, is_bad: bool) -> Finding {
    const SUBJECT: StaticText = StaticText("certificate");
    let advice = text!("check the status of automatic certificates (ACME)");
    if is_bad {
        Finding::error(SUBJECT, message, advice)
    } else {
        Finding::warning(SUBJECT, message, advice)
    }
}

/// Finding for a backup that the server could not make by itself.
pub(crate) fn failed_backup(why: &str) -> Finding {
    Finding::error(
        StaticText("backup"),
        text!("the last backup failed: {why}"),
        text!("free some space, or change the place of backups or backup.keep; the server tries again every hour"),
    )
}

/// Finding for a server with people on it that makes no backups.
pub(crate) fn no_backups() -> Finding {
    Finding::warning(
        StaticText("backup"),
        text!("automatic backups are off"),
        text!("turn on daily backups, or dismiss this warning if another program makes backups"),
    )
}

/// Finding for several servers that use one database without being a cluster.
pub(crate) fn separate_servers() -> Finding {
    Finding::warning(
        StaticText("cluster"),
        text!(
            "other servers use this database, too, but clustering is off: users on different servers do not see each \
             other online, and get messages only at their next login"
        ),
        text!("turn on clustering, or stop the other servers"),
    )
}

/// Finding for a failover of the database that has lost commits.
pub(crate) fn lost_commits(at: jiff::Timestamp) -> Finding {
    Finding::error(
        StaticText("database"),
        text!(
            "the database lost changes made shortly before {time}, probably in a failover: messages, accounts and \
             settings from that time may be missing",
            time = ops::time_text(at)
        ),
        text!("redo the changes made at that time, and switch the standby to synchronous replication"),
    )
}

/// Finding for addresses that cannot log in.
pub(crate) fn blocked_addresses() -> Finding {
    Finding::warning(
        StaticText("logins"),
        text!("some addresses are blocked after failed logins to many accounts"),
        text!(
            "review the blocked logins; if an address belongs to an office, add it to the networks that are \
             never blocked (lockout.exempt)"
        ),
    )
}

/// Finding for an address that floods this server with login attempts.
pub(crate) fn login_flood(address: IpAddr) -> Finding {
    Finding::warning(
        StaticText("logins"),
        text!("{address} is flooding this server with login attempts and is being throttled"),
        text!("look for a client with an outdated password, or block the address (connections.blocked)"),
    )
}

/// Finding for an address whose connections were refused.
pub(crate) fn address_at_limit(address: IpAddr) -> Finding {
    Finding::warning(
        StaticText("connections"),
        text!("connections from {address} were refused because it reached the per-address limit"),
        text!("if many people share this address, exempt it from the limit (connections.unlimited) or raise the limit"),
    )
}

/// Checks the configured database.
pub async fn database(configuration: &Configuration) -> Vec<Finding> {
    database::check(configuration, false).await.findings
}

/// The settings in the database, with their secrets; `None` if it cannot be read.
pub async fn stored_settings(configuration: &Configuration) -> Option<Values> {
    database::check(configuration, false).await.settings
}

/// Reports an invalid configuration. Nothing else can be checked then.
pub fn invalid_configuration(problems: &Problems, output: Output) -> Failure {
    let finding = |problem| {
        Finding::error(
            CONFIGURATION,
            Text::untranslated(problem),
            text!("fix the configuration first; all other checks were skipped"),
        )
    };
    print(&problems.0.iter().map(finding).collect::<Vec<_>>(), output);
    Failure::Usage("the configuration cannot be used".to_owned())
}

fn print(findings: &[Finding], output: Output) {
    let lines = findings.iter().map(|finding| {
        let level = match finding.level {
            Level::Ok => "ok     ",
            Level::Note => "note   ",
            Level::Warning => "warning",
            Level::Error => "ERROR  ",
        };
        let advice = finding
            .advice
            .iter()
            .map(|advice| format!("\n        {:15}{advice}", ""))
            .collect::<String>();
        format!("{level} {:15}{}{advice}", finding.subject, finding.message)
    });
    // Only a printout with a failure fails.
    let _ = output.print(&findings, lines.collect::<Printout>());
}

fn configured(configuration: &Configuration) -> Vec<Finding> {
    let from = match &configuration.file {
        Some(file) => text!("read from {file}", file = file.display()),
        None => text!("no file; using defaults, environment variables and flags"),
    };
    let warning = |text: String| Finding {
        level: Level::Warning,
        subject: CONFIGURATION,
        message: Text::untranslated(text),
        advice: None,
    };
    let mut findings = vec![Finding::ok(CONFIGURATION, from)];
    findings.extend(warnings(configuration).into_iter().map(warning));
    findings
}

/// The running server, with its cluster status.
async fn running(client: Option<&mut Client>) -> Option<(RunningServer, Cluster)> {
    let client = client?;
    let server = client.call(&ShowServer {}).await.ok()?;
    let listeners = server.listeners.iter();
    let running = RunningServer {
        pid: server.pid,
        listeners: listeners.filter_map(|listener| listener.address.parse().ok()).collect(),
    };
    let cluster = client.call(&ShowCluster {}).await.ok()?;
    Some((running, cluster))
}

fn data_dir(configuration: &Configuration, running: Option<&RunningServer>) -> Finding {
    const SUBJECT: StaticText = StaticText("data directory");
    let path = &configuration.config.data_dir;
    let shown = path.display();
    if let Some(status) = running {
        return Finding::ok(
            SUBJECT,
            text!("{shown}, in use by this server, process {pid}", pid = status.pid),
        );
    }
    if let Some(holder) = DataDir::new(path).holder() {
        let advice = text!("wait for that process to finish starting or stopping; if it hangs, kill it");
        return Finding::error(
            SUBJECT,
            text!("{shown} is in use by {holder}, which does not answer"),
            advice,
        );
    }
    if !path.exists() {
        return will_be_created(SUBJECT, path);
    }
    match test_write(path) {
        Ok(()) => Finding::ok(SUBJECT, Text::untranslated(shown)),
        Err(error) => {
            let advice = text!("make the user that runs the server the owner of this directory");
            Finding::error(SUBJECT, text!("{shown} cannot be written to: {error}"), advice)
        }
    }
}

/// Finding for a missing file or directory that the first start creates.
fn will_be_created(subject: StaticText, path: &Path) -> Finding {
    let shown = path.display();
    match test_write(path) {
        Ok(()) => Finding::ok(subject, text!("{shown} will be created at the first start")),
        Err(error) => Finding::error(
            subject,
            text!("{shown} cannot be created: {error}"),
            text!("give write access to the user that runs the server, or choose another directory"),
        ),
    }
}

/// Tests whether this user can create files in a directory. If it is missing, tests the nearest one above it.
fn test_write(directory: &Path) -> io::Result<()> {
    let absolute = std::path::absolute(directory)?;
    let existing = absolute.ancestors().find(|path| path.exists()).unwrap_or(&absolute);
    let probe = existing.join(format!(".check-{}", std::process::id()));
    fs::write(&probe, b"")?;
    fs::remove_file(probe)
}

impl Finding {
    fn ok(subject: StaticText, message: Text) -> Self {
        Self {
            level: Level::Ok,
            subject,
            message,
            advice: None,
        }
    }

    fn note(subject: StaticText, message: Text, advice: Text) -> Self {
        Self {
            level: Level::Note,
            ..Self::warning(subject, message, advice)
        }
    }

    fn warning(subject: StaticText, message: Text, advice: Text) -> Self {
        Self {
            level: Level::Warning,
            subject,
            message,
            advice: Some(advice),
        }
    }

    fn error(subject: StaticText, message: Text, advice: Text) -> Self {
        Self {
            level: Level::Error,
            subject,
            message,
            advice: Some(advice),
        }
    }
}

impl From<Finding> for ops::logins::Finding {
    fn from(found: Finding) -> Self {
        Self {
            severity: match found.level {
                Level::Ok | Level::Note => "good",
                Level::Warning => "warn",
                Level::Error => "bad",
            },
            subject: found.subject.into(),
            message: found.message,
            advice: found.advice,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `connections.trusted` would end the limits on guesses and registrations, too.
    #[test]
    fn the_advice_for_a_shared_address_lifts_only_the_limit_that_it_has_hit() {
        for (finding, property) in [
            (blocked_addresses(), "lockout.exempt"),
            (address_at_limit([192, 0, 2, 1].into()), "connections.unlimited"),
        ] {
            let advice: String = finding.advice.iter().map(ToString::to_string).collect();
            assert!(advice.contains(property) && !advice.contains("trusted"), "{advice}");
        }
    }
}
