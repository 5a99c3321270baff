//! Lease of one node id: its state, its inputs, and the time until which it may act.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster_row::RowWatch;
use super::leader::Leadership;
use super::member::{Membership, TAKEOVER_TIMEOUT};
use super::proof::Proofs;
use super::{Bug, Effect, Message, Micros, NEVER, Peer, RaftView, ServerId, Settings};
use crate::{Group, NodeId};

/// Limit for the servers of a cluster. One Raft group carries them all, and more would not share one database sensibly.
pub const MAX_SERVERS: usize = 64;

/// Limit for waiting effects. The caller takes them after every input; a later tick repeats what was dropped.
pub const MAX_EFFECTS: usize = 8 * MAX_SERVERS;

/// Decides for one node id whether it may act, and what must be done to keep or get a lease.
#[derive(Debug)]
pub struct Lease {
    pub(super) me: NodeId,
    pub(super) server: ServerId,
    pub(super) settings: Settings,
    pub(super) view: Option<RaftView>,
    pub(super) servers: BTreeSet<ServerId>,
    pub(super) membership: Membership,
    pub(super) leadership: Option<Leadership>,
    pub(super) watch: RowWatch,
    pub(super) proofs: Proofs,
    /// Time from which every group certainly knows this server.
    pub(super) unknown_until: Micros,
    /// Only for the founder of a group: end of the lease that the takeover itself gave the group.
    pub(super) founded_until: Micros,
    founded: Option<Group>,
    has_left: bool,
    effects: Vec<Effect>,
    bugs: BTreeSet<Bug>,
}

impl Lease {
    /// Creates the lease of a process that belongs to no group. `registered_for` is the time since its server was
    /// registered, by the database's clock. A group that lost the database earlier does not know this server.
    #[must_use]
    pub fn new(me: NodeId, server: ServerId, registered_for: Micros, settings: Settings, now: Micros) -> Self {
        let unknown_for = (settings.database_away + settings.database_away / 10 - registered_for).max(0);
        Self {
            me,
            server,
            view: None,
            servers: BTreeSet::new(),
            membership: Membership::started(now),
            leadership: None,
            watch: RowWatch::default(),
            proofs: Proofs::default(),
            unknown_until: if unknown_for > 0 { now + unknown_for } else { NEVER },
            founded_until: NEVER,
            founded: None,
            has_left: false,
            effects: Vec::new(),
            bugs: BTreeSet::new(),
            settings,
        }
    }

    /// Creates the lease for the next node id of the same process, after [`Effect::Leave`]. It keeps the times that a
    /// takeover has to wait for.
    #[must_use]
    pub fn next_incarnation(&self, me: NodeId, now: Micros) -> Self {
        let mut next = Self::new(me, self.server, 0, self.settings.clone(), now);
        next.unknown_until = self.unknown_until;
        next.servers.clone_from(&self.servers);
        next.membership = self.membership.next_incarnation();
        next.watch = self.watch.clone();
        next.bugs.clone_from(&self.bugs);
        next
    }

    /// Creates the lease for node id `me` after a committed takeover that was requested at `sent`.
    ///
    /// Returns `None` if this node is active again, or if the answer took so long that this node may have reported itself
    /// idle. Then the new group stays empty and its lease expires. The last member of a group, which continues alone,
    /// may act all the time.
    #[must_use]
    pub fn after_takeover(&self, me: NodeId, group: Group, sent: Micros, now: Micros) -> Option<Self> {
        if self.is_active(now) && !self.is_last() || now - sent > TAKEOVER_TIMEOUT {
            return None;
        }
        let mut next = self.next_incarnation(me, now);
        next.founded = Some(group);
        next.founded_until = sent + next.usable_group_lease();
        Some(next)
    }

    /// This node's id.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// Server that the node runs on.
    #[must_use]
    pub fn server(&self) -> ServerId {
        self.server
    }

    /// Group that the node belongs to, whether it may act or not.
    #[must_use]
    pub fn group(&self) -> Option<Group> {
        self.view.as_ref().map(|view| view.group).or(self.founded)
    }

    /// Time until which this node may act, by its own clock; [`NEVER`] if it may not act. This is the fence: at or
    /// after this time nothing may be done for a client.
    #[must_use]
    pub fn active_until(&self, now: Micros) -> Micros {
        if self.has_left || self.view.is_none() {
            return NEVER;
        }
        match &self.leadership {
            Some(leadership) => self.quorum_until().min(self.group_until(leadership, now)),
            None => self.membership.lease,
        }
    }

    /// Returns `true` if this node may act at `now`.
    #[must_use]
    pub fn is_active(&self, now: Micros) -> bool {
        now < self.active_until(now)
    }

    /// Returns `true` if this node id is finished. It then sends and does nothing more.
    #[must_use]
    pub fn has_left(&self) -> bool {
        self.has_left
    }

    /// Takes the waiting effects, oldest first.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Handles a read of the server registry. Servers beyond [`MAX_SERVERS`] are ignored, and the group may then never
    /// act without the database.
    pub fn on_servers(&mut self, registered: impl IntoIterator<Item = ServerId>) {
        self.servers = registered.into_iter().take(MAX_SERVERS + 1).collect();
    }

    /// Handles a change of the Raft state, or an acknowledged round. On the leader, call it at least before every tick.
    pub fn on_raft(&mut self, view: RaftView, now: Micros) {
        if self.has_left || self.group().is_some_and(|group| group != view.group) {
            return;
        }
        if self.leadership.is_some() {
            self.store_deadline(now);
        }
        let is_mine = view.leader == Some(self.me);
        let led_term = self.leadership.as_ref().map(|leadership| leadership.term);
        let known = self.view.replace(view);
        self.track_new_peers(known.as_ref(), now);
        match (led_term, is_mine) {
            (Some(term), true) if Some(term) == self.term() => self.track_new_members(now),
            (_, true) => self.become_leader(now),
            (Some(_), false) => {
                self.leadership = None;
                // Its own lease ends with its leadership.
                self.membership.lease = NEVER;
                // It had a group as long as a quorum answered. A leader hears of no other one.
                let quorum_round = known.as_ref().map_or(NEVER, |known| known.quorum_round);
                self.membership.group_seen = self.membership.group_seen.max(quorum_round);
            }
            (None, false) => {}
        }
        if known.and_then(|known| known.leader) != self.leader() {
            self.membership.newest_grant = 0;
        }
    }

    /// Handles a message from another node.
    pub fn on_message(&mut self, from: NodeId, message: Message, now: Micros) {
        if self.has_left {
            return;
        }
        self.refresh_deadline(now);
        match message {
            Message::Request(request) => self.on_lease_request(from, &request, now),
            Message::Grant(grant) => self.on_grant(from, &grant, now),
            Message::Ping { at } => self.on_ping(from, at, now),
            Message::Pong { leader, .. } => self.on_pong(leader, now),
            Message::Join { server } => self.on_join(from, server, now),
            Message::Idle { server, asked_at } => {
                // Unregistered servers do not count.
                if self.servers.contains(&server) {
                    self.membership.record_idle(server, from, asked_at, now);
                }
            }
            Message::Gone { group } => {
                if self.group().is_none_or(|mine| mine == group) {
                    self.leave();
                }
            }
        }
    }

    /// Does periodic work. Call it about every 50 ms.
    pub fn tick(&mut self, now: Micros) {
        if self.has_left {
            return;
        }
        self.refresh_deadline(now);
        if self.is_lost(now) {
            return self.leave();
        }
        // A node without a group only follows the others, so it reads half as often.
        let factor = if self.view.is_some() { 1 } else { 2 };
        if self
            .watch
            .read
            .restart_if_due(now, factor * self.settings.read_interval)
        {
            self.emit(Effect::ReadRow);
        }
        if !self.is_active(now) && self.membership.ping.restart_if_due(now, self.settings.ping_interval) {
            for server in self.others() {
                self.emit(Effect::Send(Peer::Server(server), Message::Ping { at: now }));
            }
        }
        if self.proofs.probe.restart_if_due(now, self.settings.probe_interval) {
            for server in self.others() {
                self.emit(Effect::Probe(server));
            }
        }
        if self.view.is_none() {
            return;
        }
        if self.leadership.is_some() {
            self.leader_tick(now);
        } else {
            self.member_tick(now);
        }
    }

    /// Time since each other member was last heard by this node, for the console.
    #[must_use]
    pub fn silence(&self, now: Micros) -> BTreeMap<NodeId, Micros> {
        let others = self.members().keys().filter(|node| **node != self.me);
        others
            .filter_map(|node| Some((*node, now - self.proofs.last_heard(*node)?)))
            .collect()
    }

    /// Returns `true` if this node has a proof that a node is dead.
    #[must_use]
    pub fn is_proven_dead(&self, node: NodeId) -> bool {
        self.proofs.is_dead(node)
    }

    /// Switches a rule off.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Bug) {
        self.bugs.insert(bug);
    }

    pub(super) fn has_bug(&self, bug: Bug) -> bool {
        cfg!(feature = "planted-bugs") && self.bugs.contains(&bug)
    }

    pub(super) fn leave(&mut self) {
        self.has_left = true;
        self.effects.clear();
        self.effects.push(Effect::Leave);
    }

    pub(super) fn emit(&mut self, effect: Effect) {
        if self.effects.len() < MAX_EFFECTS {
            self.effects.push(effect);
        }
    }

    pub(super) fn send(&mut self, to: NodeId, message: Message) {
        self.emit(Effect::Send(Peer::Node(to), message));
    }

    pub(super) fn term(&self) -> Option<u64> {
        self.view.as_ref().map(|view| view.term)
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.view.as_ref().and_then(|view| view.leader)
    }

    pub(super) fn members(&self) -> &BTreeMap<NodeId, ServerId> {
        static NO_MEMBERS: BTreeMap<NodeId, ServerId> = BTreeMap::new();
        self.view.as_ref().map_or(&NO_MEMBERS, |view| &view.members)
    }

    pub(super) fn others(&self) -> Vec<ServerId> {
        self.servers
            .iter()
            .copied()
            .filter(|server| *server != self.server)
            .collect()
    }

    /// Part of the group's lease that its holder uses.
    pub(super) fn usable_group_lease(&self) -> Micros {
        self.settings.group_lease - self.settings.group_lease_margin
    }

    /// Returns `true` if this node is a member, not the leader, and all other members are proven dead.
    fn is_last(&self) -> bool {
        let mut others = self.members().iter().filter(|(_, server)| **server != self.server);
        self.leadership.is_none() && others.all(|(node, _)| self.proofs.is_dead(*node))
    }

    /// Applies a deadline that passed while the process was paused, before later input is handled.
    pub(super) fn refresh_deadline(&mut self, now: Micros) {
        if self.leadership.is_some() {
            self.store_deadline(now);
        }
    }

    fn is_lost(&self, now: Micros) -> bool {
        let limit = self.settings.leave_after;
        match &self.leadership {
            Some(leadership) => now - self.quorum_until().max(leadership.began) > limit,
            None => self.view.is_some() && !self.is_active(now) && now - self.membership.group_seen > limit,
        }
    }

    /// Treats new members as heard now: no earlier probe proves anything about them.
    fn track_new_peers(&mut self, known: Option<&RaftView>, now: Micros) {
        if known.is_none() {
            self.membership.group_seen = now;
        }
        let Some(view) = &self.view else { return };
        for node in view.members.keys() {
            if known.is_none_or(|known| !known.members.contains_key(node)) {
                self.proofs.record_alive(*node, now);
            }
        }
        let row = &self.watch.members;
        self.proofs
            .forget(|node| view.members.contains_key(node) || row.contains_key(node));
    }
}

/// Timer for periodic work.
#[derive(Debug, Clone)]
pub(super) struct Periodic(Micros);

impl Default for Periodic {
    fn default() -> Self {
        Self(NEVER)
    }
}

impl Periodic {
    pub(super) fn restart_if_due(&mut self, now: Micros, pause: Micros) -> bool {
        let is_due = now - self.0 >= pause;
        if is_due {
            self.0 = now;
        }
        is_due
    }
}
