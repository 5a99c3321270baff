//! Test harness that runs several `hearth` processes against a shared database.

mod network;
mod node;

use std::{
    fmt::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use nix::sys::signal::Signal;
use protocol::Jid;
use testkit::databases::{self, Kind, TestDatabase};
use tests::support::{
    ports,
    process::{DOMAIN, Home, Server},
};
use tokio::task::block_in_place;

use node::{Node, ProcessState, home};

use crate::{
    net::Net,
    nodes::{self, View},
    user::{self, PASSWORD, TestUser},
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A set of nodes named n1, n2, …, addressed by 1-based number. The processes are killed when the fleet is dropped or
/// the test process exits.
pub(crate) struct Fleet {
    nodes: Vec<Node>,
    is_finished: bool,
    net: Option<Net>,
    _database: Option<TestDatabase>,
}

impl Fleet {
    /// Creates stopped nodes on an empty database.
    pub(crate) async fn prepare(kind: Kind, count: usize) -> Result<Self> {
        let database = databases::fresh(kind).await?;
        let mut fleet = Self::prepare_on(database.url(), count)?;
        fleet._database = Some(database);
        Ok(fleet)
    }

    /// Creates stopped nodes on an existing database.
    pub(crate) fn prepare_on(url: &str, count: usize) -> Result<Self> {
        let node = |number| {
            let home = home(number, url)?
                .with("HEARTH_CLUSTER__INTERFACES", "127.0.0.1")
                .with("HEARTH_CLUSTER__PORTS", &ports::reserve()?.to_string());
            Ok(Node::new(number, home))
        };
        Ok(Self {
            nodes: (1..=count).map(node).collect::<Result<_>>()?,
            is_finished: false,
            net: None,
            _database: None,
        })
    }

    /// Sets an environment variable for a stopped node.
    pub(crate) fn set(&mut self, number: usize, variable: &str, value: &str) -> Result<()> {
        self.reconfigure(number, |home| home.with(variable, value))
    }

    /// Replaces the binary of a stopped node. `None` selects the binary under test.
    pub(crate) fn set_binary(&mut self, number: usize, binary: Option<PathBuf>) -> Result<()> {
        self.reconfigure(number, |home| home.with_binary(binary))
    }

    fn reconfigure(&mut self, number: usize, change: impl FnOnce(Home) -> Home) -> Result<()> {
        let node = &mut self.nodes[number - 1];
        node.state = match std::mem::replace(&mut node.state, ProcessState::Transitioning) {
            ProcessState::Stopped(home) => ProcessState::Stopped(change(home)),
            _ => bail!("{} is running", node.name),
        };
        Ok(())
    }

    /// Creates accounts with the given localparts and the shared test password.
    pub(crate) fn add_accounts(&self, users: &[&str]) -> Result<()> {
        let accounts: String = users
            .iter()
            .map(|name| format!("{{\"jid\":\"{name}@{DOMAIN}\",\"password\":\"{PASSWORD}\"}}\n"))
            .collect();
        self.run_with_input(1, &["account", "import"], &accounts)?;
        Ok(())
    }

    /// Starts standalone nodes and creates the given accounts.
    pub(crate) async fn start(kind: Kind, count: usize, users: &[&str]) -> Result<Self> {
        let mut fleet = Self::prepare(kind, count).await?;
        fleet.start_all()?;
        fleet.add_accounts(users)?;
        Ok(fleet)
    }

    /// Starts a cluster and creates the given users as mutual contacts.
    pub(crate) async fn start_cluster(kind: Kind, count: usize, users: &[&str]) -> Result<Self> {
        let fleet = Self::start(kind, count, users).await?;
        fleet.form_cluster(users).await?;
        Ok(fleet)
    }

    /// Makes the given users mutual contacts, then enables clustering and waits for every node to join.
    pub(crate) async fn form_cluster(&self, users: &[&str]) -> Result<()> {
        user::make_contacts(self.address(1)?, users).await?;
        let count = self.nodes.len();
        let start_time = Instant::now();
        self.enable(1)?;
        self.wait_members(count, crate::TIMEOUT).await?;
        println!("{count} nodes formed a cluster in {:.1?}", start_time.elapsed());
        Ok(())
    }

    /// Marks the test as passed. Dropping an unfinished fleet prints the node logs.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.is_finished = true;
        Ok(())
    }

    // Process control.

    /// Starts all stopped nodes concurrently.
    pub(crate) fn start_all(&mut self) -> Result<()> {
        let down = self
            .nodes
            .iter_mut()
            .filter(|node| matches!(node.state, ProcessState::Stopped(_)));
        let started: Vec<Result<()>> = block_in_place(|| {
            thread::scope(|scope| {
                let starting: Vec<_> = down.map(|node| scope.spawn(move || node.start())).collect();
                starting.into_iter().map(join).collect()
            })
        });
        started.into_iter().collect()
    }

    /// Sends SIGTERM to all nodes and waits for them to exit.
    pub(crate) fn stop_all(&mut self) -> Result<()> {
        for number in 1..=self.size() {
            self.server(number)?.signal(Signal::SIGTERM)?;
        }
        (1..=self.size()).try_for_each(|number| self.wait_for_exit(number))
    }

    /// Waits for a stopping node to exit, ignoring its exit status.
    pub(crate) fn wait_for_exit(&mut self, number: usize) -> Result<()> {
        let node = &mut self.nodes[number - 1];
        node.state = match std::mem::replace(&mut node.state, ProcessState::Transitioning) {
            ProcessState::Running(server) => ProcessState::Stopped(block_in_place(|| server.wait())?.0),
            other => other,
        };
        Ok(())
    }

    /// Starts a stopped node.
    pub(crate) fn restart(&mut self, number: usize) -> Result<()> {
        block_in_place(|| self.nodes[number - 1].start())
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, number: usize) {
        let node = &mut self.nodes[number - 1];
        node.is_excluded = false;
        node.state = match std::mem::replace(&mut node.state, ProcessState::Transitioning) {
            ProcessState::Running(server) => ProcessState::Stopped(server.kill()),
            other => other,
        };
    }

    /// Stops a node with SIGTERM and waits for it to exit, ignoring its exit status.
    pub(crate) fn terminate(&mut self, number: usize) -> Result<()> {
        let node = &mut self.nodes[number - 1];
        node.state = match std::mem::replace(&mut node.state, ProcessState::Transitioning) {
            ProcessState::Running(server) => ProcessState::Stopped(block_in_place(|| server.stop())?.0),
            other => other,
        };
        Ok(())
    }

    /// Drains node `number` by running the command on node `via`, and waits for it to exit cleanly.
    pub(crate) fn drain(&mut self, via: usize, number: usize) -> Result<()> {
        self.run(via, &["cluster", "drain", &name(number)])?;
        let node = &mut self.nodes[number - 1];
        let mut exited_cleanly = true;
        node.state = match std::mem::replace(&mut node.state, ProcessState::Transitioning) {
            ProcessState::Running(server) => {
                let (home, status) = block_in_place(|| server.wait())?;
                exited_cleanly = status.success();
                ProcessState::Stopped(home)
            }
            other => other,
        };
        ensure!(exited_cleanly, "{} did not exit with status 0", node.name);
        Ok(())
    }

    /// Pauses a node with SIGSTOP, which leaves its connections open.
    pub(crate) fn pause(&mut self, number: usize) -> Result<()> {
        self.signal(number, Signal::SIGSTOP)?;
        self.exclude(number);
        Ok(())
    }

    /// Resumes a paused node with SIGCONT.
    pub(crate) fn resume(&mut self, number: usize) -> Result<()> {
        self.signal(number, Signal::SIGCONT)?;
        self.include(number);
        Ok(())
    }

    /// Excludes a node from [`Self::active`], so that its view of the cluster may differ from its peers'.
    pub(crate) fn exclude(&mut self, number: usize) {
        self.nodes[number - 1].is_excluded = true;
    }

    /// Undoes `exclude`.
    pub(crate) fn include(&mut self, number: usize) {
        self.nodes[number - 1].is_excluded = false;
    }

    fn signal(&self, number: usize, signal: Signal) -> Result<()> {
        self.server(number)?.signal(signal)
    }

    // CLI commands.

    /// Runs a `hearth` command against a node's data directory and returns its output.
    pub(crate) fn run(&self, number: usize, arguments: &[&str]) -> Result<String> {
        self.run_with_input(number, arguments, "")
    }

    /// Like [`Self::run`], but writes `input` to standard input.
    pub(crate) fn run_with_input(&self, number: usize, arguments: &[&str], input: &str) -> Result<String> {
        let home = self.nodes[number - 1].home()?;
        block_in_place(|| home.hearth(arguments, input))
    }

    /// Enables clustering through a node and waits until that node has joined.
    pub(crate) fn enable(&self, number: usize) -> Result<()> {
        self.run(number, &["cluster", "enable"])?;
        Ok(())
    }

    /// Disables clustering through a node and waits until that node is standalone.
    pub(crate) fn disable(&self, number: usize) -> Result<()> {
        self.run(number, &["cluster", "disable"])?;
        Ok(())
    }

    /// Sets the `cluster.enabled` property through a node without waiting for it to take effect.
    pub(crate) fn set_enabled(&self, number: usize, enabled: bool) -> Result<()> {
        self.run(number, &["property", "set", "cluster.enabled", &enabled.to_string()])?;
        Ok(())
    }

    /// Returns a node's view of the cluster.
    pub(crate) fn view(&self, number: usize) -> Result<View> {
        let home = self.nodes[number - 1].home()?;
        block_in_place(|| view(home))
    }

    /// Returns the state that a node reports, such as `member` or `fenced`.
    pub(crate) fn state(&self, number: usize) -> Result<String> {
        nodes::state(&self.run(number, &["cluster", "status", "--json"])?)
    }

    /// Waits until one of the given nodes reports that it is no longer a member, and returns its number.
    pub(crate) async fn wait_for_non_member(&self, candidates: &[usize], time_limit: Duration) -> Result<usize> {
        let start_time = Instant::now();
        loop {
            for number in candidates {
                if self.state(*number)? != "member" {
                    return Ok(*number);
                }
            }
            ensure!(
                start_time.elapsed() < time_limit,
                "nodes {candidates:?} are all still members after {time_limit:?}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the leader's node number.
    pub(crate) fn leader(&self) -> Result<usize> {
        let view = self.view(self.active().next().context("no node is running")?)?;
        let name = view.leader().context("cluster has no leader")?;
        self.number(&name)
    }

    /// Returns the node number of an active follower.
    pub(crate) fn follower(&self) -> Result<usize> {
        let leader = self.leader()?;
        self.active()
            .find(|it| *it != leader)
            .context("cluster has no active follower")
    }

    /// Returns the full JIDs of a node's local sessions.
    pub(crate) fn sessions(&self, number: usize) -> Result<Vec<String>> {
        let printed = self.run(number, &["session", "list", "--json"])?;
        let rows: serde_json::Value = serde_json::from_str(&printed)?;
        let rows = rows.as_array().context("session list is not an array")?;
        let local = rows
            .iter()
            .filter(|row| row["node"].as_str().is_none_or(|it| it == name(number)));
        local
            .map(|row| Ok(row["jid"].as_str().context("session has no JID")?.to_owned()))
            .collect()
    }

    /// Waits until a node has noticed that a session's connection dropped, and holds the session for resumption.
    pub(crate) async fn wait_disconnected(&self, number: usize, jid: &Jid) -> Result<()> {
        let start_time = Instant::now();
        loop {
            let printed = self.run(number, &["session", "list", "--json"])?;
            let rows: Vec<serde_json::Value> = serde_json::from_str(&printed)?;
            if rows
                .iter()
                .any(|row| row["jid"] == jid.as_str() && row["is_connected"] == false)
            {
                return Ok(());
            }
            ensure!(
                start_time.elapsed() < crate::TIMEOUT,
                "{jid} is not awaiting resumption: {printed}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until all active nodes list the same `count` members and exactly one leader.
    pub(crate) async fn wait_members(&self, count: usize, time_limit: Duration) -> Result<()> {
        let what = format!("{count} members on every node");
        self.wait(&what, time_limit, |views| View::agree(views, count)).await
    }

    /// Waits until all active nodes are standalone.
    pub(crate) async fn wait_standalone(&self, time_limit: Duration) -> Result<()> {
        self.wait("all nodes to be standalone", time_limit, |views| {
            views.iter().all(View::is_standalone)
        })
        .await
    }

    async fn wait(&self, what: &str, time_limit: Duration, condition: impl Fn(&[View]) -> bool) -> Result<()> {
        let start_time = Instant::now();
        loop {
            let views = self.views();
            if views.as_ref().is_ok_and(|views| condition(views)) {
                return Ok(());
            }
            if start_time.elapsed() > time_limit {
                bail!("timed out after {time_limit:?} waiting for {what}; views: {views:#?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn views(&self) -> Result<Vec<View>> {
        let homes: Vec<_> = self
            .active()
            .map(|it| self.nodes[it - 1].home())
            .collect::<Result<_>>()?;
        block_in_place(|| {
            thread::scope(|scope| {
                let queries: Vec<_> = homes.into_iter().map(|home| scope.spawn(|| view(home))).collect();
                queries.into_iter().map(join).collect()
            })
        })
    }

    // Clients.

    /// Returns the socket address of a node's direct TLS c2s listener.
    pub(crate) fn address(&self, number: usize) -> Result<SocketAddr> {
        Ok(self.server(number)?.addresses().c2s_tls)
    }

    /// Logs in to a node and sends initial presence, using the node's name as the resource.
    pub(crate) async fn go_online(&self, number: usize, username: &str) -> Result<TestUser> {
        TestUser::go_online(self.address(number)?, username, &name(number)).await
    }

    /// Logs the users in sequentially, assigning them to nodes round-robin.
    pub(crate) async fn log_in_all(&self, names: &[&str]) -> Result<Vec<TestUser>> {
        let mut users = Vec::new();
        for (index, username) in names.iter().enumerate() {
            users.push(self.go_online(index % self.nodes.len() + 1, username).await?);
        }
        Ok(users)
    }

    /// Like [`Self::log_in_all`], but also waits until the users, who must be contacts, see each other's presence.
    pub(crate) async fn log_in_contacts(&self, names: &[&str]) -> Result<(Vec<TestUser>, Vec<Jid>)> {
        let mut users = self.log_in_all(names).await?;
        let all_jids: Vec<_> = users.iter().map(|it| it.jid.clone()).collect();
        user::all_see_available(&mut users, &all_jids).await?;
        Ok((users, all_jids))
    }

    /// Like [`Self::go_online`], but retries as a real client would. Also returns the elapsed time.
    pub(crate) async fn go_online_with_retries(&self, number: usize, username: &str) -> Result<(TestUser, Duration)> {
        let start_time = Instant::now();
        loop {
            match self.go_online(number, username).await {
                Ok(user) => return Ok((user, start_time.elapsed())),
                Err(error) if start_time.elapsed() > crate::TIMEOUT => return Err(error),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns a node's process handle, or an error if it is not running.
    pub(crate) fn server(&self, number: usize) -> Result<&Server> {
        match &self.nodes[number - 1].state {
            ProcessState::Running(server) => Ok(server),
            _ => bail!("{} is not running", name(number)),
        }
    }

    /// Returns the number of nodes, including stopped ones.
    pub(crate) fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the numbers of all running nodes that are neither paused nor excluded.
    pub(crate) fn active(&self) -> impl Iterator<Item = usize> {
        (1..=self.nodes.len()).filter(|number| {
            let node = &self.nodes[number - 1];
            !node.is_excluded && matches!(node.state, ProcessState::Running(_))
        })
    }

    fn number(&self, name: &str) -> Result<usize> {
        let index = self.nodes.iter().position(|node| node.name == name);
        Ok(index.with_context(|| format!("node {name} not found"))? + 1)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        // The test harness names each thread after its test.
        let test_name = thread::current().name().unwrap_or("story").replace("::", ".");
        // A test may run several networked fleets concurrently, so keep their logs apart.
        let test_name = match &self.net {
            Some(net) => format!("{test_name}.{}", net.number()),
            None => test_name,
        };
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test_name);
        let mut logs = String::new();
        for node in &self.nodes {
            let log = node.home().and_then(|home| node.save_log(home, &directory));
            let log = log.unwrap_or_else(|error| format!("{error:#}"));
            let _ = writeln!(logs, "--- {}: {log}", node.name);
        }
        eprintln!("{logs}");
    }
}

fn view(home: &Home) -> Result<View> {
    let query = |what| home.hearth(&["cluster", what, "--json"], "");
    View::parse(&query("status")?, &query("nodes")?)
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().unwrap_or_else(|_| Err(anyhow!("a thread panicked")))
}

/// Returns a node's name, which its clients also use as their resource.
pub(crate) fn name(number: usize) -> String {
    format!("n{number}")
}
