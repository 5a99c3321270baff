//! Checks of configuration, database, certificates, ports, DNS, calls, compliance and limits. Each finding says how to fix
//! its problem.
//!
//! | to find | look in |
//! |---|---|
//! | `hearth check`, and findings | here |
//! | the checks that a running server repeats, for its warnings | `monitor`; those of other nodes: `members` |
//! | the steps of the self-test | `self_test/` |
//! | the input of the checks | `deployment` |
//! | the configuration file for the TURN relay | `coturn/` |
//! | one check | the module with its name |

mod calls;
mod certificates;
mod clock;
mod cluster;
mod compliance;
pub mod coturn;
mod database;
mod deployment;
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

use ::certificates::{OrderedCertificates, Origins};
use base::settings::Values;
use i18n::{StaticText, Text, text};
use ops::cluster::Cluster;
use serde::Serialize;

use compliance::Settings;

pub use database::{opened, wait_for_database};
pub use deployment::{Database, Deployment, Listeners};
pub use monitor::{HealthMonitor, StoredState};
pub use reach::{addresses_of, public_name};
pub use sources::source_finding;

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
    pub advice: Option<Text>,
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

/// The server that runs on the data directory.
pub struct RunningServer {
    /// Its process ID.
    pub pid: u32,
    /// All addresses that it listens on.
    pub listeners: Vec<SocketAddr>,
}

/// What `hearth check` has learned from the running server.
pub struct ServerStatus {
    /// Its process and listeners.
    pub server: RunningServer,
    /// Its view of the cluster.
    pub cluster: Cluster,
    /// One [`source_finding`] for each external authentication backend.
    pub sources: Vec<Finding>,
}

/// Runs all checks except that of the [data directory](data_dir).
pub async fn run(deployment: &Deployment, status: Option<&ServerStatus>) -> Vec<Finding> {
    let listeners = &deployment.listeners;
    let found = database::check(deployment, status.is_some()).await;

    let mut findings = found.findings;
    findings.extend(failover::check(&deployment.database.options).await);
    findings.extend(certificates::check(
        &deployment.certificates,
        &found.domains,
        &found.ordered,
    ));
    findings.extend(ports::check(listeners, status.map(|status| &status.server)));
    findings.extend(cluster::check(
        &deployment.links,
        found.is_clustered,
        status.map(|status| &status.cluster),
    ));
    findings.extend(dns::check(listeners, &found.domains).await);
    if let Some(status) = status {
        findings.extend(reach::check(listeners, &found.domains).await);
        findings.extend_from_slice(&status.sources);
    }
    if let Some(settings) = &found.settings {
        findings.extend(calls::check(&settings.read::<im::Settings>().external_services).await);
        findings.extend(compliance::check(listeners, &Settings::of(settings), &found.domains).await);
    }
    findings.push(limits::check());
    findings
}

/// Checks whether a domain would work with the running server: DNS, reachability, ports and certificate.
pub async fn domain(deployment: &Deployment, running: &RunningServer, domain: &str) -> Vec<Finding> {
    let domains = [domain.to_owned()];
    let listeners = &deployment.listeners;
    let (names, reached) = tokio::join!(dns::check(listeners, &domains), reach::check(listeners, &domains));
    let mut findings = names;
    findings.extend(reached);
    findings.extend(ports::check(listeners, Some(running)));
    findings.extend(certificates::check(
        &deployment.certificates,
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
pub async fn names(listeners: &Listeners, domains: &[String]) -> Vec<Finding> {
    let public = domains.iter().filter(|domain| !dns::is_private(domain));
    dns::check(listeners, &public.cloned().collect::<Vec<_>>()).await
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

/// Finding for a failed backup.
pub(crate) fn failed_backup(failure: &backup::BackupFailure) -> Finding {
    let advice = if failure.is_retried {
        text!("free some space, or change the place of backups or backup.keep; the server tries again every hour")
    } else {
        text!("fix the cause, then run `hearth backup now`")
    };
    Finding::error(
        StaticText("backup"),
        text!("the last backup failed: {why}", why = failure.why),
        advice,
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
pub async fn database(deployment: &Deployment) -> Vec<Finding> {
    database::check(deployment, false).await.findings
}

/// The settings in the database, with their secrets; `None` if it cannot be read.
pub async fn stored_settings(deployment: &Deployment) -> Option<Values> {
    database::check(deployment, false).await.settings
}

/// Checks the data directory. `holder` names the process that has locked it.
pub fn data_dir(path: &Path, holder: Option<&str>, running: Option<&RunningServer>) -> Finding {
    const SUBJECT: StaticText = StaticText("data directory");
    let shown = path.display();
    if let Some(status) = running {
        return Finding::ok(
            SUBJECT,
            text!("{shown}, in use by this server, process {pid}", pid = status.pid),
        );
    }
    if let Some(holder) = holder {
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
    /// A check that passed.
    pub fn ok(subject: StaticText, message: Text) -> Self {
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

    /// A problem that must be fixed.
    pub fn error(subject: StaticText, message: Text, advice: Text) -> Self {
        Self {
            level: Level::Error,
            subject,
            message,
            advice: Some(advice),
        }
    }
}

impl From<Finding> for ops::server::Finding {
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
