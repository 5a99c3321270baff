//! A single node of a fleet and its process state.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, bail};
use tests::support::process::{Home, Server};

use super::name;
use crate::from_env;

pub(super) struct Node {
    pub(super) name: String,
    pub(super) state: ProcessState,
    /// Whether the node is exempt from membership checks because its view may differ from its peers'.
    pub(super) is_excluded: bool,
}

pub(super) enum ProcessState {
    Running(Box<Server>),
    Stopped(Home),
    /// Placeholder during a start or stop, which remains if the start fails.
    Transitioning,
}

/// Returns the base configuration for a node that uses the database at `url`.
pub(super) fn home(number: usize, url: &str) -> Result<Home> {
    let home = Home::new()?
        .with("HEARTH_DATABASE__URL", url)
        .with("HEARTH_NODE_NAME", &name(number))
        .with("HEARTH_LOG__LEVEL", &from_env("HEARTH_CLUSTER_LOG", "info".to_owned())?);
    Ok(home)
}

impl Node {
    pub(super) fn new(number: usize, home: Home) -> Self {
        Self {
            name: name(number),
            state: ProcessState::Stopped(home),
            is_excluded: false,
        }
    }

    pub(super) fn start(&mut self) -> Result<()> {
        self.state = match std::mem::replace(&mut self.state, ProcessState::Transitioning) {
            ProcessState::Stopped(home) => {
                ProcessState::Running(Box::new(home.start().with_context(|| self.name.clone())?))
            }
            other => other,
        };
        Ok(())
    }

    pub(super) fn home(&self) -> Result<&Home> {
        match &self.state {
            ProcessState::Running(server) => Ok(server.home()),
            ProcessState::Stopped(home) => Ok(home),
            ProcessState::Transitioning => bail!("{} did not start", self.name),
        }
    }

    /// Copies the log to `directory` and returns a report with the copy's path and last lines.
    pub(super) fn save_log(&self, home: &Home, directory: &Path) -> Result<String> {
        let copy = directory.join(&self.name).with_extension("log");
        fs::create_dir_all(directory)?;
        fs::copy(home.log_file(), &copy).context("failed to copy the node's log")?;
        Ok(format!("tail of {}:\n{}", copy.display(), home.log()))
    }
}
