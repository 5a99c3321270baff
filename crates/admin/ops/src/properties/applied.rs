//! Read-your-writes consistency for properties and hosts, which share one version counter.
//!
//! Invariant: when a mutating operation succeeds, the node that ran it has applied its property and host changes,
//! unless the wait timed out or the database failed. Other nodes apply them asynchronously.
//!
//! 1. The operation commits a change, which increments the version in the database.
//! 2. The server's property watcher reloads the properties and hosts, and publishes the version that it applied.
//! 3. The operation returns once the published version has caught up.
//!
//! The watcher must never run an operation, because it would wait for itself.

use std::time::Duration;

use tokio::sync::watch;

use super::Properties;

/// Maximum time that an operation waits for the watcher.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

impl Properties {
    /// Makes operations wait for `applied_version` to catch up with the database, for as long as the channel is open.
    /// Affects all clones of this handle. Only the first call has an effect.
    pub fn track_applied_version(&self, applied_version: watch::Receiver<i64>) {
        self.applied_version.get_or_init(|| applied_version);
    }

    /// Waits until this node has applied all committed changes. Does not wait if the watcher is not running.
    ///
    /// Never fails, because the changes are already stored and the watcher keeps retrying.
    #[crate::boxed]
    pub(crate) async fn wait_until_applied(&self) {
        let Some(mut applied_version) = self.applied_version.get().cloned() else {
            return;
        };

        let caught_up = async {
            // `/readyz` already reports database errors.
            if let Ok(stored) = self.storage.properties().version().await {
                // The channel closes at shutdown.
                let _ = applied_version.wait_for(|applied| *applied >= stored).await;
            }
        };
        if tokio::time::timeout(APPLY_TIMEOUT, caught_up).await.is_err() {
            tracing::warn!("timed out waiting for this node to apply property and host changes");
        }
    }
}
