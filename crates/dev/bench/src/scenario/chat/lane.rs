//! Detects lost, duplicated and reordered messages from their sequence numbers.

use crate::report::DeliveryCounts;
use std::collections::BTreeSet;

/// A one-way flow of messages, with sequence numbers starting at 0.
#[derive(Debug, Default)]
pub(in crate::scenario) struct Lane {
    pub(in crate::scenario) sent: u64,
    /// Messages received, excluding duplicates.
    pub(in crate::scenario) delivered: u64,
    /// One past the highest sequence number received.
    next_seq: u64,
    /// Gaps in the sequence below `expected`.
    missing: BTreeSet<u64>,
    duplicated: u64,
    reordered: u64,
}

impl Lane {
    /// Records the receipt of message `seq`. Returns `false` for a duplicate.
    pub(in crate::scenario) fn record_received(&mut self, seq: u64) -> bool {
        if seq >= self.next_seq {
            self.missing.extend(self.next_seq..seq);
            self.next_seq = seq + 1;
        } else if self.missing.remove(&seq) {
            self.reordered += 1;
        } else {
            self.duplicated += 1;
            return false;
        }
        self.delivered += 1;
        true
    }

    /// Returns the number of messages sent but not yet received.
    pub(in crate::scenario) fn outstanding(&self) -> u64 {
        self.sent - self.delivered
    }

    pub(in crate::scenario) fn deliveries(&self) -> DeliveryCounts {
        DeliveryCounts {
            sent: self.sent,
            lost: self.outstanding(),
            duplicated: self.duplicated,
            reordered: self.reordered,
            unacknowledged: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(arrivals: &[u64], lost: u64, duplicated: u64, reordered: u64) {
        let mut lane = Lane {
            sent: 5,
            ..Lane::default()
        };
        for seq in arrivals {
            lane.record_received(*seq);
        }
        let expected = DeliveryCounts {
            sent: 5,
            lost,
            duplicated,
            reordered,
            unacknowledged: 0,
        };
        assert_eq!(lane.deliveries(), expected, "{arrivals:?}");
    }

    #[test]
    fn counts_lost_duplicated_and_reordered_messages() {
        check(&[0, 1, 2, 3, 4], 0, 0, 0);
        check(&[], 5, 0, 0);
        check(&[0, 1, 3, 4], 1, 0, 0);
        check(&[0, 2, 1, 3, 4], 0, 0, 1);
        check(&[0, 1, 1, 2, 3, 4, 4], 0, 2, 0);
        check(&[4, 0, 0, 1], 2, 1, 2);
    }
}
