//! Background health monitoring for the admin console.
//!
//! The monitor checks DNS and certificates periodically, and combines the results with warnings about ACME orders,
//! backups and limits, and with the problems that peers report.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use auth::Authenticator;
use backup::{BackupFailure, BackupSettings, LastBackup};
use certificates::{Acme, AcmeCertificates, CertificateManager, CertificateSources};
use cluster::secrets::KeyStatus;
use i18n::text;
use jiff::Timestamp;
use ops::{
    Services,
    certificates::Severity,
    server::{Certificate, ENCRYPTION_KEY_TOPIC, HealthWarnings, SelfTest, SelfTestSettings},
};
use parking_lot::Mutex;
use storage::{AccountFilter, ClockChecks, NodeStatus, RegisteredNode, Storage, StorageError};
use tokio::{sync::Notify, time::Instant};
use transport::{CertificateAndKey, Certificates, ConnectionLimiter};

use crate::{Finding, Listeners};

/// Interval between full checks. DNS and certificates rarely change, and each check queries third-party name servers.
const CHECK_INTERVAL: Duration = Duration::from_secs(1800);
/// Interval for polling the in-memory host list and certificates for changes.
const CHANGE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for polling the database for changes.
const DATABASE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A server with at most this many accounts counts as a trial installation and gets no warning about missing backups.
const MAX_TRIAL_ACCOUNTS: u32 = 5;
/// Interval for polling limits, flooding senders, authentication backends and integrations.
const LIMITS_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long to show the warning after a connection is rejected.
const REJECTION_WARNING_TTL: Duration = Duration::from_secs(3600);

/// How long to show the warning after a database failover has lost committed transactions.
const LOST_COMMITS_WARNING_DAYS: u32 = 7;

/// Shared handle to the latest health check results.
#[derive(Clone)]
pub struct HealthMonitor {
    /// Name of the local node.
    pub node_name: Arc<str>,
    results: Arc<Mutex<Results>>,
    /// Notified when an administrator requests a recheck.
    recheck_local: Arc<Notify>,
    /// Notified when peers should rerun their checks as well.
    pub(crate) recheck_peers: Arc<Notify>,
}

#[derive(Default)]
struct Results {
    checked_at: Option<Timestamp>,
    is_checking: bool,
    /// Results of the periodic certificate, DNS and database checks.
    checks: Vec<Finding>,
    /// Warnings about IP addresses that have hit a login or connection limit.
    limits: Vec<Finding>,
    clock: Option<Finding>,
    /// A problem with this node's encryption key.
    key: Option<Finding>,
    backup_failure: Option<BackupFailure>,
    /// Warnings about senders that are flooding the server. These are based on cluster-wide counters, so they are not
    /// exchanged with peers.
    flooding_senders: Vec<ops::server::Finding>,
    /// Authentication backends that this node cannot reach.
    unreachable_backends: Vec<Finding>,
    /// Authentication backends whose last sync was incomplete. These come from the shared database, so they are not
    /// exchanged with peers.
    incomplete_syncs: Vec<Finding>,
    /// Lagging webhooks and feeds, and failing hooks. These also come from the shared database.
    integrations: Vec<Finding>,
    /// The last stored self-test result, or `None` while the scheduled test is disabled.
    self_test: Option<SelfTest>,
    /// Problems reported by peers, paired with the node name.
    peer_findings: Vec<(String, ops::server::Finding)>,
    /// Certificates obtained through ACME.
    acme_certificates: AcmeCertificates,
}

/// Handles to the persistent state that the monitor checks.
pub struct StoredState {
    /// Queried for account counts, running nodes and failover risks.
    pub storage: Storage,
    /// Queried for failing certificate orders.
    pub acme: Acme,
    /// Determines whether scheduled backups are enabled.
    pub backup_settings: Arc<ArcSwap<BackupSettings>>,
}

/// Snapshot of a check's inputs (hosts, certificates and the last backup result), used to detect changes.
struct CheckInputs {
    domains: Arc<Vec<String>>,
    certificate_sources: Arc<CertificateSources>,
    served_certificates: Vec<Arc<CertificateAndKey>>,
    backup_failure: Option<BackupFailure>,
}

impl HealthMonitor {
    /// Creates a monitor for the named node, with no results yet.
    pub fn new(node_name: &str) -> Self {
        Self {
            node_name: node_name.into(),
            results: Arc::default(),
            recheck_local: Arc::default(),
            recheck_peers: Arc::default(),
        }
    }

    /// Returns the latest warnings for the whole cluster.
    pub fn warnings(&self) -> HealthWarnings {
        let mut findings = self.local_findings();
        let results = self.results.lock();
        findings.extend(results.peer_findings.iter().cloned());

        let mut cluster_wide = results.flooding_senders.clone();
        let stored = results.incomplete_syncs.iter().chain(&results.integrations);
        cluster_wide.extend(stored.cloned().map(ops::server::Finding::from));
        for host in results.self_test.iter().flat_map(|test| &test.hosts) {
            match &host.node {
                Some(node) => findings.extend(host.findings().map(|finding| (node.clone(), finding))),
                None => cluster_wide.extend(host.findings()),
            }
        }

        HealthWarnings {
            checked_at: results.checked_at,
            is_checking: results.is_checking,
            findings,
            cluster_wide,
        }
    }

    /// Returns this node's latest findings, including passed checks, each paired with the node it concerns.
    pub(crate) fn local_findings(&self) -> Vec<(String, ops::server::Finding)> {
        let results = self.results.lock();
        let backup = results
            .backup_failure
            .as_ref()
            .map(|failure| (failure.node.clone(), crate::backup_failed_finding(failure)));
        results
            .checks
            .iter()
            .chain(&results.key)
            .chain(&results.limits)
            .chain(&results.clock)
            .chain(&results.unreachable_backends)
            .map(|finding| (self.node_name.to_string(), finding.clone()))
            .chain(backup)
            .map(|(node, finding)| (node, finding.into()))
            .collect()
    }

    /// Raises or clears the warning about this node's encryption key.
    pub fn set_key_status(&self, status: &KeyStatus) {
        self.results.lock().key = match status {
            KeyStatus::Ready | KeyStatus::Pending => None,
            KeyStatus::Failed(reason) => Some(Finding::error(
                ENCRYPTION_KEY_TOPIC,
                reason.clone(),
                text!(
                    "the node is not ready until it has stored the encryption key: enable clustering so that it \
                     can fetch the key, or provide the key yourself; if the key is lost, run `hearth check`"
                ),
            )),
        };
    }

    pub(crate) fn set_peer_findings(&self, findings: Vec<(String, ops::server::Finding)>) {
        self.results.lock().peer_findings = findings;
    }

    /// Describes the certificates that this node presents.
    pub fn describe(&self, certificates: &Certificates) -> Vec<Certificate> {
        let pairs = certificates.pairs();
        let results = self.results.lock();
        pairs
            .iter()
            .map(|pair| results.acme_certificates.describe(pair.info()))
            .collect()
    }

    /// Reruns the checks on every node.
    pub fn recheck_all_nodes(&self) {
        self.check_locally();
        self.recheck_peers.notify_one();
    }

    /// Reruns this node's checks as soon as any run in progress has finished.
    pub(crate) fn check_locally(&self) {
        self.results.lock().is_checking = true;
        self.recheck_local.notify_one();
    }

    /// Watches for IP addresses that have hit a limit. Never returns.
    ///
    /// A change in these findings deliberately does not trigger the other checks, because unauthenticated clients could
    /// then make them run at will.
    pub async fn watch_limits(self, authenticator: Authenticator, limiter: Arc<ConnectionLimiter>) {
        loop {
            let blocked = authenticator
                .limited_sources()
                .iter()
                .filter(|source| source.is_blocked)
                .count();
            base::metrics::AUTH_BLOCKED_ADDRESSES.set(blocked);
            let rejected = limiter
                .last_at_limit()
                .filter(|(_, at)| at.elapsed() < REJECTION_WARNING_TTL);
            let findings = [
                (blocked > 0).then(crate::blocked_addresses),
                authenticator.flooding_address().map(crate::login_flood),
                rejected.map(|(address, _)| crate::address_at_limit(address)),
            ];
            self.results.lock().limits = findings.into_iter().flatten().collect();
            tokio::time::sleep(LIMITS_POLL_INTERVAL).await;
        }
    }

    /// Runs the clock checks, and reports and logs their result. Never returns.
    pub async fn watch_clock(self, storage: Storage) {
        loop {
            let status = storage.clock().status();
            let finding = crate::clock::finding(status);
            let previous = std::mem::replace(&mut self.results.lock().clock, finding.clone());
            if finding != previous {
                match finding {
                    Some(finding) => {
                        let advice = finding.advice.unwrap_or_default();
                        tracing::error!(?status, "{}; {advice}", finding.message);
                    }
                    None => tracing::info!("the clock is trusted again; deletion of expired data resumes"),
                }
            }

            tokio::time::sleep(ClockChecks::INTERVAL).await;
            // Database errors are reported by other checks.
            let _ = storage.clock_checks().check().await;
        }
    }

    /// Watches for flooding senders. Never returns.
    pub async fn watch_for_flooding(self, services: Arc<Services>) {
        loop {
            // Database errors are reported by other checks.
            if let Ok(findings) = services.sender_findings().await {
                self.results.lock().flooding_senders = findings;
            }
            tokio::time::sleep(LIMITS_POLL_INTERVAL).await;
        }
    }

    /// Watches for authentication backends that are unreachable or only partially synced. Never returns.
    pub async fn watch_auth_backends(self, services: Arc<Services>) {
        loop {
            let warnings = services.backends.warnings().await.into_iter();
            let findings =
                warnings.map(|(message, is_unreachable)| crate::backends::problem_finding(message, is_unreachable));
            let (unreachable, incomplete) = findings.partition(|finding| finding.level == crate::Level::Error);
            self.results.lock().unreachable_backends = unreachable;
            self.results.lock().incomplete_syncs = incomplete;
            tokio::time::sleep(LIMITS_POLL_INTERVAL).await;
        }
    }

    /// Watches for lagging webhooks and feeds, and for failing hooks. Never returns.
    pub async fn watch_integrations(self, services: Arc<Services>) {
        loop {
            // Database errors are reported by other checks.
            if let Ok(warnings) = services.integrations.warnings().await {
                let findings = warnings.into_iter().map(|warning| Finding {
                    level: if warning.is_serious {
                        crate::Level::Error
                    } else {
                        crate::Level::Warning
                    },
                    ..Finding::error(i18n::StaticText("integration"), warning.message, warning.advice)
                });
                self.results.lock().integrations = findings.collect();
            }
            tokio::time::sleep(LIMITS_POLL_INTERVAL).await;
        }
    }

    /// Polls for the latest self-test result, regardless of which node ran the test. Never returns.
    pub async fn watch_self_test(self, services: Arc<Services>, settings: Arc<ArcSwap<SelfTestSettings>>) {
        loop {
            // Database errors are reported by other checks.
            if let Ok(test) = services.last_self_test().await {
                let is_scheduled = settings.load().interval_secs > 0;
                self.results.lock().self_test = is_scheduled.then_some(test);
            }
            tokio::time::sleep(DATABASE_POLL_INTERVAL).await;
        }
    }

    /// Returns when the last self-test ran and whether it failed, or `None` if none has run or the scheduled test is
    /// disabled.
    pub fn last_self_test(&self) -> Option<(Timestamp, bool)> {
        let results = self.results.lock();
        let test = results.self_test.as_ref()?;
        Some((test.tested_at?, test.has_serious_failure()))
    }

    /// Runs the checks periodically, on request, and whenever hosts, certificates, ACME orders or the backup status
    /// change. Never returns.
    pub async fn run(
        self,
        listeners: Listeners,
        certificates: CertificateManager,
        stored: StoredState,
        backup: Arc<LastBackup>,
    ) {
        let mut dns_findings: Vec<Finding> = Vec::new();
        loop {
            let inputs = CheckInputs::capture(&certificates, &backup);
            let stored_findings = stored.findings().await;
            // Database errors are reported by other checks.
            if let Ok(acme_certificates) = AcmeCertificates::read(&stored.storage).await {
                self.results.lock().acme_certificates = acme_certificates;
            }
            let acme_certificates = self.results.lock().acme_certificates.clone();
            let mut findings =
                crate::check_certificates(&inputs.certificate_sources, &inputs.domains, &acme_certificates);
            findings.extend(stored_findings.iter().cloned());
            self.results.lock().backup_failure.clone_from(&inputs.backup_failure);

            // DNS lookups can take seconds, so keep showing the previous DNS results until they finish.
            self.publish(&findings, &dns_findings, true);
            dns_findings = crate::check_dns(&listeners, &inputs.domains).await;
            self.publish(&findings, &dns_findings, false);
            self.wait_for_change(&inputs, &certificates, &backup, &stored_findings, &stored)
                .await;
        }
    }

    fn publish(&self, findings: &[Finding], dns_findings: &[Finding], is_checking: bool) {
        let mut results = self.results.lock();
        results.checks = [findings, dns_findings].concat();
        results.is_checking = is_checking;
        if !is_checking {
            results.checked_at = Some(Timestamp::now());
        }
    }

    /// Waits until new checks are due.
    async fn wait_for_change(
        &self,
        inputs: &CheckInputs,
        certificates: &CertificateManager,
        backup: &LastBackup,
        stored_findings: &[Finding],
        stored: &StoredState,
    ) {
        let started_at = Instant::now();
        let mut read_at = Instant::now();
        while started_at.elapsed() < CHECK_INTERVAL && inputs.is_current(certificates, backup) {
            if read_at.elapsed() >= DATABASE_POLL_INTERVAL {
                if stored.findings().await != stored_findings {
                    return;
                }
                read_at = Instant::now();
            }
            tokio::select! {
                () = self.recheck_local.notified() => return,
                () = tokio::time::sleep(CHANGE_POLL_INTERVAL) => {}
            }
        }
    }
}

impl CheckInputs {
    fn capture(certificates: &CertificateManager, backup: &LastBackup) -> Self {
        Self {
            domains: certificates.domains.load_full(),
            certificate_sources: certificates.sources.load_full(),
            served_certificates: certificates
                .served
                .as_ref()
                .map_or_else(Vec::new, |served| served.pairs()),
            backup_failure: backup.failure(),
        }
    }

    /// Returns whether the inputs are unchanged since this snapshot was taken.
    fn is_current(&self, certificates: &CertificateManager, backup: &LastBackup) -> bool {
        let now = Self::capture(certificates, backup);
        let is_same_certificate = |(before, now): (&Arc<CertificateAndKey>, &Arc<CertificateAndKey>)| {
            // Reloading unchanged files yields a new `Arc` with the same chain.
            Arc::ptr_eq(before, now) || before.chain() == now.chain()
        };
        self.domains == now.domains
            && self.certificate_sources == now.certificate_sources
            && self.backup_failure == now.backup_failure
            && self.served_certificates.len() == now.served_certificates.len()
            && self
                .served_certificates
                .iter()
                .zip(&now.served_certificates)
                .all(is_same_certificate)
    }
}

impl StoredState {
    /// Checks for failing ACME orders, missing backups, unclustered nodes that share the database, and failover
    /// problems.
    async fn findings(&self) -> Vec<Finding> {
        let mut findings = acme_order_findings(&self.acme).await;
        let backups_enabled = self.backup_settings.load().interval_days > 0;
        // Database errors are reported by other checks.
        if !backups_enabled && self.exceeds_trial_size().await.unwrap_or_default() {
            findings.push(crate::backups_disabled_finding());
        }
        if self.has_multiple_standalone_nodes().await.unwrap_or_default() {
            findings.push(crate::unclustered_nodes());
        }
        let lost_at = self.storage.diagnostics().lost_commits_at().await.unwrap_or_default();
        let lost_at = lost_at.filter(|at| *at > self.storage.days_ago(LOST_COMMITS_WARNING_DAYS));
        findings.extend(lost_at.map(crate::lost_commits));
        let risks = self.storage.diagnostics().failover_risks();
        findings.extend(risks.iter().map(crate::failover::finding));
        findings
    }

    /// Returns whether more than one standalone node is running against this database.
    async fn has_multiple_standalone_nodes(&self) -> Result<bool, StorageError> {
        let nodes = self.storage.cluster().nodes().await?;
        let is_standalone =
            |node: &&RegisteredNode| node.state.node_status == NodeStatus::Standalone && !ops::cluster::is_silent(node);
        Ok(nodes.iter().filter(is_standalone).count() > 1)
    }

    /// Returns whether the server has too many accounts to be a trial installation.
    async fn exceeds_trial_size(&self) -> Result<bool, StorageError> {
        let accounts = self.storage.accounts();
        let limit = MAX_TRIAL_ACCOUNTS + 1;
        let mut count = 0;
        for host in self.storage.hosts().list().await? {
            // Listing with a limit reads only a few rows, whereas counting would read all of them.
            count += accounts.list(host.id, &AccountFilter::default(), limit).await?.len();
            if count >= limit as usize {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns one finding per host whose ACME order is failing.
async fn acme_order_findings(acme: &Acme) -> Vec<Finding> {
    // Database errors are reported by other checks.
    let failing = acme.failing_hosts().await.unwrap_or_default();
    let findings = failing.iter().map(|host| {
        let (severity, state) = host.describe(&ops::format_timestamp);
        let message = text!("ACME certificate for {host}: {state}", host = host.host);
        crate::acme_order_finding(message, severity == Severity::Bad)
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_findings_are_not_attributed_to_local_node() {
        let monitor = HealthMonitor::new("chat1");
        let finding = crate::backends::problem_finding(text!("sync failed"), false);
        monitor.results.lock().incomplete_syncs = vec![finding];

        let warnings = monitor.warnings();
        assert!(warnings.findings.is_empty());
        assert_eq!(warnings.cluster_wide.len(), 1);
    }
}
