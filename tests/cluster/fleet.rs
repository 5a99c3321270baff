//! Several `hearth` processes with one database.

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

use node::{Node, ServerState, home};

use crate::{
    net::Net,
    nodes::{self, View},
    person::{self, PASSWORD, Person},
};

/// Interval for checking the state of the servers.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Servers n1, n2, …, numbered from 1. They end when this value is dropped, and with the test process.
pub(crate) struct Fleet {
    nodes: Vec<Node>,
    is_finished: bool,
    net: Option<Net>,
    _database: Option<TestDatabase>,
}

impl Fleet {
    /// Creates servers on an empty database, without starting them.
    pub(crate) async fn prepare(kind: Kind, count: usize) -> Result<Self> {
        let database = databases::fresh(kind).await?;
        let mut fleet = Self::prepare_on(database.url(), count)?;
        fleet._database = Some(database);
        Ok(fleet)
    }

    /// Creates servers on an existing database, without starting them.
    pub(crate) fn prepare_on(url: &str, count: usize) -> Result<Self> {
        let node = |number| {
            let home = home(number, url)?
                .with("HEARTH_CLUSTER__INTERFACES", "127.0.0.1")
                .with("HEARTH_CLUSTER__PORTS", &ports::free()?.to_string());
            Ok(Node::new(number, home))
        };
        Ok(Self {
            nodes: (1..=count).map(node).collect::<Result<_>>()?,
            is_finished: false,
            net: None,
            _database: None,
        })
    }

    /// Changes a setting of a stopped server.
    pub(crate) fn set(&mut self, number: usize, variable: &str, value: &str) -> Result<()> {
        self.change(number, |home| home.with(variable, value))
    }

    /// Gives a stopped server another program; `None`: the one under test.
    pub(crate) fn set_program(&mut self, number: usize, program: Option<PathBuf>) -> Result<()> {
        self.change(number, |home| home.with_program(program))
    }

    fn change(&mut self, number: usize, change: impl FnOnce(Home) -> Home) -> Result<()> {
        let node = &mut self.nodes[number - 1];
        node.state = match std::mem::replace(&mut node.state, ServerState::Changing) {
            ServerState::Stopped(home) => ServerState::Stopped(change(home)),
            _ => bail!("{} is running", node.name),
        };
        Ok(())
    }

    /// Creates accounts.
    pub(crate) fn add_accounts(&self, people: &[&str]) -> Result<()> {
        let accounts: String = people
            .iter()
            .map(|name| format!("{{\"jid\":\"{name}@{DOMAIN}\",\"password\":\"{PASSWORD}\"}}\n"))
            .collect();
        self.run_with_input(1, &["account", "import"], &accounts)?;
        Ok(())
    }

    /// Starts standalone servers and creates these accounts.
    pub(crate) async fn start(kind: Kind, count: usize, people: &[&str]) -> Result<Self> {
        let mut fleet = Self::prepare(kind, count).await?;
        fleet.start_all()?;
        fleet.add_accounts(people)?;
        Ok(fleet)
    }

    /// Starts servers that form one cluster, and makes these users contacts of each other.
    pub(crate) async fn start_cluster(kind: Kind, count: usize, people: &[&str]) -> Result<Self> {
        let fleet = Self::start(kind, count, people).await?;
        fleet.form_cluster(people).await?;
        Ok(fleet)
    }

    /// Makes these users contacts of each other, and joins the servers to one cluster.
    pub(crate) async fn form_cluster(&self, people: &[&str]) -> Result<()> {
        person::make_contacts(self.address(1)?, people).await?;
        let (count, began) = (self.nodes.len(), Instant::now());
        self.enable(1)?;
        self.wait_members(count, crate::TIMEOUT).await?;
        println!("{count} servers are one cluster after {:.1?}", began.elapsed());
        Ok(())
    }

    /// Ends a successful test. A fleet that is dropped without this prints the servers' logs.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.is_finished = true;
        Ok(())
    }

    // Starting and stopping servers.

    /// Starts all stopped servers at the same time.
    pub(crate) fn start_all(&mut self) -> Result<()> {
        let down = self
            .nodes
            .iter_mut()
            .filter(|node| matches!(node.state, ServerState::Stopped(_)));
        let started: Vec<Result<()>> = block_in_place(|| {
            thread::scope(|scope| {
                let starting: Vec<_> = down.map(|node| scope.spawn(move || node.start())).collect();
                starting.into_iter().map(join).collect()
            })
        });
        started.into_iter().collect()
    }

    /// Stops all servers at the same time (SIGTERM), and waits until they have exited.
    pub(crate) fn stop_all(&mut self) -> Result<()> {
        for number in 1..=self.size() {
            self.server(number)?.signal(Signal::SIGTERM)?;
        }
        (1..=self.size()).try_for_each(|number| self.wait_for_exit(number))
    }

    /// Waits for a server that has been told to stop, whatever its exit status.
    pub(crate) fn wait_for_exit(&mut self, number: usize) -> Result<()> {
        let node = &mut self.nodes[number - 1];
        node.state = match std::mem::replace(&mut node.state, ServerState::Changing) {
            ServerState::Running(server) => ServerState::Stopped(block_in_place(|| server.wait())?.0),
            other => other,
        };
        Ok(())
    }

    /// Starts a stopped server.
    pub(crate) fn restart(&mut self, number: usize) -> Result<()> {
        block_in_place(|| self.nodes[number - 1].start())
    }

    /// Kills a server (SIGKILL).
    pub(crate) fn kill(&mut self, number: usize) {
        let node = &mut self.nodes[number - 1];
        node.is_excluded = false;
        node.state = match std::mem::replace(&mut node.state, ServerState::Changing) {
            ServerState::Running(server) => ServerState::Stopped(server.kill()),
            other => other,
        };
    }

    /// Stops a server with SIGTERM and waits for it to exit, whatever its exit status.
    pub(crate) fn terminate(&mut self, number: usize) -> Result<()> {
        let node = &mut self.nodes[number - 1];
        node.state = match std::mem::replace(&mut node.state, ServerState::Changing) {
            ServerState::Running(server) => ServerState::Stopped(block_in_place(|| server.stop())?.0),
            other => other,
        };
        Ok(())
    }

    /// Drains server `number` with a command at server `at`. Returns when it has ended.
    pub(crate) fn drain(&mut self, at: usize, number: usize) -> Result<()> {
        self.run(at, &["cluster", "drain", &name(number)])?;
        let node = &mut self.nodes[number - 1];
        let mut ended = true;
        node.state = match std::mem::replace(&mut node.state, ServerState::Changing) {
            ServerState::Running(server) => {
                let (home, status) = block_in_place(|| server.wait())?;
                ended = status.success();
                ServerState::Stopped(home)
            }
            other => other,
        };
        ensure!(ended, "{} did not exit with status 0", node.name);
        Ok(())
    }

    /// Suspends a server (SIGSTOP). Its connections stay open.
    pub(crate) fn pause(&mut self, number: usize) -> Result<()> {
        self.signal(number, Signal::SIGSTOP)?;
        self.exclude(number);
        Ok(())
    }

    /// Continues a suspended server (SIGCONT).
    pub(crate) fn resume(&mut self, number: usize) -> Result<()> {
        self.signal(number, Signal::SIGCONT)?;
        self.include(number);
        Ok(())
    }

    /// Excludes a server from [`Self::active`]: its view of the cluster may differ from the others'.
    pub(crate) fn exclude(&mut self, number: usize) {
        self.nodes[number - 1].is_excluded = true;
    }

    /// Includes a server again.
    pub(crate) fn include(&mut self, number: usize) {
        self.nodes[number - 1].is_excluded = false;
    }

    fn signal(&self, number: usize, signal: Signal) -> Result<()> {
        self.server(number)?.signal(signal)
    }

    // Commands of an operator.

    /// Runs a `hearth` command on a server's data directory. Returns its output.
    pub(crate) fn run(&self, number: usize, arguments: &[&str]) -> Result<String> {
        self.run_with_input(number, arguments, "")
    }

    /// Like [`Self::run`], with this standard input.
    pub(crate) fn run_with_input(&self, number: usize, arguments: &[&str], input: &str) -> Result<String> {
        let home = self.nodes[number - 1].home()?;
        block_in_place(|| home.hearth(arguments, input))
    }

    /// Enables clustering at this server. Returns when it has joined.
    pub(crate) fn enable(&self, number: usize) -> Result<()> {
        self.run(number, &["cluster", "enable"])?;
        Ok(())
    }

    /// Disables clustering at this server. Returns when it is standalone.
    pub(crate) fn disable(&self, number: usize) -> Result<()> {
        self.run(number, &["cluster", "disable"])?;
        Ok(())
    }

    /// Changes the property `cluster.enabled` at this server without waiting for the effect.
    pub(crate) fn set_enabled(&self, number: usize, is_on: bool) -> Result<()> {
        self.run(number, &["property", "set", "cluster.enabled", &is_on.to_string()])?;
        Ok(())
    }

    /// The cluster as this server sees it.
    pub(crate) fn view(&self, number: usize) -> Result<View> {
        let home = self.nodes[number - 1].home()?;
        block_in_place(|| view(home))
    }

    /// The state that this server reports: `member`, `fenced`, …
    pub(crate) fn state(&self, number: usize) -> Result<String> {
        nodes::state(&self.run(number, &["cluster", "status", "--json"])?)
    }

    /// Waits until one of these servers reports that it is no longer a member. Returns its number.
    pub(crate) async fn wait_cut_off(&self, of: &[usize], within: Duration) -> Result<usize> {
        let began = Instant::now();
        loop {
            for number in of {
                if self.state(*number)? != "member" {
                    return Ok(*number);
                }
            }
            ensure!(began.elapsed() < within, "all of {of:?} are members after {within:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Number of the cluster's senior.
    pub(crate) fn senior(&self) -> Result<usize> {
        let view = self.view(self.active().next().context("no server runs")?)?;
        let name = view.senior().context("there is no senior")?;
        self.number(&name)
    }

    /// Number of a running server that is not the senior.
    pub(crate) fn junior(&self) -> Result<usize> {
        let senior = self.senior()?;
        self.active().find(|it| *it != senior).context("all are senior")
    }

    /// Full JIDs of the sessions on this server.
    pub(crate) fn sessions(&self, number: usize) -> Result<Vec<String>> {
        let printed = self.run(number, &["session", "list", "--json"])?;
        let rows: serde_json::Value = serde_json::from_str(&printed)?;
        let rows = rows.as_array().context("sessions are a list")?;
        let local = rows
            .iter()
            .filter(|row| row["node"].as_str().is_none_or(|it| it == name(number)));
        local
            .map(|row| Ok(row["jid"].as_str().context("a session has a JID")?.to_owned()))
            .collect()
    }

    /// Waits until all active servers list the same `count` members, with one senior.
    pub(crate) async fn wait_members(&self, count: usize, within: Duration) -> Result<()> {
        let what = format!("{count} members on every server");
        self.wait(&what, within, |views| View::agree(views, count)).await
    }

    /// Waits until all active servers are standalone.
    pub(crate) async fn wait_alone(&self, within: Duration) -> Result<()> {
        self.wait("all servers standalone", within, |views| {
            views.iter().all(View::is_standalone)
        })
        .await
    }

    async fn wait(&self, what: &str, within: Duration, condition: impl Fn(&[View]) -> bool) -> Result<()> {
        let began = Instant::now();
        loop {
            let views = self.views();
            if views.as_ref().is_ok_and(|views| condition(views)) {
                return Ok(());
            }
            if began.elapsed() > within {
                bail!("timeout after {within:?} while waiting for {what}; the servers see: {views:#?}");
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
                let asking: Vec<_> = homes.into_iter().map(|home| scope.spawn(|| view(home))).collect();
                asking.into_iter().map(join).collect()
            })
        })
    }

    // Clients.

    /// Address for clients with direct TLS.
    pub(crate) fn address(&self, number: usize) -> Result<SocketAddr> {
        Ok(self.server(number)?.addresses().c2s_tls)
    }

    /// Logs in at this server and sends presence. The resource is the server's name.
    pub(crate) async fn go_online(&self, number: usize, who: &str) -> Result<Person> {
        Person::go_online(self.address(number)?, who, &name(number)).await
    }

    /// Logs in users one after another, each at the next server.
    pub(crate) async fn log_in_all(&self, names: &[&str]) -> Result<Vec<Person>> {
        let mut people = Vec::new();
        for (index, who) in names.iter().enumerate() {
            people.push(self.go_online(index % self.nodes.len() + 1, who).await?);
        }
        Ok(people)
    }

    /// Like [`Self::log_in_all`], for users who are contacts: waits until all see each other's presence.
    pub(crate) async fn log_in_contacts(&self, names: &[&str]) -> Result<(Vec<Person>, Vec<Jid>)> {
        let mut people = self.log_in_all(names).await?;
        let everybody: Vec<_> = people.iter().map(|it| it.jid.clone()).collect();
        person::all_see_available(&mut people, &everybody).await?;
        Ok((people, everybody))
    }

    /// Like [`Self::go_online`], but retries as real clients do. Returns how long it took.
    pub(crate) async fn go_online_with_retries(&self, number: usize, who: &str) -> Result<(Person, Duration)> {
        let began = Instant::now();
        loop {
            match self.go_online(number, who).await {
                Ok(person) => return Ok((person, began.elapsed())),
                Err(error) if began.elapsed() > crate::TIMEOUT => return Err(error),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// A running server.
    pub(crate) fn server(&self, number: usize) -> Result<&Server> {
        match &self.nodes[number - 1].state {
            ServerState::Running(server) => Ok(server),
            _ => bail!("{} is not running", name(number)),
        }
    }

    /// Number of servers, running or not.
    pub(crate) fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Numbers of the running servers that are not suspended or excluded.
    pub(crate) fn active(&self) -> impl Iterator<Item = usize> {
        (1..=self.nodes.len()).filter(|number| {
            let node = &self.nodes[number - 1];
            !node.is_excluded && matches!(node.state, ServerState::Running(_))
        })
    }

    fn number(&self, name: &str) -> Result<usize> {
        let index = self.nodes.iter().position(|node| node.name == name);
        Ok(index.with_context(|| format!("there is no server {name}"))? + 1)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        // The name of the thread is the name of the test.
        let story = thread::current().name().unwrap_or("story").replace("::", ".");
        // One test may have several fleets with a network at the same time.
        let story = match &self.net {
            Some(net) => format!("{story}.{}", net.number()),
            None => story,
        };
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(story);
        let mut logs = String::new();
        for node in &self.nodes {
            let log = node.home().and_then(|home| node.keep_log(home, &directory));
            let log = log.unwrap_or_else(|error| format!("{error:#}"));
            let _ = writeln!(logs, "--- {}: {log}", node.name);
        }
        eprintln!("{logs}");
    }
}

fn view(home: &Home) -> Result<View> {
    let ask = |what| home.hearth(&["cluster", what, "--json"], "");
    View::read(&ask("status")?, &ask("nodes")?)
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().unwrap_or_else(|_| Err(anyhow!("a thread panicked")))
}

/// Name of a server. Clients that log in there use it as their resource.
pub(crate) fn name(number: usize) -> String {
    format!("n{number}")
}
