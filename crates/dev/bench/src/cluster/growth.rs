//! `bench growth`: the cost of the same work on clusters of different sizes, for the nodes and for their database.

use super::servers::Servers;
use crate::client::Security;
use crate::postgres::Postgres;
use crate::process::Server;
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
Figures are CPU time in µs, unless the row names another unit. '1' is a server on PostgreSQL without clustering. The
nodes, PostgreSQL and the load generator share this machine, so rates and latencies would say little.
";
/// Logins at the same time, as when many clients come back.
const LOGINS_IN_FLIGHT: usize = 64;
/// Messages that each client has on their way in the saturated chat.
const MESSAGES_IN_FLIGHT: u32 = 8;
/// People in the room.
const OCCUPANTS: usize = 120;

/// Options of `bench growth`.
#[derive(Clone, Debug, clap::Args)]
pub struct Growth {
    /// The server's program. Default: `hearth` in the directory of this program.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Sizes of the clusters.
    #[arg(long, value_delimiter = ',', default_value = "1,3,6,12")]
    nodes: Vec<usize>,
    /// Duration of each measurement in seconds.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Number of accounts that log in, and of those that chat.
    #[arg(long, default_value_t = 500)]
    accounts: usize,
    /// Number of sessions whose memory is measured.
    #[arg(long, default_value_t = 6_000)]
    idle: usize,
    /// Measure only work whose first row contains this text.
    #[arg(long)]
    only: Vec<String>,
}

/// Name of a row, and the way to its figure.
type Figure = (&'static str, fn(&Report) -> Option<f64>);

/// A workload, with its rows in the table.
struct Work {
    scenario: Scenario,
    security: Security,
    figures: Vec<Figure>,
}

const DATABASE: Figure = ("the same: database", |report| report.micros_each(report.database_cpu));
const BUSIEST: Figure = ("the same: the busiest node alone", |report| {
    report.micros_each(report.busiest_cpu)
});

impl Growth {
    /// Measures each size on a new database, and prints the table.
    pub fn execute(&self) -> anyhow::Result<()> {
        ensure!(
            self.nodes.iter().all(|count| *count > 0),
            "a cluster has one server at least"
        );
        descriptors::require_room(self.idle.max(2 * self.accounts))?;
        let mut works = self.works();
        works.retain(|work| self.only.is_empty() || self.only.iter().any(|only| work.figures[0].0.contains(only)));
        let columns = self.nodes.iter().map(|count| self.measure(*count, &works));
        let columns = columns.collect::<anyhow::Result<Vec<_>>>()?;
        let counts: String = self.nodes.iter().map(|count| format!(" {count} |")).collect();
        println!("| work |{counts}\n|---|{}", "--:|".repeat(self.nodes.len()));
        for (number, work) in works.iter().enumerate() {
            for (name, figure) in &work.figures {
                let cells: String = columns.iter().map(|reports| cell(figure(&reports[number]))).collect();
                println!("| {name} |{cells}");
            }
        }
        println!("\n{NOTES}{}", machine::description());
        Ok(())
    }

    /// The idle ones come first: memory that a process has once allocated says nothing later.
    fn works(&self) -> Vec<Work> {
        let (seconds, warm_up) = (self.seconds, self.seconds.min(2.0));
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
            occupants: OCCUPANTS.min(self.accounts),
            store: true,
            warm_up,
            seconds,
            ..Room::default()
        };
        let work = |scenario, security, figures| Work {
            scenario,
            security,
            figures,
        };
        let percent = |report: &Report| Some(report.cpu_per_second()? / 10_000.0);
        vec![
            work(
                idle(1),
                Security::Plain,
                vec![("an empty cluster, % of one core", percent)],
            ),
            work(
                idle(self.idle),
                Security::Plain,
                vec![(
                    "memory of all nodes for each idle session, without TLS, bytes",
                    Report::bytes_each,
                )],
            ),
            work(
                Scenario::Login(login),
                Security::Plain,
                vec![
                    (
                        "login (SCRAM, roster, presence; no TLS; no contacts): nodes",
                        Report::cpu_each,
                    ),
                    DATABASE,
                    BUSIEST,
                ],
            ),
            work(
                Scenario::Chat(paced),
                Security::Direct,
                vec![("chat at 1,000 a second: nodes", Report::cpu_each), DATABASE],
            ),
            work(
                Scenario::Chat(chat),
                Security::Direct,
                vec![
                    (
                        "chat, saturated (TLS, acknowledgements, carbons, both archives): nodes",
                        Report::cpu_each,
                    ),
                    DATABASE,
                ],
            ),
            work(
                Scenario::Room(room),
                Security::Direct,
                vec![("room of 120, for each delivery: nodes", Report::cpu_each)],
            ),
        ]
    }

    fn measure(&self, count: usize, works: &[Work]) -> anyhow::Result<Vec<Report>> {
        let (postgres, program) = (Postgres::start()?, hearth::program(self.server_bin.as_deref())?);
        let mut servers = Servers::build(&program, count, &postgres.url(), self.idle.max(self.accounts))?;
        servers
            .first()
            .run_command(&["property", "set", "c2s.tls_required", "false"])?;
        let (running, mut keys) = (servers.running()?, KeyCache::default());
        let server = Server {
            database: Some(postgres.pid()),
            ..running.processes()
        };
        let all: Vec<usize> = (0..count).collect();
        let run = |work: &Work| {
            let name = format!("{count} nodes: {}", work.figures[0].0);
            eprintln!("{name}");
            // PostgreSQL does that by itself only after a minute. Until then it keeps plans for empty tables.
            postgres.analyze()?;
            let target = &running.target_with(&all, work.security);
            let report = work.scenario.run(&mut RunContext {
                target,
                server: &server,
                keys: &mut keys,
            });
            let report = report.context(name.clone())?;
            let lost = report.deliveries.map_or(0, |deliveries| deliveries.lost);
            ensure!(lost == 0 && report.failed == 0, "{name}: {report}");
            Ok(report)
        };
        works.iter().map(run).collect()
    }
}

fn cell(figure: Option<f64>) -> String {
    match figure {
        None => " - |".to_owned(),
        Some(small) if small < 10.0 => format!(" {small:.1} |"),
        Some(large) => format!(" {large:.0} |"),
    }
}
