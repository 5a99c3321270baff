//! The member's side of the lease protocol.
//!
//! A member may act only while it holds a *grant*, a short lease that it requests from the leader. A node without one
//! pings the other servers. Active nodes reply with `Pong`, which names a leader to join, and nodes that belong to no
//! group reply with `Idle`. If all others are idle, the node may *take over*, that is, start a new group by recording
//! it in the database's cluster row.
//!
//! **Invariant:** a grant is measured from when its request was sent, so a delayed reply can never extend it.

use std::collections::{BTreeMap, VecDeque};

use super::lease::IntervalTimer;
use super::{Bug, Effect, Grant, Lease, LeaseRequest, MAX_SERVERS, Message, Micros, NEVER, SECOND, ServerId};
use crate::NodeId;

/// Number of recent requests and grants to keep. Covers more than 15 s, far longer than a 3.2 s lease.
const MAX_HISTORY: usize = 32;

/// Timeout for a takeover. A later result is ignored even if the takeover was committed.
pub(super) const TAKEOVER_TIMEOUT: Micros = 4 * SECOND;

/// An interval during which a server is known to have belonged to no group. Two reports from the same node cover the
/// time between them, because a node never reports idle again after joining.
#[derive(Debug, Clone)]
struct IdleInterval {
    /// The node that reported idle, or `None` if a refused connection showed that no process is running.
    node: Option<NodeId>,
    start: Micros,
    end: Micros,
}

/// Member-side lease state.
#[derive(Debug, Clone)]
pub(super) struct MemberState {
    /// Expiry of this member's lease.
    pub(super) lease_until: Micros,
    /// Number of the latest grant from the current leader.
    pub(super) newest_grant: u64,
    pub(super) last_grant_received: Micros,
    /// Last time a peer reported itself active.
    pub(super) peer_active_at: Micros,
    /// Last contact with this node's group.
    pub(super) last_group_contact: Micros,
    pub(super) ping_timer: IntervalTimer,
    /// Idle periods of other servers.
    idle_intervals: BTreeMap<ServerId, IdleInterval>,
    /// Time of this process's last takeover attempt.
    pub(super) takeover_tried_at: Micros,
    /// Expiry of this process's promise not to take over (see `deferral`).
    pub(super) takeover_deferred_until: Micros,
    last_request_number: u64,
    /// Number and send time of each outstanding request.
    requests: VecDeque<(u64, Micros)>,
    /// Number and arrival time of each recent grant.
    grants: VecDeque<(u64, Micros)>,
    /// Number of the last grant received before this member renewed the group lease on the leader's behalf. The leader
    /// uses it to date that renewal on its own clock.
    grant_before_renewal: u64,
    /// Whether the last grant asked this member to renew the group lease.
    is_renewal_requested: bool,
    request_timer: IntervalTimer,
    join_timer: IntervalTimer,
    renewal_timer: IntervalTimer,
}

impl MemberState {
    /// Returns the initial state. A new process delays takeovers as if it had just received a grant.
    pub(super) fn new(now: Micros) -> Self {
        Self {
            lease_until: NEVER,
            newest_grant: 0,
            last_grant_received: now,
            peer_active_at: NEVER,
            last_group_contact: now,
            idle_intervals: BTreeMap::new(),
            takeover_tried_at: NEVER,
            takeover_deferred_until: NEVER,
            last_request_number: 0,
            requests: VecDeque::new(),
            grants: VecDeque::new(),
            grant_before_renewal: 0,
            is_renewal_requested: false,
            request_timer: IntervalTimer::default(),
            join_timer: IntervalTimer::default(),
            ping_timer: IntervalTimer::default(),
            renewal_timer: IntervalTimer::default(),
        }
    }

    pub(super) fn next_incarnation(&self) -> Self {
        let mut next = Self::new(self.last_grant_received);
        next.peer_active_at = self.peer_active_at;
        next.takeover_tried_at = self.takeover_tried_at;
        next.takeover_deferred_until = self.takeover_deferred_until;
        next
    }

    /// Records that no process was running on `server` at the given time.
    pub(super) fn record_no_process(&mut self, server: ServerId, at: Micros) {
        self.update_idle(server, None, at, at);
    }

    /// Records an idle reply to a ping sent at `pinged_at`.
    ///
    /// The reply was sent at some unknown point between the ping and `now`, so both bounds are conservative. An
    /// existing interval is extended only to `pinged_at`, because the node may have taken over while the reply was in
    /// transit. A new interval starts only at `now`, because the server may have been active under an earlier node ID
    /// until then.
    pub(super) fn record_idle(&mut self, server: ServerId, node: NodeId, pinged_at: Micros, now: Micros) {
        self.update_idle(server, Some(node), now, pinged_at);
    }

    fn update_idle(&mut self, server: ServerId, node: Option<NodeId>, since: Micros, until: Micros) {
        let interval = IdleInterval {
            node,
            start: since,
            end: until,
        };
        let current = self.idle_intervals.entry(server).or_insert_with(|| interval.clone());
        if current.node == node {
            current.end = current.end.max(until);
        } else {
            *current = interval;
        }
    }

    fn next_request(&mut self, now: Micros) -> u64 {
        self.last_request_number += 1;
        push_bounded(&mut self.requests, (self.last_request_number, now));
        self.last_request_number
    }

    /// Returns the number of the latest grant received by `at`, or 0 if there is none.
    fn newest_grant_at(&self, at: Micros) -> u64 {
        self.grants
            .iter()
            .rev()
            .find(|(_, arrived)| *arrived <= at)
            .map_or(0, |(number, _)| *number)
    }
}

fn push_bounded(list: &mut VecDeque<(u64, Micros)>, entry: (u64, Micros)) {
    if list.len() == MAX_HISTORY {
        list.pop_front();
    }
    list.push_back(entry);
}

impl Lease {
    /// Records that a message of any kind has been received from a peer.
    pub fn on_heard(&mut self, from: NodeId, now: Micros) {
        self.liveness.record_alive(from, now);
        if self.leader() == Some(from) {
            self.member_state.last_group_contact = now;
        }
    }

    pub(super) fn on_grant(&mut self, from: NodeId, grant: &Grant, now: Micros) {
        if self.group() != Some(grant.group) || self.leadership.is_some() {
            return;
        }
        self.on_heard(from, now);
        let Some(position) = self
            .member_state
            .requests
            .iter()
            .position(|(number, _)| *number == grant.number)
        else {
            return;
        };
        let Some((number, sent_at)) = self.member_state.requests.remove(position) else {
            return;
        };

        let counted_from = if self.has_bug(Bug::LeaseFromReceipt) {
            now
        } else {
            sent_at
        };
        let state = &mut self.member_state;
        state.newest_grant = state.newest_grant.max(number);
        state.lease_until = state
            .lease_until
            .max(counted_from.saturating_add(grant.ttl.min(self.settings.member_lease)));
        state.is_renewal_requested = grant.needs_renewal;
        state.last_grant_received = now;
        state.last_group_contact = now;
        push_bounded(&mut state.grants, (number, now));
        self.row_watch.renewed_at = self
            .row_watch
            .renewed_at
            .max(sent_at.saturating_sub(grant.since_renewal));
    }

    pub(super) fn on_ping(&mut self, from: NodeId, pinged_at: Micros, now: Micros) {
        let leader = self.leader();
        match self.group() {
            Some(group) if self.is_active(now) => self.send(from, Message::Pong { group, leader }),
            // A fenced member is not idle, because it may regain its lease at any moment.
            Some(_) => {}
            // Stay silent for 4 s after a takeover attempt, which may have succeeded without our knowing yet.
            None if now - self.member_state.takeover_tried_at > TAKEOVER_TIMEOUT => {
                let server = self.server;
                self.send(from, Message::Idle { server, pinged_at });
            }
            None => {}
        }
    }

    /// Returns `true` if no other registered server can be active.
    ///
    /// This requires a single instant at which all of them were idle, which is found by intersecting their idle
    /// intervals. It must be later than when this node first saw the current group in the cluster row, and every
    /// server's evidence must be at most a second old. After that instant, there is no group left to join, so a node
    /// can become active only through a takeover, which the row would show.
    pub(super) fn all_others_idle(&self, now: Micros) -> bool {
        let mut from = self.row_watch.group_seen_at();
        let mut until = Micros::MAX;
        for server in self.other_servers() {
            let Some(idle) = self
                .member_state
                .idle_intervals
                .get(&server)
                .filter(|idle| now - idle.end <= SECOND)
            else {
                return false;
            };
            from = from.max(idle.start);
            // A server with no process cannot have received a grant since. A running node is known to be idle only up
            // to its last report.
            until = until.min(idle.node.map_or(Micros::MAX, |_| idle.end));
        }
        self.servers.len() <= MAX_SERVERS && from <= until && from < Micros::MAX
    }

    pub(super) fn on_pong(&mut self, leader: Option<NodeId>, now: Micros) {
        self.member_state.peer_active_at = now;
        let Some(leader) = leader else { return };
        if self.group().is_none()
            && self
                .member_state
                .join_timer
                .restart_if_due(now, self.settings.request_interval)
        {
            self.send(leader, Message::Join { server: self.server });
        }
    }

    pub(super) fn member_tick(&mut self, now: Micros) {
        if let Some(leader) = self.leader()
            && self
                .member_state
                .request_timer
                .restart_if_due(now, self.settings.request_interval)
        {
            let request = LeaseRequest {
                number: self.member_state.next_request(now),
                newest_grant: self.member_state.newest_grant,
                grant_before_renewal: self.member_state.grant_before_renewal,
                unreachable_peers: self.unreachable_peers(now),
            };
            self.send(leader, Message::Request(request));
        }
        self.renew_for_leader(now);
    }

    /// Renews the group lease on behalf of a leader that cannot reach the database. Does nothing if the leader has
    /// stopped issuing grants, so that its lease expires.
    ///
    /// A fenced member renews too. The leader alone decides whether a renewal may revive an expired lease.
    fn renew_for_leader(&mut self, now: Micros) {
        // Short enough that one failed renewal neither lets the lease expire nor exceeds `max_renewal_gap`.
        let interval = 2 * self.settings.request_interval;
        let Some(group) = self.group() else {
            return;
        };
        let is_granting = now - self.member_state.last_grant_received <= 2 * self.settings.request_interval;
        let can_read_row = self
            .row_watch
            .has_shown_group_for(group, now, 0, self.settings.max_read_gap);
        if is_granting
            && can_read_row
            && self.member_state.is_renewal_requested
            && self.member_state.renewal_timer.restart_if_due(now, interval)
        {
            self.emit(Effect::RenewRow {
                group,
                list: [].into(),
                unlist: [].into(),
            });
        }
    }

    /// Records that a renewal on the leader's behalf, started at `sent_at`, has succeeded.
    pub(super) fn on_renewed_for_leader(&mut self, sent_at: Micros) {
        let state = &mut self.member_state;
        state.grant_before_renewal = state.grant_before_renewal.max(state.newest_grant_at(sent_at));
    }
}

#[cfg(test)]
mod tests {
    use crate::lease::{DepartedNodes, Lease, Micros, NEVER, RaftView, SECOND, ServerId, Settings};
    use crate::{Group, NodeId};

    /// Returns a view of a two-node group with the given leader.
    fn led_by(leader: u64, quorum_acked_at: Micros) -> RaftView {
        RaftView {
            group: Group { epoch: 1, id: 1 },
            term: leader,
            leader: Some(NodeId(leader)),
            members: [(NodeId(1), ServerId(0)), (NodeId(2), ServerId(1))].into(),
            voters: [NodeId(leader)].into(),
            quorum_acked_at,
            departed: DepartedNodes::default(),
        }
    }

    #[test]
    fn former_leader_leaves_only_after_contact_timeout() {
        let settings = Settings::default();
        let leave_after = settings.leave_after;
        let mut lease = Lease::new(NodeId(1), ServerId(0), 1 << 50, settings, 0);
        lease.on_raft(led_by(1, 0), 0);
        let end = 60 * SECOND;
        lease.on_raft(led_by(1, end), end);
        lease.on_raft(led_by(2, NEVER), end);
        for (now, has_left) in [(end, false), (end + leave_after, false), (end + leave_after + 1, true)] {
            lease.tick(now);
            assert_eq!(lease.has_left(), has_left, "{} µs after losing leadership", now - end);
        }
    }
}
