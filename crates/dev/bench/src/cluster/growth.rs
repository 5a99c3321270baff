//! `bench growth`: measures how node and database costs scale with cluster size under a fixed workload.

use super::contacts::RosterWorkload;
use super::nodes::Deployment;
use crate::client::{Accounts, Security};
use crate::postgres::Postgres;
use crate::process::ServerProcesses;
use crate::report::Report;
use crate::scenario::chat::Chat;
use crate::scenario::idle::Idle;
use crate::scenario::login::Login;
use crate::scenario::room::Room;
use crate::scenario::{RunContext, Scenario};
use crate::scram::client::KeyCache;
use crate::{descriptors, hearth, machine};
use anyhow::{Context as _, ensure};
use std::path::PathBuf;

/// Explanations printed below the table.
const NOTES: &str = "\
Values are CPU time in µs unless the row states another unit. '1' is a standalone node on PostgreSQL. Throughput and
latency are omitted because the nodes, PostgreSQL and the load generator compete for one machine.
";
/// Concurrent logins, modeling a reconnect storm.
const LOGINS_IN_FLIGHT: usize = 64;
/// Per-client send window in the saturated chat workload.
const MESSAGES_IN_FLIGHT: u32 = 8;
const ROOM_OCCUPANTS: usize = 120;
const CONTACTS: usize = 20;

/// Arguments for `bench growth`.
#[derive(Clone, Debug, clap::Args)]
pub struct GrowthArgs {
    /// Path to the server binary. Defaults to `hearth` next to this executable.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Cluster sizes to measure.
    #[arg(long, value_delimiter = ',', default_value = "1,3,6,12")]
    nodes: Vec<usize>,
    /// Duration of each measurement in seconds.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Number of accounts in the login and chat workloads.
    #[arg(long, default_value_t = 500)]
    accounts: usize,
    /// Number of idle sessions for the memory measurement.
    #[arg(long, default_value_t = 6_000)]
    idle: usize,
    /// Run only workloads whose first row label contains this string.
    #[arg(long)]
    only: Vec<String>,
}

/// A row label and the function that extracts its value from a report.
type Metric = (&'static str, fn(&Report) -> Option<f64>);

/// A scenario and the table rows it produces.
struct Workload {
    scenario: Scenario,
    security: Security,
    /// The accounts' rosters, which are empty by default.
    rosters: Option<RosterWorkload>,
    metrics: Vec<Metric>,
}

const DATABASE_CPU: Metric = ("same workload: database", |report| {
    report.micros_per_op(report.database_cpu)
});
const CONSENSUS_CPU: Metric = ("same workload: share of Raft and the session directory", |report| {
    report.micros_per_op(report.consensus_cpu)
});
const BUSIEST_NODE_CPU: Metric = ("same workload: busiest node", |report| {
    report.micros_per_op(report.busiest_cpu)
});

impl GrowthArgs {
    /// Measures each cluster size on a fresh database and prints the results.
    pub fn execute(&self) -> anyhow::Result<()> {
        ensure!(
            self.nodes.iter().all(|count| *count > 0),
            "cluster sizes must be at least 1"
        );
        descriptors::ensure_limit(self.idle.max(2 * self.accounts))?;
        let mut workloads = self.workloads();
        workloads.retain(|workload| {
            self.only.is_empty() || self.only.iter().any(|only| workload.metrics[0].0.contains(only))
        });
        let columns = self.nodes.iter().map(|count| self.measure(*count, &workloads));
        let columns = columns.collect::<anyhow::Result<Vec<_>>>()?;
        let counts: String = self.nodes.iter().map(|count| format!(" {count} |")).collect();
        println!("| workload |{counts}\n|---|{}", "--:|".repeat(self.nodes.len()));
        for (number, workload) in workloads.iter().enumerate() {
            for (name, metric) in &workload.metrics {
                let cells: String = columns.iter().map(|reports| cell(metric(&reports[number]))).collect();
                println!("| {name} |{cells}");
            }
        }
        println!("\n{NOTES}{}", machine::description());
        Ok(())
    }

    /// Returns the workloads, idle ones first so that earlier allocations cannot skew the memory measurement.
    fn workloads(&self) -> Vec<Workload> {
        let seconds = self.seconds;
        let warm_up = self.seconds.min(2.0);
        let idle = |sessions| {
            Scenario::Idle(Idle {
                sessions,
                seconds,
                sm: false,
            })
        };
        let login = Login {
            accounts: self.accounts,
            in_flight: LOGINS_IN_FLIGHT,
            available: true,
            seconds,
            rate: None,
        };
        let chat = Chat {
            sessions: self.accounts - self.accounts % 2,
            sm: true,
            store: true,
            carbons: true,
            warm_up,
            seconds,
            ..Chat::default()
        };
        let paced = Chat {
            rate: Some(1_000),
            ..chat.clone()
        };
        let chat = Chat {
            window: MESSAGES_IN_FLIGHT,
            ..chat
        };
        let room = Room {
            occupants: ROOM_OCCUPANTS.min(self.accounts),
            store: true,
            warm_up,
            seconds,
            ..Room::default()
        };
        let workload = |scenario, security, metrics| Workload {
            scenario,
            security,
            rosters: None,
            metrics,
        };
        let with_contacts = Workload {
            scenario: Scenario::Idle(Idle {
                sessions: self.idle,
                seconds,
                sm: true,
            }),
            security: Security::Plain,
            rosters: Some(RosterWorkload {
                logins: self.idle,
                contacts: CONTACTS,
            }),
            metrics: vec![(
                "memory per session with 20 online contacts and acks, bytes",
                Report::bytes_per_session,
            )],
        };
        let percent = |report: &Report| Some(report.cpu_per_second()? / 10_000.0);
        vec![
            workload(idle(1), Security::Plain, vec![("idle cluster, % of one core", percent)]),
            workload(
                idle(self.idle),
                Security::Plain,
                vec![(
                    "memory per idle session across all nodes (no TLS), bytes",
                    Report::bytes_per_session,
                )],
            ),
            with_contacts,
            workload(
                Scenario::Login(login),
                Security::Plain,
                vec![
                    (
                        "login (SCRAM, roster, presence; no TLS; no contacts): nodes",
                        Report::cpu_per_op,
                    ),
                    CONSENSUS_CPU,
                    DATABASE_CPU,
                    BUSIEST_NODE_CPU,
                ],
            ),
            workload(
                Scenario::Chat(paced),
                Security::Direct,
                vec![("chat at 1,000/s: nodes", Report::cpu_per_op), DATABASE_CPU],
            ),
            workload(
                Scenario::Chat(chat),
                Security::Direct,
                vec![
                    (
                        "chat, saturated (TLS, acks, carbons, both archives): nodes",
                        Report::cpu_per_op,
                    ),
                    DATABASE_CPU,
                ],
            ),
            workload(
                Scenario::Room(room),
                Security::Direct,
                vec![("room with 120 occupants, per delivery: nodes", Report::cpu_per_op)],
            ),
        ]
    }

    fn measure(&self, count: usize, workloads: &[Workload]) -> anyhow::Result<Vec<Report>> {
        let postgres = Postgres::start()?;
        let program = hearth::binary_path(self.server_bin.as_deref())?;
        let mut deployment = Deployment::build(&program, count, &postgres.url(), self.idle.max(self.accounts))?;
        deployment
            .first()
            .run_command(&["property", "set", "c2s.tls_required", "false"])?;
        let mut keys = KeyCache::default();
        let node_indices: Vec<usize> = (0..count).collect();
        let run = |workload: &Workload| {
            let name = format!("{count} nodes: {}", workload.metrics[0].0);
            eprintln!("{name}");
            let mut accounts = Accounts::default();
            if let Some(rosters) = workload.rosters {
                accounts = rosters.prepare(&mut deployment)?;
                // The nodes would reuse memory that earlier sessions have freed.
                deployment.restart()?;
            }
            let running = deployment.ensure_running()?;
            let server = ServerProcesses {
                database: Some(postgres.pid()),
                ..running.processes()
            };

            // Autovacuum takes a minute to update statistics, and until then PostgreSQL plans for empty tables.
            postgres.analyze()?;
            let mut target = running.target_with_security(&node_indices, workload.security);
            target.accounts = accounts;
            let report = workload.scenario.run(&mut RunContext {
                target: &target,
                server: &server,
                keys: &mut keys,
            });
            let report = report.context(name.clone())?;
            let lost = report.deliveries.map_or(0, |deliveries| deliveries.lost);
            ensure!(lost == 0 && report.failed_sessions == 0, "{name}: {report}");
            Ok(report)
        };
        workloads.iter().map(run).collect()
    }
}

fn cell(value: Option<f64>) -> String {
    match value {
        None => " - |".to_owned(),
        Some(small) if small < 10.0 => format!(" {small:.1} |"),
        Some(large) => format!(" {large:.0} |"),
    }
}
