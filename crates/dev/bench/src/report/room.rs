//! Times of a chat room, as the people in it notice them.

use super::line;
use crate::histogram::Histogram;
use std::fmt;
use std::time::Duration;

/// Times of one run with chat rooms.
#[derive(Clone, Debug, Default)]
pub struct RoomTimes {
    /// Time from the first who entered until all were there.
    pub filled: Duration,
    /// Times from sending a message until the last occupant has received it.
    pub last_recipients: Histogram,
    /// Latencies of one more person who enters.
    pub joins: Histogram,
    /// Latencies of one person who leaves.
    pub leaves: Histogram,
}

impl RoomTimes {
    /// Time until all had entered, in milliseconds.
    #[must_use]
    pub fn filled_millis(&self) -> f64 {
        self.filled.as_secs_f64() * 1000.0
    }
}

impl fmt::Display for RoomTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, millis) in [
            ("all joined ms", Some(self.filled_millis())),
            ("last recipient ms", self.last_recipients.millis_at(500)),
            ("one join ms", self.joins.millis_at(500)),
            ("one leave ms", self.leaves.millis_at(500)),
        ] {
            line(f, name, millis.map(|millis| format!("{millis:.2}")))?;
        }
        Ok(())
    }
}
