//! Source of the current time. It is passed in, so that tests and simulations can control it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;

/// A source of the current time.
pub trait Clock: Send + Sync + 'static {
    /// Microseconds since 1970-01-01T00:00:00Z. For the IDs and traces of messages, and for what nodes send each other.
    fn now_micros(&self) -> i64;

    /// The same as a time, for everything else.
    fn now(&self) -> Timestamp {
        time(self.now_micros())
    }
}

/// The system clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now_micros(&self) -> i64 {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .ok()
            .and_then(|since| i64::try_from(since.as_micros()).ok())
            .unwrap_or(0)
    }
}

/// The time for microseconds since 1970, or the nearest one that exists.
#[must_use]
pub fn time(micros: i64) -> Timestamp {
    Timestamp::from_microsecond(micros).unwrap_or(if micros < 0 { Timestamp::MIN } else { Timestamp::MAX })
}

/// So many days of 24 hours.
#[must_use]
pub const fn days(count: u32) -> Duration {
    Duration::from_secs(count as u64 * 86_400)
}

/// The time that is so much later, or the last one that exists.
#[must_use]
pub fn later(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_add(by).unwrap_or(Timestamp::MAX)
}

/// The time that is so much earlier, or the first one that exists.
#[must_use]
pub fn earlier(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_sub(by).unwrap_or(Timestamp::MIN)
}

/// Equal spans of time, such as days, which are numbered from 1970.
#[derive(Clone, Copy)]
pub(crate) struct Slots(pub(crate) Duration);

impl Slots {
    /// The number of the slot that has this time.
    pub(crate) fn number_at(self, time: Timestamp) -> i64 {
        time.as_microsecond().div_euclid(self.micros())
    }

    /// The time at which the slot with this number begins.
    pub(crate) fn start_of(self, number: i64) -> Timestamp {
        time(number.saturating_mul(self.micros()))
    }

    /// The length of a slot.
    pub(crate) fn micros(self) -> i64 {
        i64::try_from(self.0.as_micros()).unwrap_or(i64::MAX)
    }
}
