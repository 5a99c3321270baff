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
    time::{sleep, timeout},
};

/// Bounds the wait for a member that fails instead of leaving.
const TIMEOUT: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The wait for the other members to leave. Dropping it cancels the wait.
pub(super) struct Dissolution(JoinHandle<()>);

impl Dissolution {
    pub(super) fn start(storage: Storage, former_peers: BTreeSet<u64>) -> Self {
        Self(tokio::spawn(async move {
            if timeout(TIMEOUT, wait_until_empty(&storage)).await.is_ok() {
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

async fn wait_until_empty(storage: &Storage) {
    while !storage.cluster().read().await.is_ok_and(|row| row.members.is_empty()) {
        sleep(POLL_INTERVAL).await;
    }
}
