//! Member: requests leases, and looks for a group while it has none.

use std::collections::{BTreeMap, VecDeque};

use super::lease::Periodic;
use super::{Bug, Effect, Grant, Lease, LeaseRequest, MAX_SERVERS, Message, Micros, NEVER, SECOND, ServerId};
use crate::NodeId;

/// Limit for remembered requests and grants: more than 15 s of them, while a lease lasts 3.2 s.
const MAX_REMEMBERED: usize = 32;

/// Timeout for a takeover. A later answer is ignored, whatever the row says.
pub(super) const TAKEOVER_TIMEOUT: Micros = 4 * SECOND;

/// Period in which a server certainly belonged to no group. A node that has joined a group never reports idle again.
#[derive(Debug, Clone)]
struct Idle {
    /// Node that reported idle; `None`: the address refused, so no process runs there.
    node: Option<NodeId>,
    first: Micros,
    last: Micros,
}

/// State of this node as a member.
#[derive(Debug, Clone)]
pub(super) struct Membership {
    pub(super) lease: Micros,
    /// Number of the newest grant of the current leader.
    pub(super) newest_grant: u64,
    pub(super) last_grant_received: Micros,
    /// Time at which another node last reported that it may act.
    pub(super) active_seen_at: Micros,
    pub(super) group_seen: Micros,
    pub(super) ping: Periodic,
    /// Idle periods of other servers.
    idle: BTreeMap<ServerId, Idle>,
    /// Time of this process's last takeover attempt.
    pub(super) takeover_tried_at: Micros,
    number: u64,
    requests: VecDeque<(u64, Micros)>,
    grants: VecDeque<(u64, Micros)>,
    renewed_after: u64,
    request: Periodic,
    join: Periodic,
    renew: Periodic,
}

impl Membership {
    /// State of a process that has just started. It waits as if it had just had a grant.
    pub(super) fn started(now: Micros) -> Self {
        Self {
            lease: NEVER,
            newest_grant: 0,
            last_grant_received: now,
            active_seen_at: NEVER,
            group_seen: now,
            idle: BTreeMap::new(),
            takeover_tried_at: NEVER,
            number: 0,
            requests: VecDeque::new(),
            grants: VecDeque::new(),
            renewed_after: 0,
            request: Periodic::default(),
            join: Periodic::default(),
            ping: Periodic::default(),
            renew: Periodic::default(),
        }
    }

    pub(super) fn next_incarnation(&self) -> Self {
        let mut next = Self::started(self.last_grant_received);
        next.active_seen_at = self.active_seen_at;
        next.takeover_tried_at = self.takeover_tried_at;
        next
    }

    /// Records that no process ran on a server at `at`.
    pub(super) fn record_no_process(&mut self, server: ServerId, at: Micros) {
        self.update_idle(server, None, at, at);
    }

    /// Records that a node belonged to no group when it was asked at `asked_at`. However late the answer arrives, the
    /// node may have taken over after that time. And it proves nothing about an earlier node on the same server.
    pub(super) fn record_idle(&mut self, server: ServerId, node: NodeId, asked_at: Micros, now: Micros) {
        self.update_idle(server, Some(node), now, asked_at);
    }

    fn update_idle(&mut self, server: ServerId, node: Option<NodeId>, since: Micros, until: Micros) {
        let since = Idle {
            node,
            first: since,
            last: until,
        };
        let known = self.idle.entry(server).or_insert_with(|| since.clone());
        if known.node == node {
            known.last = known.last.max(until);
        } else {
            *known = since;
        }
    }

    fn next_request(&mut self, now: Micros) -> u64 {
        self.number += 1;
        remember(&mut self.requests, (self.number, now));
        self.number
    }

    /// Number of the newest grant that had arrived by `at`.
    fn newest_grant_at(&self, at: Micros) -> u64 {
        self.grants
            .iter()
            .rev()
            .find(|(_, arrived)| *arrived <= at)
            .map_or(0, |(number, _)| *number)
    }
}

fn remember(list: &mut VecDeque<(u64, Micros)>, entry: (u64, Micros)) {
    if list.len() == MAX_REMEMBERED {
        list.pop_front();
    }
    list.push_back(entry);
}

impl Lease {
    /// Records a sign of life: a heartbeat, an answer, any message.
    pub fn on_heard(&mut self, from: NodeId, now: Micros) {
        self.proofs.record_alive(from, now);
        if self.leader() == Some(from) {
            self.membership.group_seen = now;
        }
    }

    pub(super) fn on_grant(&mut self, from: NodeId, grant: &Grant, now: Micros) {
        if self.group() != Some(grant.group) || self.leadership.is_some() {
            return;
        }
        self.on_heard(from, now);
        let Some(position) = self
            .membership
            .requests
            .iter()
            .position(|(number, _)| *number == grant.number)
        else {
            return;
        };
        let Some((number, sent)) = self.membership.requests.remove(position) else {
            return;
        };
        let counted_from = if self.has_bug(Bug::Sending) { now } else { sent };
        let membership = &mut self.membership;
        membership.newest_grant = membership.newest_grant.max(number);
        membership.lease = membership
            .lease
            .max(counted_from.saturating_add(grant.lasts.min(self.settings.member_lease)));
        membership.last_grant_received = now;
        membership.group_seen = now;
        remember(&mut membership.grants, (number, now));
        self.watch.renewed_at = self.watch.renewed_at.max(sent.saturating_sub(grant.database_away));
    }

    pub(super) fn on_ping(&mut self, from: NodeId, asked_at: Micros, now: Micros) {
        let leader = self.leader();
        match self.group() {
            Some(group) if self.is_active(now) => self.send(from, Message::Pong { group, leader }),
            // It may get its lease back at any moment.
            Some(_) => {}
            // Not within 4 s of a takeover attempt: it may have succeeded, and the answer is still on its way.
            None if now - self.membership.takeover_tried_at > TAKEOVER_TIMEOUT => {
                let server = self.server;
                self.send(from, Message::Idle { server, asked_at });
            }
            None => {}
        }
    }

    /// Returns `true` if all other registered servers were idle at the same time, a moment ago, after this node first
    /// saw the group in the row. From then on a node can act only by taking over, and the row would show that.
    pub(super) fn all_others_idle(&self, now: Micros) -> bool {
        let (mut from, mut until) = (self.watch.group_seen_at(), Micros::MAX);
        for server in self.others() {
            let Some(idle) = self
                .membership
                .idle
                .get(&server)
                .filter(|idle| now - idle.last <= SECOND)
            else {
                return false;
            };
            from = from.max(idle.first);
            // A server without a process cannot have been granted anything since. A node that answered is certain only
            // up to its last report.
            until = until.min(idle.node.map_or(Micros::MAX, |_| idle.last));
        }
        self.servers.len() <= MAX_SERVERS && from <= until && from < Micros::MAX
    }

    pub(super) fn on_pong(&mut self, leader: Option<NodeId>, now: Micros) {
        self.membership.active_seen_at = now;
        let Some(leader) = leader else { return };
        if self.group().is_none() && self.membership.join.restart_if_due(now, self.settings.request_interval) {
            self.send(leader, Message::Join { server: self.server });
        }
    }

    pub(super) fn member_tick(&mut self, now: Micros) {
        if let Some(leader) = self.leader()
            && self
                .membership
                .request
                .restart_if_due(now, self.settings.request_interval)
        {
            let request = LeaseRequest {
                number: self.membership.next_request(now),
                newest_grant: self.membership.newest_grant,
                renewed_after: self.membership.renewed_after,
                links_down: self.links_down(now),
            };
            self.send(leader, Message::Request(request));
        }
        self.renew_for_leader(now);
    }

    /// Renews the row for a leader that cannot reach the database while this member can. A leader that sends no grants
    /// is not helped: its lease must expire.
    fn renew_for_leader(&mut self, now: Micros) {
        let pause = self.settings.renew_interval;
        let Some(group) = self.group().filter(|_| self.is_active(now)) else {
            return;
        };
        let is_granting = now - self.membership.last_grant_received <= 2 * self.settings.request_interval;
        if is_granting
            && self.watch.is_unchanged_for(group, now, 2 * pause)
            && self.membership.renew.restart_if_due(now, pause)
        {
            self.emit(Effect::RenewRow {
                group,
                list: [].into(),
                unlist: [].into(),
            });
        }
    }

    pub(super) fn renewed_for_leader(&mut self, sent: Micros) {
        let membership = &mut self.membership;
        membership.renewed_after = membership.renewed_after.max(membership.newest_grant_at(sent));
    }
}

#[cfg(test)]
mod tests {
    use crate::lease::{Departed, Lease, Micros, NEVER, RaftView, SECOND, ServerId, Settings};
    use crate::{Group, NodeId};

    /// State of a group in which this node leads, or the other one.
    fn led_by(leader: u64, quorum_round: Micros) -> RaftView {
        RaftView {
            group: Group { epoch: 1, id: 1 },
            term: leader,
            leader: Some(NodeId(leader)),
            members: [(NodeId(1), ServerId(0)), (NodeId(2), ServerId(1))].into(),
            voters: [NodeId(leader)].into(),
            quorum_round,
            departed: Departed::default(),
        }
    }

    #[test]
    fn a_former_leader_stays_a_member_until_it_has_no_group_for_a_while() {
        let settings = Settings::default();
        let leave_after = settings.leave_after;
        let mut lease = Lease::new(NodeId(1), ServerId(0), 1 << 50, settings, 0);
        lease.on_raft(led_by(1, 0), 0);
        let end = 60 * SECOND;
        lease.on_raft(led_by(1, end), end);
        lease.on_raft(led_by(2, NEVER), end);
        for (now, has_left) in [(end, false), (end + leave_after, false), (end + leave_after + 1, true)] {
            lease.tick(now);
            assert_eq!(lease.has_left(), has_left, "{} µs after it led", now - end);
        }
    }
}
