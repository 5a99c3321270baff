//! A private PostgreSQL server with the default durability settings.

use crate::child::{self, Child};
use crate::ports::free_address;
use anyhow::{Context as _, ensure};
use std::net::SocketAddr;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// User for PostgreSQL, which refuses to run as root. Its package creates this user.
const USER: &str = "postgres";

/// A server in a temporary directory.
pub(crate) struct Postgres {
    address: SocketAddr,
    programs: PathBuf,
    // Dropped in this order: the server, then its files.
    child: Child,
    directory: TempDir,
}

impl Postgres {
    /// Creates a server, starts it and waits until it accepts connections.
    pub(crate) fn start() -> anyhow::Result<Self> {
        let programs = programs()?;
        let directory = tempfile::tempdir()?;
        change_owner(directory.path())?;
        let data = directory.path().join("data");
        let mut initdb = command(&programs, "initdb", directory.path())?;
        initdb
            .arg("-D")
            .arg(&data)
            .args(["-U", USER, "-A", "trust", "-E", "UTF8", "--locale=C"])
            .stdout(Stdio::null());
        let status = initdb.status()?;
        ensure!(status.success(), "initdb failed: {status}");

        let address = free_address()?;
        let mut server = command(&programs, "postgres", directory.path())?;
        server
            .arg("-D")
            .arg(&data)
            .args(["-c", "listen_addresses=127.0.0.1"])
            .arg("-p")
            .arg(address.port().to_string())
            .arg("-k")
            .arg(directory.path())
            .stderr(Stdio::null());
        let mut child = Child::start(&mut server)?;
        child
            .wait_until(|| is_ready(&programs, address))
            .context("PostgreSQL did not start")?;
        Ok(Self {
            address,
            programs,
            child,
            directory,
        })
    }

    /// ID of the process that starts all others.
    pub(crate) fn pid(&self) -> i32 {
        self.child.pid()
    }

    /// URL of the default database.
    pub(crate) fn url(&self) -> String {
        self.url_of(USER)
    }

    /// Creates an empty database and returns its URL.
    pub(crate) fn create(&self, name: &str) -> anyhow::Result<String> {
        self.run_client("createdb", &[name])?;
        Ok(self.url_of(name))
    }

    /// Collects statistics about the default database, as PostgreSQL itself does some time after many changes.
    pub(crate) fn analyze(&self) -> anyhow::Result<()> {
        self.run_client("vacuumdb", &["--quiet", "--analyze", USER])
    }

    fn run_client(&self, program: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let mut client = command(&self.programs, program, self.directory.path())?;
        client
            .args(["-h", "127.0.0.1", "-U", USER, "-p"])
            .arg(self.address.port().to_string())
            .args(arguments);
        let status = client.status()?;
        ensure!(status.success(), "{program} failed: {status}");
        Ok(())
    }

    fn url_of(&self, name: &str) -> String {
        format!("postgres://{USER}@{}/{name}", self.address)
    }
}

/// Directory of the server's programs.
fn programs() -> anyhow::Result<PathBuf> {
    let mut directories = testenv::programs::host_directories().into_iter();
    directories
        .find(|directory| ["initdb", "vacuumdb"].iter().all(|name| directory.join(name).is_file()))
        .context(
            "PostgreSQL is not installed: install it, name another by --postgres, or leave the \
         trial out by --without-postgres",
        )
}

fn command(programs: &Path, name: &str, directory: &Path) -> anyhow::Result<Command> {
    let mut command = child::command(&programs.join(name), Some(USER))?;
    command.current_dir(directory).stdin(Stdio::null());
    Ok(command)
}

fn is_ready(programs: &Path, address: SocketAddr) -> bool {
    let port = address.port().to_string();
    Command::new(programs.join("pg_isready"))
        .args(["-q", "-h", "127.0.0.1", "-U", USER, "-p", &port])
        .status()
        .is_ok_and(|status| status.success())
}

/// Gives the directory to PostgreSQL's user, if this process is root.
fn change_owner(directory: &Path) -> anyhow::Result<()> {
    if nix::unistd::Uid::effective().is_root() {
        let user = nix::unistd::User::from_name(USER)?.with_context(|| format!("there is no user {USER}"))?;
        chown(directory, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
    }
    Ok(())
}
