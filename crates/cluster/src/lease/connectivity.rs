//! Ensures that all members can reach each other.
//!
//! Members report their unreachable peers whenever they request a *grant*, the short lease that lets them stay active.
//! If the link between two members stays broken, the leader stops issuing grants to one of them, which is then fenced
//! and removed from the cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::{Lease, LeaseRequest, MAX_SERVERS, Micros};
use crate::NodeId;

/// A member that has been silent for this long is reported as unreachable in lease requests.
const UNREACHABLE_AFTER: Micros = 2_000_000;

/// The leader ignores reports about a member that it has not heard from itself within this time, so that a dead member
/// is not mistaken for a broken link. This is shorter than [`UNREACHABLE_AFTER`], so by the time peers report a paused
/// member, the leader already ignores those reports.
const LIVENESS_WINDOW: Micros = 1_500_000;

/// The leader's view of broken links, as reported in lease requests.
#[derive(Debug, Default)]
pub(super) struct Connectivity {
    /// The peers that each member last reported as unreachable.
    unreachable_peers: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// Time of the first report for each (reporter, unreachable peer) pair.
    first_reported_at: BTreeMap<(NodeId, NodeId), Micros>,
}

impl Connectivity {
    fn record(&mut self, from: NodeId, request: &LeaseRequest, is_member: impl Fn(&NodeId) -> bool, now: Micros) {
        let unreachable = request
            .unreachable_peers
            .iter()
            .copied()
            .filter(|node| is_member(node) && *node != from);
        self.unreachable_peers
            .insert(from, unreachable.take(MAX_SERVERS).collect());
        self.unreachable_peers.retain(|node, _| is_member(node));
        let down = &self.unreachable_peers;
        let is_cut = |a: &NodeId, b: &NodeId| down.get(a).is_some_and(|others| others.contains(b));
        self.first_reported_at.retain(|(a, b), _| is_member(b) && is_cut(a, b));
        for other in &self.unreachable_peers[&from] {
            self.first_reported_at.entry((from, *other)).or_insert(now);
        }
    }

    /// Returns the members that `node` has been disconnected from for at least `duration`.
    fn disconnected_peers(&self, node: NodeId, duration: Micros, now: Micros) -> BTreeSet<NodeId> {
        let broken_links = self
            .first_reported_at
            .iter()
            .filter(|(_, since)| now - **since >= duration);
        broken_links
            .filter_map(|((a, b), _)| {
                if *a == node {
                    Some(*b)
                } else {
                    (*b == node).then_some(*a)
                }
            })
            .collect()
    }

    /// Returns `true` if `node` is the end of a broken link that must leave: the one with more broken links or, on a
    /// tie, the higher ID.
    fn must_leave(&self, node: NodeId, duration: Micros, now: Micros) -> bool {
        let own_broken_links = self.disconnected_peers(node, duration, now);
        own_broken_links.iter().any(|other| {
            (own_broken_links.len(), node) > (self.disconnected_peers(*other, duration, now).len(), *other)
        })
    }
}

impl Lease {
    /// Returns the members, other than the leader, that have been silent for [`UNREACHABLE_AFTER`]. A healthy link carries a
    /// message at least once a second.
    pub(super) fn unreachable_peers(&self, now: Micros) -> BTreeSet<NodeId> {
        let silent_members = self
            .time_since_heard(now)
            .into_iter()
            .filter(|(_, silence)| *silence > UNREACHABLE_AFTER);
        silent_members
            .map(|(node, _)| node)
            .filter(|node| Some(*node) != self.leader())
            .take(MAX_SERVERS)
            .collect()
    }

    /// Records the broken links reported in a lease request, and returns whether the sender is still eligible for
    /// grants.
    pub(super) fn update_connectivity(&mut self, from: NodeId, request: &LeaseRequest, now: Micros) -> bool {
        let leader = self.me;
        let (Some(view), Some(leadership)) = (&self.view, &mut self.leadership) else {
            return false;
        };
        let liveness = &self.liveness;
        let is_heard = |node: &NodeId| {
            liveness
                .last_heard(*node)
                .is_some_and(|heard_at| now - heard_at <= LIVENESS_WINDOW)
        };
        let is_member = |node: &NodeId| *node != leader && view.members.contains_key(node) && is_heard(node);
        leadership.connectivity.record(from, request, is_member, now);
        !leadership
            .connectivity
            .must_leave(from, self.settings.broken_link_timeout - UNREACHABLE_AFTER, now)
    }
}
