//! What a seed stands for, and how to run it in a worker process.

use std::{
    fmt::Write as _,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result};
use base::failpoint::Failpoint;
use clap::ValueEnum;
use fastrand::Rng;
use serde::{Deserialize, Serialize};
use sim::Round;

use crate::simulation::{Finding, Report};

/// The second round starts from whatever state the first one left behind.
const ROUNDS: usize = 2;

/// The complete input of a run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Scenario {
    pub(crate) seed: u64,
    /// Overrides the cluster size that the seed selects.
    pub(crate) nodes: Option<usize>,
    /// The factor of [`sim::Churn`].
    pub(crate) churn: u8,
    /// The incidents to leave out, numbered across all rounds.
    pub(crate) without: Vec<usize>,
    pub(crate) planted_bug: Option<PlantedBug>,
    /// Selects the log lines in the timeline. It does not affect the run.
    pub(crate) log: String,
}

#[derive(Debug, Clone, Copy, ValueEnum, Serialize, Deserialize)]
pub(crate) enum PlantedBug {
    /// A node that missed a revocation never learns of it
    SkipResync,
    /// New accounts and rooms get the IDs of those lost in a failover
    ReuseIds,
    /// Stopping one node during a database outage fences the others
    LingerAfterLeaving,
}

impl From<PlantedBug> for Failpoint {
    fn from(bug: PlantedBug) -> Self {
        match bug {
            PlantedBug::SkipResync => Self::SkipResync,
            PlantedBug::ReuseIds => Self::ReuseIds,
            PlantedBug::LingerAfterLeaving => Self::LingerAfterLeaving,
        }
    }
}

impl Scenario {
    pub(crate) fn nodes(&self) -> usize {
        const SIZES: [usize; 10] = [1, 2, 2, 3, 3, 3, 3, 4, 5, 5];
        self.nodes
            .unwrap_or_else(|| SIZES[Rng::with_seed(!self.seed).usize(..SIZES.len())])
    }

    /// Returns the number of incidents, including those left out.
    pub(crate) fn incident_count(&self) -> usize {
        self.complete_rounds().map(|round| round.incidents.len()).sum()
    }

    pub(crate) fn rounds(&self) -> Vec<Round> {
        let mut is_kept = (0..).map(|number| !self.without.contains(&number));
        let mut rounds: Vec<_> = self.complete_rounds().collect();
        rounds.retain_mut(|round| {
            round.incidents.retain(|_| is_kept.next() == Some(true));
            !round.incidents.is_empty()
        });
        if rounds.is_empty() {
            rounds.push(Round::default());
        }
        rounds
    }

    /// Returns whether one round has faults of all these kinds.
    pub(crate) fn combines(&self, kinds: &[String]) -> bool {
        self.complete_rounds().any(|round| round.combines(kinds))
    }

    fn complete_rounds(&self) -> impl Iterator<Item = Round> {
        // Faults excuse some disconnects, bounces and known defects. A round without any is checked more strictly.
        let control = self.seed.is_multiple_of(10).then(Round::fault_free);
        control
            .into_iter()
            .chain(Round::random(self.nodes(), self.seed, |_| true))
            .take(ROUNDS)
    }

    /// Runs the scenario in a new process, so that no global state carries over from other runs.
    pub(crate) fn run(&self) -> Result<Report> {
        let directory = tempfile::tempdir()?;
        let output = Command::new(std::env::current_exe()?)
            .args(["--worker", &serde_json::to_string(self)?])
            .current_dir(&directory)
            .stderr(Stdio::inherit())
            .output()?;
        if !output.status.success() {
            let crash = Finding {
                kind: output.status.to_string(),
                description: format!("the worker ended with {}", output.status),
                ..Finding::default()
            };
            return Ok(Report {
                findings: vec![crash],
                ..Report::default()
            });
        }
        serde_json::from_slice(&output.stdout).context("the worker's report is invalid")
    }

    pub(crate) fn replay_command(&self) -> String {
        let mut command = format!("cargo xtask sim --replay {}", self.seed);
        // Writing to a `String` cannot fail.
        if let Some(nodes) = self.nodes {
            let _ = write!(command, " --nodes {nodes}");
        }
        if self.churn > 1 {
            let _ = write!(command, " --churn {}", self.churn);
        }
        if !self.without.is_empty() {
            let numbers: Vec<_> = self.without.iter().map(usize::to_string).collect();
            let _ = write!(command, " --without {}", numbers.join(","));
        }
        if let Some(bug) = self.planted_bug.and_then(|bug| bug.to_possible_value()) {
            let _ = write!(command, " --plant {}", bug.get_name());
        }
        command
    }
}
