//! Statement timeouts, and detection of broken connections and database outages.

use std::future::{Future, pending};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::{self, sleep, timeout};

use super::log_lock::LogLock;
use crate::StorageError;

/// Idle time after which a connection is pinged before use, in case a firewall has closed it.
const PING_AFTER_IDLE: Duration = Duration::from_secs(10);
/// How long the database counts as unavailable after a timeout, unless it responds sooner. A running node sends queries
/// more often than this, so the state persists for as long as the outage does.
const OUTAGE_TTL: Duration = Duration::from_secs(5);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a pending statement is considered stalled, and becomes subject to cancellation when an outage ends.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Grace period after an outage, during which earlier statements may still complete before being canceled.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// Reports when the database last became reachable again after an outage or a failover, if ever.
pub(crate) type Recoveries = watch::Receiver<Option<time::Instant>>;

/// Tracks database failures and outages. Connections that have been idle since the last failure are pinged before use.
///
/// Statements that are still pending when an outage ends are canceled shortly afterwards, so that they can be retried.
/// Because of TCP's retransmission backoff, their responses could otherwise be delayed by as long as the outage itself
/// lasted.
#[derive(Debug)]
pub(super) struct ConnectionHealth {
    started: Instant,
    /// Time of the last failure, as milliseconds since `started` plus one, or 0 if there was none.
    last_failure: AtomicU64,
    /// Start of the latest run of consecutive failures, encoded like `last_failure`.
    first_failure: AtomicU64,
    /// Time of the last timeout during which no response arrived, in milliseconds since `started`.
    last_timeout: AtomicU64,
    /// Time of the last response, in milliseconds since `started`.
    last_response: AtomicU64,
    /// Set by a timeout during which no other statement got a response, and cleared by the next response.
    is_unreachable: AtomicBool,
    /// When the latest outage ended.
    recovered_at: watch::Sender<Option<time::Instant>>,
    pub(super) log_lock: LogLock,
}

impl Default for ConnectionHealth {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            last_failure: AtomicU64::new(0),
            first_failure: AtomicU64::new(0),
            last_timeout: AtomicU64::new(0),
            last_response: AtomicU64::new(0),
            is_unreachable: AtomicBool::new(false),
            recovered_at: watch::Sender::new(None),
            log_lock: LogLock::default(),
        }
    }
}

impl ConnectionHealth {
    /// Records a failed connection.
    pub(super) fn record_failure(&self) {
        let now = self.millis_since_start(Instant::now()) + 1;
        if self.last_failure.swap(now, Ordering::AcqRel) <= self.last_response.load(Ordering::Acquire) {
            self.first_failure.store(now, Ordering::Release);
        }
    }

    /// Records that a statement started at `since` has timed out.
    pub(super) fn record_timeout(&self, since: Instant) {
        self.record_failure();
        if self.last_response.load(Ordering::Acquire) <= self.millis_since_start(since) {
            self.last_timeout
                .store(self.millis_since_start(Instant::now()), Ordering::Release);
            self.is_unreachable.store(true, Ordering::Release);
        }
    }

    /// Records a response from the database, which ends any outage.
    fn record_response(&self) {
        self.last_response
            .store(self.millis_since_start(Instant::now()), Ordering::Release);
        if self.is_unreachable.load(Ordering::Acquire) && self.is_unreachable.swap(false, Ordering::AcqRel) {
            self.record_recovery();
        }
    }

    /// Records that the database is reachable again, possibly at a different endpoint.
    pub(super) fn record_recovery(&self) {
        self.last_failure
            .store(self.millis_since_start(Instant::now()) + 1, Ordering::Release);
        self.recovered_at.send_replace(Some(time::Instant::now()));
    }

    /// Subscribes to the time at which the latest outage ended.
    pub(super) fn recoveries(&self) -> Recoveries {
        self.recovered_at.subscribe()
    }

    /// Returns `true` if a connection that has been idle for `idle` should be pinged before use.
    pub(super) fn needs_ping(&self, idle: Duration) -> bool {
        let last_failure = self.last_failure.load(Ordering::Acquire);
        let idle_since = Instant::now().checked_sub(idle).unwrap_or(self.started);
        idle > PING_AFTER_IDLE || (last_failure > 0 && self.millis_since_start(idle_since) <= last_failure)
    }

    /// Returns `true` if queries have gone without a response for several seconds.
    pub(super) fn is_unavailable(&self) -> bool {
        self.is_unreachable.load(Ordering::Acquire)
            && self.started.elapsed() < Duration::from_millis(self.last_timeout.load(Ordering::Acquire)) + OUTAGE_TTL
    }

    /// Returns `true` if the latest run of failures began within `period` after `from`.
    pub(super) fn has_failed_within(&self, from: Instant, period: Duration) -> bool {
        (self.millis_since_start(from) + 1..=self.millis_since_start(from + period))
            .contains(&self.first_failure.load(Ordering::Acquire))
    }

    /// Runs a database operation with a timeout. The operation is boxed to keep the outer futures small.
    pub(super) fn with_timeout<'a, T: Send + 'a>(
        &'a self,
        work: impl Future<Output = Result<T, sqlx::Error>> + Send + 'a,
    ) -> impl Future<Output = Result<T, StorageError>> + Send + 'a {
        let mut work: Pin<Box<dyn Future<Output = _> + Send + 'a>> = Box::pin(work);
        async move {
            let previous_recovery = *self.recovered_at.borrow();
            let result = match timeout(SLOW_AFTER, &mut work).await {
                Ok(result) => result,
                Err(_) => tokio::select! {
                    result = &mut work => result,
                    () = self.wait_for_catch_up_timeout(previous_recovery) => Err(no_response_error()),
                    () = sleep(STATEMENT_TIMEOUT - SLOW_AFTER) => {
                        return Err(StorageError::timed_out("no response within 30 seconds"));
                    }
                },
            };
            if result.is_ok() {
                self.record_response();
            }
            Ok(result?)
        }
    }

    /// Waits for the first recovery after `previous_recovery`, and then for [`CATCH_UP_TIMEOUT`].
    async fn wait_for_catch_up_timeout(&self, previous_recovery: Option<time::Instant>) {
        if self.recoveries().wait_for(|at| *at != previous_recovery).await.is_err() {
            pending::<()>().await;
        }
        sleep(CATCH_UP_TIMEOUT).await;
    }

    fn millis_since_start(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.started).as_millis()).unwrap_or(u64::MAX - 1)
    }
}

/// Returns an I/O error, which counts as a broken connection and so causes a retry on another one.
fn no_response_error() -> sqlx::Error {
    let text = "the database is reachable again, but did not respond to a statement sent before the outage";
    sqlx::Error::Io(io::Error::new(io::ErrorKind::TimedOut, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_idle_during_failure_need_ping() {
        let health = ConnectionHealth {
            started: Instant::now() - Duration::from_secs(100),
            ..ConnectionHealth::default()
        };
        assert!(!health.needs_ping(Duration::from_secs(1)));
        assert!(health.needs_ping(PING_AFTER_IDLE + Duration::from_secs(1)));
        health.last_failure.store(
            health.millis_since_start(Instant::now() - Duration::from_secs(3)) + 1,
            Ordering::Release,
        );
        assert!(health.needs_ping(Duration::from_secs(5)));
        assert!(!health.needs_ping(Duration::from_secs(1)));
        health.record_failure();
        assert!(health.needs_ping(Duration::from_millis(5)));
    }

    #[test]
    fn outage_starts_with_silent_timeout_and_ends_with_first_response() {
        let health = ConnectionHealth {
            started: Instant::now() - Duration::from_secs(100),
            ..ConnectionHealth::default()
        };
        let mut recoveries = health.recoveries();
        let since = Instant::now() - Duration::from_secs(3);
        health.record_response();
        health.record_timeout(since);
        health.record_response();
        assert!(
            recoveries.borrow().is_none(),
            "no outage while other statements get responses"
        );
        health
            .last_response
            .store(health.millis_since_start(since), Ordering::Release);
        health.record_timeout(since);
        health.record_response();
        assert!(recoveries.borrow_and_update().is_some());
        health.record_response();
        assert!(!recoveries.borrow().has_changed(), "an outage ends only once");
    }

    #[tokio::test(start_paused = true)]
    async fn statements_pending_after_outage_are_canceled() {
        let health = ConnectionHealth::default();
        let stalled = || health.with_timeout(pending::<Result<(), _>>());
        let recovery = async {
            sleep(Duration::from_secs(15)).await;
            health.record_recovery();
        };
        let (lost, late, ()) = tokio::join!(
            stalled(),
            health.with_timeout(async {
                sleep(Duration::from_secs(15) + CATCH_UP_TIMEOUT / 2).await;
                Ok(())
            }),
            recovery
        );
        let lost = lost.expect_err("statement should be canceled");
        assert!(lost.is_broken_connection(), "error should be retryable: {lost}");
        late.expect("statement should complete within the grace period");
        let timeout_error = stalled().await.expect_err("statement should time out");
        assert!(!timeout_error.is_broken_connection(), "{timeout_error}");
    }
}
