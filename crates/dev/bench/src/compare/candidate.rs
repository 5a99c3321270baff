//! Servers that take part in a comparison.

use super::trials::Trial;
use crate::child::Child;
use crate::client::Target;
use crate::process::Server;
use crate::scram::client::KeyCache;

/// A server that can be put under load.
pub(super) trait Candidate {
    /// Name of the table column.
    fn name(&self) -> &str;

    /// Starts the server for `trial`; `None` if the trial does not apply to it.
    fn start(&mut self, trial: &Trial, keys: &mut KeyCache) -> anyhow::Result<Option<Started>>;
}

/// A server that is running.
pub(super) struct Started {
    pub(super) target: Target,
    pub(super) server: Server,
    /// Terminates the server on drop, if this program has started it.
    pub(super) _child: Option<Child>,
}
