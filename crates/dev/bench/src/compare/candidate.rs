//! The interface shared by all servers in a comparison.

use super::trials::Trial;
use crate::child::Child;
use crate::client::Target;
use crate::process::ServerProcesses;
use crate::scram::client::KeyCache;

/// A server to benchmark.
pub(super) trait Candidate {
    /// Returns the column heading for the results table.
    fn name(&self) -> &str;

    /// Starts the server for `trial`, or returns `None` if the server does not support that trial.
    fn start(&mut self, trial: &Trial, keys: &mut KeyCache) -> anyhow::Result<Option<RunningCandidate>>;
}

/// A running candidate.
pub(super) struct RunningCandidate {
    pub(super) target: Target,
    pub(super) server: ServerProcesses,
    /// Terminates the server on drop. `None` if the server is managed externally.
    pub(super) _child: Option<Child>,
}
