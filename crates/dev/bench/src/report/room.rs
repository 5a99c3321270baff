//! Room latencies as observed by occupants.

use super::write_line;
use crate::histogram::Histogram;
use std::fmt;
use std::time::Duration;

/// Timings from one run of the room scenario.
#[derive(Clone, Debug, Default)]
pub struct RoomTimes {
    /// Time from the first join request until all occupants have joined.
    pub fill_time: Duration,
    /// Time for each message to reach its last recipient.
    pub last_recipient_latency: Histogram,
    /// Latencies for joining a fully populated room.
    pub joins: Histogram,
    /// Latencies for leaving a fully populated room.
    pub leaves: Histogram,
}

impl RoomTimes {
    /// Returns the time it took all occupants to join, in milliseconds.
    #[must_use]
    pub fn fill_millis(&self) -> f64 {
        self.fill_time.as_secs_f64() * 1000.0
    }
}

impl fmt::Display for RoomTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, millis) in [
            ("all joined ms", Some(self.fill_millis())),
            ("last recipient ms", self.last_recipient_latency.millis_at(500)),
            ("join ms", self.joins.millis_at(500)),
            ("leave ms", self.leaves.millis_at(500)),
        ] {
            write_line(f, name, millis.map(|millis| format!("{millis:.2}")))?;
        }
        Ok(())
    }
}
