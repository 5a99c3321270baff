//! Schedules the periodic syncs that import users and groups from authentication backends.
//!
//! Only the cluster leader runs syncs, but any node can trigger one and show its result. To request a sync, a node
//! increments a per-backend counter in the database. The leader polls the counter, and stores each report along with
//! the counter value that it saw when the sync started.

use std::{collections::HashMap, sync::Arc, time::Duration};

use base::jobs::{HOUR, Job, JobSuccess, MINUTE};
use i18n::{StaticText, Text, text};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{BackendSyncState, StorageError};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::{BackendError, BackendRegistry, SyncReport, accounts::digest, backend::Backend, registry::BackendChain};

/// Interval between checks for due syncs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between backend health checks on each node.
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// Delay before retrying a sync during which the backend was unavailable.
const RETRY_DELAY: Duration = MINUTE;

/// A sync report, along with the request and configuration that it applies to.
#[derive(Serialize, Deserialize)]
struct StoredReport {
    /// The value of [`BackendSyncState::requests`] when the sync started.
    request_counter: i64,
    /// The `settings_digest` of the host's backends when the sync started.
    settings: String,
    /// Whether the backend was unavailable when the sync finished, in which case it is retried sooner.
    was_unavailable: bool,
    report: SyncReport,
}

/// The syncs running on this node. Each has its own task, so that a slow backend cannot delay the others.
struct RunningSyncs {
    /// Task handles by host and backend name.
    syncs: Mutex<HashMap<(String, String), JoinHandle<()>>>,
    tasks: TaskTracker,
    should_continue: Box<dyn Fn() -> bool + Send + Sync>,
}

impl BackendRegistry {
    /// Returns this crate's scheduled jobs. Syncs are spawned on `tasks` and canceled once `should_continue` returns
    /// false because the node is shutting down or has lost leadership.
    #[must_use]
    pub fn jobs(
        self: &Arc<Self>,
        tasks: TaskTracker,
        should_continue: impl Fn() -> bool + Send + Sync + 'static,
    ) -> [Job; 3] {
        let running = RunningSyncs {
            syncs: Mutex::default(),
            tasks,
            should_continue: Box::new(should_continue),
        };
        let context = (Arc::clone(self), Arc::new(running));
        let sync = Job::new(
            StaticText("Sync authentication backends"),
            POLL_INTERVAL,
            context,
            |(registry, running)| async move {
                Ok(if registry.start_due_syncs(&running).await? {
                    JobSuccess::without_summary()
                } else {
                    JobSuccess::skipped()
                })
            },
        );
        let probe = Job::new(
            StaticText("Check authentication backend health"),
            PROBE_INTERVAL,
            Arc::clone(self),
            |registry| async move {
                let probes = registry
                    .external_backends()
                    .into_iter()
                    .map(|(_, backend)| async move { backend.request(backend.inner.probe()).await });
                futures_util::future::join_all(probes).await;
                Ok(JobSuccess::without_summary())
            },
        );
        let clean_up = Job::new(
            StaticText("Delete expired browser logins"),
            HOUR,
            self.storage.clone(),
            |storage| async move {
                storage.accounts().delete_old_sso_codes().await?;
                storage.devices().delete_expired().await?;
                Ok(JobSuccess::deleted(
                    storage.accounts().delete_expired_portal_sessions().await?,
                ))
            },
        );
        [sync, probe.on_every_node(), clean_up]
    }

    /// Requests a sync and waits up to `timeout` for its report. Returns `None` on timeout.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn request_sync(
        &self,
        host: &str,
        name: &str,
        timeout: Duration,
    ) -> Result<Option<SyncReport>, BackendError> {
        let accounts = self.storage.accounts();
        let deadline = tokio::time::Instant::now() + timeout;
        accounts.request_sync(self.host_id(host).await?, name).await?;
        let mut own_request = None;
        while tokio::time::Instant::now() < deadline {
            let (requests, last) = sync_state(&accounts.sync_states().await?, host, name);
            let own_request = *own_request.get_or_insert(requests);
            let settings = settings_digest(&self.chain(host));
            if let Some(last) = last.filter(|last| last.request_counter >= own_request && last.settings == settings) {
                return Ok(Some(last.report));
            }
            tokio::time::sleep(POLL_INTERVAL / 10).await;
        }
        Ok(None)
    }

    /// Returns the report from a backend's most recent sync.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn last_report(&self, host: &str, name: &str) -> Result<Option<SyncReport>, StorageError> {
        let (_, last) = sync_state(&self.storage.accounts().sync_states().await?, host, name);
        Ok(last.map(|last| last.report))
    }

    /// Returns backend health warnings. Each message is paired with `true` if the backend is unavailable, or `false` if
    /// its last sync was merely incomplete.
    #[crate::boxed]
    pub async fn warnings(&self) -> Vec<(Text, bool)> {
        let backends = self.external_backends();
        if backends.is_empty() {
            return Vec::new();
        }
        // Database outages are reported by other health checks.
        let stored = self.storage.accounts().sync_states().await.unwrap_or_default();
        let warning = |backend: &Backend| {
            let host = backend.host();
            let name = backend.name();
            if let Some(reason) = backend.outage() {
                return Some((
                    text!("the authentication backend {name} on {host} is not responding: {reason}"),
                    true,
                ));
            }
            let reason = sync_state(&stored, host, name).1?.report.problems.into_iter().next()?;
            Some((
                text!("the last sync with the authentication backend {name} on {host} was incomplete: {reason}"),
                false,
            ))
        };
        backends.iter().filter_map(|(_, backend)| warning(backend)).collect()
    }

    /// Starts all due syncs and returns whether there were any.
    async fn start_due_syncs(self: &Arc<Self>, running: &Arc<RunningSyncs>) -> Result<bool, StorageError> {
        running.syncs.lock().retain(|_, task| !task.is_finished());
        let mut idle = self.external_backends();
        idle.retain(|(_, backend)| !running.syncs.lock().contains_key(&key(backend)));
        if idle.is_empty() {
            return Ok(false);
        }

        let stored = self.storage.accounts().sync_states().await?;
        let mut has_started = false;
        for (chain, backend) in idle {
            let (request, last) = sync_state(&stored, backend.host(), backend.name());
            let settings = settings_digest(&chain);
            let is_current = |last: &StoredReport| {
                let interval = backend.common.sync_interval.min(if last.was_unavailable {
                    RETRY_DELAY
                } else {
                    Duration::MAX
                });
                last.request_counter == request
                    && last.settings == settings
                    && self.storage.now() < storage::later(last.report.at, interval)
            };
            if !last.as_ref().is_some_and(is_current)
                && let Some(host) = self.storage.hosts().find(backend.host()).await?
            {
                let registry = Arc::clone(self);
                let shared = Arc::clone(running);
                let key = key(&backend);
                let task = running.tasks.spawn(async move {
                    tokio::select! {
                        () = registry.sync_and_report(&backend, host, request, &settings) => {}
                        () = registry.wait_for_cancellation(&shared, backend.host(), &settings) => {}
                    }
                });
                running.syncs.lock().insert(key, task);
                has_started = true;
            }
        }
        Ok(has_started)
    }

    /// Completes when a running sync should be canceled, either because this node should stop syncing or because the
    /// host's configuration no longer matches the digest `settings`.
    async fn wait_for_cancellation(&self, running: &RunningSyncs, host: &str, settings: &str) {
        while (running.should_continue)() && settings_digest(&self.chain(host)) == settings {
            tokio::time::sleep(POLL_INTERVAL / 10).await;
        }
        // Wait for any OAuth token refreshes in progress, so that their new tokens are not lost.
        drop(self.refresh_lock.write().await);
    }

    async fn sync_and_report(&self, backend: &Backend, host_id: storage::HostId, request_counter: i64, settings: &str) {
        let host = backend.host();
        let name = backend.name();
        let mut report = self.sync(host, name).await;
        if let Some(problem) = report.problems.first()
            && backend.outage().is_none()
        {
            tracing::warn!(target: "sources", host, source = name, %problem, "backend sync was incomplete");
        }
        for problem in &mut report.problems {
            *problem = problem.clone().on_node(&self.node);
        }
        let bytes = postcard::to_vec(&StoredReport {
            request_counter,
            settings: settings.to_owned(),
            was_unavailable: backend.outage().is_some(),
            report,
        })
        .expect("sync reports are always serializable");
        if let Err(error) = self.storage.accounts().store_sync_report(host_id, name, &bytes).await {
            tracing::warn!(target: "sources", host, source = name, %error, "failed to store the sync report; retrying in a minute");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

fn key(backend: &Backend) -> (String, String) {
    (backend.host().to_owned(), backend.name().to_owned())
}

/// Returns a backend's sync request counter and latest report.
fn sync_state(states: &[BackendSyncState], host: &str, name: &str) -> (i64, Option<StoredReport>) {
    let found = states
        .iter()
        .find(|state| state.domain == host && state.backend == name);
    let report = found.and_then(|state| decode_report(state.report.as_deref()?));
    (found.map_or(0, |state| state.requests), report)
}

fn decode_report(bytes: &[u8]) -> Option<StoredReport> {
    // COMPAT(Hearth, 0.1.0): older reports lack the last two fields, `revoked_count` and `revoked`. Append two zero
    // bytes, which decode as 0 and an empty list.
    let mut padded = bytes.to_vec();
    padded.extend([0_u8; 2]);
    postcard::from_bytes(&padded).ok()
}

/// Hashes the order and settings of a host's backends, to detect configuration changes. The digest is stored in the
/// database, so each secret is first reduced to a 16-bit fingerprint from which it cannot be recovered.
fn settings_digest(chain: &BackendChain) -> String {
    let mut text = String::new();
    for config in chain.0.iter().map(|backend| &backend.config) {
        text += &config.name;
        for (name, value) in &config.settings {
            let value = if base::settings::is_secret_name(name) {
                &crate::password_hash::fingerprint(value)
            } else {
                value
            };
            text += &format!("\0{name}={value}\0");
        }
    }
    digest(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_without_the_revocation_fields_is_readable() {
        let stored = StoredReport {
            request_counter: 7,
            settings: String::new(),
            was_unavailable: false,
            report: SyncReport::default(),
        };
        let bytes = postcard::to_vec(&stored).expect("a report can be serialized");
        let old = decode_report(&bytes[..bytes.len() - 2]);
        assert_eq!(old.map(|old| old.report), Some(stored.report));
    }
}
