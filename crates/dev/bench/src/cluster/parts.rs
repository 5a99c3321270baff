//! Parts of `bench cluster`: workloads and the figures to report.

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

/// Number of accounts that log in one after another.
pub(super) const LOGIN_ACCOUNTS: usize = 100;
/// Maximum number of people in a chat room, if there are several.
const ROOM_OCCUPANTS: usize = 100;
/// Concurrent changes of each node, for the saturated log.
const IN_FLIGHT: usize = 64;
/// Target: a message between two nodes costs at most this many times the CPU of a message on a single server.
const COST_RATIO_MAX: f64 = 2.0;

/// One part of the benchmark.
pub(super) struct Part {
    pub(super) name: String,
    rows: Vec<Row>,
    workload: Workload,
}

enum Workload {
    /// Clients spread over all servers.
    Clients(Scenario),
    /// Clients spread over all servers, with the two of a pair on the same one.
    Pairs(Scenario),
    /// Changes of session entries by nodes in this process.
    Log { in_flight: usize, seconds: f64 },
    /// Memory on one node for sessions of another node.
    RemoteSessions(usize),
    /// Clients with many contacts, spread over all servers.
    Contacts(Contacts),
    /// A server is killed, and this number of its clients come back.
    Herd(usize),
    /// A server is killed.
    Killed { sessions: usize, is_senior: bool },
}

/// All parts with the requested sizes.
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
        part(format!("kill -9 of a junior with {ghosts} sessions"), died(false)).killed(),
        part(format!("kill -9 of the senior with {ghosts} sessions"), died(true)).killed(),
        part(
            format!("{} clients of a killed node come back", sizes.herd),
            Workload::Herd(sizes.herd),
        )
        .row(Measure::AllBack, Target::None)
        .latency(),
    ]);
    parts
}

/// Chat rooms whose people use all servers, and write in turn.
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
            format!("rooms of {occupants} people on all nodes, saturated, no-store"),
            Scenario::Room(several),
        )
        .row(Measure::Cpu, Target::Times(COST_RATIO_MAX))
        .latency(),
        clients(
            format!(
                "1 room of {} people on all nodes, without presences, saturated, no-store",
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
            format!("directory: {} sessions, in a node that has none of them", sizes.entries),
            Workload::RemoteSessions(sizes.entries),
        )
        .row(Measure::Bytes, Target::None),
        // Must come before the chat at a fixed rate, which subtracts its CPU time.
        clients("idle: a session on each node", Scenario::Idle(idle(sizes.nodes)))
            .row(Measure::CpuPerSecond, Target::None),
        clients(
            format!("chat over TLS between nodes, acknowledged, {rate}/s, no-store"),
            Scenario::Chat(steady.clone()),
        )
        .row(Measure::Cpu, Target::Times(COST_RATIO_MAX))
        .row(Measure::CpuWithoutIdle, Target::Times(COST_RATIO_MAX))
        .latency(),
        // For comparison: the same number of servers on the machine, but no messages between them.
        part(
            format!("chat over TLS within nodes, acknowledged, {rate}/s, no-store"),
            Workload::Pairs(Scenario::Chat(steady)),
        )
        .row(Measure::Cpu, Target::None)
        .latency(),
        clients(
            format!("chat over TLS between nodes, acknowledged, {rate}/s, kept"),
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

    /// Runs the measurement; `None` if this part does not apply to these servers.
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

/// Runs a scenario with clients on all servers: groups of `neighbours` accounts use the servers in turn.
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
