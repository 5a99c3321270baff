//! Time sources: the monotonic lease clock, which keeps running during suspend, and the wall clock.

use std::cell::Cell;

use jiff::Timestamp;
use nix::time::{ClockId, clock_gettime};
use storage::{Clock, SystemClock};
use tokio::time::Instant;

use crate::lease::{Micros, SECOND};

#[cfg(target_os = "linux")]
const LEASE_CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
/// Unlike its Linux namesake, this clock keeps counting while the machine is suspended.
#[cfg(target_os = "macos")]
const LEASE_CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;

thread_local! {
    static SIMULATED_SINCE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Makes this thread measure leases with Tokio's clock, counted from `origin`. Passing `None` restores the kernel's
/// clock.
///
/// Tokio's clock stops during a suspend, so this is only for tests, which call it through `assembly::Platform`. The
/// engine and all users of its fence must run on this thread.
pub fn substitute_lease_clock(origin: Option<Instant>) {
    SIMULATED_SINCE.set(origin);
}

/// Reads the lease clock, in microseconds since boot.
#[must_use]
pub(crate) fn now() -> Micros {
    if let Some(origin) = SIMULATED_SINCE.get() {
        // Starts at 1000 s, as if the machine had been running for a while.
        return 1_000 * SECOND + Micros::try_from(origin.elapsed().as_micros()).expect("simulated time fits in i64");
    }
    let time = clock_gettime(LEASE_CLOCK).expect("all supported kernels provide this clock");
    time.tv_sec() * 1_000_000 + time.tv_nsec() / 1_000
}

/// Returns the Unix time in microseconds. Other nodes' clocks may differ.
#[must_use]
pub(crate) fn unix_micros() -> i64 {
    SystemClock.now().as_microsecond()
}

/// Returns the wall-clock time, truncated to the microsecond precision used in the Raft log.
pub(crate) fn wall_time() -> Timestamp {
    timestamp(unix_micros())
}

/// Converts a Unix time from the Raft log, saturating if it is out of range.
pub(crate) fn timestamp(micros: i64) -> Timestamp {
    Timestamp::from_microsecond(micros).unwrap_or(if micros < 0 { Timestamp::MIN } else { Timestamp::MAX })
}

/// Simulated clock for tests, based on tokio's paused time.
#[cfg(test)]
pub(crate) mod simulated {
    /// Switches this thread to the simulated clock.
    pub(crate) fn begin() {
        super::substitute_lease_clock(Some(tokio::time::Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lease_clock_follows_tokio_only_when_substituted() {
        let before = now();
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert!(now() - before < 3600 * SECOND);

        substitute_lease_clock(Some(Instant::now()));
        let before = now();
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert_eq!(now() - before, 3600 * SECOND);
        substitute_lease_clock(None);
    }
}
