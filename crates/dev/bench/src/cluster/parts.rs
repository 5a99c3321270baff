//! The cases that `bench cluster` runs, each with a workload and the metrics to report.

use super::contacts::Contacts;
use super::servers::Servers;
use super::{ALONE, Cluster, directory, group, herd, killed};
use crate::compare::measure::{Measure, Row, Target};
use crate::compare::table::Line;
use crate::report::Report;
use crate::scenario::chat::Chat;
use crate::scenario::idle::Idle;
use crate::scenario::login::Login;
use crate::scenario::room::Room;
use crate::scenario::{RunContext, Scenario};
use crate::scram::client::KeyCache;

/// Number of accounts that the login case cycles through.
pub(super) const LOGIN_ACCOUNTS: usize = 100;
/// Maximum occupants per room in the multi-room case.
const ROOM_OCCUPANTS: usize = 100;
/// Concurrent proposals per node when saturating the Raft log.
const IN_FLIGHT: usize = 64;
/// Target for the CPU cost of a cross-node message, relative to a message on a standalone node.
const COST_RATIO_MAX: f64 = 2.0;

/// A named workload and the table rows it produces.
pub(super) struct Part {
    pub(super) name: String,
    rows: Vec<Row>,
    workload: Workload,
}

enum Workload {
    /// Clients spread across all nodes.
    Clients(Scenario),
    /// Clients spread across all nodes, with both clients in a pair on the same node.
    Pairs(Scenario),
    /// In-process nodes that insert and remove session entries.
    Log { in_flight: usize, seconds: f64 },
    /// Memory that a node uses for this many sessions on a peer.
    RemoteSessions(usize),
    /// Clients with large rosters, spread across all nodes.
    Contacts(Contacts),
    /// This many clients reconnecting after their node is killed.
    Herd(usize),
    /// Session cleanup after a node is killed.
    Killed { sessions: usize, is_senior: bool },
}

/// Builds all cases, sized according to the command-line arguments.
pub(super) fn all(sizes: &Cluster) -> Vec<Part> {
    let (seconds, ghosts) = (sizes.seconds, sizes.ghosts);
    let log = |in_flight| Workload::Log { in_flight, seconds };
    let died = |is_senior| Workload::Killed {
        sessions: ghosts,
        is_senior,
    };
    let mut parts = with_clients(sizes);
    parts.extend(rooms(sizes));
    parts.extend([
        part("session changes in the log, one at a time on each node", log(1)).log(),
        part(
            format!("session changes in the log, {IN_FLIGHT} at a time on each node"),
            log(IN_FLIGHT),
        )
        .log(),
        with_contacts(sizes),
        part(format!("kill -9 of a follower with {ghosts} sessions"), died(false)).killed(),
        part(format!("kill -9 of the leader with {ghosts} sessions"), died(true)).killed(),
        part(
            format!("{} clients of a killed node reconnect", sizes.herd),
            Workload::Herd(sizes.herd),
        )
        .row(Measure::AllBack, Target::None)
        .latency(),
    ]);
    parts
}

/// Builds the room cases, in which occupants on all nodes take turns sending.
fn rooms(sizes: &Cluster) -> [Part; 2] {
    let occupants = sizes.sessions.min(ROOM_OCCUPANTS);
    let several = Room {
        rooms: sizes.sessions / occupants.max(1),
        occupants,
        warm_up: sizes.seconds.min(2.0),
        seconds: sizes.seconds,
        ..Room::default()
    };
    let large = Room {
        rooms: 1,
        occupants: sizes.sessions,
        hidden: true,
        ..several.clone()
    };
    [
        clients(
            format!("rooms of {occupants} occupants on all nodes, saturated, no-store"),
            Scenario::Room(several),
        )
        .row(Measure::Cpu, Target::Times(COST_RATIO_MAX))
        .latency(),
        clients(
            format!(
                "1 room of {} occupants on all nodes, no presence broadcast, saturated, no-store",
                sizes.sessions
            ),
            Scenario::Room(large),
        )
        .row(Measure::Cpu, Target::Times(COST_RATIO_MAX))
        .row(Measure::LastRecipient, Target::None)
        .row(Measure::AllJoined, Target::None)
        .row(Measure::OneJoin, Target::None)
        .row(Measure::OneLeave, Target::None)
        .latency(),
    ]
}

fn with_clients(sizes: &Cluster) -> Vec<Part> {
    let (seconds, rate) = (sizes.seconds, sizes.rate);
    let idle = |sessions| Idle {
        sessions,
        seconds,
        ..Idle::default()
    };
    let chat = Chat {
        sessions: sizes.sessions,
        warm_up: seconds.min(2.0),
        seconds,
        ..Chat::default()
    };
    let steady = Chat {
        rate: Some(rate),
        sm: true,
        ..chat.clone()
    };
    let kept = Chat {
        store: true,
        ..steady.clone()
    };
    let login = Login {
        accounts: LOGIN_ACCOUNTS,
        seconds,
        ..Login::default()
    };
    vec![
        part(
            format!("directory: {} sessions, measured on a peer", sizes.entries),
            Workload::RemoteSessions(sizes.entries),
        )
        .row(Measure::Bytes, Target::None),
        // Must directly precede the fixed-rate chat, which subtracts this case's CPU time.
        clients("idle: one session per node", Scenario::Idle(idle(sizes.nodes)))
            .row(Measure::CpuPerSecond, Target::None),
        clients(
            format!("chat over TLS between nodes, acknowledged, {rate}/s, no-store"),
            Scenario::Chat(steady.clone()),
        )
        .row(Measure::Cpu, Target::Times(COST_RATIO_MAX))
        .row(Measure::CpuWithoutIdle, Target::Times(COST_RATIO_MAX))
        .latency(),
        // Control case: the same number of nodes on the machine, but no cross-node messages.
        part(
            format!("chat over TLS within nodes, acknowledged, {rate}/s, no-store"),
            Workload::Pairs(Scenario::Chat(steady)),
        )
        .row(Measure::Cpu, Target::None)
        .latency(),
        clients(
            format!("chat over TLS between nodes, acknowledged, {rate}/s, stored"),
            Scenario::Chat(kept),
        )
        .row(Measure::Cpu, Target::Times(COST_RATIO_MAX))
        .row(Measure::CpuWithoutIdle, Target::Times(COST_RATIO_MAX))
        .latency(),
        clients("chat over TLS between nodes, saturated, no-store", Scenario::Chat(chat))
            .row(Measure::Cpu, Target::Times(COST_RATIO_MAX))
            .row(Measure::Rate, Target::None)
            .latency(),
        clients("login over TLS: two session changes each", Scenario::Login(login))
            .row(Measure::Rate, Target::None)
            .row(Measure::Cpu, Target::None)
            .row(Measure::BindP50, Target::None)
            .row(Measure::BindP99, Target::None)
            .latency(),
    ]
}

fn with_contacts(sizes: &Cluster) -> Part {
    let contacts = Contacts {
        logins: sizes.logins,
        contacts: sizes.contacts,
    };
    let name = format!("{} logins with {} contacts each", contacts.logins, contacts.contacts);
    part(name, Workload::Contacts(contacts))
        .row(Measure::Last, Target::None)
        .row(Measure::Cpu, Target::None)
}

fn clients(name: impl Into<String>, scenario: Scenario) -> Part {
    part(name, Workload::Clients(scenario))
}

fn part(name: impl Into<String>, workload: Workload) -> Part {
    Part {
        name: name.into(),
        rows: Vec::new(),
        workload,
    }
}

impl Part {
    pub(super) fn line(&self) -> Line<'_> {
        Line {
            name: &self.name,
            rows: &self.rows,
        }
    }

    fn row(mut self, measure: Measure, target: Target) -> Self {
        self.rows.push(Row { measure, target });
        self
    }

    fn latency(self) -> Self {
        self.row(Measure::P50, Target::None).row(Measure::P99, Target::None)
    }

    fn log(self) -> Self {
        self.row(Measure::Rate, Target::None)
            .row(Measure::Cpu, Target::None)
            .latency()
    }

    fn killed(self) -> Self {
        self.row(Measure::Gone, Target::None).row(Measure::Last, Target::None)
    }

    /// Runs the case. Returns `None` if it needs a cluster and `servers` is a standalone node.
    pub(super) fn measure(&self, servers: &mut Servers, keys: &mut KeyCache) -> anyhow::Result<Option<Report>> {
        let is_standalone = servers.count() == ALONE;
        match &self.workload {
            Workload::Clients(scenario) => run_scenario(scenario, 1, servers, keys).map(Some),
            Workload::Pairs(scenario) => run_scenario(scenario, 2, servers, keys).map(Some),
            Workload::Log { in_flight, seconds } => group::run(servers.count(), *in_flight, *seconds).map(Some),
            Workload::RemoteSessions(_) | Workload::Killed { .. } | Workload::Herd(_) if is_standalone => Ok(None),
            Workload::Herd(sessions) => herd::run(servers, *sessions, keys).map(Some),
            Workload::RemoteSessions(sessions) => directory::run(servers, *sessions, keys).map(Some),
            Workload::Contacts(contacts) => contacts.run(servers, keys).map(Some),
            Workload::Killed { sessions, is_senior } => killed::run(servers, *sessions, *is_senior, keys).map(Some),
        }
    }
}

/// Runs a scenario across all nodes, assigning blocks of `neighbours` consecutive accounts round-robin.
fn run_scenario(
    scenario: &Scenario,
    neighbours: usize,
    servers: &mut Servers,
    keys: &mut KeyCache,
) -> anyhow::Result<Report> {
    let count = servers.count();
    let running = servers.running()?;
    let turns: Vec<usize> = (0..count * neighbours).map(|turn| turn / neighbours).collect();
    let mut context = RunContext {
        target: &running.target_at(&turns),
        server: &running.processes(),
        keys,
    };
    scenario.run(&mut context)
}
