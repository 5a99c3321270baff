//! Clocks: the monotonic clock that leases use, which continues while the machine sleeps, and the system time.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use nix::time::{ClockId, clock_gettime};

use crate::lease::Micros;

#[cfg(target_os = "linux")]
const LEASE_CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
/// Unlike its Linux namesake, this clock keeps counting while the machine is suspended.
#[cfg(target_os = "macos")]
const LEASE_CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;

/// Current time of the monotonic clock, in microseconds since the machine was started.
#[must_use]
pub(crate) fn now() -> Micros {
    #[cfg(test)]
    if let Some(now) = simulated::now() {
        return now;
    }
    let time = clock_gettime(LEASE_CLOCK).expect("every supported kernel has this clock");
    time.tv_sec() * 1_000_000 + time.tv_nsec() / 1_000
}

/// System time, in microseconds since 1970, UTC. The system time of other nodes may differ.
#[must_use]
pub(crate) fn since_1970() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

/// System time, at the precision of the Raft log.
pub(crate) fn wall_time() -> Timestamp {
    timestamp(since_1970())
}

/// Decodes a time from the Raft log, saturating at the ends of the calendar.
pub(crate) fn timestamp(micros: i64) -> Timestamp {
    Timestamp::from_microsecond(micros).unwrap_or(if micros < 0 { Timestamp::MIN } else { Timestamp::MAX })
}

/// Simulated clock for tests, based on tokio's paused time.
#[cfg(test)]
pub(crate) mod simulated {
    use std::cell::Cell;

    use tokio::time::Instant;

    use crate::lease::{Micros, SECOND};

    thread_local! {
        static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
    }

    /// Switches this thread to the simulated clock.
    pub(crate) fn begin() {
        BEGAN.set(Some(Instant::now()));
    }

    pub(super) fn now() -> Option<Micros> {
        // Starts at 1000 s, as if the machine had been running for a while.
        let since = BEGAN.get()?.elapsed().as_micros();
        Some(1_000 * SECOND + Micros::try_from(since).expect("tests are short"))
    }
}
