//! The fence, which stops this node from serving clients once its cluster lease expires, because peers may then declare
//! it dead and take over its work. Every client stream checks the fence before each read and write.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::clock;
use crate::lease::{Micros, NEVER};

/// Deadline for a standalone node, whose fence never closes.
const ALWAYS: Micros = Micros::MAX;

/// A gate that stays open until a deadline on the local monotonic clock. A process has a single fence, which it keeps
/// when it rejoins under a new node ID.
#[derive(Debug)]
pub struct Fence {
    until: AtomicI64,
    /// Wakes waiting tasks when the deadline changes.
    deadline_updates: watch::Sender<Micros>,
}

impl Fence {
    pub(super) fn new() -> Self {
        Self {
            until: AtomicI64::new(NEVER),
            deadline_updates: watch::Sender::new(NEVER),
        }
    }

    /// Returns `true` if this node may act now. Each call reads the clock, so a process that resumes after a long pause
    /// immediately finds the fence closed.
    #[must_use]
    pub fn is_open(&self) -> bool {
        let until = self.until.load(Ordering::Acquire);
        until == ALWAYS || clock::now() < until
    }

    /// Waits until the fence is open.
    #[crate::boxed]
    pub async fn wait_until_active(&self) {
        let mut updates = self.deadline_updates.subscribe();
        while !self.is_open() {
            // Cannot fail: the sender lives as long as `self`.
            let _ = updates.changed().await;
        }
    }

    /// Calls `on_closed` whenever the fence has closed, unless it reopens before this task runs. Never returns.
    pub(crate) async fn report_closures(&self, on_closed: impl Fn()) {
        let mut updates = self.deadline_updates.subscribe();
        loop {
            let until = *updates.borrow_and_update();
            let remaining = u64::try_from(until.saturating_sub(clock::now())).unwrap_or(0);
            if remaining == 0 {
                on_closed();
            }

            // `changed` cannot fail: the sender lives as long as `self`.
            if remaining == 0 || until == ALWAYS {
                let _ = updates.changed().await;
            } else {
                let _ = timeout(Duration::from_micros(remaining), updates.changed()).await;
            }
        }
    }

    pub(super) fn open_until(&self, until: Micros) {
        self.until.store(until, Ordering::Release);
        self.deadline_updates
            .send_if_modified(|before| std::mem::replace(before, until) != until);
    }

    pub(super) fn open(&self) {
        self.open_until(ALWAYS);
    }

    pub(super) fn close(&self) {
        self.open_until(NEVER);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::cell::Cell;
    use std::sync::Arc;

    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::lease::SECOND;

    #[tokio::test]
    async fn fence_closes_at_deadline_and_wakes_waiters_on_open() {
        let fence = Arc::new(Fence::new());
        assert!(!fence.is_open());
        fence.open_until(clock::now() + 60_000_000);
        assert!(fence.is_open());
        fence.open_until(clock::now());
        assert!(!fence.is_open());
        let waiting = tokio::spawn({
            let fence = Arc::clone(&fence);
            async move { fence.wait_until_active().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        fence.open();
        waiting.await.unwrap();
        assert!(fence.is_open());
    }

    #[tokio::test(start_paused = true)]
    async fn closures_are_reported_but_renewals_are_not() {
        clock::substitute_lease_clock(Some(Instant::now()));
        let fence = Fence::new();
        let renew = || fence.open_until(clock::now() + 3 * SECOND);
        let reports = Cell::new(0);
        let reports_after = async |seconds| {
            sleep(Duration::from_secs(seconds)).await;
            reports.take()
        };

        let scenario = async {
            for _ in 0..5 {
                renew();
                assert_eq!(reports_after(2).await, 0);
            }
            assert!(reports_after(2).await > 0, "the lease has expired");
            assert_eq!(reports_after(10).await, 0);

            fence.open_until(clock::now() + 60 * SECOND);
            assert_eq!(reports_after(1).await, 0);
            renew();
            assert!(reports_after(4).await > 0, "the shortened lease has expired");

            // A claim holder on another thread may have seen the fence open.
            renew();
            fence.close();
            assert!(reports_after(1).await > 0);
        };
        tokio::select! {
            biased;
            () = scenario => {}
            () = fence.report_closures(|| reports.set(reports.get() + 1)) => unreachable!(),
        }
        clock::substitute_lease_clock(None);
    }
}
