//! Takes a node out of its group when it cannot reach the database although a peer can, so that its rooms, accounts and
//! clients move to nodes that can commit.
//!
//! 1. A member with steady database access sees that a peer's registry heartbeat is overdue, and notifies that peer.
//! 2. If the peer's own reads have been failing too, it closes its fence and disconnects its clients.
//! 3. It leaves the Raft group gracefully, which preserves the quorum, and ends its incarnation.
//! 4. Its next node ID comes from the database, so it rejoins once access is restored.
//!
//! **Invariant:** the fence closes before the node asks to be removed, and stays closed for that incarnation. Unlike in
//! a shutdown, the cluster port stays open, because this process could still take over (rule 4 in the crate's README).

use std::sync::Arc;

use bytes::Bytes;
use storage::RegisteredNode;

use super::driver::Driver;
use super::input::Input;
use super::leave::notify_leader;
use crate::lease::{Micros, NEVER, SECOND};
use crate::{NodeId, message_kind};

/// Time for which a node's database operations must keep failing before it counts as cut off.
const CUT_OFF_AFTER: Micros = 5 * SECOND;
/// Age at which a heartbeat, which is sent every 2 s, is overdue.
const OVERDUE_MILLIS: i64 = 8_000;
/// Time for which a node's access must be uninterrupted before it notifies peers. After a general outage or failover,
/// this is how much longer the other nodes may take to recover.
const STEADY_AFTER: Micros = 12 * SECOND;
/// A longer interval between two successful reads is an interruption.
const MAX_READ_GAP: Micros = 2_400_000;

/// This process's recent history of database access.
#[derive(Debug, Default)]
pub(super) struct DatabaseAccess {
    last_read: Option<Micros>,
    working_since: Option<Micros>,
    /// Times of the first and the latest failure since the last successful read.
    failures: Option<(Micros, Micros)>,
}

impl DatabaseAccess {
    /// Records a read of the cluster row. A valid lease in the row shows that the database also accepts writes.
    pub(super) fn record_read(&mut self, is_lease_valid: bool, now: Micros) {
        if is_lease_valid && self.has_recent_read(now) {
            self.working_since.get_or_insert(now);
        } else {
            self.working_since = None;
        }
        self.last_read = Some(now);
        self.failures = None;
    }

    pub(super) fn record_failure(&mut self, now: Micros) {
        self.working_since = None;
        let first = self.failures.map_or(now, |(first, _)| first);
        self.failures = Some((first, now));
    }

    pub(super) fn has_recent_read(&self, now: Micros) -> bool {
        self.last_read.is_some_and(|at| now - at <= MAX_READ_GAP)
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.failures
            .is_some_and(|(first, latest)| latest - first >= CUT_OFF_AFTER)
    }

    fn is_steady(&self, now: Micros) -> bool {
        self.working_since.is_some_and(|since| now - since >= STEADY_AFTER)
    }
}

impl Driver {
    /// Notifies the peers whose heartbeat is overdue in `servers`, which has just been read.
    pub(super) fn notify_cut_off_members(&self, servers: &[RegisteredNode], now: Micros) {
        let Some(incarnation) = &self.incarnation else { return };
        if !self.was_active || !incarnation.is_published || !self.database.is_steady(now) {
            return;
        }
        for server in servers {
            let node = NodeId(server.id);
            if node != incarnation.me && server.heartbeat_age_millis >= OVERDUE_MILLIS {
                // The next read repeats a lost notification.
                let _ = incarnation
                    .links
                    .notify_any_group(node, message_kind::DATABASE_WORKS, Bytes::new());
            }
        }
    }

    /// Handles a peer's report that the database works. A withdrawal completes with [`Input::Withdrawn`].
    pub(super) fn withdraw_if_cut_off(&mut self, now: Micros) {
        if !self.database.is_cut_off() || !self.should_be_member() || self.pending.is_leaving {
            return;
        }
        let Some(incarnation) = &mut self.incarnation else {
            return;
        };
        let Some(consensus) = incarnation.consensus.clone() else {
            return;
        };
        if std::mem::replace(&mut incarnation.is_withdrawing, true) {
            return;
        }
        let me = incarnation.me;
        let links = Arc::clone(&incarnation.links);

        tracing::warn!(target: "cluster", "leaving the cluster: this node cannot reach the database, but its peers can");
        self.standalone_until = NEVER;
        self.update_fence(now);
        self.report_exclusion();

        let inbox = self.inbox.clone();
        tokio::spawn(async move {
            // If this fails, the leader removes this node when its grant expires.
            notify_leader(&consensus, &links).await;
            // The driver may have stopped.
            let _ = inbox.send(Input::Withdrawn(me)).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Returns whether a node withdraws, given the seconds during which it and its peer lack database access.
    fn withdraws(own_outage: &Range<Micros>, peer_outage: &Range<Micros>) -> bool {
        let mut own = DatabaseAccess::default();
        let mut peer = DatabaseAccess::default();
        (0..200).any(|second| {
            let now = second * SECOND;
            for (access, outage) in [(&mut own, own_outage), (&mut peer, peer_outage)] {
                if outage.contains(&second) {
                    access.record_failure(now);
                } else {
                    access.record_read(true, now);
                }
            }
            own.is_cut_off() && peer.is_steady(now)
        })
    }

    #[test]
    fn node_withdraws_only_from_a_lasting_outage_of_its_own() {
        assert!(withdraws(&(30..40), &(0..0)));
        assert!(withdraws(&(30..90), &(30..50)));
        assert!(!withdraws(&(30..34), &(0..0)));
    }

    #[test]
    fn staggered_recovery_from_a_general_outage_causes_no_withdrawal() {
        for end in 31..100 {
            for lag in 0..=10 {
                assert!(!withdraws(&(30..end + lag), &(30..end)), "{end} s + {lag} s");
            }
        }
    }
}
