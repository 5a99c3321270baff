//! The negotiation deadline.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A deadline that can be postponed while a task is waiting on it. Clones refer to the same deadline.
#[derive(Clone)]
pub(super) struct TimeLimit(Arc<Mutex<Instant>>);

impl TimeLimit {
    pub(super) fn new(duration: Duration) -> Self {
        Self(Arc::new(Mutex::new(Instant::now() + duration)))
    }

    /// Moves the deadline to `duration` from now, unless it is already later.
    pub(super) fn restart(&self, duration: Duration) {
        let mut end = self.0.lock();
        *end = (*end).max(Instant::now() + duration);
    }

    pub(super) fn extend(&self, duration: Duration) {
        *self.0.lock() += duration;
    }

    /// Waits until the deadline has passed.
    pub(super) async fn over(&self) {
        loop {
            let end = *self.0.lock();
            if Instant::now() >= end {
                return;
            }
            sleep_until(end).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_limit_that_starts_anew_ends_later_and_never_earlier() {
        let start = Instant::now();
        let limit = TimeLimit::new(30 * SECOND);
        let waiting = tokio::spawn({
            let limit = limit.clone();
            async move { limit.over().await }
        });
        tokio::time::sleep(20 * SECOND).await;
        limit.restart(300 * SECOND);
        limit.restart(SECOND);
        limit.extend(5 * SECOND);
        waiting.await.expect("task should not panic");
        assert_eq!(start.elapsed().as_secs(), 325);
    }
}
