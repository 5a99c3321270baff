//! Validity periods, which invalidate all of a node's ownership claims in one step.
//!
//! Periods are numbered, and each claim records the number that was current when it was acquired. A new period starts
//! whenever other nodes may have acquired this node's keys: when it leaves the cluster, is cut off from it, or joins
//! after having been fenced (unable to act because it had no lease).

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::Fence;

/// Tracks the current validity period. Claims from this period are valid except while the node is fenced.
#[derive(Default)]
pub(super) struct ValidityPeriod {
    /// The process's fence. Unset until the cluster is started.
    fence: ArcSwapOption<Fence>,
    number: watch::Sender<u64>,
    /// Wakes the claim holders when the fence closes, so that thousands of them need not follow every lease renewal.
    fence_watcher: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl ValidityPeriod {
    pub(super) fn number(&self) -> u64 {
        *self.number.borrow()
    }

    /// Returns `true` if claims acquired in period `number` are currently valid.
    pub(super) fn is_current(&self, number: u64) -> bool {
        self.number() == number && self.is_active()
    }

    pub(super) fn is_active(&self) -> bool {
        self.fence.load().as_ref().is_none_or(|fence| fence.is_open())
    }

    /// Returns a receiver that is notified when claims may have become invalid.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.number.subscribe()
    }

    pub(super) async fn wait_until_active(&self) {
        if let Some(fence) = self.fence.load_full() {
            fence.wait_until_active().await;
        }
    }

    /// Waits until `changes` is notified or the node is fenced.
    ///
    /// Every poll checks the fence, because after a pause the caller may run before the watcher does.
    pub(super) async fn wait_for_change(&self, changes: &mut watch::Receiver<u64>) {
        let mut changed = pin!(changes.changed());
        poll_fn(|cx| {
            if !self.is_active() {
                return Poll::Ready(());
            }
            // Cannot fail: the sender lives as long as `self`.
            changed.as_mut().poll(cx).map(drop)
        })
        .await;
    }

    pub(super) fn set_fence(&self, fence: &Arc<Fence>) {
        self.fence.store(Some(Arc::clone(fence)));
        self.notify();

        let fence = Arc::clone(fence);
        let number = self.number.clone();
        let watcher = tokio::spawn(async move { fence.report_closures(|| number.send_modify(|_| {})).await });
        *self.fence_watcher.lock() = Some(AbortOnDropHandle::new(watcher));
    }

    /// Wakes claim holders so that they recheck their claims.
    pub(super) fn notify(&self) {
        self.number.send_modify(|_| {});
    }

    /// Starts a new period, invalidating all of this node's claims.
    pub(super) fn start_next(&self) {
        self.number.send_modify(|number| *number += 1);
    }
}
