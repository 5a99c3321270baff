//! Shutdown of the server. In a cluster, clients can resume their streams on another node (XEP-0198 §5); then their
//! sessions do not end. Neither do those of devices with push: they sleep on another node, or in the database.

use std::{sync::atomic::Ordering, time::Duration};

use protocol::{StreamCondition, StreamError};
use tokio::time::{Instant, sleep, timeout_at};

use crate::Server;

/// Number of clients disconnected at once. With [`BATCH_INTERVAL`] that is 2,500 per second, so that the other nodes
/// can keep up.
const BATCH_SIZE: usize = 50;
/// Delay between batches.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for forwarding the last stanzas to sessions that have moved.
const TRANSFERS_TIMEOUT: Duration = Duration::from_secs(3);
/// A tenth of the time is left for writing the records of sessions that go on after the stop.
const RECORDS_PART: u32 = 10;

impl Server {
    /// Stops accepting, closes all streams with `system-shutdown`, and waits until they have ended, for `timeout` at
    /// most. If there are other nodes, clients first get some time to resume their streams there.
    pub async fn stop(&self, timeout: Duration) {
        let end = Instant::now() + timeout;
        let deadline = end - timeout / RECORDS_PART;
        let hand_over_secs = if self.router.forwarder().has_other_nodes() {
            self.settings().hand_over_secs
        } else {
            0
        };
        // Set first, so that a stream which is lost from now on waits for its client.
        self.is_handing_over.store(hand_over_secs > 0, Ordering::Release);
        self.stopping.cancel();
        // Those that sleep already will not resume their streams soon.
        let _ = timeout_at(deadline, self.router.hibernation().send_sleepers_away()).await;
        if hand_over_secs > 0 {
            // The rest of the time is for the sessions that stay.
            let deadline = deadline - timeout / 4;
            self.hand_over_sessions(Duration::from_secs(hand_over_secs.into()), deadline)
                .await;
        }
        let _ = timeout_at(deadline, self.router.hibernation().send_sleepers_away()).await;
        // Stanzas for the moved sessions may still be on their way.
        let transfers_deadline = deadline.min(Instant::now() + TRANSFERS_TIMEOUT);
        while self.router.transfers().has_pending_transfers() && Instant::now() < transfers_deadline {
            sleep(BATCH_INTERVAL).await;
        }
        self.router.session_table().close_all(&shutting_down());
        self.streams.close();
        if timeout_at(deadline, self.streams.wait()).await.is_err() {
            tracing::warn!(target: "c2s", streams = self.streams.len(), "some streams did not close in time");
        }
        if timeout_at(end, self.router.hibernation().flush_records(&self.router))
            .await
            .is_err()
        {
            tracing::warn!(target: "c2s", "could not store the sessions of sleeping phones in time");
        }
    }

    /// Disconnects all clients, and waits until those with resumable streams have resumed them on other nodes. It
    /// gives up when none has come for `patience`: the others look online, but are not.
    async fn hand_over_sessions(&self, patience: Duration, deadline: Instant) {
        for batch in self.router.directory().all().chunks(BATCH_SIZE) {
            batch.iter().for_each(|session| session.inbox.notify());
            sleep(BATCH_INTERVAL).await;
        }
        self.streams.close();
        let (mut left, mut changed_at) = (self.streams.len(), Instant::now());
        while left > 0 && Instant::now() < deadline.min(changed_at + patience) {
            sleep(BATCH_INTERVAL).await;
            if self.streams.len() != left {
                (left, changed_at) = (self.streams.len(), Instant::now());
            }
        }
        if left > 0 {
            tracing::info!(target: "c2s", streams = left, "some clients did not resume on another server");
        }
    }

    /// Whether lost streams may wait for their clients.
    pub(crate) fn can_resume(&self) -> bool {
        !self.stopping.is_cancelled() || self.is_handing_over()
    }

    /// Whether clients are to resume their streams on other nodes.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.is_handing_over.load(Ordering::Acquire)
    }
}

/// Error for streams that end with the server.
pub(crate) fn shutting_down() -> StreamError {
    StreamError::with_text(StreamCondition::SystemShutdown, "the server is shutting down")
}
