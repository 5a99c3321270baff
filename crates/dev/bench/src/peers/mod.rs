//! `bench peers`: the reference workload on Hearth, ejabberd and Prosody, one after another on the same machine.
//!
//! The servers provide the same features: SCRAM-SHA-256, stream management with resumption, carbons, blocking, PEP,
//! offline storage, and archives for all accounts and rooms. None has a rate limit. The peers load no other modules,
//! whereas Hearth keeps all of its default features.

mod chart;
mod ejabberd;
mod prosody;

use crate::child::Child;
use crate::postgres::Postgres;
use crate::reference::measure::{Measurement, Operation, Run, WorkloadArgs};
use crate::reference::server::{HearthOptions, Server};
use crate::reference::table;
use crate::workload::Population;
use crate::{hearth, machine};
use anyhow::Context as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Time limit for a peer to start and to import the accounts.
const START_TIMEOUT: Duration = Duration::from_secs(900);

/// Arguments for `bench peers`.
#[derive(Debug, clap::Args)]
pub struct PeersArgs {
    /// Path to the Hearth binary. Defaults to `hearth` next to this executable.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Servers to run, in this order.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "hearth,ejabberd,prosody,hearth-postgres,ejabberd-postgres"
    )]
    servers: Vec<Contender>,
    /// Also write the results to `peers.txt` and a chart to `peers.svg` in this directory, if the stanzas match.
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
    #[command(flatten)]
    hearth: HearthOptions,
    #[command(flatten)]
    workload: WorkloadArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Contender {
    /// Hearth on SQLite.
    Hearth,
    /// ejabberd on Mnesia.
    Ejabberd,
    /// Prosody on its file storage.
    Prosody,
    /// One Hearth node on PostgreSQL.
    HearthPostgres,
    /// One ejabberd node on PostgreSQL.
    EjabberdPostgres,
}

impl Contender {
    fn is_hearth(self) -> bool {
        matches!(self, Self::Hearth | Self::HearthPostgres)
    }
}

impl PeersArgs {
    /// Runs the workload on each server in turn, and prints the results.
    ///
    /// # Errors
    ///
    /// Fails if a server is not installed, if a run fails, or if the servers did not all deliver the same stanzas.
    pub fn execute(&self) -> anyhow::Result<()> {
        let population = self.workload.population()?;
        let mut runs = Vec::new();
        for contender in &self.servers {
            let server = self.start(*contender, population)?;
            let run = self.workload.run(&server);
            runs.push(run.with_context(|| format!("{} failed", server.identity))?);
        }

        let description = self.workload.description()?;
        let machine = machine::description();
        let report = format!(
            "{description}\n{}\n{}\n{}\n{}{machine}\n",
            table::costs(&runs),
            table::stanzas(&runs),
            self.ratios(&runs),
            table::versions(&runs),
        );
        print!("{report}");
        table::ensure_same_stanzas(&runs)?;
        println!("All servers delivered the same stanzas.");

        if let Some(directory) = &self.output {
            fs::create_dir_all(directory)?;
            fs::write(directory.join("peers.txt"), report)?;
            fs::write(
                directory.join("peers.svg"),
                chart::render(&runs, &[&description, &machine]),
            )?;
        }
        Ok(())
    }

    fn start(&self, contender: Contender, population: Population) -> anyhow::Result<Server> {
        let binary = hearth::binary_path(self.server_bin.as_deref())?;
        match contender {
            Contender::Hearth => Server::hearth_on_sqlite(&binary, &self.hearth, population),
            Contender::Ejabberd => ejabberd::start(population, None),
            Contender::Prosody => prosody::start(population),
            Contender::HearthPostgres => {
                Server::hearth_on_postgres(&binary, &self.hearth, population, Postgres::start_with_statistics()?, 1)
            }
            Contender::EjabberdPostgres => ejabberd::start(population, Some(Postgres::start_with_statistics()?)),
        }
    }

    /// Renders how many times as much CPU time the best peer needs as each Hearth setup.
    fn ratios(&self, runs: &[Run]) -> String {
        let mut text = table::heading("Best peer's CPU ÷ Hearth's", runs);
        for results in table::by_operation(runs) {
            if results[0].operation == Operation::IdleSecond {
                continue;
            }
            let columns = || self.servers.iter().zip(&results);
            let peers: Vec<&Measurement> = columns()
                .filter(|(contender, _)| !contender.is_hearth())
                .map(|(_, result)| *result)
                .collect();
            let cells = columns().map(|(contender, result)| {
                if contender.is_hearth() {
                    table::number(advantage(result, &peers))
                } else {
                    String::new()
                }
            });
            table::write_row(&mut text, &format!("  {}", results[0].operation.name()), cells);
        }
        text + "Database CPU is included. Servers on PostgreSQL are compared only with each other.\n"
    }
}

/// Divides the lowest CPU time among the peers with the same kind of database, embedded or not, by Hearth's.
fn advantage(hearth: &Measurement, peers: &[&Measurement]) -> Option<f64> {
    let comparable = peers
        .iter()
        .filter(|peer| peer.database_cpu.is_some() == hearth.database_cpu.is_some());
    let best = comparable.map(|peer| peer.total_cpu_millis()).min_by(f64::total_cmp)?;
    Some(best / hearth.total_cpu_millis())
}

/// Starts a peer in `directory` and waits until it is ready. If it fails to start, the error contains its output.
fn spawn(command: &mut Command, directory: &Path, is_ready: impl FnMut() -> bool) -> anyhow::Result<Child> {
    let path = directory.join("output.log");
    let log = File::create(&path)?;
    command.current_dir(directory).stdout(log.try_clone()?).stderr(log);

    let mut child = Child::start(command)?;
    child.wait_within(START_TIMEOUT, is_ready).with_context(|| {
        format!(
            "the server's output:\n{}",
            fs::read_to_string(&path).unwrap_or_default()
        )
    })?;
    Ok(child)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Tally;

    fn measurement(server_millis: u64, database_millis: Option<u64>) -> Measurement {
        Measurement {
            operation: Operation::Message,
            count: 1,
            elapsed: Duration::from_secs(1),
            server_cpu: Duration::from_millis(server_millis),
            database_cpu: database_millis.map(Duration::from_millis),
            statements: None,
            stanzas: Tally::default(),
        }
    }

    #[test]
    fn hearth_is_compared_with_best_peer_on_same_kind_of_database() {
        let peers = [
            &measurement(4000, None),
            &measurement(3000, None),
            &measurement(1000, Some(7000)),
        ];
        assert_eq!(advantage(&measurement(1000, None), &peers), Some(3.0));
        assert_eq!(advantage(&measurement(1000, Some(1000)), &peers), Some(4.0));
        assert_eq!(advantage(&measurement(1000, Some(1000)), &peers[..2]), None);
    }
}
