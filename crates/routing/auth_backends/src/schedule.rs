//! Sync scheduling. Only the leader runs syncs, but requests and reports are stored in the database so that any node
//! can trigger a sync and show its result.

use std::{collections::HashMap, sync::Arc, time::Duration};

use base::jobs::{Done, HOUR, Job, MINUTE};
use i18n::{StaticText, Text, text};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{SourceComparison, StorageError};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::{SourceError, SourceReport, Sources, accounts::digest, registry::Order, source::Source};

/// Interval between checks for due syncs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between backend health checks on each node.
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// Delay before retrying a sync during which the backend was unavailable.
const RETRY_DELAY: Duration = MINUTE;

/// A sync report, along with the request and configuration that it applies to.
#[derive(Serialize, Deserialize)]
struct Stored {
    /// The value of [`SourceComparison::requests`] when the sync started.
    request: i64,
    /// Digest of the settings.
    settings: String,
    was_away: bool,
    report: SourceReport,
}

/// The syncs running on this node. Each has its own task, so that a slow backend cannot delay the others.
struct Running {
    /// Task handles by host and backend name.
    comparisons: Mutex<HashMap<(String, String), JoinHandle<()>>>,
    tasks: TaskTracker,
    may_go_on: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Sources {
    /// Returns this crate's scheduled jobs. Syncs are spawned on `tasks` and canceled once `should_continue` returns
    /// false because the node is shutting down or has lost leadership.
    #[must_use]
    pub fn jobs(
        self: &Arc<Self>,
        tasks: TaskTracker,
        may_go_on: impl Fn() -> bool + Send + Sync + 'static,
    ) -> [Job; 3] {
        let running = Running {
            comparisons: Mutex::default(),
            tasks,
            may_go_on: Box::new(may_go_on),
        };
        let context = (Arc::clone(self), Arc::new(running));
        let compare = Job::new(
            StaticText("Sync authentication backends"),
            POLL_INTERVAL,
            context,
            |(sources, running)| async move {
                Ok(if sources.start_comparisons(&running).await? {
                    Done::quietly()
                } else {
                    Done::skipped()
                })
            },
        );
        let probe = Job::new(
            StaticText("Check authentication backend health"),
            PROBE_INTERVAL,
            Arc::clone(self),
            |sources| async move {
                let probes = sources
                    .all()
                    .into_iter()
                    .map(|(_, source)| async move { source.request(source.inner.probe()).await });
                futures_util::future::join_all(probes).await;
                Ok(Done::quietly())
            },
        );
        let clean_up = Job::new(
            StaticText("Delete expired browser logins"),
            HOUR,
            self.storage.clone(),
            |storage| async move {
                storage.accounts().delete_old_sign_on_codes().await?;
                storage.devices().delete_expired().await?;
                Ok(Done::deleted(storage.accounts().delete_expired_user_sessions().await?))
            },
        );
        [compare, probe.on_every_server(), clean_up]
    }

    /// Requests a sync and waits up to `limit` for its report. Returns `None` on timeout.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn request_comparison(
        &self,
        host: &str,
        name: &str,
        limit: Duration,
    ) -> Result<Option<SourceReport>, SourceError> {
        let (accounts, deadline) = (self.storage.accounts(), tokio::time::Instant::now() + limit);
        accounts.request_comparison(self.host_id(host).await?, name).await?;
        let mut own_request = None;
        while tokio::time::Instant::now() < deadline {
            let (requests, last) = state_of(&accounts.comparisons().await?, host, name);
            let own_request = *own_request.get_or_insert(requests);
            let settings = settings_digest(&self.order(host));
            if let Some(last) = last.filter(|last| last.request >= own_request && last.settings == settings) {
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
    pub async fn last_report(&self, host: &str, name: &str) -> Result<Option<SourceReport>, StorageError> {
        let (_, last) = state_of(&self.storage.accounts().comparisons().await?, host, name);
        Ok(last.map(|last| last.report))
    }

    /// Returns backend health warnings. The flag is `true` for an unavailable backend and `false` for an incomplete
    /// sync.
    #[crate::boxed]
    pub async fn warnings(&self) -> Vec<(Text, bool)> {
        let all = self.all();
        if all.is_empty() {
            return Vec::new();
        }
        // Database outages are reported by other health checks.
        let stored = self.storage.accounts().comparisons().await.unwrap_or_default();
        let warning = |source: &Source| {
            let (host, name) = (source.host(), source.name());
            if let Some(why) = source.outage() {
                return Some((text!("the authentication backend {name} on {host} is not responding: {why}"), true));
            }
            let why = state_of(&stored, host, name).1?.report.problems.into_iter().next()?;
            Some((
                text!("the last sync with the authentication backend {name} on {host} was incomplete: {why}"),
                false,
            ))
        };
        all.iter().filter_map(|(_, source)| warning(source)).collect()
    }

    /// Starts all due syncs and returns whether there were any.
    async fn start_comparisons(self: &Arc<Self>, running: &Arc<Running>) -> Result<bool, StorageError> {
        running.comparisons.lock().retain(|_, task| !task.is_finished());
        let mut idle = self.all();
        idle.retain(|(_, source)| !running.comparisons.lock().contains_key(&key(source)));
        if idle.is_empty() {
            return Ok(false);
        }

        let (stored, mut has_started) = (self.storage.accounts().comparisons().await?, false);
        for (order, source) in idle {
            let ((request, last), settings) =
                (state_of(&stored, source.host(), source.name()), settings_digest(&order));
            let is_current = |last: &Stored| {
                let interval =
                    source
                        .common
                        .refresh_interval
                        .min(if last.was_away { RETRY_DELAY } else { Duration::MAX });
                last.request == request
                    && last.settings == settings
                    && self.storage.now() < storage::later(last.report.at, interval)
            };
            if !last.as_ref().is_some_and(is_current)
                && let Some(host) = self.storage.hosts().find(source.host()).await?
            {
                let (sources, shared, key) = (Arc::clone(self), Arc::clone(running), key(&source));
                let task = running.tasks.spawn(async move {
                    tokio::select! {
                        () = sources.compare_and_report(&source, host, request, &settings) => {}
                        () = sources.until_unwanted(&shared, source.host(), &settings) => {}
                    }
                });
                running.comparisons.lock().insert(key, task);
                has_started = true;
            }
        }
        Ok(has_started)
    }

    /// Waits until a sync started with `settings` should stop and can be canceled safely.
    async fn until_unwanted(&self, running: &Running, host: &str, settings: &str) {
        while (running.may_go_on)() && settings_digest(&self.order(host)) == settings {
            tokio::time::sleep(POLL_INTERVAL / 10).await;
        }
        drop(self.refreshes.write().await);
    }

    async fn compare_and_report(&self, source: &Source, host_id: storage::HostId, request: i64, settings: &str) {
        let (host, name) = (source.host(), source.name());
        let mut report = self.compare(host, name).await;
        if let Some(problem) = report.problems.first() && source.outage().is_none() {
            tracing::warn!(target: "sources", host, source = name, %problem, "backend sync was incomplete");
        }
        for problem in &mut report.problems {
            *problem = problem.clone().on_node(&self.node);
        }
        let bytes = postcard::to_allocvec(&Stored {
            request,
            settings: settings.to_owned(),
            was_away: source.outage().is_some(),
            report,
        })
        .expect("sync reports are always serializable");
        if let Err(error) = self.storage.accounts().report_comparison(host_id, name, &bytes).await {
            tracing::warn!(target: "sources", host, source = name, %error, "failed to store the sync report; retrying in a minute");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

fn key(source: &Source) -> (String, String) {
    (source.host().to_owned(), source.name().to_owned())
}

/// Returns a backend's sync request counter and latest report.
fn state_of(all: &[SourceComparison], host: &str, name: &str) -> (i64, Option<Stored>) {
    let found = all.iter().find(|it| it.domain == host && it.source == name);
    let report = found.and_then(|it| decode(it.report.as_deref()?));
    (found.map_or(0, |it| it.requests), report)
}

fn decode(bytes: &[u8]) -> Option<Stored> {
    // COMPAT(Hearth, 0.1.0): its reports end before `revoked_count` and `revoked`. Zeros decode as their defaults.
    let mut padded = bytes.to_vec();
    padded.extend([0_u8; 2]);
    postcard::from_bytes(&padded).ok()
}

/// Hashes the order and settings of a host's backends. The digest is stored, so each secret only contributes 16 bits.
fn settings_digest(order: &Order) -> String {
    let mut text = String::new();
    for config in order.0.iter().map(|source| &source.config) {
        text += &config.name;
        for (name, value) in &config.settings {
            let value = if base::settings::is_secret_name(name) {
                &crate::password_hash::version(value)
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
        let stored = Stored {
            request: 7,
            settings: String::new(),
            was_away: false,
            report: SourceReport::default(),
        };
        let bytes = postcard::to_allocvec(&stored).expect("a report can be serialized");
        let old = decode(&bytes[..bytes.len() - 2]);
        assert_eq!(old.map(|old| old.report), Some(stored.report));
    }
}
