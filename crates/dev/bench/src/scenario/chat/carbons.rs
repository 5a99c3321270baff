//! Tracks the carbons (XEP-0280) expected on the sender's and recipient's second devices.

use super::lane::Lane;
use super::stanza::Marker;

/// Delivery state for all carbons. Empty if the scenario has no second devices.
#[derive(Debug)]
pub(super) struct CarbonTracker {
    /// For each sender, the carbons that go to the recipient's second device, and those that go to the sender's own.
    lanes: Vec<[Lane; 2]>,
    outstanding: u64,
}

impl CarbonTracker {
    /// Creates a tracker for the given number of two-device accounts.
    pub(super) fn new(accounts: usize) -> Self {
        Self {
            lanes: (0..accounts).map(|_| <[Lane; 2]>::default()).collect(),
            outstanding: 0,
        }
    }

    /// Returns the number of carbons still in flight.
    pub(super) fn outstanding(&self) -> u64 {
        self.outstanding
    }

    pub(super) fn lanes(&self) -> impl Iterator<Item = &Lane> {
        self.lanes.iter().flatten()
    }

    /// Records a message from `sender`, which should produce two carbons.
    pub(super) fn record_sent(&mut self, sender: usize) {
        for lane in self.lanes.get_mut(sender).into_iter().flatten() {
            lane.sent += 1;
            self.outstanding += 1;
        }
    }

    /// Records a carbon received by the second device of `account`.
    pub(super) fn record_received(&mut self, account: usize, marker: Marker) {
        // Accounts are paired as 0 and 1, 2 and 3, and so on, so `account ^ 1` is the chat partner.
        let senders = [account ^ 1, account];
        // Ignore a message that was delivered to the wrong account.
        let Some(side) = senders.iter().position(|sender| *sender as u64 == marker.lane) else {
            return;
        };
        let lane = &mut self.lanes[senders[side]][side];
        if marker.seq < lane.sent && lane.record_received(marker.seq) {
            self.outstanding -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expects_carbon_for_sender_and_recipient() {
        let mut tracker = CarbonTracker::new(4);
        tracker.record_sent(2);
        let marker = Marker {
            lane: 2,
            seq: 0,
            sent_at: 0,
        };
        for (account, outstanding) in [(0, 2), (2, 1), (2, 1), (3, 0)] {
            tracker.record_received(account, marker);
            assert_eq!(tracker.outstanding(), outstanding, "{account}");
        }
        assert_eq!(tracker.lanes().map(|lane| lane.deliveries().duplicated).sum::<u64>(), 1);
    }
}
