//! Configures and starts Hearth nodes and imports their accounts. This module encapsulates Hearth's command line and
//! configuration format.

mod control;
mod rooms;

pub(crate) use control::ControlClient;

use crate::child::{self, Child};
use crate::client::{Accounts, SOURCE_ADDRESSES, Security, Target};
use crate::ports::{free_address, is_listening};
use crate::scram::server::Password;
use anyhow::{Context as _, ensure};
use rooms::ROOM_LIMITS;
use std::fmt::Write as _;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// The server's only virtual host.
pub(crate) const DOMAIN: &str = "localhost";

/// A node's data directory and configuration file.
pub(crate) struct ServerSetup {
    binary: PathBuf,
    directory: TempDir,
    configuration: PathBuf,
    starttls: SocketAddr,
    tls: SocketAddr,
    websocket: SocketAddr,
    has_http: bool,
    /// Plain HTTP listener for file transfers.
    files: SocketAddr,
    /// The admin listener, if it is enabled.
    admin: Option<SocketAddr>,
}

impl ServerSetup {
    /// Configures a node called `name`. Uses SQLite unless a `database` URL is given.
    pub(crate) fn build(program: &Path, name: &str, database: Option<&str>) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let setup = Self {
            binary: program.to_owned(),
            configuration: directory.path().join("hearth.toml"),
            starttls: free_address()?,
            tls: free_address()?,
            websocket: free_address()?,
            has_http: false,
            files: free_address()?,
            admin: None,
            directory,
        };
        let cluster_address = free_address()?;
        std::fs::write(
            &setup.configuration,
            setup.configuration_text(name, cluster_address, database),
        )?;
        Ok(setup)
    }

    fn configuration_text(&self, name: &str, cluster_address: SocketAddr, database: Option<&str>) -> String {
        let mut text = format!(
            "domain = {DOMAIN:?}\ndata_dir = {:?}\nnode_name = {name:?}\n\
             [c2s]\nlisten = [\"{}\"]\ntls_listen = [\"{}\"]\n\
             [cluster]\nports = \"{}\"\ninterfaces = [\"{}\"]\n\
             [s2s]\nlisten = []\ntls_listen = []\n[components]\nlisten = []\n\
             [http]\nlisten = []\ntls_listen = []\n\
             [admin]\nlisten = []\ntls_listen = []\n[log]\nlevel = \"warn\"\n\
             [properties]\n{ROOM_LIMITS}",
            self.data_dir(),
            self.starttls,
            self.tls,
            cluster_address.port(),
            cluster_address.ip(),
        );
        if let Some(url) = database {
            let _ = writeln!(text, "[database]\nurl = {url:?}");
        }
        text
    }

    /// Enables WebSocket and file uploads, effective at the next start.
    pub(crate) fn enable_http(&mut self) -> anyhow::Result<()> {
        if !self.has_http {
            let disabled = "[http]\nlisten = []\ntls_listen = []";
            let files = self.files;
            let websocket = self.websocket;
            let enabled = format!("[http]\nlisten = [\"{files}\"]\ntls_listen = [\"{websocket}\"]");
            self.patch_config(disabled, &enabled)?;
            // Upload over plain HTTP to match the baseline.
            let public_url = format!("[properties]\n\"http.public_url\" = \"http://{files}\"\n");
            self.patch_config("[properties]\n", &public_url)?;
            self.has_http = true;
        }
        Ok(())
    }

    /// Enables the admin listener, which serves the metrics, effective at the next start.
    pub(crate) fn enable_metrics(&mut self) -> anyhow::Result<()> {
        let address = free_address()?;
        self.patch_config("[admin]\nlisten = []", &format!("[admin]\nlisten = [\"{address}\"]"))?;
        self.admin = Some(address);
        Ok(())
    }

    /// Returns the URL of the Prometheus metrics. Requires [`Self::enable_metrics`].
    pub(crate) fn metrics_url(&self) -> anyhow::Result<String> {
        let address = self.admin.context("metrics are not enabled")?;
        Ok(format!("http://{address}/metrics"))
    }

    /// Adds a `name = value` line to the properties, effective at the next start.
    pub(crate) fn add_property(&self, assignment: &str) -> anyhow::Result<()> {
        self.patch_config("[properties]\n", &format!("[properties]\n{assignment}\n"))
    }

    /// Replaces `before` with `after` in the configuration file. Fails if nothing changes.
    fn patch_config(&self, before: &str, after: &str) -> anyhow::Result<()> {
        let text = std::fs::read_to_string(&self.configuration)?;
        let changed = text.replace(before, after);
        ensure!(changed != text, "the configuration does not contain {before:?}");
        Ok(std::fs::write(&self.configuration, changed)?)
    }

    /// Runs a `hearth` subcommand to completion.
    pub(crate) fn run_command(&self, args: &[&str]) -> anyhow::Result<()> {
        let status = self.command(&args.join(" "))?.status()?;
        ensure!(status.success(), "`hearth {}` failed: {status}", args.join(" "));
        Ok(())
    }

    /// Imports accounts and their data from an XEP-0227 document.
    pub(crate) fn import_accounts(&self, file: &Path) -> anyhow::Result<()> {
        child::output(self.command("account import")?.arg(file)).map(drop)
    }

    /// Returns the binary's version, without the program name.
    pub(crate) fn version(&self) -> anyhow::Result<String> {
        let output = child::output(&mut self.command("--version")?)?;
        let line = output.lines().next().unwrap_or_default();
        Ok(line.trim_start_matches("hearth ").to_owned())
    }

    /// Returns the URL of the node's default SQLite database.
    pub(crate) fn sqlite_url(&self) -> String {
        format!("sqlite:{}", self.data_dir().join("hearth.db").display())
    }

    fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Starts the server and waits until clients can connect.
    pub(crate) fn start(&self) -> anyhow::Result<Child> {
        let mut child = self.spawn()?;
        self.wait_until_ready(&mut child)?;
        Ok(child)
    }

    /// Starts the server without waiting for it to become ready.
    pub(crate) fn spawn(&self) -> anyhow::Result<Child> {
        Child::start(&mut self.command("run")?)
    }

    /// Waits until clients can connect.
    pub(crate) fn wait_until_ready(&self, child: &mut Child) -> anyhow::Result<()> {
        child.wait_until(|| self.is_ready()).context("hearth did not start")
    }

    /// Returns whether clients can connect.
    pub(crate) fn is_ready(&self) -> bool {
        let has_http = !self.has_http || (is_listening(self.websocket) && is_listening(self.files));
        has_http && is_listening(self.starttls) && is_listening(self.tls)
    }

    /// Returns the socket address of the client listener for `security`.
    pub(crate) fn address(&self, security: Security) -> SocketAddr {
        match security {
            Security::Direct => self.tls,
            Security::WebSocket => self.websocket,
            Security::Plain | Security::Starttls => self.starttls,
        }
    }

    /// Connects to the running node's control socket.
    pub(crate) fn control(&self) -> anyhow::Result<ControlClient> {
        ControlClient::connect(&self.data_dir().join("control.sock"))
    }

    /// Builds a `hearth` command that uses this node's configuration and inherits no `HEARTH_*` variables.
    pub(crate) fn command(&self, arguments: &str) -> anyhow::Result<Command> {
        Ok(self.prepare(child::command(&self.binary, None)?, arguments))
    }

    /// Builds a command in which `launcher`, such as a profiler, runs the server.
    pub(crate) fn run_under(&self, mut launcher: Command) -> Command {
        launcher.arg(&self.binary);
        self.prepare(launcher, "run")
    }

    fn prepare(&self, mut command: Command, arguments: &str) -> Command {
        let variables = std::env::vars_os().map(|(name, _)| name);
        for name in variables.filter(|name| name.to_string_lossy().starts_with("HEARTH_")) {
            command.env_remove(name);
        }
        command
            .args(arguments.split(' '))
            .env("HEARTH_CONFIG", &self.configuration)
            .current_dir(self.directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        command
    }

    /// Creates the database and imports accounts with precomputed SCRAM credentials, leaving the server stopped.
    pub(crate) fn init_database(&self, accounts: usize) -> anyhow::Result<()> {
        // The database is created on first startup.
        drop(self.start()?);
        self.add_accounts(&Accounts::default(), accounts)
    }

    /// Imports accounts, whether or not the server is running.
    pub(crate) fn add_accounts(&self, names: &Accounts, count: usize) -> anyhow::Result<()> {
        let mut command = self.command("account import")?;
        command.stdin(Stdio::piped());
        let mut child = command.spawn().context("failed to start hearth")?;
        let mut input = child.stdin.take().context("stdin should be piped")?;
        let write_result = input.write_all(import_records(names, count).as_bytes());
        drop(input);
        let status = child.wait()?;
        ensure!(status.success(), "`hearth account import` failed: {status}");
        Ok(write_result?)
    }
}

/// Returns a target that logs in at `addresses` with the accounts created by [`ServerSetup::init_database`].
pub(crate) fn target(addresses: Vec<SocketAddr>, security: Security) -> Target {
    Target {
        domain: DOMAIN.to_owned(),
        addresses,
        security,
        accounts: Accounts::default(),
        sources: SOURCE_ADDRESSES,
    }
}

/// Resolves the server binary, defaulting to `hearth` next to this executable.
pub(crate) fn binary_path(path: Option<&Path>) -> std::io::Result<PathBuf> {
    match path {
        Some(path) => Ok(path.to_owned()),
        None => Ok(std::env::current_exe()?.with_file_name("hearth")),
    }
}

/// Renders the accounts as JSON Lines. They share one salt so that the load generator derives the keys only once.
fn import_records(names: &Accounts, count: usize) -> String {
    let keys = Password::new(&names.password).to_json();
    (0..count)
        .map(|number| format!("{{\"jid\":\"{}@{DOMAIN}\",{keys}}}\n", names.user(number)))
        .collect()
}
