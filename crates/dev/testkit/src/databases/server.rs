//! A private database server that shuts down when its owner is dropped or killed.

use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::unprivileged::UnprivilegedUser;
use super::{Kind, mariadb, mysql, postgres};

/// Startup timeout. Starting normally takes a second or two on an idle machine.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The durability guarantee for committed transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Production durability, for benchmarks.
    Full,
    /// Commits survive a process crash but not a power failure, which speeds up tests.
    Relaxed,
}

/// A running database server.
pub struct Server {
    kind: Kind,
    pub(super) instance: Instance,
    supervisor: Child,
    commands: Option<ChildStdin>,
    replies: BufReader<ChildStdout>,
}

/// A private network in which the server also accepts TCP connections, without a password.
#[derive(Clone)]
pub struct Network {
    /// Prefix that runs a command inside the network, such as `ip netns exec`.
    pub enter_command: Vec<String>,
    /// The server's IP address in the network.
    pub address: IpAddr,
}

/// The directories, OS user and network settings of a database server.
pub(super) struct Instance {
    /// Temporary directory, deleted when the server is dropped.
    pub(super) directory: PathBuf,
    /// Data directory, either inside `directory` or in a persistent location.
    pub(super) data: PathBuf,
    /// The user to switch to when the tests run as root, which database servers do not allow.
    user: Option<UnprivilegedUser>,
    pub(super) network: Option<Network>,
    /// TCP port to listen on, in `network` if set and on the loopback interface otherwise.
    pub(super) port: Option<u16>,
}

/// Shell script that starts and stops the server in response to commands on stdin. When the owner closes the pipe or
/// dies, the script stops the server and removes its directory. `$1` is the directory, and the remaining arguments are
/// the server command.
const SUPERVISOR: &str = r#"
directory=$1; shift
# The owner may die before it reads a reply.
trap : PIPE
children() { cat "/proc/$server/task/$server/children" 2>/dev/null || pgrep -P "$server" 2>/dev/null; }
signal() { [ -n "$server" ] && kill -"$1" "$server" $(children) 2>/dev/null; }
stop() { signal CONT; [ -n "$server" ] && kill -"$HEARTH_STOP_SIGNAL" "$server" 2>/dev/null; wait "$server" 2>/dev/null; server=; }
while read -r command; do
  case $command in
    start) "$@" >>"$directory/log" 2>&1 & server=$!; echo started ;;
    stop) stop; echo stopped ;;
    kill) signal KILL; wait "$server" 2>/dev/null; server=; echo killed ;;
    freeze) signal STOP; echo frozen ;;
    unfreeze) signal CONT; echo unfrozen ;;
  esac
done
stop
rm -rf "$directory"
"#;

impl Server {
    /// Initializes and starts an empty server, which takes a few seconds.
    pub fn start(kind: Kind, durability: Durability) -> Result<Self> {
        Self::start_with(kind, durability, None, None)
    }

    /// Starts a PostgreSQL server that is also reachable in the test's own network.
    pub fn start_in_network(durability: Durability, network: Network) -> Result<Self> {
        Self::start_with(Kind::Postgres, durability, None, Some(network))
    }

    /// Starts a server with a persistent data directory, reusing any data from an earlier run.
    pub fn start_with_data_dir(kind: Kind, durability: Durability, data: &Path) -> Result<Self> {
        Self::start_with(kind, durability, Some(data), None)
    }

    fn start_with(kind: Kind, durability: Durability, data: Option<&Path>, network: Option<Network>) -> Result<Self> {
        Self::launch(kind, Instance::new(kind, data, network)?, durability)
    }

    pub(super) fn launch(kind: Kind, instance: Instance, durability: Durability) -> Result<Self> {
        let command = match (kind, mysql::binary_path("mysqld")) {
            (Kind::Postgres, _) => postgres::prepare(&instance, durability)?,
            (_, Some(mysqld)) => mysql::prepare(&mysqld, &instance, durability)?,
            (_, None) => mariadb::prepare(&instance, durability)?,
        };
        let mut server = Self::supervise(kind, instance, &command)?;
        server.restart()?;
        Ok(server)
    }

    /// Starts a PostgreSQL server on a loopback port, with the default limits of a fresh installation.
    pub fn start_on_port(port: u16) -> Result<Self> {
        Self::launch(
            Kind::Postgres,
            Instance::on_port(Kind::Postgres, port)?,
            Durability::Relaxed,
        )
    }

    /// Starts a MariaDB or MySQL server that listens on a loopback port as well as on the socket in [`Server::url`].
    pub fn start_mysql_on_port(port: u16) -> Result<Self> {
        Self::launch(Kind::Mysql, Instance::on_port(Kind::Mysql, port)?, Durability::Relaxed)
    }

    /// Like [`Server::start_mysql_on_port`], but listens in a private network. The caller must create a remote user.
    pub fn start_mysql_in_network(port: u16, network: Network) -> Result<Self> {
        let mut instance = Instance::on_port(Kind::Mysql, port)?;
        instance.network = Some(network);
        Self::launch(Kind::Mysql, instance, Durability::Relaxed)
    }

    /// Spawns the supervisor without starting the server.
    pub(super) fn supervise(kind: Kind, instance: Instance, server: &Command) -> Result<Self> {
        // PostgreSQL needs a chance to terminate its children and free its shared memory.
        let stop_signal = if instance.has_data_file("PG_VERSION") {
            "QUIT"
        } else {
            "KILL"
        };
        let mut supervisor = Command::new("sh");
        supervisor
            .args(["-c", SUPERVISOR, "supervisor"])
            .arg(&instance.directory);
        let enter_command = instance.network.iter().flat_map(|network| &network.enter_command);
        supervisor
            .args(enter_command)
            .arg(server.get_program())
            .args(server.get_args());
        // Use a separate process group so that a signal sent to the tests cannot kill the supervisor before it cleans
        // up.
        supervisor.env("HEARTH_STOP_SIGNAL", stop_signal).process_group(0);
        let mut supervisor = supervisor
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("failed to start sh")?;

        let commands = supervisor.stdin.take();
        let replies = BufReader::new(
            supervisor
                .stdout
                .take()
                .context("failed to capture the supervisor's stdout")?,
        );
        Ok(Self {
            kind,
            instance,
            supervisor,
            commands,
            replies,
        })
    }

    /// Returns the URL of the server's default database.
    #[must_use]
    pub fn url(&self) -> String {
        match self.kind {
            Kind::Postgres => postgres::url(&self.instance),
            _ => mariadb::url(&self.instance),
        }
    }

    /// Stops the server abruptly, leaving it unreachable until [`Server::restart`].
    pub fn stop(&mut self) -> Result<()> {
        self.command("stop", "stopped")
    }

    /// Sends SIGKILL to all server processes, so clients get no shutdown notice.
    pub fn kill(&mut self) -> Result<()> {
        self.command("kill", "killed")
    }

    /// Runs statements with the database's command-line client and returns the output, one row per line.
    pub fn query(&self, sql: &str) -> Result<String> {
        let output = match self.kind {
            Kind::Postgres => postgres::client(&self.instance, sql)?,
            _ => mariadb::client(&self.instance, sql)?,
        }
        .output()?;
        ensure!(
            output.status.success(),
            "{sql}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    /// Polls a query until it returns `expected`.
    pub fn wait_for(&self, sql: &str, expected: &str) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.query(sql).is_ok_and(|result| result == expected) {
            ensure!(
                Instant::now() < deadline,
                "timed out waiting for {sql} to return {expected}; server log: {}",
                self.log()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Restarts the server with its committed data and waits until it accepts connections.
    pub fn restart(&mut self) -> Result<()> {
        self.command("start", "started")?;
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.is_ready()? {
            ensure!(
                Instant::now() < deadline,
                "{} failed to start; server log: {}",
                self.kind,
                self.log()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Suspends the server's processes without closing connections, so queries hang until [`Server::unfreeze`].
    pub fn freeze(&mut self) -> Result<()> {
        self.command("freeze", "frozen")
    }

    /// Resumes the processes suspended by [`Server::freeze`].
    pub fn unfreeze(&mut self) -> Result<()> {
        self.command("unfreeze", "unfrozen")
    }

    /// Takes a crash-consistent copy of the data while the server keeps its connections.
    pub fn save_snapshot(&mut self) -> Result<()> {
        self.freeze()?;
        copy_directory(&self.instance.data, &self.instance.directory.join("snapshot"))?;
        self.unfreeze()
    }

    /// Restarts the server without the commits since [`Server::save_snapshot`], like a failover to a lagging replica.
    pub fn revert_to_snapshot(&mut self) -> Result<()> {
        self.stop()?;
        std::fs::remove_dir_all(&self.instance.data)?;
        copy_directory(&self.instance.directory.join("snapshot"), &self.instance.data)?;
        self.restart()
    }

    fn command(&mut self, command: &str, expected: &str) -> Result<()> {
        let commands = self.commands.as_mut().context("the supervisor has exited")?;
        writeln!(commands, "{command}").context("the supervisor has exited")?;
        let mut response = String::new();
        self.replies
            .read_line(&mut response)
            .context("the supervisor has exited")?;
        ensure!(
            response.trim() == expected,
            "unexpected reply from the {} supervisor: {response:?}",
            self.kind
        );
        Ok(())
    }

    fn is_ready(&self) -> Result<bool> {
        let mut ping = match self.kind {
            Kind::Postgres => postgres::ping(&self.instance)?,
            _ => mariadb::ping(&self.instance)?,
        };
        ping.stdout(Stdio::null()).stderr(Stdio::null());
        Ok(ping.status()?.success())
    }

    /// Returns the contents of the server log.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.instance.directory.join("log")).unwrap_or_default()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.commands.take());
        let _ = self.supervisor.wait();
    }
}

impl Instance {
    pub(super) fn on_port(kind: Kind, port: u16) -> Result<Self> {
        Ok(Self {
            port: Some(port),
            ..Self::new(kind, None, None)?
        })
    }

    fn new(kind: Kind, data: Option<&Path>, network: Option<Network>) -> Result<Self> {
        kind.prerequisite().context("SQLite has no server")?.require()?;
        // Ignore TMPDIR, because Unix socket paths must be short.
        let directory = tempfile::Builder::new().prefix("hearth-db-").tempdir_in("/tmp")?.keep();
        // Anyone who can reach the socket gets superuser access.
        std::fs::set_permissions(&directory, std::fs::Permissions::from_mode(0o700))?;
        if let Some(data) = data {
            std::fs::create_dir_all(data).with_context(|| format!("failed to create {}", data.display()))?;
        }

        let tools = testenv::programs::tools_directory();
        let required_dirs: Vec<&Path> = tools
            .as_deref()
            .into_iter()
            .chain(data.and_then(Path::parent))
            .collect();
        let user = UnprivilegedUser::if_root(&required_dirs)?;
        if let Some(user) = &user {
            for path in [Some(directory.as_path()), data].into_iter().flatten() {
                user.take_ownership(path)?;
            }
        }

        Ok(Self {
            data: data.map_or_else(|| directory.join("data"), Path::to_path_buf),
            directory,
            user,
            network,
            port: None,
        })
    }

    /// Returns the IP address on which `port` is reachable.
    pub(super) fn host(&self) -> IpAddr {
        self.network
            .as_ref()
            .map_or(Ipv4Addr::LOCALHOST.into(), |network| network.address)
    }

    /// Returns whether `file` already exists in the data directory.
    pub(super) fn has_data_file(&self, file: &str) -> bool {
        self.data.join(file).exists()
    }

    /// Builds a command that runs as the server's user.
    pub(super) fn command(&self, program: &Path) -> Command {
        match &self.user {
            Some(user) => user.command(program),
            None => Command::new(program),
        }
    }

    /// Runs a command to completion.
    pub(super) fn run(mut command: Command) -> Result<()> {
        let output = command
            .stdin(Stdio::null())
            .output()
            .with_context(|| format!("failed to run {command:?}"))?;
        ensure!(
            output.status.success(),
            "{command:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(from).arg(to);
    Instance::run(copy)
}
