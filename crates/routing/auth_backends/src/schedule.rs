//! The times of comparisons. The senior server makes them. Requests and results are in the database, so that each
//! server can ask for one, and show it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use base::jobs::{Done, HOUR, Job, MINUTE};
use i18n::{StaticText, Text, text};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{SourceComparison, StorageError};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::{SourceError, SourceReport, Sources, accounts::digest, registry::Order, source::Source};

/// Interval of the search for comparisons that are due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which each server checks that the sources answer.
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// Time until a comparison is repeated during which the source was away.
const RETRY_DELAY: Duration = MINUTE;

/// A report, and what it was made for.
#[derive(Serialize, Deserialize)]
struct Stored {
    /// [`SourceComparison::requests`] at its start.
    request: i64,
    /// Digest of the settings.
    settings: String,
    was_away: bool,
    report: SourceReport,
}

/// The comparisons at this server. Each is a task, because a slow source must not hold up others.
struct Running {
    /// By host and source.
    comparisons: Mutex<HashMap<(String, String), JoinHandle<()>>>,
    tasks: TaskTracker,
    may_go_on: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Sources {
    /// The jobs of this crate. Comparisons run in `tasks`. They end when `may_go_on` is false: this server stops, or is
    /// no longer the senior one.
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

    /// Asks for a comparison, and waits up to `limit` for its result.
    ///
    /// # Errors
    /// If the database fails.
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

    /// The result of the last comparison with a source.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn last_report(&self, host: &str, name: &str) -> Result<Option<SourceReport>, StorageError> {
        let (_, last) = state_of(&self.storage.accounts().comparisons().await?, host, name);
        Ok(last.map(|last| last.report))
    }

    /// Warnings about sources, each with whether the source is away. Otherwise it is not fully taken over.
    #[crate::boxed]
    pub async fn warnings(&self) -> Vec<(Text, bool)> {
        let all = self.all();
        if all.is_empty() {
            return Vec::new();
        }
        // Other checks report a database that is away.
        let stored = self.storage.accounts().comparisons().await.unwrap_or_default();
        let warning = |source: &Source| {
            let (host, name) = (source.host(), source.name());
            if let Some(why) = source.outage() {
                return Some((text!("the source {name} of {host} is not responding: {why}"), true));
            }
            let why = state_of(&stored, host, name).1?.report.problems.into_iter().next()?;
            Some((
                text!("the last comparison with the source {name} of {host} was not complete: {why}"),
                false,
            ))
        };
        all.iter().filter_map(|(_, source)| warning(source)).collect()
    }

    /// Starts the comparisons that are due. Returns whether there were any.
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

    /// Returns when a comparison for these settings should end, and can be cancelled.
    async fn until_unwanted(&self, running: &Running, host: &str, settings: &str) {
        while (running.may_go_on)() && settings_digest(&self.order(host)) == settings {
            tokio::time::sleep(POLL_INTERVAL / 10).await;
        }
        drop(self.refreshes.write().await);
    }

    async fn compare_and_report(&self, source: &Source, host_id: storage::HostId, request: i64, settings: &str) {
        let (host, name) = (source.host(), source.name());
        let mut report = self.compare(host, name).await;
        if let Some(problem) = report.problems.first().filter(|_| source.outage().is_none()) {
            tracing::warn!(target: "sources", host, source = name, %problem, "a comparison was not complete");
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
        .expect("it has only texts and numbers");
        if let Err(error) = self.storage.accounts().report_comparison(host_id, name, &bytes).await {
            tracing::warn!(target: "sources", host, source = name, %error, "could not store the result of a comparison; retrying in a minute");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

fn key(source: &Source) -> (String, String) {
    (source.host().to_owned(), source.name().to_owned())
}

/// The number of requests, and the last report.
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

/// Changes with the order and the settings of a host's sources. It is stored, so a secret gives it only 16 bits.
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
