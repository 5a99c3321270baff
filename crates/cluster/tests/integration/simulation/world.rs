//! A simulated world: a few servers, a database and a network, all subject to faults. The safety invariants are checked
//! after every step.

use std::collections::HashSet;

use cluster::lease::{Bug, Effect, Micros, Peer, ProbeResult, SECOND, ServerId};
use cluster::{Group, NodeId};

use crate::simulation::database::Database;
use crate::simulation::network::Network;
use crate::simulation::process::{Action, Input, Process};
use crate::simulation::random::Random;
use crate::simulation::worlds::env_or;

const STEP: Micros = SECOND / 20;
const FAULTS_FROM: Micros = 20 * SECOND;
const LENGTH: Micros = 160 * SECOND;
/// Fault-free period at the end of a run, after which every node must be active.
const CALM: Micros = 40 * SECOND;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Violation {
    SplitBrain(Vec<(NodeId, Group)>),
    DeadNodeActs(NodeId),
    NoService { acting: usize, total: usize },
}

pub(crate) struct Outcome {
    pub(crate) seed: u64,
    pub(crate) violation: Option<(Micros, Violation)>,
    pub(crate) takeovers: u128,
    /// Longest fault-free period during which some node was inactive.
    pub(crate) longest_recovery: Micros,
    /// Longest period in which no node was active even though a running one could reach the database.
    pub(crate) longest_downtime: Micros,
}

pub(crate) enum Event {
    /// A message reaches server `to`. If `only` is set, any other incarnation drops it.
    Arrive {
        from: usize,
        to: usize,
        only: Option<NodeId>,
        input: Input,
    },
    /// A statement reaches the database.
    Statement {
        node: NodeId,
        server: usize,
        effect: Effect,
        sent: Micros,
    },
    /// A statement or probe result returns to the node that requested it.
    Response {
        node: NodeId,
        server: usize,
        input: Input,
        is_database: bool,
    },
    /// A probe reaches server `to`.
    Connect {
        node: NodeId,
        from: usize,
        to: usize,
        sent: Micros,
    },
    Wake(NodeId, usize),
    Restart(usize),
    DatabaseUp,
}

pub(crate) struct World {
    pub(crate) random: Random,
    pub(crate) now: Micros,
    pub(crate) database: Database,
    pub(crate) network: Network,
    pub(crate) processes: Vec<Process>,
    queue: Vec<(Micros, Event)>,
    declared_dead: HashSet<(Group, NodeId)>,
    bugs: Vec<Bug>,
    is_tracing: bool,
}

pub(crate) fn run(seed: u64, bugs: &[Bug]) -> Outcome {
    World::new(seed, bugs).run(seed)
}

impl World {
    fn new(seed: u64, bugs: &[Bug]) -> Self {
        let mut random = Random::new(seed);
        let mut database = Database::new();
        let count = env_or("HEARTH_SIM_SERVERS", random.pick(&[2, 2, 3, 3, 3, 4, 5]));
        let start = |server| Process::start(database.next_node(), server, count, 0, &mut random, bugs);
        let processes = (0..count).map(start).collect();
        Self {
            random,
            now: 0,
            database,
            network: Network::default(),
            processes,
            queue: Vec::new(),
            declared_dead: HashSet::new(),
            bugs: bugs.to_vec(),
            is_tracing: std::env::var_os("HEARTH_SIM_TRACE").is_some(),
        }
    }

    fn run(mut self, seed: u64) -> Outcome {
        let mut outcome = Outcome {
            seed,
            violation: None,
            takeovers: 0,
            longest_recovery: 0,
            longest_downtime: 0,
        };
        let mut next_fault = FAULTS_FROM;
        let mut recovering = 0;
        let mut downtime = 0;
        while self.now < LENGTH && outcome.violation.is_none() {
            self.now += STEP;
            if self.now >= LENGTH - CALM {
                self.network.heal();
                self.restore_database();
            } else if self.now >= next_fault {
                self.inject_fault();
                next_fault = self.now
                    + self
                        .random
                        .pick(&[300_000, SECOND, 3 * SECOND, 6 * SECOND, 10 * SECOND, 15 * SECOND]);
            }

            self.deliver();
            self.step();
            outcome.violation = self.violation().map(|violation| (self.now, violation));

            let acting = self.active_count();
            let is_quiet = self.network.is_healthy() && !self.database.is_down && self.all_running();
            recovering = if is_quiet && acting < self.processes.len() {
                recovering + STEP
            } else {
                0
            };
            downtime = if acting == 0 && self.any_node_has_database() {
                downtime + STEP
            } else {
                0
            };
            outcome.longest_recovery = outcome.longest_recovery.max(recovering);
            outcome.longest_downtime = outcome.longest_downtime.max(downtime);
        }

        let acting = self.active_count();
        let total = self.processes.len();
        if outcome.violation.is_none() && acting < total {
            outcome.violation = Some((self.now, Violation::NoService { acting, total }));
        }
        outcome.takeovers = self.database.takeovers();
        outcome
    }

    pub(crate) fn trace(&self, text: impl FnOnce(&Self) -> String) {
        if self.is_tracing {
            eprintln!("{:9.2}  {}", self.now as f64 / 1e6, text(self));
        }
    }

    pub(crate) fn schedule(&mut self, delay: Micros, event: Event) {
        self.queue.push((self.now + delay, event));
    }

    pub(crate) fn restart(&mut self, server: usize) {
        let count = self.processes.len() as u64;
        let me = self.database.next_node();
        self.processes[server] = Process::start(me, server as u64, count, self.now, &mut self.random, &self.bugs);
    }

    fn active_count(&self) -> usize {
        self.processes
            .iter()
            .filter(|process| process.is_active(self.now))
            .count()
    }

    fn all_running(&self) -> bool {
        self.processes
            .iter()
            .all(|process| process.is_alive && !process.is_paused)
    }

    fn any_node_has_database(&self) -> bool {
        let has =
            |(server, process): (usize, &Process)| process.is_alive && !process.is_paused && self.has_database(server);
        self.processes.iter().enumerate().any(has)
    }

    fn has_database(&self, server: usize) -> bool {
        !self.database.is_down && !self.network.database_cut.contains(&server)
    }

    fn violation(&self) -> Option<Violation> {
        let acting = self.processes.iter().filter(|process| process.is_active(self.now));
        let acting: Vec<(NodeId, Group)> = acting
            .filter_map(|process| Some((process.me(), process.lease.group()?)))
            .collect();
        if acting.iter().any(|(_, group)| *group != acting[0].1) {
            return Some(Violation::SplitBrain(acting));
        }
        let dead = acting
            .into_iter()
            .find(|(node, group)| self.declared_dead.contains(&(*group, *node)));
        dead.map(|(node, _)| Violation::DeadNodeActs(node))
    }

    fn deliver(&mut self) {
        let now = self.now;
        let (mut due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.queue)
            .into_iter()
            .partition(|(at, _)| *at <= now);
        self.queue = later;
        due.sort_by_key(|(at, _)| *at);
        for (_, event) in due {
            self.handle_event(event);
        }
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Arrive { from, to, only, input } => {
                let process = &mut self.processes[to];
                let is_there = process.is_alive && only.is_none_or(|node| node == process.me());
                if is_there && self.network.can_reach(from, to) {
                    process.inbox.push(input);
                }
            }
            Event::Statement {
                node: of,
                server,
                effect,
                sent,
            } => {
                if self.has_database(server) {
                    let result = self.database.run(&effect, ServerId(server as u64), self.now);
                    if let crate::simulation::database::StatementResult::TookOver(node, group) = result {
                        self.trace(|_| format!("server {server} takes over as {node}, {group}: {effect:?}"));
                    }
                    let input = Input::Database(result, sent);
                    let delay = self.network.delay(&mut self.random);
                    self.schedule(
                        delay,
                        Event::Response {
                            node: of,
                            server,
                            input,
                            is_database: true,
                        },
                    );
                }
            }
            Event::Response {
                node: of,
                server,
                input,
                is_database,
            } => {
                let is_open = !is_database || !self.network.database_cut.contains(&server);
                let process = &mut self.processes[server];
                if is_open && process.is_alive && process.me() == of {
                    process.inbox.push(input);
                }
            }
            Event::Connect {
                node: of,
                from,
                to,
                sent,
            } => self.connect(of, from, to, sent),
            Event::Wake(node, server) => {
                if self.processes[server].me() == node {
                    self.processes[server].is_paused = false;
                }
            }
            Event::Restart(server) => {
                if !self.processes[server].is_alive {
                    self.restart(server);
                }
            }
            Event::DatabaseUp => self.restore_database(),
        }
    }

    /// Handles an arriving probe, which is refused, reaches a live process or times out.
    fn connect(&mut self, node: NodeId, from: usize, to: usize, sent: Micros) {
        let target = &self.processes[to];
        let passes = self.network.can_reach(from, to) && self.network.can_reach(to, from);
        if !passes || (target.is_alive && target.is_paused) {
            return;
        }
        let result = if target.is_alive {
            ProbeResult::Alive(target.me())
        } else {
            ProbeResult::Refused
        };
        let input = Input::Probed(ServerId(to as u64), result, sent);
        let delay = self.network.delay(&mut self.random);
        self.schedule(
            delay,
            Event::Response {
                node,
                server: from,
                input,
                is_database: false,
            },
        );
    }

    fn step(&mut self) {
        for server in 0..self.processes.len() {
            let process = &mut self.processes[server];
            if !process.is_alive || process.is_paused {
                continue;
            }
            let node = process.me();
            let sent = process.now(self.now);
            for action in process.step(self.now, &mut self.random) {
                self.perform(action, node, server, sent);
            }
        }
    }

    fn perform(&mut self, action: Action, origin: NodeId, server: usize, sent: Micros) {
        match action {
            Action::Send(to, input) => self.send(server, to, input),
            Action::Database(effect) => {
                if self.has_database(server) {
                    let delay = self.network.delay(&mut self.random);
                    self.schedule(
                        delay,
                        Event::Statement {
                            node: origin,
                            server,
                            effect,
                            sent,
                        },
                    );
                }
            }
            Action::Probe(to) => {
                let to = to.0 as usize;
                if self.network.can_reach(server, to) {
                    let delay = self.network.delay(&mut self.random);
                    self.schedule(
                        delay,
                        Event::Connect {
                            node: origin,
                            from: server,
                            to,
                            sent,
                        },
                    );
                }
            }
            Action::NewNodeId => {
                let me = self.database.next_node();
                self.trace(|_| format!("server {server} ends incarnation {origin} and continues as {me}"));
                self.processes[server].next_incarnation(me, self.now);
            }
            Action::Dead(group, node) => {
                self.trace(|_| format!("server {server} declares {node} dead"));
                self.declared_dead.insert((group, node));
            }
        }
    }

    fn send(&mut self, from: usize, to: Peer, input: Input) {
        let (to, only) = match to {
            Peer::Server(server) => (server.0 as usize, None),
            Peer::Node(node) => {
                let Some(index) = self.processes.iter().position(|process| process.me() == node) else {
                    return;
                };
                (index, Some(node))
            }
        };
        if self.network.can_reach(from, to) && !self.network.drops_message(&mut self.random) {
            let delay = self.network.delay(&mut self.random);
            self.schedule(delay, Event::Arrive { from, to, only, input });
        }
    }
}
