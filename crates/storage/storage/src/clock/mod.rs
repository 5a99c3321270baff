//! Timekeeping that tolerates a wrong system clock.
//!
//! Retention deletes data by age, so a clock that jumps years ahead could wipe out every archive. For that reason, **no
//! single clock is trusted for anything irreversible.**
//!
//! 1. The database stores a *checkpoint*: the most recent clock reading that a node considered correct.
//! 2. At startup and every few seconds, [`ClockChecks`] compares the system clock with the database's clock and with
//!    the checkpoint. The time is *trusted* if all three agree. If the two clocks disagree, [`ServerClock`] follows the
//!    one closer to the checkpoint.
//! 3. Every age-based deletion needs a [`Cutoff`], which matches no data unless the time is trusted.
//! 4. An untrusted time never becomes the checkpoint, so neither waiting nor restarting makes it trusted. The clock has
//!    to be corrected, or an administrator has to confirm it.
//! 5. Message IDs (`LogId`) embed a timestamp and must keep increasing, so they remain in the future after a fast clock
//!    is set back. The `timeline` module maps such IDs back to the real time.

mod checks;
mod server_clock;
mod timeline;

use std::cell::Cell;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;

pub use checks::ClockChecks;
pub use server_clock::{ClockStatus, Cutoff, ServerClock};

// Time units, in microseconds.
const SECOND: i64 = 1_000_000;
const HOUR: i64 = 3_600 * SECOND;
const DAY: i64 = 24 * HOUR;
/// Maximum skew at which two clocks are considered to agree, in microseconds.
const MAX_SKEW: i64 = 15 * SECOND;
/// Largest clock jump accepted without confirmation, in microseconds. Allows for downtime over a long weekend.
const MAX_JUMP: i64 = 5 * DAY;

/// A source of the current time.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current time, truncated to microseconds so that it survives a round trip through the database.
    fn now(&self) -> Timestamp;

    /// Returns monotonic microseconds since an arbitrary origin. A simulated clock returns `None`, which makes it
    /// authoritative and disables the clock checks.
    fn monotonic_micros(&self) -> Option<i64> {
        None
    }
}

/// The system clock, unless a test has called [`substitute_clock`] on this thread.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        if let Some(now) = with_substitute(Clock::now) {
            return now;
        }
        let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        time(i64::try_from(elapsed.as_micros()).unwrap_or(0))
    }

    fn monotonic_micros(&self) -> Option<i64> {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        if let Some(micros) = with_substitute(Clock::monotonic_micros) {
            return micros;
        }
        Some(i64::try_from(START.elapsed().as_micros()).unwrap_or(i64::MAX))
    }
}

thread_local! {
    static SUBSTITUTE: Cell<Option<Arc<dyn Clock>>> = const { Cell::new(None) };
}

/// Overrides [`SystemClock`] on this thread, or clears the override if `None`. Tests call this through
/// `assembly::Platform`.
pub fn substitute_clock(clock: Option<Arc<dyn Clock>>) {
    SUBSTITUTE.set(clock);
}

/// Calls `read` on this thread's substitute clock, if any. The slot is empty during the call, so a substitute that
/// reads `SystemClock` does not recurse.
fn with_substitute<T>(read: impl FnOnce(&(dyn Clock + 'static)) -> T) -> Option<T> {
    let clock = SUBSTITUTE.try_with(Cell::take).ok().flatten()?;
    let value = read(&*clock);
    SUBSTITUTE.set(Some(clock));
    Some(value)
}

/// Converts Unix time in microseconds to a timestamp, saturating if out of range.
///
/// `Timestamp::MAX` stands for "never". It survives a round trip, although it has sub-microsecond digits.
#[must_use]
#[inline]
pub fn time(micros: i64) -> Timestamp {
    if micros >= Timestamp::MAX.as_microsecond() {
        return Timestamp::MAX;
    }
    Timestamp::from_microsecond(micros).unwrap_or(Timestamp::MIN)
}

/// Returns a duration of `count` 24-hour days.
#[must_use]
pub const fn days(count: u32) -> Duration {
    Duration::from_secs(count as u64 * 86_400)
}

/// Returns `time + by`, saturating at `Timestamp::MAX`.
#[must_use]
pub fn later(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_add(by).unwrap_or(Timestamp::MAX)
}

/// Returns `time - by`, saturating at `Timestamp::MIN`.
#[must_use]
pub fn earlier(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_sub(by).unwrap_or(Timestamp::MIN)
}

/// Fixed-length time slots, such as days, numbered from the Unix epoch.
#[derive(Clone, Copy)]
pub(crate) struct TimeSlots(pub(crate) Duration);

impl TimeSlots {
    /// Returns the number of the slot that contains `time`.
    pub(crate) fn number_at(self, time: Timestamp) -> i64 {
        time.as_microsecond().div_euclid(self.micros())
    }

    /// Returns the start time of slot `number`.
    pub(crate) fn start_time(self, number: i64) -> Timestamp {
        time(number.saturating_mul(self.micros()))
    }

    /// Returns the slot length in microseconds.
    pub(crate) fn micros(self) -> i64 {
        i64::try_from(self.0.as_micros()).unwrap_or(i64::MAX)
    }
}
