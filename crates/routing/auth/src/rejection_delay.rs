//! Timing equalization for rejected logins on hosts with authentication backends.
//!
//! A backend takes time to verify a password but rejects an unknown name immediately, which would allow account
//! enumeration. Every rejection is therefore padded to the duration of the slowest recent checks.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Caps the delay, so that one slow backend cannot hold up all other rejections.
const MAX_DELAY: Duration = Duration::from_secs(1);
/// Each faster check reduces the delay by `1 / DECAY`.
const DECAY: u32 = 64;

/// A decaying maximum of recent backend password check latencies.
#[derive(Default)]
pub(crate) struct RejectionDelay(Mutex<Duration>);

impl RejectionDelay {
    /// Records the latency of a backend password check that has just finished.
    pub(crate) fn record(&self, started_at: Instant) {
        // Add a margin so that jitter is unlikely to push the next check past the delay.
        let padded = started_at.elapsed() * 3 / 2;
        let mut delay = self.0.lock();
        *delay = delay.saturating_sub(*delay / DECAY).max(padded).min(MAX_DELAY);
    }

    /// Sleeps until the current delay has elapsed since the login started.
    pub(crate) async fn wait(&self, started_at: Instant) {
        let delay = *self.0.lock();
        sleep_until(started_at + delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rejection_delay_tracks_slowest_recent_check() {
        let time = RejectionDelay::default();
        for (check_ms, rejection_ms) in [(0, 0), (128, 192), (2, 189), (5_000, 1_000)] {
            let started_at = Instant::now();
            tokio::time::advance(Duration::from_millis(check_ms)).await;
            time.record(started_at);
            let started_at = Instant::now();
            time.wait(started_at).await;
            assert_eq!(started_at.elapsed().as_millis(), rejection_ms);
        }
    }
}
