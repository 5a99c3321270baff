//! Manages Hearth processes that share a database, either as a cluster or as a standalone node.

use crate::child::Child;
use crate::client::{Security, Target};
use crate::hearth::{Control, ServerSetup, target};
use crate::process::Server;
use anyhow::bail;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Timeout for the nodes to form a cluster or replicate sessions.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Default TLS mode for client connections.
const SECURITY: Security = Security::Direct;

/// A set of configured nodes that are started on demand.
pub(super) struct Deployment {
    running: Option<RunningNodes>,
    setups: Rc<[ServerSetup]>,
    database: String,
}

impl Deployment {
    /// Configures `count` nodes on an empty database and imports the given number of accounts.
    pub(super) fn build(program: &Path, count: usize, database: &str, accounts: usize) -> anyhow::Result<Self> {
        let setup = |number| ServerSetup::build(program, &format!("n{number}"), Some(database));
        let setups = (1..=count).map(setup).collect::<anyhow::Result<Rc<[_]>>>()?;
        if let Some(first) = setups.first() {
            first.import(accounts)?;
        }
        Ok(Self {
            running: None,
            setups,
            database: database.to_owned(),
        })
    }

    /// Returns the first node's setup, for running CLI commands.
    pub(super) fn first(&self) -> &ServerSetup {
        &self.setups[0]
    }

    pub(super) fn database_url(&self) -> &str {
        &self.database
    }

    /// Returns the column heading for the results table.
    pub(super) fn name(&self) -> String {
        match self.count() {
            1 => "standalone".to_owned(),
            count => format!("{count} nodes"),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.setups.len()
    }

    /// Returns the running nodes, starting them if necessary.
    pub(super) fn running(&mut self) -> anyhow::Result<&RunningNodes> {
        let running = self.take()?;
        Ok(self.running.insert(running))
    }

    /// Like `running`, but transfers ownership of the processes to the caller.
    pub(super) fn take(&mut self) -> anyhow::Result<RunningNodes> {
        match self.running.take() {
            Some(running) => Ok(running),
            None => self.start(),
        }
    }

    pub(super) fn restart(&mut self) -> anyhow::Result<&RunningNodes> {
        self.running = None;
        self.running()
    }

    /// Starts the nodes and, if there are several, waits for them to form a cluster.
    fn start(&self) -> anyhow::Result<RunningNodes> {
        let children = self
            .setups
            .iter()
            .map(ServerSetup::spawn)
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut running = RunningNodes {
            setups: Rc::clone(&self.setups),
            children,
        };
        for (setup, child) in self.setups.iter().zip(&mut running.children) {
            setup.wait_until_ready(child)?;
        }
        if self.count() > 1 {
            running.control(0)?.enable_clustering()?;
            running.wait_until_formed()?;
        }
        Ok(running)
    }
}

/// Node processes, which are terminated on drop.
pub(super) struct RunningNodes {
    setups: Rc<[ServerSetup]>,
    children: Vec<Child>,
}

impl RunningNodes {
    /// Returns a target that spreads clients round-robin across the given nodes.
    pub(super) fn target_at(&self, indices: &[usize]) -> Target {
        self.target_with(indices, SECURITY)
    }

    /// Like `target_at`, but with an explicit TLS mode.
    pub(super) fn target_with(&self, indices: &[usize], security: Security) -> Target {
        let address = |number: &usize| self.setups[*number].address(security);
        target(indices.iter().map(address).collect(), security)
    }

    /// Returns a handle for measuring the combined resource usage of all nodes.
    pub(super) fn processes(&self) -> Server {
        Server {
            pids: self.children.iter().map(Child::pid).collect(),
            database: None,
        }
    }

    /// Returns a handle for measuring one node's resource usage.
    pub(super) fn process(&self, number: usize) -> Server {
        Server {
            pids: vec![self.children[number].pid()],
            database: None,
        }
    }

    pub(super) fn control(&self, number: usize) -> anyhow::Result<Control> {
        self.setups[number].control()
    }

    /// Returns the leader's index.
    pub(super) fn leader(&self) -> anyhow::Result<usize> {
        for number in 0..self.setups.len() {
            let status = self.control(number)?.status()?;
            if status.leader == status.node {
                return Ok(number);
            }
        }
        bail!("cluster has no leader")
    }

    /// Sends SIGKILL to one node.
    pub(super) fn kill(&mut self, number: usize) -> std::io::Result<()> {
        self.children[number].kill()
    }

    /// Waits until each of the given nodes has exactly `sessions` entries in its session directory.
    pub(super) fn wait_for_sessions(&self, numbers: &[usize], sessions: u64) -> anyhow::Result<()> {
        wait("replicate all sessions", || {
            let is_synced = |number: &usize| Ok(self.control(*number)?.sessions()? == Some(sessions));
            all(numbers, is_synced)
        })
    }

    fn wait_until_formed(&self) -> anyhow::Result<()> {
        let numbers: Vec<usize> = (0..self.setups.len()).collect();
        let count = numbers.len() as u64;
        wait("form a cluster", || {
            let has_joined = |number: &usize| {
                let status = self.control(*number)?.status()?;
                Ok(status.is_member && status.members == count && status.leader.is_some())
            };
            all(&numbers, has_joined)
        })
    }
}

impl Drop for RunningNodes {
    /// Signals all nodes up front so that they shut down in parallel.
    fn drop(&mut self) {
        for child in &mut self.children {
            child.terminate();
        }
    }
}

fn all(numbers: &[usize], condition: impl Fn(&usize) -> anyhow::Result<bool>) -> anyhow::Result<bool> {
    for number in numbers {
        if !condition(number)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn wait(what: &str, condition: impl Fn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let result = condition();
        if matches!(result, Ok(true)) {
            return Ok(());
        }
        if Instant::now() > deadline {
            result?;
            bail!("nodes did not {what} within {} s", TIMEOUT.as_secs());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
