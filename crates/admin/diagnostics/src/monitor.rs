//! Background health monitoring for the admin console.
//!
//! The monitor checks DNS and certificates periodically, and combines the results with warnings about ACME orders,
//! backups and limits, and with the problems that peers report.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use auth::Authenticator;
use backup::{BackupFailure, BackupSettings, LastBackup};
use certificates::{Acme, CertificateManager, OrderedCertificates, Origins};
use cluster::secrets::KeyStatus;
use i18n::text;
use jiff::Timestamp;
use ops::{
    Services,
    certificates::Severity,
    server::{Certificate, HealthWarnings, KEY_TOPIC, SelfTest, SelfTestSettings},
};
use parking_lot::Mutex;
use storage::{AccountFilter, ClockChecks, NodeStatus, Server, Storage, StorageError};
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
const TRIAL_ACCOUNTS_MAX: u32 = 5;
/// Interval for polling limits, flooding senders, authentication backends and integrations.
const LIMITS_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long to show the warning after a connection is rejected.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(3600);

/// How long to show the warning about lost commits.
const LOSS_SHOWN_DAYS: u32 = 7;

/// Shared handle to the latest health check results.
#[derive(Clone)]
pub struct HealthMonitor {
    /// Name of the local node.
    pub server: Arc<str>,
    results: Arc<Mutex<Results>>,
    /// Notified when an administrator requests a recheck.
    requested: Arc<Notify>,
    /// Notified when peers should rerun their checks as well.
    pub(crate) requested_elsewhere: Arc<Notify>,
}

#[derive(Default)]
struct Results {
    looked_at: Option<Timestamp>,
    is_checking: bool,
    checks: Vec<Finding>,
    limits: Vec<Finding>,
    clock: Option<Finding>,
    key: Option<Finding>,
    backup_failure: Option<BackupFailure>,
    /// Warnings about flooding senders. Every node derives the full list from cluster-wide counters.
    senders: Vec<ops::server::Finding>,
    /// Authentication backends that this node cannot reach.
    absent_sources: Vec<Finding>,
    /// Backends whose last sync was incomplete. Every node reads the full list from the database.
    incomplete_sources: Vec<Finding>,
    /// Lagging webhooks and feeds, and failing hooks. Every node reads the full list from the database.
    integrations: Vec<Finding>,
    /// The last stored self-test result, or `None` while the scheduled test is disabled.
    self_test: Option<SelfTest>,
    /// Problems reported by peers, paired with the node name.
    others: Vec<(String, ops::server::Finding)>,
    /// Certificates obtained through ACME.
    ordered: OrderedCertificates,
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
struct Checked {
    domains: Arc<Vec<String>>,
    origins: Arc<Origins>,
    served: Vec<Arc<CertificateAndKey>>,
    backup_failure: Option<BackupFailure>,
}

impl HealthMonitor {
    /// Creates a monitor for the named node, with no results yet.
    pub fn new(server: &str) -> Self {
        Self {
            server: server.into(),
            results: Arc::default(),
            requested: Arc::default(),
            requested_elsewhere: Arc::default(),
        }
    }

    /// Returns the latest warnings for the whole cluster.
    pub fn warnings(&self) -> HealthWarnings {
        let mut findings = self.own_findings();
        let results = self.results.lock();
        findings.extend(results.others.iter().cloned());

        let mut cluster_wide = results.senders.clone();
        let stored = results.incomplete_sources.iter().chain(&results.integrations);
        cluster_wide.extend(stored.cloned().map(ops::server::Finding::from));
        for host in results.self_test.iter().flat_map(|test| &test.hosts) {
            match &host.node {
                Some(node) => findings.extend(host.findings().map(|it| (node.clone(), it))),
                None => cluster_wide.extend(host.findings()),
            }
        }

        HealthWarnings {
            looked_at: results.looked_at,
            is_checking: results.is_checking,
            findings,
            cluster_wide,
        }
    }

    /// Returns this node's latest findings, including passed checks, each paired with the node it concerns.
    pub(crate) fn own_findings(&self) -> Vec<(String, ops::server::Finding)> {
        let results = self.results.lock();
        let backup = results
            .backup_failure
            .as_ref()
            .map(|failure| (failure.node.clone(), crate::failed_backup(failure)));
        results
            .checks
            .iter()
            .chain(&results.key)
            .chain(&results.limits)
            .chain(&results.clock)
            .chain(&results.absent_sources)
            .map(|finding| (self.server.to_string(), finding.clone()))
            .chain(backup)
            .map(|(node, finding)| (node, finding.into()))
            .collect()
    }

    /// Raises or clears the warning about this node's encryption key.
    pub fn set_key_status(&self, status: &KeyStatus) {
        self.results.lock().key = match status {
            KeyStatus::Ready | KeyStatus::Awaited => None,
            KeyStatus::Failed(why) => Some(Finding::error(
                KEY_TOPIC,
                why.clone(),
                text!(
                    "the node is not ready until it has stored the encryption key: enable clustering so that it \
                     can fetch the key, or provide the key yourself; if the key is lost, run `hearth check`"
                ),
            )),
        };
    }

    pub(crate) fn set_others(&self, others: Vec<(String, ops::server::Finding)>) {
        self.results.lock().others = others;
    }

    /// Describes the certificates that this node presents.
    pub fn describe(&self, certificates: &Certificates) -> Vec<Certificate> {
        let (pairs, results) = (certificates.pairs(), self.results.lock());
        pairs.iter().map(|pair| results.ordered.describe(pair.info())).collect()
    }

    /// Reruns the checks on every node.
    pub fn check_again(&self) {
        self.check_here();
        self.requested_elsewhere.notify_one();
    }

    /// Reruns this node's checks as soon as any run in progress has finished.
    pub(crate) fn check_here(&self) {
        self.results.lock().is_checking = true;
        self.requested.notify_one();
    }

    /// Watches for IP addresses that have hit a limit. Never returns.
    ///
    /// Unauthenticated clients can cause these findings, so a change here does not trigger the other checks.
    pub async fn watch_limits(self, authenticator: Authenticator, limiter: Arc<ConnectionLimiter>) {
        loop {
            let blocked = authenticator
                .limited_sources()
                .iter()
                .filter(|it| it.is_blocked)
                .count();
            base::metrics::AUTH_BLOCKED_ADDRESSES.set(blocked);
            let refused = limiter
                .last_at_limit()
                .filter(|(_, at)| at.elapsed() < REFUSAL_SHOWN_FOR);
            let findings = [
                (blocked > 0).then(crate::blocked_addresses),
                authenticator.flooding_address().map(crate::login_flood),
                refused.map(|(address, _)| crate::address_at_limit(address)),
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
    pub async fn watch_senders(self, services: Arc<Services>) {
        loop {
            // Database errors are reported by other checks.
            if let Ok(findings) = services.sender_findings().await {
                self.results.lock().senders = findings;
            }
            tokio::time::sleep(LIMITS_POLL_INTERVAL).await;
        }
    }

    /// Watches for authentication backends that are unreachable or only partially synced. Never returns.
    pub async fn watch_sources(self, services: Arc<Services>) {
        loop {
            let warnings = services.sources.warnings().await.into_iter();
            let findings = warnings.map(|(message, is_away)| crate::sources::warning(message, is_away));
            let (absent, incomplete) = findings.partition(|finding| finding.level == crate::Level::Error);
            self.results.lock().absent_sources = absent;
            self.results.lock().incomplete_sources = incomplete;
            tokio::time::sleep(LIMITS_POLL_INTERVAL).await;
        }
    }

    /// Watches for lagging webhooks and feeds, and for failing hooks. Never returns.
    pub async fn watch_integrations(self, services: Arc<Services>) {
        loop {
            // Database errors are reported by other checks.
            if let Ok(warnings) = services.integrations.warnings().await {
                let findings = warnings.into_iter().map(|it| Finding {
                    level: if it.is_serious {
                        crate::Level::Error
                    } else {
                        crate::Level::Warning
                    },
                    ..Finding::error(i18n::StaticText("integration"), it.message, it.advice)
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
        let mut names: Vec<Finding> = Vec::new();
        loop {
            let checked = Checked::now(&certificates, &backup);
            let known = stored.findings().await;
            // Database errors are reported by other checks.
            if let Ok(ordered) = OrderedCertificates::read(&stored.storage).await {
                self.results.lock().ordered = ordered;
            }
            let ordered = self.results.lock().ordered.clone();
            let mut findings = crate::certificates(&checked.origins, &checked.domains, &ordered);
            findings.extend(known.iter().cloned());
            self.results.lock().backup_failure.clone_from(&checked.backup_failure);

            // DNS lookups can take seconds, so keep showing the previous DNS results until they finish.
            self.publish(&findings, &names, true);
            names = crate::names(&listeners, &checked.domains).await;
            self.publish(&findings, &names, false);
            self.wait_for_change(&checked, &certificates, &backup, &known, &stored)
                .await;
        }
    }

    fn publish(&self, certificates: &[Finding], names: &[Finding], is_checking: bool) {
        let mut results = self.results.lock();
        results.checks = [certificates, names].concat();
        results.is_checking = is_checking;
        if !is_checking {
            results.looked_at = Some(Timestamp::now());
        }
    }

    /// Waits until new checks are due.
    async fn wait_for_change(
        &self,
        checked: &Checked,
        certificates: &CertificateManager,
        backup: &LastBackup,
        known: &[Finding],
        stored: &StoredState,
    ) {
        let (started_at, mut read_at) = (Instant::now(), Instant::now());
        while started_at.elapsed() < CHECK_INTERVAL && checked.is_current(certificates, backup) {
            if read_at.elapsed() >= DATABASE_POLL_INTERVAL {
                if stored.findings().await != known {
                    return;
                }
                read_at = Instant::now();
            }
            tokio::select! {
                () = self.requested.notified() => return,
                () = tokio::time::sleep(CHANGE_POLL_INTERVAL) => {}
            }
        }
    }
}

impl Checked {
    fn now(certificates: &CertificateManager, backup: &LastBackup) -> Self {
        Self {
            domains: certificates.domains.load_full(),
            origins: certificates.origins.load_full(),
            served: certificates
                .served
                .as_ref()
                .map_or_else(Vec::new, |served| served.pairs()),
            backup_failure: backup.failure(),
        }
    }

    /// Returns whether the inputs are unchanged since this snapshot was taken.
    fn is_current(&self, certificates: &CertificateManager, backup: &LastBackup) -> bool {
        let now = Self::now(certificates, backup);
        let is_same_certificate = |(before, now): (&Arc<CertificateAndKey>, &Arc<CertificateAndKey>)| {
            // Reloading unchanged files yields a new `Arc` with the same chain.
            Arc::ptr_eq(before, now) || before.chain() == now.chain()
        };
        self.domains == now.domains
            && self.origins == now.origins
            && self.backup_failure == now.backup_failure
            && self.served.len() == now.served.len()
            && self.served.iter().zip(&now.served).all(is_same_certificate)
    }
}

impl StoredState {
    /// Checks for failing ACME orders, missing backups, unclustered nodes that share the database, and failover
    /// problems.
    async fn findings(&self) -> Vec<Finding> {
        let mut findings = certificate_orders(&self.acme).await;
        let makes_backups = self.backup_settings.load().every_days > 0;
        // Database errors are reported by other checks.
        if !makes_backups && self.is_in_use().await.unwrap_or_default() {
            findings.push(crate::no_backups());
        }
        if self.has_separate_servers().await.unwrap_or_default() {
            findings.push(crate::separate_servers());
        }
        let lost_at = self.storage.diagnostics().lost_commits_at().await.unwrap_or_default();
        let lost_at = lost_at.filter(|at| *at > self.storage.days_ago(LOSS_SHOWN_DAYS));
        findings.extend(lost_at.map(crate::lost_commits));
        let risks = self.storage.diagnostics().failover_risks();
        findings.extend(risks.iter().map(crate::failover::finding));
        findings
    }

    /// Returns whether more than one standalone node is running against this database.
    async fn has_separate_servers(&self) -> Result<bool, StorageError> {
        let servers = self.storage.cluster().servers().await?;
        let is_alone =
            |server: &&Server| server.state.node_status == NodeStatus::Alone && !ops::cluster::is_silent(server);
        Ok(servers.iter().filter(is_alone).count() > 1)
    }

    /// Returns whether the server has too many accounts to be a trial installation.
    async fn is_in_use(&self) -> Result<bool, StorageError> {
        let (accounts, limit) = (self.storage.accounts(), TRIAL_ACCOUNTS_MAX + 1);
        let mut count = 0;
        for host in self.storage.hosts().list().await? {
            // Unlike a count, a bounded listing reads only a few rows.
            count += accounts.list(host.id, &AccountFilter::default(), limit).await?.len();
            if count >= limit as usize {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns one finding per host whose ACME order is failing.
async fn certificate_orders(acme: &Acme) -> Vec<Finding> {
    // Database errors are reported by other checks.
    let troubles = acme.failing_hosts().await.unwrap_or_default();
    let said = troubles.iter().map(|host| {
        let (severity, state) = host.describe(&ops::time_text);
        let message = text!("ACME certificate for {host}: {state}", host = host.host);
        crate::certificate_order(message, severity == Severity::Bad)
    });
    said.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_from_the_database_are_not_blamed_on_the_local_node() {
        let monitor = HealthMonitor::new("chat1");
        let finding = crate::sources::warning(text!("sync failed"), false);
        monitor.results.lock().incomplete_sources = vec![finding];

        let warnings = monitor.warnings();
        assert!(warnings.findings.is_empty());
        assert_eq!(warnings.cluster_wide.len(), 1);
    }
}
