//! Finds and tracks the writable primary among the endpoints in the database URL.
//!
//! The database itself is responsible for replication and failover. This module only follows along, probing all
//! endpoints when the active one fails. All pools in a process use the same endpoint.

mod endpoint;
mod standbys;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use i18n::text;
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::warn;

use super::commit_marks::CommitMarks;
use super::connection::Connection;
use super::connection_health::ConnectionHealth;
use super::epoch::Epoch;
use super::{Db, args, encryption, requirements};
use crate::StorageError;
pub(crate) use endpoint::Endpoint;
use endpoint::{Candidate, TIMELINE};
pub use standbys::FailoverRisk;

/// Connect timeout for the active endpoint, and for the subsequent probe of all endpoints if that fails.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the cluster's lease operations are held back after a standby is promoted.
///
/// A promotion may have lost commits. The lease protocol (see the `cluster` README) allows for that only if it was
/// unable to read the database for more than 2.4 s, so this delay ensures that it notices even a fast failover.
const POST_PROMOTION_DELAY: Duration = Duration::from_millis(2_500);

const STUCK_COMMITS: &str =
    "commits are waiting for a synchronous standby; start the standby or clear synchronous_standby_names";
const FORMER_PRIMARY: &str = "former primary, missing the changes made since the failover";

/// The configured endpoints, and which of them is currently the primary.
pub(crate) struct Primary {
    url: String,
    endpoints: Vec<Endpoint>,
    active: Mutex<ActiveEndpoint>,
    /// Result of the last [`Primary::probe_standbys`].
    risks: Mutex<Vec<FailoverRisk>>,
    generation: watch::Sender<u64>,
    health: Arc<ConnectionHealth>,
    /// This node's recent writes, which reveal whether a failover has lost commits.
    pub(crate) commit_marks: CommitMarks,
    /// Keeps a new primary from reissuing the IDs of lost rows.
    pub(super) epoch: Epoch,
}

#[derive(Default)]
struct ActiveEndpoint {
    /// Index of the active endpoint, or `None` before the first connection.
    index: Option<usize>,
    /// The active endpoint's [`Candidate::timeline`].
    timeline: u32,
    /// When a standby promotion was last detected.
    promoted_at: Option<Instant>,
    /// Whether the endpoint is a connection pooler such as PgBouncer.
    has_pooler: bool,
    /// Whether the most recent connection reached a standby.
    is_read_only: bool,
    /// Error from the last heartbeat, if it failed.
    write_error: Option<StorageError>,
    /// Error from the last connection attempt, if it failed.
    error: Option<StorageError>,
}

impl Primary {
    pub(super) fn new(url: &str, endpoints: Vec<Endpoint>, health: &Arc<ConnectionHealth>) -> Self {
        Self {
            url: url.to_owned(),
            endpoints,
            active: Mutex::default(),
            risks: Mutex::default(),
            generation: watch::Sender::new(0),
            health: Arc::clone(health),
            commit_marks: CommitMarks::default(),
            epoch: Epoch::default(),
        }
    }

    /// Returns the connection generation, which increases whenever open connections may point at the wrong server.
    pub(super) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Waits until `generation` is no longer current.
    pub(super) async fn invalidated(&self, generation: u64) {
        // The sender exists as long as `self`.
        let _ = self
            .generation
            .subscribe()
            .wait_for(|current| *current != generation)
            .await;
    }

    /// Invalidates all connections of `generation`, typically because a write was rejected on one of them. Their
    /// endpoint may now resolve to a different server.
    pub(super) fn invalidate(&self, generation: u64) {
        self.generation.send_if_modified(|current| {
            let is_current = *current == generation;
            *current += u64::from(is_current);
            is_current
        });
    }

    /// Forces a reconnect if a standby may have been promoted without our connections breaking.
    ///
    /// That can happen if they lead to the standby itself, or through a connection pooler. Reconnecting is necessary
    /// because only new connections check for lost commits.
    pub(crate) async fn detect_promotion(&self, db: &Db) -> Result<(), StorageError> {
        let generation = self.generation();
        let ActiveEndpoint {
            timeline,
            has_pooler,
            is_read_only,
            ..
        } = *self.active.lock();
        let timeline_changed = async {
            let found = db.row(TIMELINE, args![]).await?.map(|row| row.text(0)).transpose()?;
            Ok::<_, StorageError>(found != Some(format!("{timeline:08X}")))
        };
        if is_read_only || has_pooler && timeline != 0 && timeline_changed.await? {
            self.health.record_failure();
            self.invalidate(generation);
        }
        Ok(())
    }

    /// Records a heartbeat's result. Prefers the connection error, if any, which is more informative than the timeout
    /// it caused.
    pub(crate) fn set_write_error(&self, error: Option<&StorageError>) {
        let mut active = self.active.lock();
        active.write_error = error.map(|error| active.error.as_ref().unwrap_or(error).clone());
    }

    pub(crate) fn write_error(&self) -> Option<StorageError> {
        self.active.lock().write_error.clone()
    }

    /// Waits until `POST_PROMOTION_DELAY` has elapsed since the last promotion.
    pub(super) async fn wait_after_promotion(&self) {
        let promoted_at = self.active.lock().promoted_at;
        if let Some(at) = promoted_at {
            sleep_until(at + POST_PROMOTION_DELAY).await;
        }
    }

    /// Returns the error from the last connection attempt, if it failed.
    pub(super) fn last_error(&self) -> Option<StorageError> {
        self.active.lock().error.clone()
    }

    /// Returns the active endpoint as `host:port`, if the URL lists more than one.
    pub(crate) fn active_endpoint(&self) -> Option<String> {
        if self.endpoints.len() <= 1 {
            return None;
        }
        let index = self.active.lock().index?;
        Some(self.endpoints[index].address())
    }

    /// Returns the options for a `LISTEN` connection, or `None` if the active endpoint cannot provide one.
    pub(super) fn listen_options(&self) -> Option<PgConnectOptions> {
        let active = self.active.lock();
        match &self.endpoints[active.index?] {
            Endpoint::Postgres { options, .. } if !active.has_pooler => {
                Some(encryption::with_current_certificates(options))
            }
            _ => None,
        }
    }

    /// Opens a connection to the primary and returns it with its generation. If the URL lists only one endpoint, a
    /// standby is accepted as well.
    pub(super) async fn connect(&self) -> Result<(Connection, u64), StorageError> {
        let connecting = async {
            let mut candidate = self.find().await?;
            if candidate.has_stuck_commits().await? {
                let _ = candidate.connection.close().await;
                return Err(StorageError::unavailable(STUCK_COMMITS.to_owned()));
            }
            requirements::check_postgres_version(&candidate.connection)?;
            candidate.connection.configure().await?;
            if candidate.is_writable {
                self.commit_marks.check(&mut candidate.connection, &self.health).await?;
                self.epoch
                    .prepare_connection(&mut candidate.connection, candidate.is_galera)
                    .await?;
            } else {
                candidate.connection.make_read_only().await?;
            }
            Ok((self.activate(&candidate)?, candidate.connection))
        };
        let result: Result<_, StorageError> = connecting.await;
        self.active.lock().error = result.as_ref().err().cloned();
        result.map(|(generation, connection)| (connection, generation))
    }

    async fn find(&self) -> Result<Candidate, StorageError> {
        if self.endpoints.len() == 1 {
            return self.open(0).await;
        }
        let active_index = self.active.lock().index;
        // During an outage, trying the active endpoint on its own first would only delay the discovery of a promotion.
        if let Some(index) = active_index
            && self.last_error().is_none()
            && let Ok(Ok(candidate)) = timeout(PROBE_TIMEOUT, self.open_writable(index)).await
        {
            return Ok(candidate);
        }
        self.probe_all(active_index).await
    }

    /// Probes all endpoints concurrently. Among the writable ones, prefers the most recently promoted, then the active
    /// one, then the first in the URL.
    async fn probe_all(&self, active_index: Option<usize>) -> Result<Candidate, StorageError> {
        let probe = |index| async move { (index, self.open_writable(index).await) };
        let mut probes: FuturesUnordered<_> = (0..self.endpoints.len()).map(probe).collect();
        let mut candidates = Vec::new();
        let mut errors = vec![None; self.endpoints.len()];
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let grace_period = |candidates: &[Candidate]| {
            if candidates.is_empty() {
                PROBE_TIMEOUT / 2
            } else {
                Duration::ZERO
            }
        };
        // Bound the wait, so that a hung endpoint cannot keep us from noticing a standby that is promoted after its
        // probe. The pool will retry, which probes all endpoints again.
        while let Ok(Some((index, result))) = timeout_at(deadline + grace_period(&candidates), probes.next()).await {
            match result {
                Ok(candidate) => candidates.push(candidate),
                Err(error) => errors[index] = Some(error),
            }
        }

        candidates.sort_by_key(|entry| {
            (
                entry.timeline,
                Some(entry.index) == active_index,
                std::cmp::Reverse(entry.index),
            )
        });
        let best = candidates.pop();
        for other in candidates {
            // Close gracefully, or MariaDB logs an aborted connection.
            let _ = timeout(PROBE_TIMEOUT, other.connection.close()).await;
        }
        best.ok_or_else(|| self.no_primary_error(errors))
    }

    /// Builds the error for when no endpoint is writable, listing each one's failure. Configuration errors are reported
    /// as non-transient.
    fn no_primary_error(&self, errors: Vec<Option<StorageError>>) -> StorageError {
        let is_misconfigured = errors.iter().flatten().any(|error| !error.is_transient());
        let reasons = self.endpoints.iter().zip(errors).map(|(endpoint, error)| {
            let reason = error.map_or_else(|| "no response".to_owned(), |error| error.reason());
            format!("{}: {reason}", endpoint.address())
        });
        let message = text!(
            "no database server accepts writes from this node ({reasons})",
            reasons = reasons.collect::<Vec<_>>().join("; ")
        );
        match is_misconfigured {
            true => StorageError::Url(message),
            false => StorageError::unavailable(message.to_string()),
        }
    }

    async fn open_writable(&self, index: usize) -> Result<Candidate, StorageError> {
        let candidate = self.open(index).await?;
        let reason = if !candidate.is_writable {
            "standby, or not currently accepting writes"
        } else if candidate.timeline < self.active.lock().timeline {
            FORMER_PRIMARY
        } else {
            return Ok(candidate);
        };
        let _ = candidate.connection.close().await;
        Err(StorageError::unavailable(reason.to_owned()))
    }

    async fn open(&self, index: usize) -> Result<Candidate, StorageError> {
        let endpoint = &self.endpoints[index];
        let opened = endpoint.open(index).await;
        opened.map_err(|error| match self.active.lock().index {
            None => encryption::explain_connect_error(&self.url, endpoint.host(), error),
            // The URL has worked before, so treat any error as transient. A proxy with no upstream server, for example,
            // causes a protocol error.
            Some(_) => StorageError::Unavailable(Arc::new(error)),
        })
    }

    /// Makes `candidate` the active endpoint and returns the current connection generation.
    fn activate(&self, candidate: &Candidate) -> Result<u64, StorageError> {
        let mut active = self.active.lock();
        // Reject an older timeline, because another task may have found a newer primary in the meantime. If the URL
        // lists only one endpoint, accept it anyway: it may now point at a fresh copy of the database.
        if candidate.timeline < active.timeline && self.endpoints.len() > 1 {
            return Err(StorageError::unavailable(FORMER_PRIMARY.to_owned()));
        }
        active.is_read_only = !candidate.is_writable;
        active.has_pooler = candidate.connection.has_pooler();
        let has_new_timeline = candidate.timeline != 0 && candidate.timeline != active.timeline;
        if has_new_timeline {
            active.timeline = candidate.timeline;
        }
        let previous = active.index.replace(candidate.index);
        if let Some(previous) = previous.filter(|previous| *previous != candidate.index || has_new_timeline) {
            let from = self.endpoints[previous].address();
            let to = self.endpoints[candidate.index].address();
            warn!(from, to, "database primary changed");
            base::metrics::DATABASE_FAILOVERS.increment();
            active.promoted_at = (!candidate.is_galera).then(Instant::now);
            self.generation.send_modify(|generation| *generation += 1);
            self.health.record_recovery();
        }
        Ok(self.generation())
    }
}
