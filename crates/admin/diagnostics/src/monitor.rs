//! Regular checks of DNS and certificates. The console shows their warnings, those of certificate orders, backups and
//! limits, and those of the other members of the cluster.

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

/// Interval of the checks: DNS and certificates change rarely, and each check queries other people's name servers.
const CHECK_INTERVAL: Duration = Duration::from_secs(1800);
/// Interval of the check for changed hosts and certificates, which are in memory.
const CHANGE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval of the check for changes in the database.
const DATABASE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of accounts on a server that is only tried out, and needs no backups.
const TRIAL_ACCOUNTS_MAX: u32 = 5;
/// Interval of the check for addresses that have reached a limit.
const LIMITS_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Duration of the warning about refused connections.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(3600);

/// Days for which the warning about lost commits is shown.
const LOSS_SHOWN_DAYS: u32 = 7;

/// Latest warnings. Clones share them.
#[derive(Clone)]
pub struct HealthMonitor {
    /// Name of this server.
    pub server: Arc<str>,
    results: Arc<Mutex<Results>>,
    /// Notified when an administrator asks for new checks.
    requested: Arc<Notify>,
    /// The same, for the checks of the other members.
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
    /// Warnings about senders. Each member has all of them, from the counts of the whole cluster.
    senders: Vec<ops::server::Finding>,
    /// Sources of accounts that do not answer this server.
    absent_sources: Vec<Finding>,
    /// Sources that were not fully taken over. Each member has all of them, from the database.
    incomplete_sources: Vec<Finding>,
    /// Webhooks and feeds that are late, and hooks that fail. Each member has all of them, from the database.
    integrations: Vec<Finding>,
    /// The last self-test, from the database. `None` while the regular test is off.
    self_test: Option<SelfTest>,
    /// Problems of the other members, each with the name of its server.
    others: Vec<(String, ops::server::Finding)>,
    ordered: OrderedCertificates,
}

/// State in the database that can cause warnings.
pub struct StoredState {
    /// The database.
    pub storage: Storage,
    /// Certificate orders.
    pub acme: Acme,
    /// The schedule of backups.
    pub backup_settings: Arc<ArcSwap<BackupSettings>>,
}

/// Hosts, certificates and the result of the last backup at the time of a check.
struct Checked {
    domains: Arc<Vec<String>>,
    origins: Arc<Origins>,
    served: Vec<Arc<CertificateAndKey>>,
    backup_failure: Option<BackupFailure>,
}

impl HealthMonitor {
    /// Creates the monitor of the server with this name.
    pub fn new(server: &str) -> Self {
        Self {
            server: server.into(),
            results: Arc::default(),
            requested: Arc::default(),
            requested_elsewhere: Arc::default(),
        }
    }

    /// Returns the latest warnings of the whole cluster.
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

    /// Returns the latest results of this server, good and bad, each with the node that it concerns.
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

    /// Raises or clears the warning about this server's encryption key.
    pub fn set_key_status(&self, status: &KeyStatus) {
        self.results.lock().key = match status {
            KeyStatus::Ready | KeyStatus::Awaited => None,
            KeyStatus::Failed(why) => Some(Finding::error(
                KEY_TOPIC,
                why.clone(),
                text!(
                    "the server is not ready until it has stored the key: enable clustering so that it can fetch the \
                     key, or provide the key yourself; if the key is lost, run `hearth check`"
                ),
            )),
        };
    }

    /// Replaces the problems of the other members.
    pub(crate) fn set_others(&self, others: Vec<(String, ops::server::Finding)>) {
        self.results.lock().others = others;
    }

    /// Describes the certificates that this server presents.
    pub fn describe(&self, certificates: &Certificates) -> Vec<Certificate> {
        let (pairs, results) = (certificates.pairs(), self.results.lock());
        pairs.iter().map(|pair| results.ordered.describe(pair.info())).collect()
    }

    /// Starts the checks of all members again.
    pub fn check_again(&self) {
        self.check_here();
        self.requested_elsewhere.notify_one();
    }

    /// Starts the checks of this server again, once the present ones have ended.
    pub(crate) fn check_here(&self) {
        self.results.lock().is_checking = true;
        self.requested.notify_one();
    }

    /// Looks for addresses that have reached a limit. Never returns. Strangers cause these findings, so a change does not
    /// start the other checks.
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

    /// Looks for senders that flood. Never returns.
    pub async fn watch_senders(self, services: Arc<Services>) {
        loop {
            // Database errors are reported by other checks.
            if let Ok(findings) = services.sender_findings().await {
                self.results.lock().senders = findings;
            }
            tokio::time::sleep(LIMITS_POLL_INTERVAL).await;
        }
    }

    /// Looks for sources of accounts that are away or incomplete. Never returns.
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

    /// Looks for webhooks and feeds that are late, and for hooks that fail. Never returns.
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

    /// Reads the results of the self-test, whichever server has run it. Never returns.
    pub async fn watch_self_test(self, services: Arc<Services>, settings: Arc<ArcSwap<SelfTestSettings>>) {
        loop {
            // Database errors are reported by other checks.
            if let Ok(test) = services.last_self_test().await {
                self.results.lock().self_test = Some(test).filter(|_| settings.load().interval_secs > 0);
            }
            tokio::time::sleep(DATABASE_POLL_INTERVAL).await;
        }
    }

    /// Time of the last self-test, and whether it has failed. `None` if there was none, or the regular test is off.
    pub fn last_self_test(&self) -> Option<(Timestamp, bool)> {
        let results = self.results.lock();
        let test = results.self_test.as_ref()?;
        Some((test.tested_at?, test.has_serious_failure()))
    }

    /// Runs the checks regularly, on request, and when hosts, certificates, their orders or the state of backups
    /// have changed. Never returns.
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
            // DNS takes seconds. Until it has answered, its previous results are shown.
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

    /// Whether nothing has changed since.
    fn is_current(&self, certificates: &CertificateManager, backup: &LastBackup) -> bool {
        let now = Self::now(certificates, backup);
        let is_same_certificate = |(before, now): (&Arc<CertificateAndKey>, &Arc<CertificateAndKey>)| {
            // Files that were read again may have the same contents.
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
    /// Findings for certificate orders, missing backups, servers without a cluster, and failovers.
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

    /// Whether several running servers use the database, and each works alone.
    async fn has_separate_servers(&self) -> Result<bool, StorageError> {
        let servers = self.storage.cluster().servers().await?;
        let is_alone =
            |server: &&Server| server.state.node_status == NodeStatus::Alone && !ops::cluster::is_silent(server);
        Ok(servers.iter().filter(is_alone).count() > 1)
    }

    /// Whether there are more accounts than on a server that is only tried out.
    async fn is_in_use(&self) -> Result<bool, StorageError> {
        let (accounts, limit) = (self.storage.accounts(), TRIAL_ACCOUNTS_MAX + 1);
        let mut count = 0;
        for host in self.storage.hosts().list().await? {
            // Reads only a few rows, unlike a count.
            count += accounts.list(host.id, &AccountFilter::default(), limit).await?.len();
            if count >= limit as usize {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Findings for certificate orders with problems.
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
