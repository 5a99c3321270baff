//! Servers that share a database: a cluster, or a single server.

use crate::child::Child;
use crate::client::{Security, Target};
use crate::hearth::{Control, ServerSetup, target};
use crate::process::Server;
use anyhow::bail;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Timeout for the servers to form a cluster.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Polling interval of their status.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Encryption of client connections.
const SECURITY: Security = Security::Direct;

/// A group of servers, running or not.
pub(super) struct Servers {
    running: Option<Running>,
    setups: Rc<[ServerSetup]>,
    database: String,
}

impl Servers {
    /// Sets up servers with `accounts` accounts on an empty database.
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

    /// The setup of the first server, for commands.
    pub(super) fn first(&self) -> &ServerSetup {
        &self.setups[0]
    }

    /// URL of the database.
    pub(super) fn database(&self) -> &str {
        &self.database
    }

    /// Name of the table column.
    pub(super) fn name(&self) -> String {
        match self.count() {
            1 => "one alone".to_owned(),
            count => format!("{count} nodes"),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.setups.len()
    }

    /// Returns the running servers; starts them if necessary.
    pub(super) fn running(&mut self) -> anyhow::Result<&Running> {
        let running = self.take()?;
        Ok(self.running.insert(running))
    }

    /// Like `running`, but the caller owns the servers, which end when dropped.
    pub(super) fn take(&mut self) -> anyhow::Result<Running> {
        match self.running.take() {
            Some(running) => Ok(running),
            None => self.start(),
        }
    }

    /// Restarts the servers.
    pub(super) fn restarted(&mut self) -> anyhow::Result<&Running> {
        self.running = None;
        self.running()
    }

    /// Starts the servers, and waits until they have formed a cluster if there are several.
    fn start(&self) -> anyhow::Result<Running> {
        let children = self
            .setups
            .iter()
            .map(ServerSetup::spawn)
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut running = Running {
            setups: Rc::clone(&self.setups),
            children,
        };
        for (setup, child) in self.setups.iter().zip(&mut running.children) {
            setup.wait_until_ready(child)?;
        }
        if self.count() > 1 {
            running.control(0)?.enable()?;
            running.wait_until_together()?;
        }
        Ok(running)
    }
}

/// Running servers. They are terminated on drop.
pub(super) struct Running {
    setups: Rc<[ServerSetup]>,
    children: Vec<Child>,
}

impl Running {
    /// Target with the addresses of these servers, which clients use in turn.
    pub(super) fn target_at(&self, numbers: &[usize]) -> Target {
        self.target_with(numbers, SECURITY)
    }

    /// Like `target_at`, with another encryption.
    pub(super) fn target_with(&self, numbers: &[usize], security: Security) -> Target {
        let address = |number: &usize| self.setups[*number].address(security);
        target(numbers.iter().map(address).collect(), security)
    }

    /// Processes of all servers.
    pub(super) fn processes(&self) -> Server {
        Server {
            pids: self.children.iter().map(Child::pid).collect(),
            database: None,
        }
    }

    /// Process of one server.
    pub(super) fn process(&self, number: usize) -> Server {
        Server {
            pids: vec![self.children[number].pid()],
            database: None,
        }
    }

    pub(super) fn control(&self, number: usize) -> anyhow::Result<Control> {
        self.setups[number].control()
    }

    /// Number of the senior node.
    pub(super) fn senior(&self) -> anyhow::Result<usize> {
        for number in 0..self.setups.len() {
            let status = self.control(number)?.status()?;
            if status.senior == status.node {
                return Ok(number);
            }
        }
        bail!("the cluster has no senior node")
    }

    /// Kills one server with SIGKILL.
    pub(super) fn kill(&mut self, number: usize) -> std::io::Result<()> {
        self.children[number].kill()
    }

    /// Waits until the directory of each of these servers has this number of sessions.
    pub(super) fn wait_for_sessions(&self, numbers: &[usize], sessions: u64) -> anyhow::Result<()> {
        wait("know all sessions", || {
            let knows = |number: &usize| Ok(self.control(*number)?.sessions()? == Some(sessions));
            all(numbers, knows)
        })
    }

    fn wait_until_together(&self) -> anyhow::Result<()> {
        let numbers: Vec<usize> = (0..self.setups.len()).collect();
        let count = numbers.len() as u64;
        wait("become a cluster", || {
            let is_in = |number: &usize| {
                let status = self.control(*number)?.status()?;
                Ok(status.is_member && status.members == count && status.senior.is_some())
            };
            all(&numbers, is_in)
        })
    }
}

impl Drop for Running {
    /// Sends SIGTERM to all servers before waiting for the first.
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
    let end = Instant::now() + TIMEOUT;
    loop {
        let so = condition();
        if matches!(so, Ok(true)) {
            return Ok(());
        }
        if Instant::now() > end {
            so?;
            bail!("the servers did not {what} within {} s", TIMEOUT.as_secs());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
