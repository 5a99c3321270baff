//! A simulated process, which drives the real lease state machine the way the engine does.

use std::collections::BTreeSet;

use cluster::lease::{Bug, Effect, Lease, Message, Micros, Peer, ProbeResult, ServerId, Settings};
use cluster::{Group, NodeId};

use crate::simulation::database::StatementResult;
use crate::simulation::raft::{Call, Raft};
use crate::simulation::random::Random;

#[derive(Clone)]
pub(crate) enum Input {
    Lease(NodeId, Message),
    Raft(NodeId, Call),
    Database(StatementResult, Micros),
    Probed(ServerId, ProbeResult, Micros),
}

/// An action that the world performs on behalf of a process.
pub(crate) enum Action {
    Send(Peer, Input),
    Database(Effect),
    Probe(ServerId),
    /// The incarnation has ended, and the process needs a new node ID.
    NewNodeId,
    Dead(Group, NodeId),
}

pub(crate) struct Process {
    pub(crate) lease: Lease,
    raft: Option<Raft>,
    pub(crate) is_alive: bool,
    pub(crate) is_paused: bool,
    pub(crate) inbox: Vec<Input>,
    marked_dead: BTreeSet<NodeId>,
    clock_rate: f64,
    clock_offset: Micros,
    servers: u64,
}

/// Registration age for all servers, long enough that none counts as recently registered.
const LONG_REGISTERED: Micros = 1 << 50;

impl Process {
    pub(crate) fn start(me: NodeId, server: u64, servers: u64, at: Micros, random: &mut Random, bugs: &[Bug]) -> Self {
        let clock_rate = random.uniform(0.99, 1.01);
        let clock_offset = random.below(1_000_000_000) as Micros;
        let now = local(at, clock_rate, clock_offset);
        let mut lease = Lease::new(me, ServerId(server), LONG_REGISTERED, Settings::default(), now);
        plant(&mut lease, bugs);
        lease.on_servers((0..servers).map(ServerId));
        Self {
            lease,
            raft: None,
            is_alive: true,
            is_paused: false,
            inbox: Vec::new(),
            marked_dead: BTreeSet::new(),
            clock_rate,
            clock_offset,
            servers,
        }
    }

    pub(crate) fn me(&self) -> NodeId {
        self.lease.me()
    }

    pub(crate) fn now(&self, at: Micros) -> Micros {
        local(at, self.clock_rate, self.clock_offset)
    }

    pub(crate) fn is_active(&self, at: Micros) -> bool {
        self.is_alive && !self.is_paused && self.lease.is_active(self.now(at))
    }

    pub(crate) fn next_incarnation(&mut self, me: NodeId, at: Micros) {
        self.lease = self.lease.next_incarnation(me, self.now(at));
        self.reset();
    }

    fn reset(&mut self) {
        self.raft = None;
        self.inbox.clear();
        self.marked_dead.clear();
    }

    pub(crate) fn step(&mut self, at: Micros, random: &mut Random) -> Vec<Action> {
        let now = self.now(at);
        let mut actions = Vec::new();
        self.lease.on_servers((0..self.servers).map(ServerId));
        let me = self.lease.me();
        for input in std::mem::take(&mut self.inbox) {
            // Drop input addressed to an earlier incarnation.
            if self.lease.me() == me {
                self.input(input, now, &mut actions);
            }
        }

        if let Some(raft) = &mut self.raft {
            let calls = raft.tick(random, now);
            send_calls(self.lease.me(), calls, &mut actions);
            self.update_raft_view(now);
        }

        self.lease.tick(now);
        self.marked_dead.clear();
        self.take_actions(&mut actions);
        if let Some(raft) = &mut self.raft {
            raft.reconcile(&self.marked_dead, now);
            let group = raft.group;
            let dead = raft.newly_dead();
            actions.extend(dead.into_iter().map(|node| Action::Dead(group, node)));
            self.update_raft_view(now);
        }
        if self.lease.has_left() {
            actions.push(Action::NewNodeId);
        }
        actions
    }

    fn update_raft_view(&mut self, now: Micros) {
        if let Some(raft) = &self.raft {
            self.lease.on_raft(raft.view(now), now);
        }
    }

    fn input(&mut self, input: Input, now: Micros, actions: &mut Vec<Action>) {
        match input {
            Input::Lease(from, message) => self.lease.on_message(from, message, now),
            Input::Raft(from, call) => self.on_call(from, call, now, actions),
            Input::Database(result, sent) => self.on_database(result, sent, now),
            Input::Probed(server, response, began) => self.lease.on_probe_result(server, response, began, now),
        }
        self.take_actions(actions);
    }

    fn on_call(&mut self, from: NodeId, call: Call, now: Micros, actions: &mut Vec<Action>) {
        self.lease.on_heard(from, now);
        if let Call::Heartbeat { group, config, .. } = &call {
            if !config.members.contains_key(&self.lease.me()) {
                return;
            }
            if self.raft.is_none() {
                self.raft = Some(Raft::learner(self.lease.me(), *group, config.clone(), now));
            }
            if self.raft.as_ref().is_some_and(|raft| raft.group != *group) {
                return self.lease.on_group_seen(*group, now);
            }
        }
        if let Some(raft) = &mut self.raft {
            let calls = raft.call(call, now);
            send_calls(self.lease.me(), calls, actions);
            self.update_raft_view(now);
        }
    }

    fn on_database(&mut self, result: StatementResult, sent: Micros, now: Micros) {
        match result {
            StatementResult::Row(row) => self.lease.on_row(&row, sent, now),
            StatementResult::Renewed(group, is_ours) => self.lease.on_renewed(group, is_ours, sent, now),
            StatementResult::Listed(group, node, server, is_listed) => {
                self.lease.on_listed(group, node, server, is_listed, now);
            }
            StatementResult::TookOver(me, group) => {
                if let Some(next) = self.lease.after_takeover(me, group, sent, now) {
                    self.lease = next;
                    self.reset();
                    self.raft = Some(Raft::bootstrap(me, self.lease.server(), group));
                    self.update_raft_view(now);
                }
            }
            StatementResult::Nothing => {}
        }
    }

    fn take_actions(&mut self, actions: &mut Vec<Action>) {
        let me = self.lease.me();
        for effect in self.lease.take_effects() {
            match effect {
                Effect::Send(to, message) => actions.push(Action::Send(to, Input::Lease(me, message))),
                Effect::Probe(server) => actions.push(Action::Probe(server)),
                Effect::DeclareDead(node) => {
                    self.marked_dead.insert(node);
                }
                Effect::AddMember(node, server) => {
                    if let Some(raft) = &mut self.raft {
                        raft.add(node, server);
                    }
                }
                Effect::Leave => {}
                statement => actions.push(Action::Database(statement)),
            }
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::is_leader)
    }
}

fn send_calls(me: NodeId, calls: Vec<(NodeId, Call)>, actions: &mut Vec<Action>) {
    actions.extend(
        calls
            .into_iter()
            .map(|(to, call)| Action::Send(Peer::Node(to), Input::Raft(me, call))),
    );
}

/// Converts simulation time to a process's drifting local clock.
fn local(at: Micros, rate: f64, offset: Micros) -> Micros {
    (at as f64 * rate) as Micros + offset
}

#[cfg(feature = "planted-bugs")]
fn plant(lease: &mut Lease, bugs: &[Bug]) {
    bugs.iter().for_each(|bug| lease.plant_bug(*bug));
}

#[cfg(not(feature = "planted-bugs"))]
fn plant(_: &mut Lease, bugs: &[Bug]) {
    assert!(bugs.is_empty(), "injecting bugs requires the planted-bugs feature");
}
