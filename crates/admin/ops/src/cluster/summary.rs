//! Live updates to the cluster summary. A single task produces them for all open console pages.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::sync::watch;

use super::{ClusterSummary, Clustering};

/// The shared summary channel, or `None` while there are no subscribers.
#[derive(Clone, Default)]
pub(super) struct SharedSender(Arc<Mutex<Option<Sender>>>);

/// The channel holds `None` until the first summary is ready.
type Sender = watch::Sender<Option<ClusterSummary>>;

/// Polling interval, needed because missed heartbeats are only visible in the database.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(1);

impl Clustering {
    /// Subscribes to summaries. Like [`Clustering::summary`], this requires no permissions.
    ///
    /// The receiver holds `None` until the first summary is ready. All receivers share one task, which exits when the
    /// last one is dropped.
    pub fn watch_summary(&self) -> watch::Receiver<Option<ClusterSummary>> {
        let mut shared = self.summaries.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sender) = &*shared {
            return sender.subscribe();
        }
        let (sender, receiver) = watch::channel(None);
        *shared = Some(sender.clone());
        tokio::spawn(self.clone().publish_summaries(sender));
        receiver
    }

    async fn publish_summaries(self, sender: Sender) {
        loop {
            // Subscribe before reading the summary so that a concurrent change is not missed.
            let changed = self.live.changed();
            let current = Some(self.summary().await);
            sender.send_if_modified(|before| {
                let is_new = *before != current;
                before.clone_from(&current);
                is_new
            });
            tokio::select! {
                () = sender.closed() => if self.remove_idle_summary_sender() { return },
                () = changed => {}
                () = tokio::time::sleep(SUMMARY_INTERVAL) => {}
            }
        }
    }

    /// Removes the sender if it has no receivers. Returns `true` if the publisher task should exit.
    fn remove_idle_summary_sender(&self) -> bool {
        let mut shared = self.summaries.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A new receiver may have subscribed since the channel was closed.
        let is_unused = shared.as_ref().is_none_or(|sender| sender.receiver_count() == 0);
        if is_unused {
            *shared = None;
        }
        is_unused
    }
}
