//! Ties the ordered streams to the member list.
//!
//! **Invariant:** a stream between two members loses messages only if one of their incarnations ends.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use super::driver::Driver;
use crate::NodeId;
use crate::lease::{Message, Micros, Peer};
use crate::link::Links;
use crate::state::{Change, RemovalCause, StateMachine};

/// The other members, as of the last state change.
#[derive(Default)]
pub(super) struct MemberStreams(Mutex<BTreeSet<NodeId>>);

impl MemberStreams {
    /// Opens a stream to each new member. Returns the members that are gone, including those whose removal this node
    /// skipped by installing a snapshot. Those count as expelled, because the cause is unknown.
    pub(super) fn update(
        &self,
        links: &Links,
        machine: &StateMachine,
        changes: &[Change],
    ) -> BTreeMap<NodeId, RemovalCause> {
        if !changes.iter().any(Change::affects_members) {
            return BTreeMap::new();
        }

        let mut members: BTreeSet<NodeId> = machine.members().keys().copied().collect();
        members.remove(&links.node());
        for node in &members {
            links.add_peer(*node);
        }

        let mut known = self.0.lock();
        let missing = known.difference(&members);
        let mut gone: BTreeMap<_, _> = missing.map(|node| (*node, RemovalCause::Expulsion)).collect();
        *known = members;
        // A single batch can both admit and remove a node.
        for change in changes {
            if let Change::MemberRemoved(node, cause) = change
                && *node != links.node()
            {
                gone.insert(*node, *cause);
            }
        }
        gone
    }
}

impl Driver {
    /// Tells each member that has caused a stream to overflow to rejoin, which triggers a resync at both ends.
    ///
    /// This is safe for the leases, because a node may stop acting at any time and the leader still removes it by the
    /// usual rules. Those rules also cover a member that the message cannot reach.
    pub(super) fn restart_stalled_members(&mut self, now: Micros) {
        let Some(incarnation) = &self.incarnation else { return };
        let Some(membership) = incarnation.membership.clone() else {
            return;
        };
        if membership.has_ended() {
            return;
        }

        for node in membership.links.stalled_nodes() {
            let message = Message::DeclaredDead {
                group: membership.group(),
            };
            if node == membership.me() {
                self.lease.on_message(node, message, now);
            } else if membership.others().contains(&node) {
                self.send(Peer::Node(node), &message);
            }
        }
    }
}
