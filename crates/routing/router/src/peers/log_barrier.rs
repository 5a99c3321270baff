//! A cluster-wide write barrier for the message log. Without it, an archive query could miss messages that have already
//! been delivered.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use storage::{LogId, StorageError};

use super::FlushStatus;
use crate::Forwarder;

/// Time allowed for all nodes to commit their messages.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Interval for polling peers.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Tracks how far the message log is known to be committed across the cluster.
#[derive(Debug, Default)]
pub(crate) struct LogCompletion {
    /// Lets one task poll the peers on behalf of all waiters.
    poll_lock: tokio::sync::Mutex<()>,
    /// All messages up to this ID are committed.
    complete_up_to: AtomicI64,
}

impl Forwarder {
    /// Waits until every message sent or received so far, on any node, is committed to the message log. Later messages
    /// get higher IDs.
    ///
    /// # Errors
    /// Fails if the database or a live peer does not respond.
    pub async fn flush_all_message_logs(&self) -> Result<(), StorageError> {
        let cluster_state = &self.cluster_state;
        let log = self.storage.log();
        log.flush_messages().await?;
        if cluster_state.is_standalone() {
            return Ok(());
        }

        let target = log.next_id();
        let completion = &self.log_completion;
        let complete = async {
            let _guard = completion.poll_lock.lock().await;
            while LogId::from_raw(completion.complete_up_to.load(Ordering::Acquire)) < target {
                // Peers are sent an even higher ID, so this round covers every caller currently waiting for the lock.
                let up_to = log.next_id();
                if self.flush_status(cluster_state.peers().nodes()).await == FlushStatus::All {
                    completion.complete_up_to.fetch_max(up_to.raw(), Ordering::AcqRel);
                } else {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        };
        let completed = tokio::time::timeout(TIMEOUT, complete).await;
        completed.map_err(|_| StorageError::timed_out("another node did not commit its messages within 5 seconds"))
    }
}
