//! `bench instructions`: the instructions that a server executes per operation of the reference workload.
//!
//! Instruction counts depend far less on the machine's load than CPU time does, so they show smaller differences
//! between two builds. To reduce the influence of the server's speed further, operations never overlap, which would let
//! a slow server batch them, and the work of an idle server is subtracted for the time that they take.

use crate::callgrind::Callgrind;
use crate::client::Security;
use crate::postgres::Postgres;
use crate::reference::Database;
use crate::reference::measure::Operation;
use crate::reference::server::{DATABASE, HearthOptions};
use crate::reference::table::write_row;
use crate::scram::client::KeyCache;
use crate::workload::{self, Contacts, Driver, Pace, Population};
use crate::{descriptors, hearth};
use anyhow::Context as _;
use clap::value_parser;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How an operation is run.
type Action = fn(&mut Driver<'_>, Pace) -> anyhow::Result<()>;

/// Each operation with its rate per second, which is low enough for a release build under callgrind.
const OPERATIONS: [(Operation, u32, Action); 3] = [
    (Operation::Reconnect, 2, |driver, pace| driver.reconnect(pace, true)),
    (Operation::Message, 10, |driver, pace| driver.chat(pace)),
    (Operation::RoomMessage, 10, |driver, pace| driver.post(pace)),
];

/// Arguments for `bench instructions`.
#[derive(Debug, clap::Args)]
pub struct InstructionsArgs {
    /// Path to the server binary. Defaults to `hearth` next to this executable. Repeat it to compare several builds.
    #[arg(long)]
    server_bin: Vec<PathBuf>,
    /// Database of the standalone node.
    #[arg(long, default_value = "sqlite")]
    database: Database,
    /// Number of accounts, a multiple of 20.
    #[arg(long, default_value_t = 40)]
    accounts: usize,
    /// Number of PEP nodes per account that its contacts are notified of.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(0..=3))]
    pep_nodes: u8,
    /// Duration of each operation's measurement in seconds, if the server keeps up.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
    /// Seconds to keep counting after the last operation, so that deferred writes are included.
    #[arg(long, default_value_t = 3)]
    settle_seconds: u16,
    /// Directory in which to save a callgrind profile per build and operation.
    #[arg(long)]
    output: Option<PathBuf>,
    #[command(flatten)]
    hearth: HearthOptions,
}

/// The results for one build.
struct Build {
    version: String,
    /// In the order of [`OPERATIONS`].
    costs: Vec<Cost>,
}

/// Instructions per operation.
struct Cost {
    /// Without `background`.
    instructions: f64,
    /// What an idle server would have executed in the same time.
    background: f64,
}

/// The instructions that were executed in a period.
#[derive(Clone, Copy)]
struct Reading {
    instructions: u64,
    elapsed: Duration,
}

impl InstructionsArgs {
    /// Runs the workload on each build in turn, and prints the results.
    ///
    /// # Errors
    ///
    /// Fails if valgrind is not installed, or if a client gets an error, is disconnected or misses a stanza.
    pub fn execute(&self) -> anyhow::Result<()> {
        let population = Population {
            accounts: self.accounts,
            devices: 1,
            contacts: Contacts::Ring,
            pep_nodes: self.pep_nodes.into(),
        };
        population.validate()?;
        descriptors::ensure_limit(population.sessions())?;
        if let Some(directory) = &self.output {
            std::fs::create_dir_all(directory)?;
        }
        let mut binaries = self.server_bin.clone();
        if binaries.is_empty() {
            binaries.push(hearth::binary_path(None)?);
        }

        let mut builds = Vec::new();
        for (number, binary) in (1..).zip(&binaries) {
            let build = self.run(number, binary, population);
            builds.push(build.with_context(|| format!("{} failed", binary.display()))?);
        }

        let storage = match self.database {
            Database::Sqlite => "SQLite",
            Database::Postgres => "PostgreSQL",
        };
        println!(
            "{} accounts with {} PEP nodes each, on one node and {storage}, no TLS",
            self.accounts, self.pep_nodes
        );
        println!("{}", self.render(&builds));
        for (index, (build, binary)) in builds.iter().zip(&binaries).enumerate() {
            println!("Hearth #{} {} ({})", index + 1, build.version, binary.display());
        }
        Ok(())
    }

    fn run(&self, number: usize, binary: &Path, population: Population) -> anyhow::Result<Build> {
        eprintln!("Hearth #{number}: setup");
        let postgres = match self.database {
            Database::Sqlite => None,
            Database::Postgres => Some(Postgres::start()?),
        };
        let url = postgres.as_ref().map(|postgres| postgres.create_database(DATABASE));
        let nodes = self.hearth.start(binary, population, url.transpose()?.as_deref(), 1)?;
        let target = population.target(nodes.addresses(Security::Plain));
        let mut keys = KeyCache::default();
        workload::set_up(population, 1, &target, &mut keys)?;

        eprintln!("Hearth #{number}: login under callgrind");
        let setups = nodes.stop();
        let mut callgrind = Callgrind::start(&setups[0])?;
        let mut driver = Driver::new(population, &target, &mut keys)?;
        let settle_time = Duration::from_secs(self.settle_seconds.into());
        // Valgrind is slow enough for concurrent requests to exceed the server's database timeouts.
        driver.log_in(1, true)?;
        driver.warm_up(1).context("the warm-up failed")?;
        driver.settle(settle_time)?;
        callgrind.start_counting()?;

        let mut count = |operation: Operation, action: &mut dyn FnMut() -> anyhow::Result<()>| {
            eprintln!("Hearth #{number}: {}", operation.name());
            let file = format!("callgrind.{number}.{}", operation.name().replace(' ', "-"));
            let copy = self.output.as_ref().map(|directory| directory.join(file));
            callgrind.reset()?;
            let started = Instant::now();
            action().context(operation.name())?;
            let elapsed = started.elapsed();
            let instructions = callgrind.take_count(copy.as_deref())?;
            anyhow::Ok(Reading { instructions, elapsed })
        };
        let idle_time = Duration::from_secs(self.seconds.into());
        let idle = count(Operation::IdleSecond, &mut || driver.idle(idle_time))?;
        let mut costs = Vec::new();
        for (operation, per_second, action) in OPERATIONS {
            let pace = self.pace(per_second);
            let reading = count(operation, &mut || {
                action(&mut driver, pace)?;
                driver.settle(settle_time)
            })?;
            costs.push(Cost::new(reading, idle, pace.count));
        }

        Ok(Build {
            version: setups[0].version()?,
            costs,
        })
    }

    fn pace(&self, per_second: u32) -> Pace {
        Pace {
            count: usize::from(self.seconds) * per_second as usize,
            per_second,
            may_overlap: false,
        }
    }

    fn render(&self, builds: &[Build]) -> String {
        let mut text = String::new();
        let names = (1..=builds.len()).map(|number| format!("Hearth #{number}"));
        write_row(&mut text, "Cost per operation", names);
        for (index, (operation, per_second, _)) in OPERATIONS.into_iter().enumerate() {
            text += &format!("{} ({} times)\n", operation.name(), self.pace(per_second).count);
            let costs = || builds.iter().map(|build| &build.costs[index]);
            let instructions = costs().map(|cost| format!("{:.0}", cost.instructions));
            write_row(&mut text, "  instructions", instructions);
            let background = costs().map(|cost| format!("{:.0}", cost.background));
            write_row(&mut text, "  idle work subtracted", background);
            if let [first, _, ..] = builds {
                let ratios = costs().map(|cost| format!("{:.3}", cost.instructions / first.costs[index].instructions));
                write_row(&mut text, "  ratio to the first", ratios);
            }
        }
        text
    }
}

impl Cost {
    fn new(busy: Reading, idle: Reading, operations: usize) -> Self {
        let background = idle.instructions as f64 * busy.elapsed.div_duration_f64(idle.elapsed);
        Self {
            instructions: (busy.instructions as f64 - background) / operations as f64,
            background: background / operations as f64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slower_run_has_the_same_cost() {
        let reading = |instructions, seconds| Reading {
            instructions,
            elapsed: Duration::from_secs(seconds),
        };
        let idle = reading(200, 2);

        assert_eq!(Cost::new(reading(5_400, 4), idle, 10).instructions, 500.0);
        assert_eq!(Cost::new(reading(5_800, 8), idle, 10).instructions, 500.0);
    }
}
