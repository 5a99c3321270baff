//! Keeps stanza IDs increasing when a sequencer with a fast clock fails.
//!
//! An orderly handover carries the old sequencer's clock. One that is cut off keeps assigning IDs that nobody sees until
//! its lease expires, so its successor extrapolates that clock from the skew that it last measured.

use std::{collections::HashMap, time::Duration};

use base::hash::RandomState;
use storage::LogId;

/// Two nodes can each be 15 seconds off the database's clock before they stop trusting their own. The limit also bounds
/// the effect of an outdated measurement.
const MAX_SKEW: Duration = Duration::from_secs(30);

/// How far each peer's IDs are ahead of this node's physical clock.
#[derive(Default)]
pub(super) struct ClockSkew(HashMap<u64, Duration, RandomState>);

impl ClockSkew {
    /// Records an ID that `node` has just generated. `now` is this node's physical time, as an ID.
    pub(super) fn record(&mut self, node: u64, id: LogId, now: LogId) {
        let skew = id.timestamp().duration_since(now.timestamp());
        let lead = Duration::try_from(skew).unwrap_or_default();
        self.0.insert(node, lead.min(MAX_SKEW));
    }

    /// Forgets the peers that are lost, and returns the ID that the fastest of their clocks has reached by `now`.
    pub(super) fn remove(&mut self, now: LogId, is_lost: impl Fn(u64) -> bool) -> LogId {
        let leads = self.0.extract_if(|node, _| is_lost(*node)).map(|(_, lead)| lead);
        LogId::first_at(now.timestamp() + leads.max().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> LogId {
        LogId::first_at(LogId::from_raw(0).timestamp() + Duration::from_secs(second))
    }

    #[test]
    fn lost_peer_keeps_its_lead_up_to_limit() {
        for (peer_time, expected) in [(90, 200), (100, 200), (112, 212), (9000, 230)] {
            let mut skew = ClockSkew::default();
            skew.record(1, at(peer_time), at(100));
            skew.record(2, at(120), at(100));

            assert_eq!(skew.remove(at(200), |node| node == 1), at(expected));
            assert_eq!(skew.remove(at(300), |_| true), at(320));
        }
    }
}
