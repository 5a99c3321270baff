//! Requests that a node handles for administrators on other nodes.

use std::sync::Arc;

use base::{jobs::Runner, logging::Logs, rpc::Handlers};
use certificates::{CertificateManager, LocalCertificates as _};
use cluster::{ClusteredCache, FoundEntries, Search};
use i18n::{Text, text};
use ops::{
    certificates::{CertificateAction, CertificateAnswer, CertificateRefusal},
    cluster::{BackupPart, CacheInfo, EntriesFilter, EntriesPage, EntryInfo, NodeReport},
    server::{JobInfo, LogFilter, LogLevelChange, LogPage},
    sessions::{Announcement, Inspected, Inspection, LocalSessions, SessionFilter, SessionList},
};
use router::Router;
use serde::{Deserialize, Serialize};

use crate::node_metrics::NodeMetrics;

base::rpc::requests! {
    "hearth.caches": AskCaches => Vec<CacheInfo>;
    "hearth.sessions": AskSessions => SessionList;
    "hearth.report": AskReport => NodeReport;
    "hearth.entries": AskEntries => Option<EntriesPage>;
    "hearth.announce": Announce => u64;
    "hearth.inspect": Inspect => Option<Inspected>;
    "hearth.certify": Certify => Result<CertificateAnswer, CertificateRefusal>;
    "hearth.log": AskLog => LogPage;
    "hearth.log-level": SwitchLevel => ();
    "hearth.jobs": AskJobs => Vec<JobInfo>;
    "hearth.backup-part": AskBackupPart => Option<Vec<u8>>;
}

/// Returns the statistics of the node's caches.
#[derive(Serialize, Deserialize)]
pub(super) struct AskCaches;

/// Returns the sessions of the node.
#[derive(Serialize, Deserialize)]
pub(super) struct AskSessions(pub(super) SessionFilter);

/// Returns the present metrics of the node, and the recent ones on request.
#[derive(Serialize, Deserialize)]
pub(super) struct AskReport {
    pub(super) is_recent: bool,
}

/// Returns entries of one of the node's caches.
#[derive(Serialize, Deserialize)]
pub(super) struct AskEntries(pub(super) EntriesFilter);

/// Sends an announcement to the node's sessions.
#[derive(Serialize, Deserialize)]
pub(super) struct Announce(pub(super) Announcement);

/// Inspects a session of the node; `None` if it has no such session.
#[derive(Serialize, Deserialize)]
pub(super) struct Inspect(pub(super) Inspection);

/// Performs a certificate operation on the node.
#[derive(Serialize, Deserialize)]
pub(super) struct Certify(pub(super) CertificateAction);

/// Registers the certificate handler.
pub(super) fn register_certificates(handlers: &Handlers, manager: &CertificateManager) {
    let manager = manager.clone();
    handlers.register(move |_, Certify(params)| {
        let manager = manager.clone();
        async move { Ok(manager.handle(params).await) }
    });
}

/// Returns log lines of the node.
#[derive(Serialize, Deserialize)]
pub(super) struct AskLog(pub(super) LogFilter);

/// Changes the log level of one part of the node for a while.
#[derive(Serialize, Deserialize)]
pub(super) struct SwitchLevel(pub(super) LogLevelChange);

/// Returns the jobs of the node.
#[derive(Serialize, Deserialize)]
pub(super) struct AskJobs;

/// Registers the handler for jobs.
pub(crate) fn register_jobs(handlers: &Handlers, jobs: Runner) {
    handlers
        .register(move |_, _: AskJobs| std::future::ready(Ok(jobs.reports().into_iter().map(Into::into).collect())));
}

/// Returns a part of a backup; `None` if the node does not have its file.
#[derive(Serialize, Deserialize)]
pub(super) struct AskBackupPart(pub(super) BackupPart);

/// Registers the handler for backups.
pub(crate) fn register_backups(handlers: &Handlers, storage: storage::Storage) {
    handlers.register(move |_, AskBackupPart(part)| {
        let storage = storage.clone();
        async move { backup::operations::read_part_here(&part, &storage).await }
    });
}

/// Error of a node whose router is gone already.
fn stopping() -> Text {
    text!("it is stopping")
}

/// Registers all other handlers.
pub(super) fn register(
    handlers: &Handlers,
    router: &Arc<Router>,
    caches: &ClusteredCache,
    node_metrics: &Arc<NodeMetrics>,
    logs: &Arc<Logs>,
) {
    let log_reader = Arc::clone(logs);
    handlers.register(move |_, AskLog(filter)| {
        let logs = Arc::clone(&log_reader);
        async move {
            if !filter.is_file {
                return logs.page(&filter);
            }
            // Blocking: reads a file.
            let page = tokio::task::spawn_blocking(move || logs.page(&filter));
            page.await.map_err(|_| text!("reading the log file failed"))?
        }
    });
    let logs = Arc::clone(logs);
    handlers.register(move |_, SwitchLevel(params)| std::future::ready(logs.switch(&params)));
    let node_metrics = Arc::clone(node_metrics);
    handlers.register(move |_, AskReport { is_recent }| std::future::ready(Ok(node_metrics.report(is_recent))));
    let weak_router = Arc::downgrade(router);
    handlers.register(move |_, Announce(announcement)| {
        let router = weak_router.upgrade();
        async move {
            let router = router.ok_or_else(stopping)?;
            Ok(ops::sessions::announce_here(&router, &announcement).await)
        }
    });
    let weak_router = Arc::downgrade(router);
    handlers.register(move |_, Inspect(inspection)| {
        let router = weak_router.upgrade().ok_or_else(stopping);
        std::future::ready(router.map(|router| ops::sessions::inspect_here(&router, &inspection)))
    });
    let all_caches = caches.clone();
    handlers.register(move |_, AskEntries(filter)| {
        let caches = all_caches.clone();
        async move {
            // Blocking: reads all entries of the cache.
            let page = tokio::task::spawn_blocking(move || entries(&caches, filter));
            page.await.map_err(|_| text!("reading the cache failed"))
        }
    });
    let caches = caches.clone();
    handlers.register(move |_, _: AskCaches| std::future::ready(Ok(cache_infos(&caches))));
    let weak_router = Arc::downgrade(router);
    handlers.register(move |_, AskSessions(filter)| {
        let answer = weak_router
            .upgrade()
            .map(|router| ops::sessions::answer(&LocalSessions(router), &filter));
        std::future::ready(answer.ok_or_else(stopping))
    });
}

/// Statistics of this server's caches.
pub(super) fn cache_infos(caches: &ClusteredCache) -> Vec<CacheInfo> {
    let infos = caches.info().into_iter();
    infos
        .map(|info| CacheInfo {
            name: info.name.to_owned(),
            kind: info.kind.label().into(),
            entries: info.size.entries,
            bytes: info.size.bytes,
            hits: info.hits,
            misses: info.misses,
            evictions: info.evictions,
            max_bytes: info.bound.bytes,
            max_entries: info.bound.entries,
            lifetime: info.description.lifetime.into(),
            kept: info.description.kept.map(Text::from),
        })
        .collect()
}

fn entries(caches: &ClusteredCache, filter: EntriesFilter) -> Option<EntriesPage> {
    let search = Search {
        text: filter.text,
        after: filter.after,
        limit: filter.limit.min(ops::PAGE_MAX + 1) as usize,
    };
    let FoundEntries { total, entries } = caches.search(&filter.cache, &search)?;
    let entries = entries.into_iter().map(|entry| EntryInfo {
        key: entry.key,
        value: entry.value,
        owner: entry.owner.map(|owner| owner.0),
        until: entry.until,
        bytes: entry.bytes as u64,
    });
    Some(EntriesPage {
        total: total as u64,
        entries: entries.collect(),
        has_more: false,
    })
}
