//! The driver task's periodic work: advancing the lease state machine, expiring cache entries and fast leader failover.
//!
//! Failover is fast when the leader is *proven dead*, meaning that a connection attempt showed that its process is
//! gone. The voters then start an election without waiting for Raft's election timeout.

use std::sync::Arc;

use super::driver::Driver;
use crate::lease::{Micros, SECOND};
use crate::raft::LEADER_TIMEOUT;
use crate::state::Command;
use crate::{NodeId, clock};

/// Time a leader must stay silent after being proven dead before this node starts an election. A live leader sends a
/// message every 150 ms.
const DEAD_LEADER_SILENCE: Micros = 200_000;
/// Extra election delay for the voter with the highest ID, so that it goes last. It covers the two ticks that the other
/// voters need to notice the leader's death and become candidates.
const LAST_VOTER_DELAY: Micros = 150_000;
/// Interval between checks for expired entries.
const EXPIRY_INTERVAL: Micros = 250_000;

impl Driver {
    pub(super) fn tick(&mut self) {
        let now = clock::now();
        if self.incarnation.is_none() && self.node_id.is_none() && now >= self.pending.next_allocation_at {
            // Even a standalone node needs a current ID for its registry row.
            self.request_node_id();
        }
        if self.should_be_member() && self.incarnation.is_none() {
            self.try_start_incarnation(now);
        }
        if let Some(incarnation) = &self.incarnation {
            for node in self.registry_view.nodes() {
                if let Some(heard) = incarnation.links.last_heard(node) {
                    let ago = Micros::try_from(heard.elapsed().as_micros()).unwrap_or(Micros::MAX / 4);
                    self.lease.on_heard(node, now - ago);
                    if let Some(server) = self.registry_view.server(node) {
                        self.exclusion.record_heard(server, now - ago);
                    }
                }
            }
        }
        self.update_raft_view(now);
        self.lease.tick(now);
        self.check_exclusion(now);
        self.elect_if_due(now);
        self.expire_if_due(now);
        self.restart_stalled_members(now);
    }

    /// Removes expired entries. In a cluster only the leader does this, so only its clock matters.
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
        let due = consensus.machine().next_expiry();
        let unix_now = clock::unix_micros();
        if due.is_some_and(|due| due <= unix_now) {
            self.spawn_proposal(Command::Expire(unix_now));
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
    /// A voter rejects all candidates for [`LEADER_TIMEOUT`] after last hearing from its leader, unless it has become a
    /// candidate itself. Every voter therefore starts an election. The one with the highest ID goes last and wins,
    /// because voters prefer the higher ID among candidates in the same term.
    ///
    /// That voter cannot win if its log lacks the old leader's last entry. Each node therefore forces only one election
    /// and leaves further rounds to openraft, which makes a candidate with a stale log back off.
    ///
    /// An early election does not endanger the members' leases, because a new leader assumes that each of them was
    /// renewed at the start of its term and waits for it to expire before declaring the member dead.
    fn elect_if_due(&mut self, now: Micros) {
        let Some((leader, dead_since)) = self.find_dead_leader(now) else {
            return;
        };
        let Some(incarnation) = &self.incarnation else { return };
        let Some(consensus) = &incarnation.consensus else {
            return;
        };
        let me = incarnation.me;
        let voters = consensus.voters();
        if !voters.contains(&me) {
            return;
        }

        let silence = incarnation.links.last_heard(leader).map_or(Micros::MAX, |heard| {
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

    /// Returns the leader and the time its death was detected, if it is proven dead. While there is no leader, as after
    /// a failed election, the previous one is still returned.
    fn find_dead_leader(&mut self, now: Micros) -> Option<(NodeId, Micros)> {
        let incarnation = self.incarnation.as_ref()?;
        let previous = self.dead_leader;
        let leader = incarnation.consensus.as_ref()?.leader();
        let leader = leader.or_else(|| previous.map(|(leader, _)| leader));
        let dead = leader.filter(|leader| *leader != incarnation.me && self.lease.is_proven_dead(*leader));
        self.dead_leader = dead.map(|leader| {
            let since = previous.filter(|(before, _)| *before == leader);
            since.unwrap_or((leader, now))
        });
        self.dead_leader
    }
}

/// Returns `true` if it is time to force an election to replace a dead leader.
///
/// The durations are the time since the leader was last heard from (`silence`), since it was proven dead (`dead_for`),
/// and since this node last forced an election (`since_election`). `is_last` is set on the live voter with the highest
/// ID.
fn is_election_due(silence: Micros, dead_for: Micros, since_election: Micros, is_last: bool) -> bool {
    // Force only one election per dead leader.
    if since_election <= dead_for {
        return false;
    }

    let delay = if silence >= dead_for {
        DEAD_LEADER_SILENCE
    } else {
        // The leader was heard from after the proof, so it may be alive after all.
        Micros::try_from(LEADER_TIMEOUT.as_micros()).unwrap_or(SECOND)
    };
    let stagger = if is_last { LAST_VOTER_DELAY } else { 0 };
    silence.min(dead_for) >= delay + stagger
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_leader_is_replaced_quickly_unless_heard_after_proof() {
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
    fn voter_forces_one_election_per_dead_leader() {
        let dead_for = 5 * SECOND;
        let is_due = |since_election| is_election_due(Micros::MAX, dead_for, since_election, true);

        assert!(is_due(dead_for + 1), "election for an earlier leader should not count");
        for since_election in [0, SECOND, dead_for] {
            assert!(!is_due(since_election), "{since_election} µs after the first round");
        }
    }
}
