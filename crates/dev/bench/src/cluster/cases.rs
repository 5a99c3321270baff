//! The cases that `bench cluster` runs, each with a workload and the metrics to report.

use super::contacts::RosterWorkload;
use super::nodes::Deployment;
use super::{ClusterArgs, STANDALONE, directory, failover, herd, raft_log};
use crate::compare::measure::{Metric, PerfTarget, Row};
use crate::compare::table::Section;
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
const MAX_COST_RATIO: f64 = 2.0;

/// A named workload and the table rows it produces.
pub(super) struct Case {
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
    RaftLog { in_flight: usize, seconds: f64 },
    /// Memory that a node uses for this many sessions on a peer.
    RemoteSessions(usize),
    /// Clients with large rosters, spread across all nodes.
    Contacts(RosterWorkload),
    /// This many clients reconnecting after their node is killed.
    ThunderingHerd(usize),
    /// Session cleanup after a node is killed.
    Failover { sessions: usize, is_leader: bool },
}

/// Builds all cases, sized according to the command-line arguments.
pub(super) fn all(sizes: &ClusterArgs) -> Vec<Case> {
    let seconds = sizes.seconds;
    let victim_sessions = sizes.ghosts;
    let log = |in_flight| Workload::RaftLog { in_flight, seconds };
    let kill = |is_leader| Workload::Failover {
        sessions: victim_sessions,
        is_leader,
    };
    let mut cases = client_cases(sizes);
    cases.extend(room_cases(sizes));
    cases.extend([
        case("session changes in the log, one at a time on each node", log(1)).log_rows(),
        case(
            format!("session changes in the log, {IN_FLIGHT} at a time on each node"),
            log(IN_FLIGHT),
        )
        .log_rows(),
        contacts_case(sizes),
        case(
            format!("kill -9 of a follower with {victim_sessions} sessions"),
            kill(false),
        )
        .failover_rows(),
        case(
            format!("kill -9 of the leader with {victim_sessions} sessions"),
            kill(true),
        )
        .failover_rows(),
        case(
            format!("{} clients of a killed node reconnect", sizes.herd),
            Workload::ThunderingHerd(sizes.herd),
        )
        .row(Metric::AllReconnected, PerfTarget::None)
        .latency_rows(),
    ]);
    cases
}

/// Builds the room cases, in which occupants on all nodes take turns sending.
fn room_cases(sizes: &ClusterArgs) -> [Case; 2] {
    let occupants = sizes.sessions.min(ROOM_OCCUPANTS);
    let multi_room = Room {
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
        ..multi_room.clone()
    };
    [
        client_case(
            format!("rooms of {occupants} occupants on all nodes, saturated, no-store"),
            Scenario::Room(multi_room),
        )
        .row(Metric::Cpu, PerfTarget::MaxRatio(MAX_COST_RATIO))
        .latency_rows(),
        client_case(
            format!(
                "1 room of {} occupants on all nodes, no presence broadcast, saturated, no-store",
                sizes.sessions
            ),
            Scenario::Room(large),
        )
        .row(Metric::Cpu, PerfTarget::MaxRatio(MAX_COST_RATIO))
        .row(Metric::LastRecipient, PerfTarget::None)
        .row(Metric::AllJoined, PerfTarget::None)
        .row(Metric::JoinLatency, PerfTarget::None)
        .row(Metric::LeaveLatency, PerfTarget::None)
        .latency_rows(),
    ]
}

fn client_cases(sizes: &ClusterArgs) -> Vec<Case> {
    let seconds = sizes.seconds;
    let rate = sizes.rate;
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
    let stored = Chat {
        store: true,
        ..steady.clone()
    };
    let login = Login {
        accounts: LOGIN_ACCOUNTS,
        seconds,
        ..Login::default()
    };
    vec![
        case(
            format!("directory: {} sessions, measured on a peer", sizes.entries),
            Workload::RemoteSessions(sizes.entries),
        )
        .row(Metric::BytesPerSession, PerfTarget::None),
        // Must precede the fixed-rate chat cases, which subtract this case's CPU time from their own.
        client_case("idle: one session per node", Scenario::Idle(idle(sizes.nodes)))
            .row(Metric::CpuPerSecond, PerfTarget::None),
        client_case(
            format!("chat over TLS between nodes, acknowledged, {rate}/s, no-store"),
            Scenario::Chat(steady.clone()),
        )
        .row(Metric::Cpu, PerfTarget::MaxRatio(MAX_COST_RATIO))
        .row(Metric::CpuWithoutIdle, PerfTarget::MaxRatio(MAX_COST_RATIO))
        .latency_rows(),
        // Control case: the same number of nodes on the machine, but no cross-node messages.
        case(
            format!("chat over TLS within nodes, acknowledged, {rate}/s, no-store"),
            Workload::Pairs(Scenario::Chat(steady)),
        )
        .row(Metric::Cpu, PerfTarget::None)
        .latency_rows(),
        client_case(
            format!("chat over TLS between nodes, acknowledged, {rate}/s, stored"),
            Scenario::Chat(stored),
        )
        .row(Metric::Cpu, PerfTarget::MaxRatio(MAX_COST_RATIO))
        .row(Metric::CpuWithoutIdle, PerfTarget::MaxRatio(MAX_COST_RATIO))
        .latency_rows(),
        client_case("chat over TLS between nodes, saturated, no-store", Scenario::Chat(chat))
            .row(Metric::Cpu, PerfTarget::MaxRatio(MAX_COST_RATIO))
            .row(Metric::Rate, PerfTarget::None)
            .latency_rows(),
        client_case("login over TLS: two session changes each", Scenario::Login(login))
            .row(Metric::Rate, PerfTarget::None)
            .row(Metric::Cpu, PerfTarget::None)
            .row(Metric::BindP50, PerfTarget::None)
            .row(Metric::BindP99, PerfTarget::None)
            .latency_rows(),
    ]
}

fn contacts_case(sizes: &ClusterArgs) -> Case {
    let contacts = RosterWorkload {
        logins: sizes.logins,
        contacts: sizes.contacts,
    };
    let name = format!("{} logins with {} contacts each", contacts.logins, contacts.contacts);
    case(name, Workload::Contacts(contacts))
        .row(Metric::MaxLatency, PerfTarget::None)
        .row(Metric::Cpu, PerfTarget::None)
}

fn client_case(name: impl Into<String>, scenario: Scenario) -> Case {
    case(name, Workload::Clients(scenario))
}

fn case(name: impl Into<String>, workload: Workload) -> Case {
    Case {
        name: name.into(),
        rows: Vec::new(),
        workload,
    }
}

impl Case {
    pub(super) fn section(&self) -> Section<'_> {
        Section {
            name: &self.name,
            rows: &self.rows,
        }
    }

    fn row(mut self, metric: Metric, target: PerfTarget) -> Self {
        self.rows.push(Row { metric, target });
        self
    }

    fn latency_rows(self) -> Self {
        self.row(Metric::P50, PerfTarget::None)
            .row(Metric::P99, PerfTarget::None)
    }

    fn log_rows(self) -> Self {
        self.row(Metric::Rate, PerfTarget::None)
            .row(Metric::Cpu, PerfTarget::None)
            .latency_rows()
    }

    fn failover_rows(self) -> Self {
        self.row(Metric::SessionCleanup, PerfTarget::None)
            .row(Metric::MaxLatency, PerfTarget::None)
    }

    /// Runs the case. Returns `None` if it needs a cluster and `deployment` is a standalone node.
    pub(super) fn measure(&self, deployment: &mut Deployment, keys: &mut KeyCache) -> anyhow::Result<Option<Report>> {
        let is_standalone = deployment.count() == STANDALONE;
        match &self.workload {
            Workload::Clients(scenario) => run_scenario(scenario, 1, deployment, keys).map(Some),
            Workload::Pairs(scenario) => run_scenario(scenario, 2, deployment, keys).map(Some),
            Workload::RaftLog { in_flight, seconds } => {
                raft_log::run(deployment.count(), *in_flight, *seconds).map(Some)
            }
            Workload::RemoteSessions(_) | Workload::Failover { .. } | Workload::ThunderingHerd(_) if is_standalone => {
                Ok(None)
            }
            Workload::ThunderingHerd(sessions) => herd::run(deployment, *sessions, keys).map(Some),
            Workload::RemoteSessions(sessions) => directory::run(deployment, *sessions, keys).map(Some),
            Workload::Contacts(contacts) => contacts.run(deployment, keys).map(Some),
            Workload::Failover { sessions, is_leader } => {
                failover::run(deployment, *sessions, *is_leader, keys).map(Some)
            }
        }
    }
}

/// Runs a scenario across all nodes, assigning blocks of `block_size` consecutive accounts round-robin.
fn run_scenario(
    scenario: &Scenario,
    block_size: usize,
    deployment: &mut Deployment,
    keys: &mut KeyCache,
) -> anyhow::Result<Report> {
    let count = deployment.count();
    let running = deployment.ensure_running()?;
    let node_indices: Vec<usize> = (0..count * block_size).map(|account| account / block_size).collect();
    let mut context = RunContext {
        target: &running.target_for_nodes(&node_indices),
        server: &running.processes(),
        keys,
    };
    scenario.run(&mut context)
}
