//! Runs whole Hearth clusters in one thread, with virtual time and seeded faults. See the crate's README.
//!
//! The main process distributes seeds (`campaign`) and explains failures (`failure`). Each seed runs in a worker
//! process (`simulation`), in which the `world` steps the `node`s, the `network` and the `database`.

mod campaign;
mod database;
mod deployment;
mod environment;
mod failure;
mod interpose;
mod network;
mod node;
mod scenario;
mod server_log;
mod simulation;
mod world;

use std::{num::NonZeroUsize, path::PathBuf, process::ExitCode};

use anyhow::{Result, ensure};
use clap::{Parser, builder::PossibleValuesParser};
use tracing_subscriber::filter::Targets;

use scenario::{PlantedBug, Scenario};
use simulation::Finding;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Checks the delivery guarantees on simulated clusters under random faults
#[derive(Parser)]
#[command(bin_name = "cargo xtask sim")]
struct Options {
    /// Seeds to run [default: consecutive seeds, see --from and --count]
    #[arg(conflicts_with_all = ["from", "count", "minutes", "replay"])]
    seeds: Vec<u64>,
    /// First seed [default: random]
    #[arg(long, value_name = "SEED")]
    from: Option<u64>,
    /// Number of seeds
    #[arg(long, default_value = "100")]
    count: NonZeroUsize,
    /// Keep starting seeds for this long, instead of running a fixed number
    #[arg(long, conflicts_with = "count", value_parser = clap::value_parser!(u32).range(1..))]
    minutes: Option<u32>,
    /// Cluster size [default: chosen by the seed]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: Option<u8>,
    /// Multiply the rate of reconnects and state changes, which finds races in fewer seeds
    #[arg(long, value_name = "FACTOR", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=10))]
    churn: u8,
    /// Skip seeds in which no round has all of these comma-separated faults
    #[arg(long, value_name = "FAULT", value_delimiter = ',', value_parser = parse_fault_kind, conflicts_with_all = ["seeds", "replay"])]
    with: Vec<String>,
    /// Number of seeds to run in parallel [default: one per core]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// List all failing seeds, instead of stopping at the first and shrinking it
    #[arg(long)]
    keep_going: bool,
    /// Run each seed twice, and fail if the trace hashes differ
    #[arg(long)]
    check_determinism: bool,
    /// Comma-separated known defects to treat as failures
    #[arg(long, value_name = "DEFECT", value_delimiter = ',', value_parser = known_defect_names())]
    deny: Vec<String>,
    /// Reintroduce a fixed bug, to check that the simulator finds it
    #[arg(long, value_name = "BUG")]
    plant: Option<PlantedBug>,
    /// Run one seed and save its timeline
    #[arg(long, value_name = "SEED", conflicts_with_all = ["from", "count", "minutes", "keep_going", "check_determinism"])]
    replay: Option<u64>,
    /// Incidents to leave out of the replay, as printed after shrinking
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', requires = "replay")]
    without: Vec<usize>,
    /// Additional log levels for the timeline, such as `router=debug,sql=trace`
    #[arg(long, value_name = "FILTER")]
    log: Option<Targets>,
    /// Directory for timelines
    #[arg(long, value_name = "DIRECTORY", default_value = "target/tmp/sim")]
    output: PathBuf,
    /// Run this scenario in the current process and print the report, both as JSON
    #[arg(long, hide = true)]
    worker: Option<String>,
}

fn main() -> Result<ExitCode> {
    let options = Options::parse();
    ensure!(cfg!(target_os = "linux"), "the simulator runs only on Linux");
    if let Some(scenario) = &options.worker {
        let report = simulation::run(serde_json::from_str(scenario)?)?;
        println!("{}", serde_json::to_string(&report)?);
        return Ok(ExitCode::SUCCESS);
    }

    let has_passed = match options.replay {
        Some(seed) => failure::replay(&options, &options.scenario(seed))?,
        None => campaign::run(&options)?,
    };
    Ok(if has_passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

impl Options {
    fn scenario(&self, seed: u64) -> Scenario {
        Scenario {
            seed,
            nodes: self.nodes.map(usize::from),
            churn: self.churn,
            without: self.without.clone(),
            planted_bug: self.plant,
            log: self.log.as_ref().map_or_default(Targets::to_string),
        }
    }

    fn is_failure(&self, finding: &Finding) -> bool {
        finding
            .known_defect
            .as_ref()
            .is_none_or(|defect| self.deny.contains(defect))
    }
}

fn known_defect_names() -> PossibleValuesParser {
    PossibleValuesParser::new(sim::KNOWN_DEFECTS.iter().map(|defect| defect.name))
}

fn parse_fault_kind(name: &str) -> Result<String> {
    let kinds: Vec<_> = sim::Fault::kinds().collect();
    ensure!(
        kinds.iter().any(|kind| kind == name),
        "expected one of {}",
        kinds.join(", ")
    );
    Ok(name.to_owned())
}
