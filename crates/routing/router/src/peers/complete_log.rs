//! Waits until all messages that somebody has already received are in the database. Otherwise an archive could lack
//! some.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use storage::{LogId, StorageError};

use super::FlushStatus;
use crate::Forwarder;

/// Timeout for all nodes to write their messages.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before the nodes are asked again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Progress of the whole cluster with writing messages.
#[derive(Debug, Default)]
pub(crate) struct LogCompletion {
    /// One task asks the other nodes, for all that wait.
    asking: tokio::sync::Mutex<()>,
    /// All messages up to this ID are written.
    complete_up_to: AtomicI64,
}

impl Forwarder {
    /// Waits until all messages that anybody has received or sent so far are in the message log, on any node. Later
    /// messages get greater IDs.
    ///
    /// # Errors
    /// If the database does not answer, or a live node does not.
    pub async fn complete_log(&self) -> Result<(), StorageError> {
        let (cluster_state, log) = (&self.cluster_state, self.storage.log());
        log.flush_messages().await?;
        if cluster_state.is_standalone() {
            return Ok(());
        }
        let (wanted, completion) = (log.next_id(), &self.log_completion);
        let complete = async {
            let _one_at_a_time = completion.asking.lock().await;
            while LogId::from_raw(completion.complete_up_to.load(Ordering::Acquire)) < wanted {
                // The nodes get a greater ID, so this one covers all callers that wait for the lock now.
                let up_to = log.next_id();
                if self.flush_status(cluster_state.peers().nodes()).await == FlushStatus::All {
                    completion.complete_up_to.fetch_max(up_to.raw(), Ordering::AcqRel);
                } else {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        };
        let completed = tokio::time::timeout(TIMEOUT, complete).await;
        completed.map_err(|_| StorageError::timed_out("another server has not written its messages within 5 seconds"))
    }
}
