//! Runs `hearth` processes on ephemeral ports, each with its own data directory.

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

/// The test servers' domain, for which they generate a self-signed certificate.
pub const DOMAIN: &str = "localhost";

/// Startup timeout, allowing for a debug build, migrations and a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a CLI command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// How often to poll for the ready file.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of log lines to include in errors.
const LOG_LINES: usize = 40;

/// A node's data directory and configuration, which persist across restarts.
#[derive(Debug)]
pub struct Home {
    directory: TempDir,
    environment: Vec<(String, String)>,
    wrapper: Vec<String>,
    /// Overrides the binary under test.
    binary: Option<PathBuf>,
}

impl Home {
    /// Creates an empty home configured for SQLite.
    pub fn new() -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("hearth-test.").tempdir()?;
        let url = format!("sqlite:{}", directory.path().join("data/hearth.db").display());
        let mut home = Self {
            directory,
            environment: Vec::new(),
            wrapper: Vec::new(),
            binary: None,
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
            // The default iteration count would slow the tests down considerably.
            ("HEARTH_PROPERTIES__SASL__SCRAM_ITERATIONS", "4096"),
        ] {
            home = home.with(key, value);
        }
        Ok(home)
    }

    /// Creates an empty home for node `n{number}` in a local cluster that shares `database`.
    pub fn in_cluster(number: usize, database: &str) -> Result<Self> {
        Ok(Self::new()?
            .with("HEARTH_DATABASE__URL", database)
            .with("HEARTH_NODE_NAME", &format!("n{number}"))
            .with("HEARTH_CLUSTER__INTERFACES", "127.0.0.1")
            .with("HEARTH_CLUSTER__PORTS", &ports::reserve()?.to_string()))
    }

    /// Sets an environment variable, such as `HEARTH_DATABASE__URL`.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.environment.retain(|(known, _)| known != key);
        self.environment.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Unsets an environment variable.
    #[must_use]
    pub fn without(mut self, key: &str) -> Self {
        self.environment.retain(|(known, _)| known != key);
        self
    }

    /// Launches the server through a wrapper such as `nsenter …`, which must `exec` it. CLI commands are not wrapped.
    #[must_use]
    pub fn with_wrapper(mut self, wrapper: Vec<String>) -> Self {
        self.wrapper = wrapper;
        self
    }

    /// Uses a different binary, such as an earlier version, for the server and all commands. `None` selects the one
    /// under test.
    #[must_use]
    pub fn with_binary(mut self, binary: Option<PathBuf>) -> Self {
        self.binary = binary;
        self
    }

    /// Returns the path to the data directory, which may not exist yet.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Returns the tail of the log, which spans restarts.
    pub fn log(&self) -> String {
        child::last_lines(&self.log_file(), LOG_LINES)
    }

    /// Starts the server and waits until it is listening.
    pub fn start(self) -> Result<Server> {
        let ready = self.directory.path().join("ready.json");
        if ready.exists() {
            fs::remove_file(&ready)?;
        }
        let hearth = self.binary()?;
        let mut argv = self.wrapper.iter().map(AsRef::as_ref).chain([hearth.as_os_str()]);
        let mut command = Command::new(argv.next().expect("argv always includes the binary"));
        command.args(argv).arg("run").arg("--ready-file").arg(&ready);
        let process = Guarded::spawn(self.prepare(&mut command), &self.log_file())?;
        let listening = wait_for(&ready, &process);
        let addresses = listening.with_context(|| format!("hearth did not start; it printed:\n{}", self.log()))?;
        Ok(Server {
            home: self,
            process,
            addresses,
        })
    }

    /// Creates the database so that commands can run before the test starts the server. Only the server creates
    /// databases, so this starts and stops it once.
    pub fn with_database(self) -> Result<Self> {
        let (home, _) = self.start()?.stop()?;
        fs::remove_file(home.log_file())?;
        Ok(home)
    }

    /// Runs a `hearth` CLI command against this home with `input` on stdin, and returns its stdout.
    pub fn hearth(&self, arguments: &[&str], input: &str) -> Result<String> {
        let mut command = child::bounded(self.binary()?, COMMAND_TIMEOUT);
        child::run(self.prepare(command.args(arguments)), input)
    }

    /// Runs a shell script against this home, with the binary's path in `$HEARTH`.
    pub fn run_script(&self, script: &Path) -> Result<Output> {
        let mut command = child::bounded("sh", COMMAND_TIMEOUT);
        command.arg(script).env("HEARTH", self.binary()?);
        Ok(self.prepare(&mut command).output()?)
    }

    /// Creates the account `name` on `DOMAIN`.
    pub fn add_account(&self, name: &str, password: &str) -> Result<()> {
        let jid = format!("{name}@{DOMAIN}");
        self.hearth(&["account", "add", &jid, "--password-stdin"], &format!("{password}\n"))?;
        Ok(())
    }

    /// Returns the path to the log file, which every run of the server appends to.
    pub fn log_file(&self) -> PathBuf {
        self.directory.path().join("hearth.log")
    }

    fn binary(&self) -> Result<PathBuf> {
        self.binary.clone().map_or_else(tools::hearth, Ok)
    }

    /// Sets the working directory and replaces any inherited `HEARTH_*` variables with ours.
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

/// A running `hearth` process, killed on drop.
#[derive(Debug)]
pub struct Server {
    // Dropped first, so that nothing writes to the home directory while it is deleted.
    process: Guarded,
    home: Home,
    addresses: Addresses,
}

/// The socket addresses that a server is listening on.
#[derive(Debug, Clone, Copy)]
pub struct Addresses {
    /// Client connections with STARTTLS.
    pub c2s: SocketAddr,
    /// Client connections with direct TLS.
    pub c2s_tls: SocketAddr,
    /// Federation with STARTTLS, if enabled.
    pub s2s: Option<SocketAddr>,
    /// External components, if enabled.
    pub components: Option<SocketAddr>,
    /// WebSocket and BOSH without TLS, if enabled.
    pub http: Option<SocketAddr>,
    /// WebSocket and BOSH with TLS, if enabled.
    pub http_tls: Option<SocketAddr>,
    /// Admin console and monitoring without TLS, if enabled.
    pub admin: Option<SocketAddr>,
    /// Admin console with TLS, if enabled.
    pub admin_tls: Option<SocketAddr>,
}

impl Server {
    /// Starts a new server with SQLite.
    pub fn start() -> Result<Self> {
        Home::new()?.start()
    }

    /// Returns the listen addresses from the server's ready file.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Returns the server's home, for accessing its files and running CLI commands.
    pub fn home(&self) -> &Home {
        &self.home
    }

    /// Returns the server's PID.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Sends a signal to the process. For SIGSTOP, also waits until every thread has stopped.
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

    /// Returns the path to the self-signed certificate.
    pub fn certificate(&self) -> Result<PathBuf> {
        let directory = self.home.data().join("certs");
        let listing = fs::read_dir(&directory).with_context(|| format!("failed to list {}", directory.display()))?;
        for entry in listing {
            let path = entry?.path();
            if fs::read_to_string(&path).is_ok_and(|text| text.contains("BEGIN CERTIFICATE")) {
                return Ok(path);
            }
        }
        bail!("no certificate in {}", directory.display())
    }

    /// Kills the server with SIGKILL and returns its home so that it can be restarted.
    pub fn kill(self) -> Home {
        drop(self.process);
        self.home
    }

    /// Waits for the server to exit after a shutdown that was triggered elsewhere.
    pub fn wait(self) -> Result<(Home, ExitStatus)> {
        let status = self.process.wait(STOP_TIMEOUT)?;
        Ok((self.home, status))
    }

    /// Sends SIGTERM and waits for the server to exit.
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
        ensure!(process.wait_for_output(POLL_INTERVAL), "the process exited");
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
