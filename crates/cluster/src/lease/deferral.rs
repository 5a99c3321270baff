//! Keeps a group active during a database outage while a node is waiting to join it (rule 4).
//!
//! Admission needs the database, so that node confirms no grants, and its open port refuses no connections. Instead:
//!
//! 1. A leader whose renewal is overdue answers the node's pings with [`Message::DeferTakeover`].
//! 2. The node suspends takeovers for `grant_wait`, and replies with [`Message::TakeoverDeferred`].
//! 3. The leader counts this like a confirmed grant that was issued when it sent the request.
//!
//! **Invariant:** the node's promise outlasts the lease extension that is based on it.

use super::member::TAKEOVER_TIMEOUT;
use super::{Lease, Message, Micros, NEVER, ServerId};
use crate::NodeId;

impl Lease {
    pub(super) fn request_deferral(&mut self, node: NodeId, now: Micros) {
        let is_overdue =
            now - self.row_watch.renewed_at > self.settings.renew_interval + self.settings.request_interval;
        if is_overdue && self.leadership.is_some() && self.is_active(now) && !self.members().contains_key(&node) {
            self.send(node, Message::DeferTakeover { at: now });
        }
    }

    pub(super) fn on_defer_takeover(&mut self, leader: NodeId, requested_at: Micros, now: Micros) {
        // A recent attempt may have succeeded without this node knowing yet.
        if self.group().is_some() || now - self.member_state.takeover_tried_at <= TAKEOVER_TIMEOUT {
            return;
        }
        // If only the group has lost the database, a takeover restores full service.
        if self.has_watched_unchanged_row(now) {
            return;
        }

        self.member_state.takeover_deferred_until = now + self.settings.grant_wait;
        let server = self.server;
        self.send(leader, Message::TakeoverDeferred { server, requested_at });
    }

    pub(super) fn on_takeover_deferred(&mut self, server: ServerId, requested_at: Micros) {
        if let Some(leadership) = &mut self.leadership {
            let latest = leadership.deferred_at.entry(server).or_insert(NEVER);
            *latest = (*latest).max(requested_at);
        }
    }
}
