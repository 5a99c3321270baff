//! `bench compare`: benchmarks several servers one after another on the same machine.
//!
//! The servers are called *candidates*: Hearth, any third-party servers, and a minimal relay that serves as the
//! baseline. A *trial* is one workload together with the metrics to report for it.

mod baseline;
mod candidate;
mod carbons;
mod external;
mod hearth;
pub(crate) mod measure;
mod nginx;
pub(crate) mod results;
pub(crate) mod table;
mod trials;

use crate::scenario::RunContext;
use crate::scram::client::KeyCache;
use crate::{descriptors, machine};
use candidate::Candidate;
use results::Results;
use std::path::PathBuf;
use table::Section;
use trials::{Database, Trial};

/// Arguments for `bench compare`.
#[derive(Debug, clap::Args)]
pub struct CompareArgs {
    /// Path to the Hearth binary. Defaults to `hearth` next to this executable.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Skip Hearth and compare only third-party servers against the baseline.
    #[arg(long)]
    without_server: bool,
    /// A running third-party server, as NAME=HOST:PORT,PID, where PORT accepts direct TLS. Append ",register" to create
    /// the accounts using in-band registration (XEP-0077).
    #[arg(long)]
    other: Vec<external::ExternalServer>,
    /// Database URL for the PostgreSQL trials. By default, a temporary server is started.
    #[arg(long)]
    postgres: Option<String>,
    /// Skip the PostgreSQL trials.
    #[arg(long, conflicts_with = "postgres")]
    without_postgres: bool,
    /// Number of times to run each trial. The table shows the median.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Duration of each measurement in seconds.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Number of idle sessions.
    #[arg(long, default_value_t = 10_000)]
    idle: usize,
    /// Maximum number of sessions.
    #[arg(long, default_value_t = 20_000)]
    most: usize,
    /// Run only trials whose name contains this string.
    #[arg(long)]
    only: Vec<String>,
    /// Also run the informational trials, which cover more transports and traffic patterns but have no performance
    /// target.
    #[arg(long)]
    all: bool,
}

impl CompareArgs {
    /// Runs every trial against every candidate and prints the results.
    pub fn execute(&self) -> anyhow::Result<()> {
        let max_sessions = descriptors::raise_limit(self.most)?;
        let trials = self.trials(max_sessions);
        let mut candidates = self.candidates(&trials)?;
        let mut keys = KeyCache::default();
        let mut results = Results::default();
        for round in 0..self.rounds {
            for (index, trial) in trials.iter().enumerate() {
                for (column, candidate) in candidates.iter_mut().enumerate() {
                    eprintln!(
                        "round {} of {}: {}: {}",
                        round + 1,
                        self.rounds,
                        trial.name,
                        candidate.name()
                    );
                    let report = run_trial(candidate.as_mut(), trial, &mut keys);
                    results.add(index, column, round, report);
                }
            }
        }
        let names: Vec<&str> = candidates.iter().map(|c| c.name()).collect();
        let sections: Vec<Section<'_>> = trials.iter().map(Trial::section).collect();
        print!("{}", table::render(&sections, &names, hearth::NAME, &results));
        if max_sessions < self.most {
            println!(
                "The open file limit allowed only {max_sessions} of the requested {} sessions.",
                self.most
            );
        }
        println!("{}", machine::description());
        Ok(())
    }

    fn trials(&self, max_sessions: usize) -> Vec<Trial> {
        let mut trials = trials::default_trials(self.seconds, self.idle.min(max_sessions), max_sessions);
        trials.extend(carbons::trials(self.seconds));
        if self.all {
            trials.extend(trials::informational_trials(self.seconds));
        }
        trials.extend(trials::service_trials(
            self.seconds,
            self.idle.min(max_sessions),
            max_sessions,
        ));
        trials.retain(|trial| {
            let family = trial.family();
            let is_wanted = self.only.is_empty() || self.only.iter().any(|o| family.contains(o));
            is_wanted && !(self.without_postgres && trial.database == Database::Postgres)
        });
        trials
    }

    fn candidates(&self, trials: &[Trial]) -> anyhow::Result<Vec<Box<dyn Candidate>>> {
        let accounts = trials.iter().map(|trial| trial.scenario.accounts()).max();
        let accounts = accounts.unwrap_or_default();
        let baseline = baseline::Baseline::default();
        let mut candidates: Vec<Box<dyn Candidate>> = vec![Box::new(baseline)];
        if !self.without_server {
            let program = crate::hearth::binary_path(self.server_bin.as_deref())?;
            let hearth = hearth::Hearth::new(program, accounts, self.postgres.clone());
            candidates.push(Box::new(hearth));
        }
        for other in &self.other {
            candidates.push(Box::new(other.clone()));
        }
        Ok(candidates)
    }
}

/// Starts a candidate, runs one trial against it and stops it again.
fn run_trial(
    candidate: &mut dyn Candidate,
    trial: &Trial,
    keys: &mut KeyCache,
) -> anyhow::Result<Option<crate::report::Report>> {
    let Some(running) = candidate.start(trial, keys)? else {
        return Ok(None);
    };
    let mut context = RunContext {
        target: &running.target,
        server: &running.server,
        keys,
    };
    trial.scenario.run(&mut context).map(Some)
}
