//! Keeps stanza IDs increasing when a sequencer with a fast clock fails.
//!
//! An orderly handover carries the old sequencer's clock. One that is cut off keeps assigning IDs that nobody sees until
//! its lease expires, so its successor extrapolates that clock from the last ID that it saw. Steps of that clock are
//! announced in advance (see `peers::clock_steps`).

use std::{collections::HashMap, time::Duration};

use base::hash::RandomState;
use storage::LogId;
use tokio::time::Instant;

/// Two nodes can each be 15 seconds off the database's clock before they stop trusting their own. The limit also bounds
/// the effect of an outdated measurement.
const MAX_SKEW: Duration = Duration::from_secs(30);

/// An ID per peer, and when it arrived.
type Samples = HashMap<u64, (LogId, Instant), RandomState>;

/// What this node knows of its peers' clocks.
#[derive(Default)]
pub(super) struct ClockSkew {
    latest: Samples,
    /// Announced steps that the peer's IDs have yet to reach.
    steps: Samples,
}

impl ClockSkew {
    /// Records an ID that `node` has just generated.
    pub(super) fn record(&mut self, node: u64, id: LogId) {
        self.latest.insert(node, (id, Instant::now()));
        self.steps.retain(|peer, (step, _)| *peer != node || *step > id);
    }

    /// Records the ID to which the clock of `node` is about to jump.
    pub(super) fn record_step(&mut self, node: u64, id: LogId) {
        self.steps.insert(node, (id, Instant::now()));
    }

    /// Forgets the peers that are lost, and returns the ID that the fastest of their clocks has reached. `now` is this
    /// node's physical time, as an ID.
    pub(super) fn remove(&mut self, now: LogId, is_lost: impl Fn(u64) -> bool) -> LogId {
        let latest = self.latest.extract_if(|node, _| is_lost(*node));
        let lost = latest.chain(self.steps.extract_if(|node, _| is_lost(*node)));
        let fastest = lost.map(|(_, (id, at))| id.timestamp() + at.elapsed()).max();
        fastest.map_or(LogId::MIN, |time| LogId::first_at(time.min(now.timestamp() + MAX_SKEW)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> LogId {
        LogId::first_at(LogId::from_raw(0).timestamp() + Duration::from_secs(second))
    }

    #[tokio::test(start_paused = true)]
    async fn announced_step_counts_until_the_peer_has_taken_it() {
        for (next_id, expected) in [(101, 113), (111, 111)] {
            let mut skew = ClockSkew::default();
            skew.record_step(1, at(110));
            tokio::time::advance(Duration::from_secs(3)).await;
            skew.record(1, at(next_id));

            assert_eq!(skew.remove(at(103), |_| true), at(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lost_peer_keeps_its_lead_up_to_limit() {
        for (peer_time, expected) in [(100, 200), (112, 212), (9000, 230)] {
            let mut skew = ClockSkew::default();
            skew.record(1, at(peer_time));
            skew.record(2, at(120));
            tokio::time::advance(Duration::from_secs(100)).await;

            assert_eq!(skew.remove(at(200), |node| node == 1), at(expected));
            assert_eq!(
                skew.remove(at(195), |_| true),
                at(220),
                "this node's clock was set back"
            );
        }
    }
}
