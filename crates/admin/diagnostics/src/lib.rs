//! Health checks for the configuration, database, certificates, ports, DNS, calls, compliance and resource limits.
//! Every reported problem comes with advice on fixing it.
//!
//! The crate root defines findings and implements `hearth check`. Most modules implement one check, with these
//! exceptions:
//!
//! - `deployment`: the input to the checks.
//! - `monitor`: periodic checks that raise warnings on a running node.
//! - `members`: collects warnings from peers.
//! - `self_test`: the end-to-end self-test.
//! - `coturn`: generates the TURN server configuration.

mod backends;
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
mod plaintext;
mod ports;
mod reachability;
pub mod self_test;
mod turn;

use std::{
    fs, io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use ::certificates::{AcmeCertificates, CertificateSources};
use base::settings::Values;
use i18n::{StaticText, Text, text};
use ops::cluster::Cluster;
use serde::Serialize;

use compliance::Settings;

pub use backends::auth_backend_finding;
pub use database::{explain_open_error, wait_for_database};
pub use deployment::{Database, Deployment, Listeners};
pub use monitor::{HealthMonitor, StoredState};
pub use reachability::{public_name, resolve_addresses};

/// Result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How serious the finding is.
    pub level: Level,
    /// The area that was checked, such as "database".
    pub subject: StaticText,
    /// Description of the observed state.
    pub message: Text,
    /// Suggested fix, or `None` if the check passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<Text>,
}

/// Severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// The check passed.
    Ok,
    /// Not a problem, but could be improved.
    Note,
    /// Degraded, or going to fail later.
    Warning,
    /// Currently broken.
    Error,
}

/// The node that is currently running on the data directory.
pub struct RunningServer {
    /// OS process ID.
    pub pid: u32,
    /// Socket addresses that the node listens on.
    pub listeners: Vec<SocketAddr>,
}

/// Status that `hearth check` has fetched from the running node.
pub struct ServerStatus {
    /// The node's process and listeners.
    pub server: RunningServer,
    /// The node's view of the cluster.
    pub cluster: Cluster,
    /// The node's own diagnosis, if it cannot use the database.
    pub database_problem: Option<ops::server::Finding>,
    /// One [`auth_backend_finding`] for each external authentication backend.
    pub backends: Vec<Finding>,
}

/// Runs all checks except the [data directory](data_dir) check.
pub async fn run(deployment: &Deployment, status: Option<&ServerStatus>) -> Vec<Finding> {
    let listeners = &deployment.listeners;
    let report = database::check(deployment, status).await;

    let mut findings = report.findings;
    findings.extend(failover::check(&deployment.database.options).await);
    findings.extend(certificates::check(
        &deployment.certificates,
        &report.domains,
        &report.acme_certificates,
    ));
    findings.extend(ports::check(listeners, status.map(|status| &status.server)));
    findings.extend(cluster::check(
        &deployment.links,
        report.is_clustered,
        status.map(|status| &status.cluster),
    ));
    findings.extend(dns::check(listeners, &report.domains).await);
    if let Some(status) = status {
        findings.extend(reachability::check(listeners, &report.domains).await);
        findings.extend_from_slice(&status.backends);
    }
    if let Some(settings) = &report.settings {
        findings.extend(calls::check(&settings.read::<im::Settings>().external_services).await);
        findings.extend(plaintext::check(&settings.read()));
        findings.extend(compliance::check(listeners, &Settings::from_values(settings), &report.domains).await);
    }
    findings.push(limits::check());
    findings
}

/// Checks whether a domain would work with the running server: DNS, reachability, ports and certificate.
pub async fn check_domain(deployment: &Deployment, running: &RunningServer, domain: &str) -> Vec<Finding> {
    let domains = [domain.to_owned()];
    let listeners = &deployment.listeners;
    let (dns_findings, reachability_findings) = tokio::join!(
        dns::check(listeners, &domains),
        reachability::check(listeners, &domains)
    );
    let mut findings = dns_findings;
    findings.extend(reachability_findings);
    findings.extend(ports::check(listeners, Some(running)));
    findings.extend(certificates::check(
        &deployment.certificates,
        &domains,
        &AcmeCertificates::default(),
    ));
    findings
}

/// Runs the periodic certificate check for a running node.
pub fn check_certificates(
    sources: &CertificateSources,
    domains: &[String],
    acme_certificates: &AcmeCertificates,
) -> Vec<Finding> {
    certificates::check(sources, domains, acme_certificates)
}

/// Runs the periodic DNS check for a running node. Private domains such as `localhost` are skipped, since they are not
/// expected in public DNS.
pub async fn check_dns(listeners: &Listeners, domains: &[String]) -> Vec<Finding> {
    let public = domains.iter().filter(|domain| !dns::is_private(domain));
    dns::check(listeners, &public.cloned().collect::<Vec<_>>()).await
}

/// Reports a problem with an ACME order.
pub(crate) fn acme_order_finding(message: Text, is_error: bool) -> Finding {
    const SUBJECT: StaticText = StaticText("certificate");
    let advice = text!("check the status of automatic certificates (ACME)");
    if is_error {
        Finding::error(SUBJECT, message, advice)
    } else {
        Finding::warning(SUBJECT, message, advice)
    }
}

/// Reports that the last backup failed.
pub(crate) fn backup_failed_finding(failure: &backup::BackupFailure) -> Finding {
    let advice = if failure.will_retry {
        text!("free up space, change the backup destination, or lower backup.keep; the server retries every hour")
    } else {
        text!("fix the cause, then run `hearth backup now`")
    };
    Finding::error(
        StaticText("backup"),
        text!("the last backup failed: {why}", why = failure.reason),
        advice,
    )
}

/// Reports that automatic backups are disabled even though the server has users.
pub(crate) fn backups_disabled_finding() -> Finding {
    Finding::warning(
        StaticText("backup"),
        text!("automatic backups are disabled"),
        text!("enable daily backups, or dismiss this warning if you use another backup tool"),
    )
}

/// Reports that several nodes share a database without clustering.
pub(crate) fn unclustered_nodes() -> Finding {
    Finding::warning(
        StaticText("cluster"),
        text!(
            "other nodes share this database, but clustering is disabled: users on different nodes do not see each \
             other online and receive messages only at their next login"
        ),
        text!("enable clustering, or stop the other nodes"),
    )
}

/// Reports that a database failover lost committed transactions.
pub(crate) fn lost_commits(at: jiff::Timestamp) -> Finding {
    Finding::error(
        StaticText("database"),
        text!(
            "the database lost changes made shortly before {time}, probably in a failover: messages, accounts and \
             properties from that time may be missing",
            time = ops::format_timestamp(at)
        ),
        text!("redo the changes made at that time, and switch the standby to synchronous replication"),
    )
}

/// Reports that some IP addresses are locked out.
pub(crate) fn blocked_addresses() -> Finding {
    Finding::warning(
        StaticText("logins"),
        text!("some IP addresses are blocked after failed logins to many accounts"),
        text!(
            "review the blocked logins; if an IP address belongs to an office, exempt it from lockouts \
             (lockout.exempt)"
        ),
    )
}

/// Reports an IP address that is flooding this node with login attempts.
pub(crate) fn login_flood(address: IpAddr) -> Finding {
    Finding::warning(
        StaticText("logins"),
        text!("{address} is flooding this server with login attempts and is being throttled"),
        text!("look for a client with an outdated password, or block the IP address (connections.blocked)"),
    )
}

/// Reports an IP address that has reached its connection limit.
pub(crate) fn address_at_limit(address: IpAddr) -> Finding {
    Finding::warning(
        StaticText("connections"),
        text!("connections from {address} were rejected because it reached the per-IP limit"),
        text!("if many users share this IP address, exempt it (connections.unlimited) or raise the limit"),
    )
}

/// Checks the configured database.
pub async fn check_database(deployment: &Deployment) -> Vec<Finding> {
    database::check(deployment, None).await.findings
}

/// Loads the stored properties, including secrets. Returns `None` if the database cannot be read.
pub async fn stored_settings(deployment: &Deployment) -> Option<Values> {
    database::check(deployment, None).await.settings
}

/// Checks the data directory. `holder` describes the process that holds its lock, if any.
pub fn data_dir(path: &Path, holder: Option<&str>, running: Option<&RunningServer>) -> Finding {
    const SUBJECT: StaticText = StaticText("data directory");
    let shown = path.display();
    if let Some(status) = running {
        return Finding::ok(
            SUBJECT,
            text!("{shown}, in use by this node, process {pid}", pid = status.pid),
        );
    }
    if let Some(holder) = holder {
        let advice = text!("wait for that process to finish starting or stopping; if it hangs, kill it");
        return Finding::error(
            SUBJECT,
            text!("{shown} is in use by {holder}, which is not responding"),
            advice,
        );
    }
    if !path.exists() {
        return will_be_created(SUBJECT, path);
    }
    match test_write(path) {
        Ok(()) => Finding::ok(SUBJECT, Text::untranslated(shown)),
        Err(error) => {
            let advice = text!("change the directory's owner to the user that runs the server");
            Finding::error(SUBJECT, text!("{shown} is not writable: {error}"), advice)
        }
    }
}

/// Checks that a missing file or directory can be created on first start.
fn will_be_created(subject: StaticText, path: &Path) -> Finding {
    let shown = path.display();
    match test_write(path) {
        Ok(()) => Finding::ok(subject, text!("{shown} will be created on first start")),
        Err(error) => Finding::error(
            subject,
            text!("{shown} cannot be created: {error}"),
            text!("give write access to the user that runs the server, or choose another directory"),
        ),
    }
}

/// Tests whether the current user can create files in `directory`, or in its nearest existing ancestor.
fn test_write(directory: &Path) -> io::Result<()> {
    let absolute = std::path::absolute(directory)?;
    let existing = absolute.ancestors().find(|path| path.exists()).unwrap_or(&absolute);
    let probe = existing.join(format!(".check-{}", std::process::id()));
    fs::write(&probe, b"")?;
    fs::remove_file(probe)
}

impl Finding {
    /// Creates a finding for a check that passed.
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

    /// Creates a finding for a problem that must be fixed.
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
    fn from(finding: Finding) -> Self {
        Self {
            severity: match finding.level {
                Level::Ok | Level::Note => "good",
                Level::Warning => "warn",
                Level::Error => "bad",
            },
            subject: finding.subject.into(),
            message: finding.message,
            advice: finding.advice,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The advice for a shared IP address must not recommend `connections.trusted`, because that would also lift the
    /// limits on password guessing and registration.
    #[test]
    fn shared_ip_advice_lifts_only_exceeded_limit() {
        for (finding, property) in [
            (blocked_addresses(), "lockout.exempt"),
            (address_at_limit([192, 0, 2, 1].into()), "connections.unlimited"),
        ] {
            let advice: String = finding.advice.iter().map(ToString::to_string).collect();
            assert!(advice.contains(property) && !advice.contains("trusted"), "{advice}");
        }
    }
}
