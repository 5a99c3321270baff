//! The `Lease` state machine, which tracks how long this node may act (serve clients and modify shared state).
//!
//! Each instance covers one *incarnation*, the lifetime of one node ID. A *server* is an installation, which keeps its
//! ID across incarnations. The parent module introduces the protocol and its other terms: group, grant, cluster row and
//! takeover.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster_row::RowWatch;
use super::leader::Leadership;
use super::member::{MemberState, TAKEOVER_TIMEOUT};
use super::proof::LivenessEvidence;
use super::{Bug, Effect, Message, Micros, NEVER, Peer, RaftView, ServerId, Settings};
use crate::{Group, NodeId};

/// Maximum cluster size. All nodes share one Raft group and one database, which is impractical beyond this.
pub const MAX_SERVERS: usize = 64;

/// Maximum number of queued effects. The caller drains them after every input, and a later tick re-emits any that were
/// dropped.
pub const MAX_EFFECTS: usize = 8 * MAX_SERVERS;

/// Decides whether an incarnation may act, and what it must do to acquire or keep a lease.
#[derive(Debug)]
pub struct Lease {
    pub(super) me: NodeId,
    pub(super) server: ServerId,
    pub(super) settings: Settings,
    /// The latest Raft state, or `None` until this node has joined a group.
    pub(super) view: Option<RaftView>,
    /// All servers registered in the database, whether or not they are members.
    pub(super) servers: BTreeSet<ServerId>,
    pub(super) member_state: MemberState,
    pub(super) leadership: Option<Leadership>,
    pub(super) row_watch: RowWatch,
    pub(super) liveness: LivenessEvidence,
    /// Until this time, a group that lost access to the database before this server registered could still be running,
    /// unaware of it.
    pub(super) unknown_to_group_until: Micros,
    /// Expiry of the initial group lease, if this node created the group through a takeover.
    pub(super) initial_lease_until: Micros,
    /// The group that this node created through a takeover, if any.
    founded_group: Option<Group>,
    has_left: bool,
    effects: Vec<Effect>,
    bugs: BTreeSet<Bug>,
}

impl Lease {
    /// Creates the state for a process that belongs to no group.
    ///
    /// `registration_age` is the time since this server first registered, by the database clock. A group whose database
    /// outage began before then is unaware of this server, which must therefore delay a takeover until any such group
    /// has had to stop.
    #[must_use]
    pub fn new(me: NodeId, server: ServerId, registration_age: Micros, settings: Settings, now: Micros) -> Self {
        let unknown_for = (settings.max_database_outage + settings.max_database_outage / 10 - registration_age).max(0);
        Self {
            me,
            server,
            view: None,
            servers: BTreeSet::new(),
            member_state: MemberState::new(now),
            leadership: None,
            row_watch: RowWatch::default(),
            liveness: LivenessEvidence::default(),
            unknown_to_group_until: if unknown_for > 0 { now + unknown_for } else { NEVER },
            initial_lease_until: NEVER,
            founded_group: None,
            has_left: false,
            effects: Vec::new(),
            bugs: BTreeSet::new(),
            settings,
        }
    }

    /// Creates the state for this process's next incarnation after [`Effect::Leave`], carrying over the waiting periods
    /// for a takeover.
    #[must_use]
    pub fn next_incarnation(&self, me: NodeId, now: Micros) -> Self {
        let mut next = Self::new(me, self.server, 0, self.settings.clone(), now);
        next.unknown_to_group_until = self.unknown_to_group_until;
        next.servers.clone_from(&self.servers);
        next.member_state = self.member_state.next_incarnation();
        next.row_watch = self.row_watch.clone();
        next.bugs.clone_from(&self.bugs);
        next
    }

    /// Creates the state for the new incarnation `me` after a committed takeover that was requested at `requested_at`.
    ///
    /// Returns `None` if the takeover must be abandoned, in which case the new group stays empty and its lease expires.
    /// That happens in two cases:
    ///
    /// - This node has become active in its old group again. The exception is a group's sole survivor, which may stay
    ///   active while it takes over.
    /// - The result arrived so late that this node may have told peers in the meantime that it belongs to no group.
    #[must_use]
    pub fn after_takeover(&self, me: NodeId, group: Group, requested_at: Micros, now: Micros) -> Option<Self> {
        if self.is_active(now) && !self.is_sole_survivor() || now - requested_at > TAKEOVER_TIMEOUT {
            return None;
        }
        let mut next = self.next_incarnation(me, now);
        next.founded_group = Some(group);
        next.initial_lease_until = requested_at + next.usable_group_lease();
        Some(next)
    }

    /// Returns this incarnation's node ID.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// Returns the server ID, which is stable across incarnations.
    #[must_use]
    pub fn server(&self) -> ServerId {
        self.server
    }

    /// Returns the group that this node belongs to, even if the node is fenced.
    #[must_use]
    pub fn group(&self) -> Option<Group> {
        self.view.as_ref().map(|view| view.group).or(self.founded_group)
    }

    /// Returns the fence deadline on the local clock, or [`NEVER`] if this node has no lease. Clients must not be
    /// served at or after this time.
    #[must_use]
    pub fn active_until(&self, now: Micros) -> Micros {
        if self.has_left || self.view.is_none() {
            return NEVER;
        }
        match &self.leadership {
            Some(leadership) => self.quorum_deadline().min(self.group_lease_deadline(leadership, now)),
            None => self.member_state.lease_until,
        }
    }

    /// Returns `true` if this node may act at `now`.
    #[must_use]
    pub fn is_active(&self, now: Micros) -> bool {
        now < self.active_until(now)
    }

    /// Returns `true` if this incarnation has ended, after which it emits no further effects.
    #[must_use]
    pub fn has_left(&self) -> bool {
        self.has_left
    }

    /// Drains the queued effects, oldest first.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Handles a read of the server registry. If there are more than [`MAX_SERVERS`], the excess is ignored and the
    /// group may not act without the database.
    pub fn on_servers(&mut self, registered: impl IntoIterator<Item = ServerId>) {
        self.servers = registered.into_iter().take(MAX_SERVERS + 1).collect();
    }

    /// Handles a Raft state change or an acknowledged heartbeat round. The leader must call this before every tick.
    pub fn on_raft(&mut self, view: RaftView, now: Micros) {
        if self.has_left || self.group().is_some_and(|group| group != view.group) {
            return;
        }
        if self.leadership.is_some() {
            self.store_deadline(now);
        }

        let is_leader = view.leader == Some(self.me);
        let led_term = self.leadership.as_ref().map(|leadership| leadership.term);
        let previous = self.view.replace(view);
        self.track_new_peers(previous.as_ref(), now);
        match (led_term, is_leader) {
            (Some(term), true) if Some(term) == self.term() => self.track_new_members(now),
            (_, true) => self.become_leader(now),
            (Some(_), false) => {
                self.leadership = None;
                // A former leader must obtain a new grant.
                self.member_state.lease_until = NEVER;
                // A leader receives no heartbeats, so use the last heartbeat that a quorum acknowledged as its last
                // contact with the group.
                let quorum_acked_at = previous.as_ref().map_or(NEVER, |previous| previous.quorum_acked_at);
                self.member_state.last_group_contact = self.member_state.last_group_contact.max(quorum_acked_at);
            }
            (None, false) => {}
        }
        if previous.and_then(|previous| previous.leader) != self.leader() {
            self.member_state.newest_grant = 0;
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
            Message::Ping { at } => {
                self.on_ping(from, at, now);
                self.request_deferral(from, now);
            }
            Message::DeferTakeover { at } => self.on_defer_takeover(from, at, now),
            Message::TakeoverDeferred { server, requested_at } => self.on_takeover_deferred(server, requested_at),
            Message::Pong { leader, .. } => self.on_pong(leader, now),
            Message::Join { server } => self.on_join(from, server, now),
            Message::Idle { server, pinged_at } => {
                // Unregistered servers do not count.
                if self.servers.contains(&server) {
                    self.member_state.record_idle(server, from, pinged_at, now);
                }
            }
            Message::DeclaredDead { group } => {
                if self.group().is_none_or(|mine| mine == group) {
                    self.leave();
                }
            }
        }
    }

    /// Advances the timers. Should be called about every 50 ms.
    pub fn tick(&mut self, now: Micros) {
        if self.has_left {
            return;
        }
        self.refresh_deadline(now);
        if self.has_lost_contact(now) {
            return self.leave();
        }
        // A node without a group is only observing, so it reads half as often.
        let factor = if self.view.is_some() { 1 } else { 2 };
        if self
            .row_watch
            .read_timer
            .restart_if_due(now, factor * self.settings.read_interval)
        {
            self.emit(Effect::ReadRow);
        }
        if !self.is_active(now)
            && self
                .member_state
                .ping_timer
                .restart_if_due(now, self.settings.ping_interval)
        {
            for server in self.other_servers() {
                self.emit(Effect::Send(Peer::Server(server), Message::Ping { at: now }));
            }
        }
        if self
            .liveness
            .probe_timer
            .restart_if_due(now, self.settings.probe_interval)
        {
            for server in self.other_servers() {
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

    /// Returns the time since this node last heard from each of the other members.
    #[must_use]
    pub fn time_since_heard(&self, now: Micros) -> BTreeMap<NodeId, Micros> {
        let others = self.members().keys().filter(|node| **node != self.me);
        others
            .filter_map(|node| Some((*node, now - self.liveness.last_heard(*node)?)))
            .collect()
    }

    /// Returns how long after a member's last grant the leader declares it dead.
    #[must_use]
    pub fn dead_after(&self) -> Micros {
        self.settings.dead_after
    }

    /// Returns `true` if a probe from this node has proven `node` dead.
    #[must_use]
    pub fn is_proven_dead(&self, node: NodeId) -> bool {
        self.liveness.is_dead(node)
    }

    /// Injects a rule violation, for testing.
    #[cfg(feature = "planted-bugs")]
    pub fn plant_bug(&mut self, bug: Bug) {
        self.bugs.insert(bug);
    }

    pub(super) fn has_bug(&self, bug: Bug) -> bool {
        cfg!(feature = "planted-bugs") && self.bugs.contains(&bug)
    }

    /// Ends this incarnation.
    pub(crate) fn leave(&mut self) {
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

    pub(super) fn other_servers(&self) -> Vec<ServerId> {
        self.servers
            .iter()
            .copied()
            .filter(|server| *server != self.server)
            .collect()
    }

    /// Returns the group lease duration minus the margin for clock drift.
    pub(super) fn usable_group_lease(&self) -> Micros {
        self.settings.group_lease - self.settings.group_lease_margin
    }

    /// Returns `true` if this node is a member, not the leader, and all other members are proven dead.
    fn is_sole_survivor(&self) -> bool {
        let mut others = self.members().iter().filter(|(_, server)| **server != self.server);
        self.leadership.is_none() && others.all(|(node, _)| self.liveness.is_dead(*node))
    }

    /// Brings the leader's deadline up to date. Must run before handling input, in case the lease expired while the
    /// process was paused.
    pub(super) fn refresh_deadline(&mut self, now: Micros) {
        if self.leadership.is_some() {
            self.store_deadline(now);
        }
    }

    fn has_lost_contact(&self, now: Micros) -> bool {
        let limit = self.settings.leave_after;
        match &self.leadership {
            Some(leadership) => now - self.quorum_deadline().max(leadership.started_at) > limit,
            None => self.view.is_some() && !self.is_active(now) && now - self.member_state.last_group_contact > limit,
        }
    }

    /// Marks new members as just heard from, so that earlier probes cannot prove them dead.
    fn track_new_peers(&mut self, previous: Option<&RaftView>, now: Micros) {
        if previous.is_none() {
            self.member_state.last_group_contact = now;
        }
        let Some(view) = &self.view else { return };
        for node in view.members.keys() {
            if previous.is_none_or(|previous| !previous.members.contains_key(node)) {
                self.liveness.record_alive(*node, now);
            }
        }
        let row = &self.row_watch.members;
        self.liveness
            .retain(|node| view.members.contains_key(node) || row.contains_key(node));
    }
}

/// Timer for periodic work. Holds the time at which it last fired.
#[derive(Debug, Clone)]
pub(super) struct IntervalTimer(Micros);

impl Default for IntervalTimer {
    fn default() -> Self {
        Self(NEVER)
    }
}

impl IntervalTimer {
    pub(super) fn restart_if_due(&mut self, now: Micros, interval: Micros) -> bool {
        let is_due = now - self.0 >= interval;
        if is_due {
            self.0 = now;
        }
        is_due
    }
}
