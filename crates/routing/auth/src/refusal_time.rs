//! The time that a refused login takes at a host with sources of accounts.
//!
//! A source needs time to check a password, and none for a name that it does not have. The difference would tell who has
//! an account. So each refusal takes as long as the slower checks of late.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A slow source must not hold up the refusals of others for longer.
const MAX: Duration = Duration::from_secs(1);
/// Each quicker check shortens the time by this fraction.
const DECAY: u32 = 64;

#[derive(Default)]
pub(crate) struct RefusalTime(Mutex<Duration>);

impl RefusalTime {
    /// Notes that a source has checked a password since `began`.
    pub(crate) fn note(&self, began: Instant) {
        // With a margin, so that the next check is not slower by chance.
        let (took, mut time) = (began.elapsed() * 3 / 2, self.0.lock());
        *time = time.saturating_sub(*time / DECAY).max(took).min(MAX);
    }

    /// Waits until a login that has begun at `began` may be refused.
    pub(crate) async fn wait(&self, began: Instant) {
        let time = *self.0.lock();
        sleep_until(began + time).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_takes_as_long_as_the_slow_checks() {
        let time = RefusalTime::default();
        for (check_ms, refusal_ms) in [(0, 0), (128, 192), (2, 189), (5_000, 1_000)] {
            let began = Instant::now();
            tokio::time::advance(Duration::from_millis(check_ms)).await;
            time.note(began);
            let began = Instant::now();
            time.wait(began).await;
            assert_eq!(began.elapsed().as_millis(), refusal_ms);
        }
    }
}
