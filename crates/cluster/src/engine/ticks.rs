//! Periodic work of the driver.

use std::sync::Arc;

use super::driver::Driver;
use crate::lease::{Micros, SECOND};
use crate::raft::LEADER_TIMEOUT;
use crate::state::Command;
use crate::{NodeId, clock};

/// Silence after the proof of a leader's death, before this node stands for election. A living leader sends something
/// every 150 ms.
const DEAD_LEADER_SILENCE: Micros = 200_000;
/// Further delay of the last voter. The others see the proof and stand for election within two ticks.
const LAST_VOTER_DELAY: Micros = 150_000;
/// Interval between checks for expired entries.
const EXPIRY_INTERVAL: Micros = 250_000;

impl Driver {
    pub(super) fn tick(&mut self) {
        let now = clock::now();
        if self.incarnation.is_none() && self.number.is_none() && now >= self.attempts.next_number {
            // Also for a standalone server: its row in the registry needs a current node id.
            self.take_number();
        }
        if self.should_be_member() && self.incarnation.is_none() {
            self.begin_if_possible(now);
        }
        if let Some(incarnation) = &self.incarnation {
            for node in self.registry_view.nodes() {
                if let Some(heard) = incarnation.links.heard(node) {
                    let ago = Micros::try_from(heard.elapsed().as_micros()).unwrap_or(Micros::MAX / 4);
                    self.lease.on_heard(node, now - ago);
                    if let Some(server) = self.registry_view.server(node) {
                        self.left_out.record_heard(server, now - ago);
                    }
                }
            }
        }
        self.update_raft_view(now);
        self.lease.tick(now);
        self.check_left_out(now);
        self.elect_if_due(now);
        self.expire_if_due(now);
    }

    /// Removes expired entries. Only the leader does this for the cluster, so only its clock counts.
    fn expire_if_due(&mut self, now: Micros) {
        if now - self.last_expiry_at < EXPIRY_INTERVAL {
            return;
        }
        self.last_expiry_at = now;
        self.services.caches.expire_local();
        let Some(incarnation) = &self.incarnation else { return };
        let Some(consensus) = incarnation
            .consensus
            .as_ref()
            .filter(|consensus| consensus.leader() == Some(incarnation.me))
        else {
            return;
        };
        let (due, moment) = (consensus.machine().next_due(), clock::since_1970());
        if due.is_some_and(|due| due <= moment) {
            self.command(Command::Expire(moment));
        }
    }

    fn update_raft_view(&mut self, now: Micros) {
        if let Some(consensus) = self
            .incarnation
            .as_ref()
            .and_then(|incarnation| incarnation.consensus.as_ref())
        {
            self.lease.on_raft(consensus.view(), now);
        }
    }

    /// Starts an election if the leader is proven dead.
    ///
    /// Voters refuse all candidates for [`LEADER_TIMEOUT`] after they heard their leader, unless they have been
    /// candidates themselves. So all of them stand for election. The one with the highest id comes last and wins: of
    /// two candidates in the same term, voters prefer the higher id.
    ///
    /// That one cannot win if it lacks the leader's last entry. So each node does this once, and leaves further rounds to
    /// openraft, which holds such a candidate back.
    ///
    /// No lease depends on that refusal. A new leader counts all grants from the start of its own term.
    fn elect_if_due(&mut self, now: Micros) {
        let Some((leader, dead_since)) = self.find_dead_leader(now) else {
            return;
        };
        let Some(incarnation) = &self.incarnation else { return };
        let Some(consensus) = &incarnation.consensus else {
            return;
        };
        let (me, voters) = (incarnation.me, consensus.voters());
        if !voters.contains(&me) {
            return;
        }
        let silence = incarnation.links.heard(leader).map_or(Micros::MAX, |heard| {
            Micros::try_from(heard.elapsed().as_micros()).unwrap_or(Micros::MAX)
        });
        let is_last = voters
            .iter()
            .all(|node| *node <= me || self.lease.is_proven_dead(*node));
        if is_election_due(silence, now - dead_since, now - self.last_election_at, is_last) {
            self.last_election_at = now;
            let consensus = Arc::clone(consensus);
            tokio::spawn(async move { consensus.elect().await });
        }
    }

    /// Returns the leader if it is proven dead, and the time since when this is known. After an election without a
    /// winner no leader is known; then it is still the one to replace.
    fn find_dead_leader(&mut self, now: Micros) -> Option<(NodeId, Micros)> {
        let incarnation = self.incarnation.as_ref()?;
        let known = self.dead_leader;
        let leader = incarnation.consensus.as_ref()?.leader();
        let leader = leader.or_else(|| known.map(|(leader, _)| leader));
        let dead = leader.filter(|leader| *leader != incarnation.me && self.lease.is_proven_dead(*leader));
        self.dead_leader = dead.map(|leader| {
            let since = known.filter(|(before, _)| *before == leader);
            since.unwrap_or((leader, now))
        });
        self.dead_leader
    }
}

/// Returns `true` if it is time to replace a leader that was proven dead `dead_for` ago. This node last
/// forced an election `since_election` ago.
fn is_election_due(silence: Micros, dead_for: Micros, since_election: Micros, is_last: bool) -> bool {
    if since_election <= dead_for {
        return false;
    }

    let delay = if silence >= dead_for {
        DEAD_LEADER_SILENCE
    } else {
        // It was heard after the proof, so it may be alive after all.
        Micros::try_from(LEADER_TIMEOUT.as_micros()).unwrap_or(SECOND)
    };
    let stagger = if is_last { LAST_VOTER_DELAY } else { 0 };
    silence.min(dead_for) >= delay + stagger
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_leader_is_replaced_soon_unless_it_was_heard_after_the_proof() {
        let check = |silence, dead_for, is_last, expected| {
            let case = format!("silence {silence}, dead for {dead_for}, last voter: {is_last}");
            assert_eq!(
                is_election_due(silence, dead_for, Micros::MAX, is_last),
                expected,
                "{case}"
            );
        };
        check(Micros::MAX, 199_000, false, false);
        check(Micros::MAX, 200_000, false, true);
        check(300_000, 200_000, true, false);
        check(400_000, 350_000, true, true);
        check(800_000, 900_000, false, false);
        check(950_000, 9_000_000, false, true);
    }

    #[test]
    fn a_voter_forces_one_election_per_dead_leader() {
        let dead_for = 5 * SECOND;
        let is_due = |since_election| is_election_due(Micros::MAX, dead_for, since_election, true);

        assert!(is_due(dead_for + 1), "that election replaced an earlier leader");
        for since_election in [0, SECOND, dead_for] {
            assert!(!is_due(since_election), "{since_election} µs after the first round");
        }
    }
}
