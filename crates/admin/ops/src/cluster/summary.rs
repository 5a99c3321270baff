//! Updates of the short cluster summary. All open pages share them.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::sync::watch;

use super::{ClusterSummary, Clustering};

/// Sender of the shared summaries; none while nobody watches.
#[derive(Clone, Default)]
pub(super) struct SharedSender(Arc<Mutex<Option<Sender>>>);

/// Holds none before the first summary.
type Sender = watch::Sender<Option<ClusterSummary>>;

/// Interval between updates if nothing reports a change. Only the database knows that a server is silent.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(1);

impl Clustering {
    /// Returns a receiver for summaries; it holds none before the first one. Needs no permission, as
    /// [`Clustering::summary`]. All receivers share one task, which ends with the last receiver.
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
            // Created before the summary, so that a change in between is not missed.
            let changed = self.live.changed();
            let now = Some(self.summary().await);
            sender.send_if_modified(|before| {
                let is_new = *before != now;
                before.clone_from(&now);
                is_new
            });
            tokio::select! {
                () = sender.closed() => if self.remove_unused_summaries() { return },
                () = changed => {}
                () = tokio::time::sleep(SUMMARY_INTERVAL) => {}
            }
        }
    }

    /// Removes the sender if it has no receivers. Returns whether the task must end.
    fn remove_unused_summaries(&self) -> bool {
        let mut shared = self.summaries.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A new receiver may have subscribed since the channel was closed.
        let is_unused = shared.as_ref().is_none_or(|sender| sender.receiver_count() == 0);
        if is_unused {
            *shared = None;
        }
        is_unused
    }
}
