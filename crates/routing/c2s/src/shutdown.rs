//! Graceful shutdown.
//!
//! In a cluster, a session survives the shutdown if its client resumes the stream on another node (XEP-0198 §5). The
//! session of a device with push notifications survives even without that: it moves to another node or into the
//! database, and waits there for the device to reconnect (see `hibernation`).

use std::{sync::atomic::Ordering, time::Duration};

use protocol::{StreamCondition, StreamError};
use tokio::time::{Instant, sleep, timeout_at};

use crate::Server;

/// Number of clients disconnected per batch, unless the shutdown timeout requires more. Together with
/// [`BATCH_INTERVAL`], this limits reconnections to 2,500 per second so that the other nodes can keep up.
const MIN_BATCH_SIZE: usize = 50;
/// Delay between batches.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for forwarding the last stanzas to sessions that have moved.
const TRANSFERS_TIMEOUT: Duration = Duration::from_secs(3);
/// Reserves a tenth of the shutdown timeout for persisting the sessions that outlive this node.
const PERSIST_TIME_DIVISOR: u32 = 10;

impl Server {
    /// Stops accepting connections, closes all streams with `system-shutdown` and waits up to `timeout` for them to
    /// finish.
    ///
    /// In a cluster, clients are first given time to resume their streams on other nodes.
    pub async fn stop(&self, timeout: Duration) {
        let end = Instant::now() + timeout;
        let deadline = end - timeout / PERSIST_TIME_DIVISOR;
        let handover_secs = if self.router.forwarder().has_other_nodes() {
            self.settings().handover_secs
        } else {
            0
        };
        // Set this before canceling, so that streams that disconnect from now on remain resumable.
        self.is_handing_over.store(handover_secs > 0, Ordering::Release);
        self.stopping.cancel();
        self.router.membership().abandon_sessions();
        // Sessions that are already hibernating are unlikely to resume soon, so move them first.
        let _ = timeout_at(deadline, self.router.hibernation().hand_over_hibernated()).await;
        if handover_secs > 0 {
            // Reserve time to close the sessions that do not move.
            let deadline = deadline - timeout / 4;
            self.hand_over_sessions(Duration::from_secs(handover_secs.into()), deadline)
                .await;
        }
        let _ = timeout_at(deadline, self.router.hibernation().hand_over_hibernated()).await;
        // Stanzas for transferred sessions may still be in flight.
        let transfers_deadline = deadline.min(Instant::now() + TRANSFERS_TIMEOUT);
        while self.router.transfers().has_pending_transfers() && Instant::now() < transfers_deadline {
            sleep(BATCH_INTERVAL).await;
        }

        self.router.session_table().close_all(&shutting_down());
        self.streams.close();
        if timeout_at(deadline, self.streams.wait()).await.is_err() {
            tracing::warn!(target: "c2s", streams = self.streams.len(), "timed out waiting for streams to close");
        }
        if timeout_at(end, self.router.hibernation().flush_records(&self.router))
            .await
            .is_err()
        {
            tracing::warn!(target: "c2s", "timed out persisting hibernating sessions");
        }
    }

    /// Disconnects all clients and waits for resumable streams to move to other nodes.
    ///
    /// Gives up if no stream has moved or ended for `stall_timeout`, since the remaining clients have probably gone
    /// offline unnoticed.
    async fn hand_over_sessions(&self, stall_timeout: Duration, deadline: Instant) {
        let sessions = self.router.directory().all();
        // Leave half of the time for the last clients to resume.
        let disconnect_time = deadline.saturating_duration_since(Instant::now()) / 2;
        for batch in sessions.chunks(batch_size(sessions.len(), disconnect_time)) {
            // On an overloaded node, the pauses take longer than requested.
            if Instant::now() >= deadline {
                break;
            }
            batch.iter().for_each(|session| session.inbox.notify());
            sleep(BATCH_INTERVAL).await;
        }
        drop(sessions);
        self.streams.close();
        let mut remaining = self.streams.len();
        let mut changed_at = Instant::now();
        while remaining > 0 && Instant::now() < deadline.min(changed_at + stall_timeout) {
            sleep(BATCH_INTERVAL).await;
            if self.streams.len() != remaining {
                (remaining, changed_at) = (self.streams.len(), Instant::now());
            }
        }
        if remaining > 0 {
            tracing::info!(target: "c2s", streams = remaining, "some clients did not resume on another node");
        }
    }

    /// Returns whether disconnected streams may wait for resumption.
    pub(crate) fn can_resume(&self) -> bool {
        !self.stopping.is_cancelled() || self.is_handing_over()
    }

    /// Returns whether this node is draining, so that clients should resume on other nodes.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.is_handing_over.load(Ordering::Acquire)
    }
}

/// Returns how many clients to disconnect per batch so that all of them are disconnected within `duration`.
fn batch_size(sessions: usize, duration: Duration) -> usize {
    let batches = usize::try_from(duration.as_millis() / BATCH_INTERVAL.as_millis()).unwrap_or(usize::MAX);
    sessions.div_ceil(batches.max(1)).max(MIN_BATCH_SIZE)
}

/// Returns the stream error sent at shutdown.
pub(crate) fn shutting_down() -> StreamError {
    StreamError::with_text(StreamCondition::SystemShutdown, "the server is shutting down")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_grow_only_when_time_is_short() {
        assert_eq!(batch_size(0, Duration::ZERO), MIN_BATCH_SIZE);
        assert_eq!(batch_size(10_000, Duration::from_secs(5)), MIN_BATCH_SIZE);
        assert_eq!(batch_size(100_000, Duration::from_secs(5)), 400);
        assert_eq!(batch_size(100_000, Duration::ZERO), 100_000);
    }
}
