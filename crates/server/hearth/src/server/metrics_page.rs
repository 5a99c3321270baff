//! Collects the values for a `/metrics` scrape.
//!
//! The endpoint is unauthenticated, so every value comes from memory. A scrape never queries the database or a peer.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use assembly::ClusterEventHandler;
use backup::{BackupSettings, LastBackup};
use base::metrics::{Exporter, Scrape};
use cluster::{Cluster, ClusteredCache};
use diagnostics::HealthMonitor;
use http_server::Readiness;
use ops::{
    Services,
    cluster::{ClusterSummary, Clustering, NodeState},
    server::WarningList,
};
use router::Router;
use transport::Certificates;

use super::services::Startup;
use crate::node_metrics::{MetricsCollector, cpu_micros};

const DAY: Duration = Duration::from_secs(86_400);

/// The subsystems that a scrape reads from.
struct MetricSources {
    node_metrics: Arc<MetricsCollector>,
    readiness: Arc<Readiness>,
    router: Arc<Router>,
    rooms: muc::Rooms,
    remote_servers: Arc<s2s::Server>,
    components: Arc<component::Server>,
    cluster: Arc<Cluster>,
    clustering: Clustering,
    cluster_handler: Arc<ClusterEventHandler>,
    caches: ClusteredCache,
    certificates: Arc<Certificates>,
    backup_settings: Arc<ArcSwap<BackupSettings>>,
    last_backup: Arc<LastBackup>,
    health: HealthMonitor,
}

impl Startup<'_> {
    /// Returns a closure that renders the `/metrics` page.
    pub(super) fn metrics_handler(
        &self,
        admin_services: &Services,
        exporter: &Exporter,
    ) -> Arc<dyn Fn() -> String + Send + Sync> {
        let Self { xmpp, node, .. } = self;
        let sources = MetricSources {
            node_metrics: Arc::clone(&node.metrics),
            readiness: Arc::clone(&self.readiness),
            router: Arc::clone(&xmpp.server.router),
            rooms: xmpp.server.rooms().clone(),
            remote_servers: Arc::clone(xmpp.server.remote_servers()),
            components: Arc::clone(xmpp.server.components()),
            cluster: Arc::clone(&node.core.cluster),
            clustering: admin_services.clustering.clone(),
            cluster_handler: Arc::clone(&node.cluster_handler),
            caches: xmpp.server.cache.clone(),
            certificates: Arc::clone(&xmpp.certificates),
            backup_settings: Arc::clone(&self.backup_settings),
            last_backup: Arc::clone(&self.last_backup),
            health: node.health.clone(),
        };
        let exporter = exporter.clone();
        Arc::new(move || exporter.render(&sources.scrape()))
    }
}

impl MetricSources {
    fn scrape(&self) -> Scrape {
        let mut scrape = Scrape::default();
        // The task that watches for failed nodes keeps this summary up to date.
        let summary = self.clustering.cached_summary();
        self.collect_process(&mut scrape);
        self.collect_xmpp(&mut scrape);
        self.collect_cluster(&mut scrape, &summary);
        self.collect_peer_links(&mut scrape);
        self.collect_database(&mut scrape);
        self.collect_self_test(&mut scrape);
        self.collect_certificates(&mut scrape);
        self.collect_backups(&mut scrape);
        self.collect_warnings(&mut scrape, summary);
        scrape
    }

    fn collect_process(&self, scrape: &mut Scrape) {
        let report = self.node_metrics.report(false);
        let build = [env!("CARGO_PKG_VERSION"), &*self.health.node_name];
        scrape.set_for(&base::metrics::BUILD_INFO, build, true);
        scrape.set(&base::metrics::READY, self.readiness.reasons().is_empty());
        scrape.set(&base::metrics::START_TIME, unix_seconds(report.started_at));
        scrape.set(&base::metrics::CPU_TIME, Duration::from_micros(cpu_micros()));
        scrape.set(&base::metrics::CPU_CORES, u64::from(report.cores));
        scrape.set(&base::metrics::RESIDENT_MEMORY, report.now.memory_bytes);
        scrape.set(&base::metrics::OPEN_FILES, report.now.descriptors);
        scrape.set(&base::metrics::OPEN_FILES_MAX, report.max_descriptors);
        scrape.set(&base::metrics::THREADS, report.now.threads);
        scrape.set(&base::metrics::TASKS, report.now.tasks);
    }

    fn collect_xmpp(&self, scrape: &mut Scrape) {
        let traffic = self.router.directory().traffic();
        base::metrics::C2S_STANZAS.with("in").raise_to(traffic.stanzas_in);
        base::metrics::C2S_STANZAS.with("out").raise_to(traffic.stanzas_out);
        base::metrics::C2S_BYTES.with("in").raise_to(traffic.bytes_in);
        base::metrics::C2S_BYTES.with("out").raise_to(traffic.bytes_out);
        scrape.set(&base::metrics::SESSIONS, self.router.directory().len());
        let (rooms, occupants) = self.rooms.local_counts();
        scrape.set(&base::metrics::MUC_ROOMS, rooms);
        scrape.set(&base::metrics::MUC_OCCUPANTS, occupants);
        let streams = self.remote_servers.stream_counts();
        scrape.set_for(&base::metrics::S2S_STREAMS, ["in"], streams.incoming);
        scrape.set_for(&base::metrics::S2S_STREAMS, ["out"], streams.outgoing);
        scrape.set(&base::metrics::S2S_STANZAS_WAITING, streams.queued);
        scrape.set(&base::metrics::COMPONENTS, self.components.connected_count());
    }

    fn collect_cluster(&self, scrape: &mut Scrape, summary: &ClusterSummary) {
        let status = self.cluster.status();
        let is_member = summary.state == NodeState::Member;
        scrape.set(&base::metrics::CLUSTER_ENABLED, summary.state != NodeState::Standalone);
        scrape.set(&base::metrics::CLUSTER_JOINED, is_member);
        scrape.set(
            &base::metrics::CLUSTER_LEADER,
            is_member && status.leader == Some(status.node),
        );
        scrape.set(&base::metrics::CLUSTER_MEMBERS, summary.members);
        scrape.set(&base::metrics::CLUSTER_FAILED_NODES, summary.failed.len());
        for cache in self.caches.info() {
            scrape.set_for(&base::metrics::CACHE_ENTRIES, [cache.name], cache.size.entries);
            scrape.set_for(&base::metrics::CACHE_BYTES, [cache.name], cache.size.bytes);
        }
    }

    fn collect_peer_links(&self, scrape: &mut Scrape) {
        let mut links = self
            .cluster_handler
            .membership()
            .map_or_default(|membership| membership.stats().links);
        // A restarted peer can briefly have two links. Sort by node ID so that the newer link's values win.
        links.sort_by_key(|link| link.node);
        for link in links {
            // Label by name, because node IDs change on every start. The name is unknown until the link first connects.
            let Some(hello) = &link.hello else { continue };
            let peer = hello.name.as_str();
            scrape.set_for(&base::metrics::LINK_UP, [peer], link.control_is_up && link.data_is_up);
            scrape.set_for(&base::metrics::LINK_BYTES, [peer, "in"], link.bytes_in);
            scrape.set_for(&base::metrics::LINK_BYTES, [peer, "out"], link.bytes_out);
            scrape.set_for(&base::metrics::LINK_UNHANDLED, [peer], link.unacked_messages);
            if let Some(time) = link.round_trip {
                scrape.set_for(&base::metrics::LINK_ROUND_TRIP, [peer], time);
            }
        }
    }

    fn collect_database(&self, scrape: &mut Scrape) {
        let diagnostics = self.router.storage().diagnostics();
        for (name, pool) in ["general", "cluster"].into_iter().zip(diagnostics.pools()) {
            scrape.set_for(&base::metrics::POOL_OPEN, [name], pool.open);
            scrape.set_for(&base::metrics::POOL_BUSY, [name], pool.open.saturating_sub(pool.idle));
            scrape.set_for(&base::metrics::POOL_MAX, [name], pool.max);
            scrape.set_for(&base::metrics::POOL_WAITING, [name], pool.waiting);
        }
        let queue = diagnostics.queue();
        scrape.set(&base::metrics::LOG_QUEUE_ROWS, queue.rows);
        scrape.set(&base::metrics::LOG_QUEUE_ROWS_MAX, queue.rows_max);
    }

    fn collect_self_test(&self, scrape: &mut Scrape) {
        let (tested_at, has_failed) = self.health.last_self_test().unwrap_or_default();
        scrape.set(&base::metrics::SELF_TEST_FAILED, has_failed);
        scrape.set(&base::metrics::SELF_TEST_LAST_RUN, unix_seconds(tested_at));
    }

    fn collect_certificates(&self, scrape: &mut Scrape) {
        let mut certificates = self.health.describe(&self.certificates);
        // If several certificates share a name, the one that expires first is written last and wins.
        certificates.sort_by_key(|certificate| Reverse(certificate.not_after));
        for certificate in certificates {
            let name = [certificate.names.first().map_or("", String::as_str)];
            scrape.set_for(
                &base::metrics::CERTIFICATE_EXPIRY,
                name,
                unix_seconds(certificate.not_after),
            );
            scrape.set_for(
                &base::metrics::CERTIFICATE_WARNING,
                name,
                unix_seconds(certificate.expiry().warns_at),
            );
        }
    }

    fn collect_backups(&self, scrape: &mut Scrape) {
        scrape.set(
            &base::metrics::BACKUP_INTERVAL,
            DAY * self.backup_settings.load().interval_days,
        );
        scrape.set(
            &base::metrics::BACKUP_FAILED,
            self.last_backup.failure().is_some_and(|failure| failure.will_retry),
        );
        scrape.set(
            &base::metrics::BACKUP_LAST_SUCCESS,
            unix_seconds(self.last_backup.last_good_at().unwrap_or_default()),
        );
    }

    fn collect_warnings(&self, scrape: &mut Scrape, summary: ClusterSummary) {
        let list = WarningList::new(summary, self.health.warnings(), &[]);
        let mut counts: BTreeMap<(&str, String, &str), u64> = BTreeMap::new();
        for subject in base::metrics::WARNING_SUBJECTS {
            counts.extend(
                ["warning", "error"].map(|severity| ((&*self.health.node_name, (*subject).to_owned(), severity), 0)),
            );
        }
        for warning in &list.warnings {
            let severity = if warning.is_serious() { "error" } else { "warning" };
            if warning.nodes.is_empty() {
                *counts
                    .entry((&*self.health.node_name, warning.topic(), severity))
                    .or_default() += 1;
            }
            for node_name in &warning.nodes {
                *counts
                    .entry((node_name.as_str(), warning.topic(), severity))
                    .or_default() += 1;
            }
        }
        for ((node_name, subject, severity), count) in counts {
            scrape.set_for(
                &base::metrics::WARNINGS,
                [node_name, subject_label(&subject), severity],
                count,
            );
        }
    }
}

/// Returns the `subject` label for a warning topic. Labels keep their 0.1.0 values, which alert rules may match.
fn subject_label(topic: &str) -> &str {
    match topic {
        "authentication backend" => "source of accounts",
        other => other,
    }
}

/// Converts to Unix time in whole seconds.
fn unix_seconds(time: jiff::Timestamp) -> u64 {
    u64::try_from(time.as_second()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::subject_label;

    #[test]
    fn warning_labels_keep_their_released_values() {
        let problem = i18n::Text::untranslated("connection refused");
        let finding = diagnostics::auth_backend_finding("example.org", "ldap", Some(problem));
        assert_eq!(subject_label(finding.subject.0), "source of accounts");

        for subject in base::metrics::WARNING_SUBJECTS {
            assert_eq!(subject_label(subject), *subject);
        }
    }
}
