//! Manages Hearth processes that share a database, either as a cluster or as a standalone node.

use crate::child::Child;
use crate::client::{Security, Target};
use crate::hearth::{ControlClient, ServerSetup, target};
use crate::process::ServerProcesses;
use anyhow::bail;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Timeout for the nodes to form a cluster or replicate sessions. In `bench scale`, a node starts on a saturated machine
/// and must fetch a snapshot with 100,000 sessions.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Default TLS mode for client connections.
const SECURITY: Security = Security::Direct;

/// A set of configured nodes that are started on demand.
pub(crate) struct Deployment {
    running: Option<RunningNodes>,
    setups: Rc<[ServerSetup]>,
    database: String,
}

impl Deployment {
    /// Configures `count` nodes on an empty database and imports the given number of accounts.
    pub(super) fn build(program: &Path, count: usize, database: &str, accounts: usize) -> anyhow::Result<Self> {
        let setup = |number| ServerSetup::build(program, &format!("n{number}"), Some(database));
        let setups = (1..=count).map(setup).collect::<anyhow::Result<Vec<_>>>()?;
        if let Some(first) = setups.first() {
            first.init_database(accounts)?;
        }
        Ok(Self::new(setups, database.to_owned()))
    }

    /// Groups stopped nodes that are configured for the same, initialized `database`.
    pub(crate) fn new(setups: Vec<ServerSetup>, database: String) -> Self {
        Self {
            running: None,
            setups: setups.into(),
            database,
        }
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
    pub(super) fn ensure_running(&mut self) -> anyhow::Result<&RunningNodes> {
        let running = self.take_running()?;
        Ok(self.running.insert(running))
    }

    /// Like `running`, but transfers ownership of the processes to the caller.
    pub(crate) fn take_running(&mut self) -> anyhow::Result<RunningNodes> {
        match self.running.take() {
            Some(running) => Ok(running),
            None => RunningNodes::start(Rc::clone(&self.setups)),
        }
    }

    pub(super) fn restart(&mut self) -> anyhow::Result<&RunningNodes> {
        self.running = None;
        self.ensure_running()
    }
}

/// Node processes, which are terminated on drop.
pub(crate) struct RunningNodes {
    setups: Rc<[ServerSetup]>,
    children: Vec<Child>,
}

impl RunningNodes {
    /// Starts the nodes and, if there are several, waits for them to form a cluster.
    fn start(setups: Rc<[ServerSetup]>) -> anyhow::Result<Self> {
        let children = setups.iter().map(ServerSetup::spawn).collect::<anyhow::Result<_>>()?;
        let mut running = Self { setups, children };
        for (setup, child) in running.setups.iter().zip(&mut running.children) {
            setup.wait_until_ready(child)?;
        }
        if running.setups.len() > 1 {
            running.control(0)?.enable_clustering()?;
            running.wait_until_formed()?;
        }
        Ok(running)
    }

    pub(crate) fn setups(&self) -> &[ServerSetup] {
        &self.setups
    }

    /// Returns each node's client listener for `security`.
    pub(crate) fn addresses(&self, security: Security) -> Vec<SocketAddr> {
        self.setups.iter().map(|setup| setup.address(security)).collect()
    }

    /// Returns a target that spreads clients round-robin across the given nodes.
    pub(super) fn target_for_nodes(&self, indices: &[usize]) -> Target {
        self.target_with_security(indices, SECURITY)
    }

    /// Like `target_for_nodes`, but with an explicit TLS mode.
    pub(super) fn target_with_security(&self, indices: &[usize], security: Security) -> Target {
        let address = |index: &usize| self.setups[*index].address(security);
        target(indices.iter().map(address).collect(), security)
    }

    /// Returns a handle for measuring the combined resource usage of all nodes.
    pub(crate) fn processes(&self) -> ServerProcesses {
        ServerProcesses {
            pids: self.children.iter().map(Child::pid).collect(),
            database: None,
        }
    }

    /// Returns a handle for measuring one node's resource usage.
    pub(crate) fn process(&self, index: usize) -> ServerProcesses {
        ServerProcesses {
            pids: vec![self.children[index].pid()],
            database: None,
        }
    }

    pub(super) fn control(&self, index: usize) -> anyhow::Result<ControlClient> {
        self.setups[index].control()
    }

    /// Returns the leader's index.
    pub(crate) fn leader(&self) -> anyhow::Result<usize> {
        for number in 0..self.setups.len() {
            let status = self.control(number)?.status()?;
            if status.leader == status.node {
                return Ok(number);
            }
        }
        bail!("cluster has no leader")
    }

    /// Sends SIGKILL to one node.
    pub(crate) fn kill(&mut self, index: usize) -> std::io::Result<()> {
        self.children[index].kill()
    }

    /// Tells one node to shut down, without waiting for it.
    pub(crate) fn terminate(&mut self, index: usize) {
        self.children[index].terminate();
    }

    /// Stops one node if it is running, starts it again, and waits until the cluster is complete.
    pub(crate) fn restart(&mut self, index: usize) -> anyhow::Result<()> {
        self.children[index].stop();
        self.children[index] = self.setups[index].start()?;
        self.wait_until_formed()
    }

    /// Stops all nodes and returns their setups, so that the caller can start them in another way.
    pub(crate) fn stop(self) -> Rc<[ServerSetup]> {
        Rc::clone(&self.setups)
    }

    /// Waits until each of the given nodes has exactly `sessions` entries in its session directory.
    pub(super) fn wait_for_sessions(&self, indices: &[usize], sessions: u64) -> anyhow::Result<()> {
        wait_until("replicate all sessions", || {
            let is_synced = |index: &usize| Ok(self.control(*index)?.session_count()? == Some(sessions));
            all(indices, is_synced)
        })
    }

    fn wait_until_formed(&self) -> anyhow::Result<()> {
        let indices: Vec<usize> = (0..self.setups.len()).collect();
        let count = indices.len() as u64;
        wait_until("form a cluster", || {
            let has_joined = |index: &usize| {
                let status = self.control(*index)?.status()?;
                Ok(status.is_member && status.members == count && status.leader.is_some())
            };
            all(&indices, has_joined)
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

fn all(indices: &[usize], condition: impl Fn(&usize) -> anyhow::Result<bool>) -> anyhow::Result<bool> {
    for number in indices {
        if !condition(number)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn wait_until(action: &str, condition: impl Fn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let result = condition();
        if matches!(result, Ok(true)) {
            return Ok(());
        }
        if Instant::now() > deadline {
            result?;
            bail!("nodes did not {action} within {} s", TIMEOUT.as_secs());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
