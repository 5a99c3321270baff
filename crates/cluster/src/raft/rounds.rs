//! Tracks when a quorum last confirmed this node as the leader.
//!
//! A *round* is a heartbeat or other `AppendEntries` request, identified by the time it was sent. The leader's lease
//! runs from the latest round that a majority has acknowledged. openraft has a similar metric, but it reports the time
//! elapsed as of its last internal check, from which the send time cannot be recovered.

use std::collections::{BTreeSet, HashMap};

use parking_lot::Mutex;

use crate::lease::{Micros, NEVER};

/// The term and send time of the latest round that each node has acknowledged.
#[derive(Debug, Default)]
pub(super) struct Rounds(Mutex<HashMap<u64, (u64, Micros)>>);

impl Rounds {
    /// Records that `node` has acknowledged a request sent at `sent_at`.
    pub(super) fn record_ack(&self, node: u64, term: u64, sent_at: Micros) {
        let mut rounds = self.0.lock();
        let last = rounds.entry(node).or_insert((term, sent_at));
        *last = (*last).max((term, sent_at));
    }

    /// Returns the send time of the last round that `node` acknowledged in `term`.
    pub(super) fn last_acked(&self, node: u64, term: u64) -> Micros {
        let rounds = self.0.lock();
        rounds
            .get(&node)
            .filter(|(acked_term, _)| *acked_term == term)
            .map_or(NEVER, |(_, sent)| *sent)
    }

    /// Returns the send time of the latest round acknowledged by a majority in every voter set. There are two sets
    /// during a configuration change (joint consensus), and one otherwise.
    pub(super) fn last_acked_by_quorum(&self, me: u64, term: u64, voters: &[BTreeSet<u64>], now: Micros) -> Micros {
        let majority_round = |voters: &BTreeSet<u64>| {
            let last = |node: &u64| if *node == me { now } else { self.last_acked(*node, term) };
            let mut rounds: Vec<Micros> = voters.iter().map(last).collect();
            rounds.sort_unstable_by(|one, other| other.cmp(one));
            rounds.get(voters.len() / 2).copied().unwrap_or(NEVER)
        };
        voters.iter().map(majority_round).min().unwrap_or(NEVER)
    }

    /// Removes the nodes that are no longer in the configuration.
    pub(super) fn retain(&self, is_configured: impl Fn(u64) -> bool) {
        self.0.lock().retain(|node, _| is_configured(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Micros = 1_000;

    #[track_caller]
    fn check(acknowledged: &[(u64, u64, Micros)], voters: &[&[u64]], expected: Micros) {
        let rounds = Rounds::default();
        for (node, term, sent) in acknowledged {
            rounds.record_ack(*node, *term, *sent);
        }
        let voters: Vec<BTreeSet<u64>> = voters.iter().map(|set| set.iter().copied().collect()).collect();
        assert_eq!(rounds.last_acked_by_quorum(1, 5, &voters, NOW), expected);
    }

    #[test]
    fn round_requires_majority_in_every_voter_set() {
        check(&[], &[&[1]], NOW);
        check(&[], &[&[1, 2, 3]], NEVER);
        check(&[(2, 5, 10), (3, 5, 20)], &[&[1, 2, 3]], 20);
        check(&[(2, 5, 10), (2, 5, 5)], &[&[1, 2, 3]], 10);
        check(&[(2, 5, 10), (3, 5, 20), (4, 5, 30)], &[&[1, 2, 3, 4, 5]], 20);
        check(&[(2, 5, 10), (3, 5, 20)], &[&[1, 2, 3], &[2, 4, 5]], NEVER);
        check(&[(2, 5, 10), (3, 5, 20), (4, 5, 30)], &[&[1, 2, 3], &[2, 4, 5]], 10);
    }

    #[test]
    fn acks_from_earlier_terms_are_ignored() {
        check(&[(2, 4, 900), (3, 4, 900)], &[&[1, 2, 3]], NEVER);
        check(&[(2, 5, 10), (2, 4, 900)], &[&[1, 2, 3]], 10);
    }
}
