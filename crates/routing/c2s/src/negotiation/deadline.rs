//! The negotiation deadline.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A deadline that can be postponed while a task is waiting on it. Clones refer to the same deadline.
#[derive(Clone)]
pub(super) struct Deadline(Arc<Mutex<Instant>>);

impl Deadline {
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
    pub(super) async fn expired(&self) {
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
    async fn restart_never_shortens_deadline() {
        let start = Instant::now();
        let deadline = Deadline::new(30 * SECOND);
        let waiting = tokio::spawn({
            let deadline = deadline.clone();
            async move { deadline.expired().await }
        });
        tokio::time::sleep(20 * SECOND).await;
        deadline.restart(300 * SECOND);
        deadline.restart(SECOND);
        deadline.extend(5 * SECOND);
        waiting.await.expect("task should not panic");
        assert_eq!(start.elapsed().as_secs(), 325);
    }
}
