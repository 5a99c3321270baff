//! Administrative RPCs between nodes, and their handlers.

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

/// Requests the node's cache statistics.
#[derive(Serialize, Deserialize)]
pub(super) struct AskCaches;

/// Requests the node's sessions that match a filter.
#[derive(Serialize, Deserialize)]
pub(super) struct AskSessions(pub(super) SessionFilter);

/// Requests the node's current metrics, plus recent samples if `is_recent` is set.
#[derive(Serialize, Deserialize)]
pub(super) struct AskReport {
    pub(super) is_recent: bool,
}

/// Requests a page of entries from a cache.
#[derive(Serialize, Deserialize)]
pub(super) struct AskEntries(pub(super) EntriesFilter);

/// Sends an announcement to the node's sessions.
#[derive(Serialize, Deserialize)]
pub(super) struct Announce(pub(super) Announcement);

/// Inspects a session. The response is `None` if the session is not on this node.
#[derive(Serialize, Deserialize)]
pub(super) struct Inspect(pub(super) Inspection);

/// Performs a certificate operation on the node.
#[derive(Serialize, Deserialize)]
pub(super) struct Certify(pub(super) CertificateAction);

pub(super) fn register_certificates(handlers: &Handlers, manager: &CertificateManager) {
    let manager = manager.clone();
    handlers.register(move |_, Certify(params)| {
        let manager = manager.clone();
        async move { Ok(manager.handle(params).await) }
    });
}

/// Requests a page of the node's log.
#[derive(Serialize, Deserialize)]
pub(super) struct AskLog(pub(super) LogFilter);

/// Temporarily overrides a module's log level.
#[derive(Serialize, Deserialize)]
pub(super) struct SwitchLevel(pub(super) LogLevelChange);

/// Requests the status of the node's scheduled jobs.
#[derive(Serialize, Deserialize)]
pub(super) struct AskJobs;

pub(crate) fn register_jobs(handlers: &Handlers, jobs: Runner) {
    handlers
        .register(move |_, _: AskJobs| std::future::ready(Ok(jobs.reports().into_iter().map(Into::into).collect())));
}

/// Requests a chunk of a backup. The response is `None` if the node does not have the file.
#[derive(Serialize, Deserialize)]
pub(super) struct AskBackupPart(pub(super) BackupPart);

pub(crate) fn register_backups(handlers: &Handlers, storage: storage::Storage) {
    handlers.register(move |_, AskBackupPart(part)| {
        let storage = storage.clone();
        async move { backup::operations::read_part_here(&part, &storage).await }
    });
}

/// Returns the error for a request that arrives after the router was dropped.
fn stopping() -> Text {
    text!("the node is shutting down")
}

/// Registers the handlers for logs, metrics, sessions and caches.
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
            // File I/O blocks.
            let page = tokio::task::spawn_blocking(move || logs.page(&filter));
            page.await.map_err(|_| text!("failed to read the log file"))?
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
            // The search scans the whole cache, so keep it off the async workers.
            let page = tokio::task::spawn_blocking(move || entries(&caches, filter));
            page.await.map_err(|_| text!("failed to read the cache"))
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

/// Returns this node's cache statistics.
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
