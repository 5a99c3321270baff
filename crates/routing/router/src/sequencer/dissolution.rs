//! Holds up duplicate lookups and room takeovers while the cluster dissolves, after clustering has been disabled.
//!
//! **Invariant:** a lookup does not start while a former peer may still commit the original, up to [`TIMEOUT`].
//!
//! 1. This node leaves and resubmits its unconfirmed messages to itself. Their former sequencers may still be storing
//!    them, but can neither be asked nor, as live members, be fenced.
//! 2. The other members leave too, which empties the cluster row's member list.
//! 3. This node queues fences for its former peers. Lookups continue, and wait for those fences as usual.

use std::{collections::BTreeSet, time::Duration};

use storage::Storage;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

/// Bounds the wait for a member that fails instead of leaving. It starts over after a database outage, because members
/// keep their queued rows through one.
const TIMEOUT: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The wait for the other members to leave. Dropping it cancels the wait.
pub(super) struct Dissolution(JoinHandle<()>);

impl Dissolution {
    pub(super) fn start(storage: Storage, former_peers: BTreeSet<u64>) -> Self {
        Self(tokio::spawn(async move {
            if wait_until_empty(&storage).await {
                for node in former_peers {
                    storage.log().fence(node);
                }
            }
        }))
    }

    pub(super) fn is_pending(&self) -> bool {
        !self.0.is_finished()
    }
}

impl Drop for Dissolution {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns `false` if a member is still listed after [`TIMEOUT`].
async fn wait_until_empty(storage: &Storage) -> bool {
    let mut readable_since = None;
    loop {
        match storage.cluster().read().await {
            Ok(row) if row.members.is_empty() => return true,
            Ok(_) => {
                if readable_since.get_or_insert_with(Instant::now).elapsed() >= TIMEOUT {
                    return false;
                }
            }
            Err(_) => readable_since = None,
        }
        sleep(POLL_INTERVAL).await;
    }
}
