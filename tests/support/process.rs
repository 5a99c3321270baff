//! A `hearth` process on free ports, with its own data directory.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

use super::child::{self, Guarded};
use super::{ports, tools};

/// Domain of these servers, for which they create a self-signed certificate.
pub const DOMAIN: &str = "localhost";

/// Timeout for a start. Allows for an unoptimised build, migrations and a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for one command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for an orderly stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for checking the ready file.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of log lines shown when a server does not start.
const LOG_LINES: usize = 40;

/// The files of a server, which survive a restart: data directory and configuration.
#[derive(Debug)]
pub struct Home {
    directory: TempDir,
    environment: Vec<(String, String)>,
    wrapper: Vec<String>,
    /// `None`: the program under test.
    program: Option<PathBuf>,
}

impl Home {
    /// An empty data directory with SQLite.
    pub fn new() -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("hearth-test.").tempdir()?;
        let url = format!("sqlite:{}", directory.path().join("data/hearth.db").display());
        let mut home = Self {
            directory,
            environment: Vec::new(),
            wrapper: Vec::new(),
            program: None,
        };
        let data = home.data().display().to_string();
        for (key, value) in [
            ("HEARTH_DATA_DIR", data.as_str()),
            ("HEARTH_DOMAIN", DOMAIN),
            ("HEARTH_DATABASE__URL", &url),
            ("HEARTH_C2S__LISTEN", "127.0.0.1:0"),
            ("HEARTH_C2S__TLS_LISTEN", "127.0.0.1:0"),
            ("HEARTH_S2S__LISTEN", "127.0.0.1:0"),
            ("HEARTH_S2S__TLS_LISTEN", "127.0.0.1:0"),
            ("HEARTH_COMPONENTS__LISTEN", "127.0.0.1:0"),
            ("HEARTH_HTTP__LISTEN", "127.0.0.1:0"),
            ("HEARTH_HTTP__TLS_LISTEN", "127.0.0.1:0"),
            ("HEARTH_ADMIN__LISTEN", "127.0.0.1:0"),
            ("HEARTH_ADMIN__TLS_LISTEN", "127.0.0.1:0"),
            // With the default iterations, password hashing would take much of the tests' time.
            ("HEARTH_PROPERTIES__SASL__SCRAM_ITERATIONS", "4096"),
        ] {
            home = home.with(key, value);
        }
        Ok(home)
    }

    /// An empty data directory for server `n1`, `n2`, … of a cluster on this machine, with a database that they share.
    pub fn in_cluster(number: usize, database: &str) -> Result<Self> {
        Ok(Self::new()?
            .with("HEARTH_DATABASE__URL", database)
            .with("HEARTH_NODE_NAME", &format!("n{number}"))
            .with("HEARTH_CLUSTER__INTERFACES", "127.0.0.1")
            .with("HEARTH_CLUSTER__PORTS", &ports::free()?.to_string()))
    }

    /// Changes a setting, for example `HEARTH_DATABASE__URL`.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.environment.retain(|(known, _)| known != key);
        self.environment.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Removes a setting.
    #[must_use]
    pub fn without(mut self, key: &str) -> Self {
        self.environment.retain(|(known, _)| known != key);
        self
    }

    /// Runs the server, but no other command, by way of this wrapper, for example `nsenter …`. The wrapper must replace
    /// itself with the server.
    #[must_use]
    pub fn with_wrapper(mut self, wrapper: Vec<String>) -> Self {
        self.wrapper = wrapper;
        self
    }

    /// Runs the server and all commands with this program, such as an earlier version; `None`: the one under test.
    #[must_use]
    pub fn with_program(mut self, program: Option<PathBuf>) -> Self {
        self.program = program;
        self
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// The end of the log, over all runs of the server.
    pub fn log(&self) -> String {
        child::last_lines(&self.log_file(), LOG_LINES)
    }

    /// Starts the server and waits until it listens.
    pub fn start(self) -> Result<Server> {
        let ready = self.directory.path().join("ready.json");
        if ready.exists() {
            fs::remove_file(&ready)?;
        }
        let hearth = self.program()?;
        let mut words = self.wrapper.iter().map(AsRef::as_ref).chain([hearth.as_os_str()]);
        let mut command = Command::new(words.next().expect("hearth at least"));
        command.args(words).arg("run").arg("--ready-file").arg(&ready);
        let process = Guarded::spawn(self.prepare(&mut command), &self.log_file())?;
        let listening = wait_for(&ready, &process);
        let addresses = listening.with_context(|| format!("hearth did not start; it printed:\n{}", self.log()))?;
        Ok(Server {
            home: self,
            process,
            addresses,
        })
    }

    /// Creates the database, for commands before the first start under test. Only a server does this, so one starts and
    /// stops.
    pub fn with_database(self) -> Result<Self> {
        let (home, _) = self.start()?.stop()?;
        fs::remove_file(home.log_file())?;
        Ok(home)
    }

    /// Runs another `hearth` command on this data directory. Returns its output.
    pub fn hearth(&self, arguments: &[&str], input: &str) -> Result<String> {
        let mut command = child::bounded(self.program()?, COMMAND_TIMEOUT);
        child::run(self.prepare(command.args(arguments)), input)
    }

    /// Runs a shell script on this data directory, with the path of the binary in `$HEARTH`.
    pub fn run_script(&self, script: &Path) -> Result<Output> {
        let mut command = child::bounded("sh", COMMAND_TIMEOUT);
        command.arg(script).env("HEARTH", self.program()?);
        Ok(self.prepare(&mut command).output()?)
    }

    /// Creates an account.
    pub fn add_account(&self, name: &str, password: &str) -> Result<()> {
        let address = format!("{name}@{DOMAIN}");
        self.hearth(
            &["account", "add", &address, "--password-stdin"],
            &format!("{password}\n"),
        )?;
        Ok(())
    }

    /// The log file, with the output of all runs of the server.
    pub fn log_file(&self) -> PathBuf {
        self.directory.path().join("hearth.log")
    }

    fn program(&self) -> Result<PathBuf> {
        self.program.clone().map_or_else(tools::hearth, Ok)
    }

    /// Sets our settings and removes inherited ones.
    fn prepare<'command>(&self, command: &'command mut Command) -> &'command mut Command {
        for (key, _) in std::env::vars_os() {
            if key.to_string_lossy().starts_with("HEARTH_") {
                command.env_remove(key);
            }
        }
        command
            .current_dir(self.directory.path())
            .envs(self.environment.iter().cloned())
    }
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    // Dropped first, so that nothing writes to the home directory while it is deleted.
    process: Guarded,
    home: Home,
    addresses: Addresses,
}

/// Addresses on which a server listens.
#[derive(Debug, Clone, Copy)]
pub struct Addresses {
    /// Clients, STARTTLS.
    pub c2s: SocketAddr,
    /// Clients, direct TLS.
    pub c2s_tls: SocketAddr,
    /// Other servers, STARTTLS, if enabled.
    pub s2s: Option<SocketAddr>,
    /// Components, if enabled.
    pub components: Option<SocketAddr>,
    /// WebSocket and BOSH without TLS, if enabled.
    pub http: Option<SocketAddr>,
    /// WebSocket and BOSH with TLS, if enabled.
    pub http_tls: Option<SocketAddr>,
    /// Console and monitoring, if enabled.
    pub admin: Option<SocketAddr>,
    /// Console with TLS, if enabled.
    pub admin_tls: Option<SocketAddr>,
}

impl Server {
    /// Starts a new server with SQLite.
    pub fn start() -> Result<Self> {
        Home::new()?.start()
    }

    /// Addresses on which the server listens.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// The server's files and commands.
    pub fn home(&self) -> &Home {
        &self.home
    }

    /// Process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Sends a signal to the process. After SIGSTOP, waits until all of its threads stand still.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        kill(Pid::from_raw(i32::try_from(self.id())?), signal)?;
        while signal == Signal::SIGSTOP && !self.is_stopped()? {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    fn is_stopped(&self) -> Result<bool> {
        for thread in fs::read_dir(format!("/proc/{}/task", self.id()))? {
            if !fs::read_to_string(thread?.path().join("status"))?.contains("State:\tT") {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Path of the self-signed certificate.
    pub fn certificate(&self) -> Result<PathBuf> {
        let directory = self.home.data().join("certs");
        let listing = fs::read_dir(&directory).with_context(|| format!("cannot list {}", directory.display()))?;
        for entry in listing {
            let path = entry?.path();
            if fs::read_to_string(&path).is_ok_and(|text| text.contains("BEGIN CERTIFICATE")) {
                return Ok(path);
            }
        }
        bail!("no certificate in {}", directory.display())
    }

    /// Kills the server (SIGKILL). Its files remain.
    pub fn kill(self) -> Home {
        drop(self.process);
        self.home
    }

    /// Waits until the server has ended after a stop requested elsewhere.
    pub fn wait(self) -> Result<(Home, ExitStatus)> {
        let status = self.process.wait(STOP_TIMEOUT)?;
        Ok((self.home, status))
    }

    /// Sends SIGTERM and waits until the server has ended.
    pub fn stop(self) -> Result<(Home, ExitStatus)> {
        let status = self.process.terminate(STOP_TIMEOUT)?;
        Ok((self.home, status))
    }
}

fn wait_for(ready: &Path, process: &Guarded) -> Result<Addresses> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        // The file may be incomplete at first.
        if let Some(listening) = fs::read(ready).ok().and_then(|text| serde_json::from_slice(&text).ok()) {
            return addresses(&listening);
        }
        ensure!(process.wait_for_output(POLL_INTERVAL), "the process ended");
        ensure!(Instant::now() < deadline, "not listening after {START_TIMEOUT:?}");
    }
}

fn addresses(listening: &Value) -> Result<Addresses> {
    let first = |name: &str| {
        let address = listening[name][0].as_str()?;
        address.parse().ok()
    };
    Ok(Addresses {
        c2s: first("c2s").with_context(|| format!("no address for c2s in {listening}"))?,
        c2s_tls: first("c2s_tls").with_context(|| format!("no address for c2s_tls in {listening}"))?,
        s2s: first("s2s"),
        components: first("components"),
        http: first("http"),
        http_tls: first("http_tls"),
        admin: first("admin"),
        admin_tls: first("admin_tls"),
    })
}
