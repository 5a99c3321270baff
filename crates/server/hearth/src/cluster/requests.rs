//! Administrative RPCs between nodes, and their handlers.

use std::sync::Arc;

use base::{jobs::Runner, logging::Logs, rpc::Handlers};
use certificates::{CertificateManager, LocalCertificates as _};
use cluster::{CacheQuery, CacheSearchResults, ClusteredCache};
use i18n::{Text, text};
use ops::{
    certificates::{CertificateAction, CertificateRejection, CertificateResponse},
    cluster::{BackupPart, CacheInfo, EntriesFilter, EntriesPage, EntryInfo, NodeReport},
    server::{JobInfo, LogFilter, LogLevelChange, LogPage},
    sessions::{
        Announcement, FailureFilter, InspectionRequest, InspectionState, LocalSessions, NodeFailures, SessionFilter,
        SessionList,
    },
};
use router::Router;
use serde::{Deserialize, Serialize};

use crate::node_metrics::MetricsCollector;

base::rpc::requests! {
    "hearth.caches": GetCaches => Vec<CacheInfo>;
    "hearth.sessions": GetSessions => SessionList;
    "hearth.connection-failures": GetConnectionFailures => Vec<NodeFailures>;
    "hearth.report": GetReport => NodeReport;
    "hearth.entries": GetEntries => Option<EntriesPage>;
    "hearth.announce": Announce => u64;
    "hearth.inspect": Inspect => Option<InspectionState>;
    "hearth.certify": ManageCertificates => Result<CertificateResponse, CertificateRejection>;
    "hearth.log": GetLog => LogPage;
    "hearth.log-level": OverrideLogLevel => ();
    "hearth.jobs": GetJobs => Vec<JobInfo>;
    "hearth.backup-part": GetBackupPart => Option<Vec<u8>>;
}

/// Requests the node's cache statistics.
#[derive(Serialize, Deserialize)]
pub(super) struct GetCaches;

/// Requests the node's sessions that match a filter.
#[derive(Serialize, Deserialize)]
pub(super) struct GetSessions(pub(super) SessionFilter);

/// Requests the node's failed client connections that match a filter.
#[derive(Serialize, Deserialize)]
pub(super) struct GetConnectionFailures(pub(super) FailureFilter);

pub(crate) fn register_connection_failure_rpcs(handlers: &Handlers, authenticator: auth::Authenticator) {
    handlers.register(move |_, GetConnectionFailures(filter)| {
        let failures = ops::sessions::list_local_failures(&authenticator.failed_connections(), &filter);
        std::future::ready(Ok(failures))
    });
}

/// Requests the node's current metrics, plus recent samples if `include_recent` is set.
#[derive(Serialize, Deserialize)]
pub(super) struct GetReport {
    pub(super) include_recent: bool,
}

/// Requests a page of entries from a cache.
#[derive(Serialize, Deserialize)]
pub(super) struct GetEntries(pub(super) EntriesFilter);

/// Sends an announcement to the node's sessions.
#[derive(Serialize, Deserialize)]
pub(super) struct Announce(pub(super) Announcement);

/// Inspects a session. The response is `None` if the session is not on this node.
#[derive(Serialize, Deserialize)]
pub(super) struct Inspect(pub(super) InspectionRequest);

/// Performs a certificate operation on the node.
#[derive(Serialize, Deserialize)]
pub(super) struct ManageCertificates(pub(super) CertificateAction);

pub(super) fn register_certificate_rpcs(handlers: &Handlers, manager: &CertificateManager) {
    let manager = manager.clone();
    handlers.register(move |_, ManageCertificates(params)| {
        let manager = manager.clone();
        async move { Ok(manager.handle(params).await) }
    });
}

/// Requests a page of the node's log.
#[derive(Serialize, Deserialize)]
pub(super) struct GetLog(pub(super) LogFilter);

/// Temporarily overrides a module's log level.
#[derive(Serialize, Deserialize)]
pub(super) struct OverrideLogLevel(pub(super) LogLevelChange);

/// Requests the status of the node's scheduled jobs.
#[derive(Serialize, Deserialize)]
pub(super) struct GetJobs;

pub(crate) fn register_job_rpcs(handlers: &Handlers, jobs: Runner) {
    handlers
        .register(move |_, _: GetJobs| std::future::ready(Ok(jobs.reports().into_iter().map(Into::into).collect())));
}

/// Requests a chunk of a backup. The response is `None` if the node does not have the file.
#[derive(Serialize, Deserialize)]
pub(super) struct GetBackupPart(pub(super) BackupPart);

pub(crate) fn register_backup_rpcs(handlers: &Handlers, storage: storage::Storage) {
    handlers.register(move |_, GetBackupPart(part)| {
        let storage = storage.clone();
        async move { backup::operations::read_local_chunk(&part, &storage).await }
    });
}

/// Returns the error for a request that arrives after the router was dropped.
fn shutting_down() -> Text {
    text!("the node is shutting down")
}

/// Registers the handlers for logs, metrics, sessions and caches.
pub(super) fn register(
    handlers: &Handlers,
    router: &Arc<Router>,
    caches: &ClusteredCache,
    node_metrics: &Arc<MetricsCollector>,
    logs: &Arc<Logs>,
) {
    let log_reader = Arc::clone(logs);
    handlers.register(move |_, GetLog(filter)| {
        let logs = Arc::clone(&log_reader);
        async move {
            if !filter.is_file {
                return logs.page(&filter);
            }
            // File I/O blocks.
            let page = base::blocking::spawn(move || logs.page(&filter));
            page.await.map_err(|_| text!("failed to read the log file"))?
        }
    });
    let logs = Arc::clone(logs);
    handlers.register(move |_, OverrideLogLevel(params)| std::future::ready(logs.override_level(&params)));

    let node_metrics = Arc::clone(node_metrics);
    handlers
        .register(move |_, GetReport { include_recent }| std::future::ready(Ok(node_metrics.report(include_recent))));

    let weak_router = Arc::downgrade(router);
    handlers.register(move |_, Announce(announcement)| {
        let router = weak_router.upgrade();
        async move {
            let router = router.ok_or_else(shutting_down)?;
            Ok(ops::sessions::announce_locally(&router, &announcement).await)
        }
    });
    let weak_router = Arc::downgrade(router);
    handlers.register(move |_, Inspect(inspection)| {
        let router = weak_router.upgrade().ok_or_else(shutting_down);
        std::future::ready(router.map(|router| ops::sessions::inspect_locally(&router, &inspection)))
    });

    let all_caches = caches.clone();
    handlers.register(move |_, GetEntries(filter)| {
        let caches = all_caches.clone();
        async move {
            // The search scans the whole cache, so keep it off the async workers.
            let page = base::blocking::spawn(move || search_entries(&caches, filter));
            page.await.map_err(|_| text!("failed to read the cache"))
        }
    });
    let caches = caches.clone();
    handlers.register(move |_, _: GetCaches| std::future::ready(Ok(cache_infos(&caches))));

    let weak_router = Arc::downgrade(router);
    handlers.register(move |_, GetSessions(filter)| {
        let response = weak_router
            .upgrade()
            .map(|router| ops::sessions::list_local(&LocalSessions(router), &filter));
        std::future::ready(response.ok_or_else(shutting_down))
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
            max_bytes: info.limits.bytes,
            max_entries: info.limits.entries,
            lifetime: info.description.lifetime.into(),
            protected_reason: info.description.protected_reason.map(Text::from),
        })
        .collect()
}

fn search_entries(caches: &ClusteredCache, filter: EntriesFilter) -> Option<EntriesPage> {
    let search = CacheQuery {
        text: filter.text,
        after: filter.after,
        limit: filter.limit.min(ops::MAX_PAGE_SIZE + 1) as usize,
    };
    let CacheSearchResults { total, entries } = caches.search(&filter.cache, &search)?;
    let entries = entries.into_iter().map(|entry| EntryInfo {
        key: entry.key,
        value: entry.value,
        owner: entry.owner.map(|owner| owner.0),
        until: entry.expires_at,
        bytes: entry.bytes as u64,
    });
    Some(EntriesPage {
        total: total as u64,
        entries: entries.collect(),
        has_more: false,
    })
}
