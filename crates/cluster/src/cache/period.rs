//! Period in which this node's claims count. It ends when the node leaves or is cut off, or joins after it was fenced.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use tokio::sync::watch;

use crate::Fence;

/// Current period. There is always one, but while the node is fenced, its claims do not count.
#[derive(Default)]
pub(super) struct Period {
    /// Fence of this process; empty until the cluster is started.
    fence: ArcSwapOption<Fence>,
    number: watch::Sender<u64>,
}

impl Period {
    pub(super) fn number(&self) -> u64 {
        *self.number.borrow()
    }

    /// Returns `true` if claims from the period with this number count now.
    pub(super) fn is_current(&self, number: u64) -> bool {
        self.number() == number && self.is_active()
    }

    pub(super) fn is_active(&self) -> bool {
        self.fence.load().as_ref().is_none_or(|fence| fence.is_open())
    }

    /// Notifies when claims may have become invalid, except by the end of the lease.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.number.subscribe()
    }

    /// Waits until this node is active.
    pub(super) async fn opened(&self) {
        if let Some(fence) = self.fence.load_full() {
            fence.opened().await;
        }
    }

    /// Waits until the end of the lease that this node knows now. The lease may be extended during the wait.
    pub(super) async fn lease_passed(&self) {
        match self.fence.load_full() {
            Some(fence) => fence.lease_passed().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn set_fence(&self, fence: &Arc<Fence>) {
        self.fence.store(Some(Arc::clone(fence)));
        self.notify();
    }

    /// Lets the holders of claims check them again.
    pub(super) fn notify(&self) {
        self.number.send_modify(|_| {});
    }

    /// Ends the period, and so all claims of this node.
    pub(super) fn end(&self) {
        self.number.send_modify(|number| *number += 1);
    }
}
