//! Manages one `hearth` process in the local cluster.

use std::{
    ffi::OsString,
    fmt,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use tokio::{
    io::AsyncWriteExt,
    process::{Child, Command},
};

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a graceful shutdown, during which the node hands its sessions over to peers.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval for the ready file.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A cluster node, either running or stopped.
pub(crate) struct Node {
    number: u16,
    hearth: PathBuf,
    directory: PathBuf,
    database: String,
    running: Option<RunningProcess>,
}

struct RunningProcess {
    process: Child,
    /// A shell that terminates the node when this process exits, even if it is killed.
    watchdog: Child,
    pid: u32,
}

impl Node {
    pub(crate) fn new(number: u16, hearth: &Path, directory: &Path, database: &str) -> Self {
        Self {
            number,
            hearth: hearth.to_owned(),
            directory: directory.to_owned(),
            database: database.to_owned(),
            running: None,
        }
    }

    pub(crate) fn name(&self) -> String {
        format!("n{}", self.number)
    }

    pub(crate) fn binary(&self) -> &Path {
        &self.hearth
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.directory.join(self.name())
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.directory.join(self.name()).with_extension("log")
    }

    /// Returns the process ID, or `None` if the node is not running.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.running.as_ref().map(|running| running.pid)
    }

    /// Starts the node and waits until it accepts clients.
    pub(crate) async fn start(&mut self) -> Result<()> {
        let ready = self.directory.join(self.name()).with_extension("ready");
        if ready.exists() {
            fs::remove_file(&ready)?;
        }

        let log = File::options().create(true).append(true).open(self.log_path())?;
        let mut command = self.command();
        command.arg("run").arg("--ready-file").arg(&ready);
        // Use a separate process group so that Ctrl-C reaches only this process, which then stops the nodes gracefully.
        command.process_group(0).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let process = command.spawn().context("failed to start hearth")?;
        let pid = process.id().context("spawned process has no PID")?;
        let watchdog = Command::new("sh")
            .args(["-c", r#"read -r line; kill -TERM "$0""#, &pid.to_string()])
            .process_group(0)
            .stdin(Stdio::piped())
            .kill_on_drop(false)
            .spawn()
            .context("failed to start sh")?;
        self.running = Some(RunningProcess { process, watchdog, pid });

        let started = Instant::now();
        while !ready.exists() {
            if let Some(status) = self.take_exit_status() {
                bail!("{} exited ({status}); see {}", self.name(), self.log_path().display());
            }
            ensure!(
                started.elapsed() < START_TIMEOUT,
                "{} did not become ready; see {}",
                self.name(),
                self.log_path().display()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the exit status if the node has exited since the last call.
    pub(crate) fn take_exit_status(&mut self) -> Option<ExitStatus> {
        let running = self.running.as_mut()?;
        let status = running.process.try_wait().ok()??;
        // Kill the watchdog so that it cannot signal a reused PID.
        let _ = running.watchdog.start_kill();
        self.running = None;
        Some(status)
    }

    /// Requests a graceful shutdown by closing the watchdog's stdin.
    pub(crate) fn request_stop(&mut self) {
        if let Some(running) = &mut self.running {
            drop(running.watchdog.stdin.take());
        }
    }

    /// Waits for the process to exit, killing it after [`STOP_TIMEOUT`].
    pub(crate) async fn wait_for_exit(&mut self) {
        if let Some(mut running) = self.running.take()
            && tokio::time::timeout(STOP_TIMEOUT, running.process.wait())
                .await
                .is_err()
        {
            println!("{} did not exit within {STOP_TIMEOUT:?}; killing it", self.name());
            let _ = running.process.kill().await;
        }
    }

    /// Runs a `hearth` subcommand against this node's data directory and returns its output.
    pub(crate) async fn run_cli(&self, arguments: &[&str], input: &str) -> Result<String> {
        let mut command = self.command();
        command.args(arguments).kill_on_drop(true);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().context("failed to start hearth")?;
        let mut stdin = child.stdin.take().context("failed to open hearth's stdin")?;
        // Some commands never read their input, so ignore write errors and rely on the exit status.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        let output = child.wait_with_output().await?;
        ensure!(
            output.status.success(),
            "hearth {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim_end()
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Builds a `hearth` command with this node's configuration, dropping inherited `HEARTH_*` variables.
    fn command(&self) -> Command {
        let mut command = Command::new(&self.hearth);
        let is_hearth_var = |key: &OsString| key.to_string_lossy().starts_with("HEARTH_");
        for (key, _) in std::env::vars_os().filter(|(key, _)| is_hearth_var(key)) {
            command.env_remove(key);
        }
        let [starttls, direct_tls, s2s, http, http_tls, admin, admin_tls, cluster] = self.ports();
        command
            .current_dir(&self.directory)
            .env("HEARTH_DATA_DIR", self.data_dir())
            .env("HEARTH_NODE_NAME", self.name())
            .env("HEARTH_DATABASE__URL", &self.database)
            .env("HEARTH_C2S__LISTEN", format!("127.0.0.1:{starttls}"))
            .env("HEARTH_C2S__TLS_LISTEN", format!("127.0.0.1:{direct_tls}"))
            .env("HEARTH_S2S__LISTEN", format!("127.0.0.1:{s2s}"))
            .env("HEARTH_S2S__TLS_LISTEN", "")
            .env("HEARTH_COMPONENTS__LISTEN", "")
            .env("HEARTH_HTTP__LISTEN", format!("127.0.0.1:{http}"))
            .env("HEARTH_HTTP__TLS_LISTEN", format!("127.0.0.1:{http_tls}"))
            .env("HEARTH_ADMIN__LISTEN", format!("127.0.0.1:{admin}"))
            .env("HEARTH_ADMIN__TLS_LISTEN", format!("127.0.0.1:{admin_tls}"))
            .env("HEARTH_CLUSTER__INTERFACES", "127.0.0.1")
            .env("HEARTH_CLUSTER__PORTS", cluster.to_string());
        command
    }

    /// Returns the ports for c2s STARTTLS, c2s direct TLS, s2s, HTTP, HTTPS, the admin console and monitoring, the
    /// admin console over TLS, and cluster traffic.
    fn ports(&self) -> [u16; 8] {
        let index = self.number - 1;
        let console = 9090 + 100 * index;
        [
            5222 + 100 * index,
            5223 + 100 * index,
            5269 + 100 * index,
            7070 + 100 * index,
            7443 + 100 * index,
            console,
            console + 1,
            5701 + index,
        ]
    }
}

impl fmt::Display for Node {
    /// Formats the node as a row of the status table.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [starttls, direct_tls, _, _, _, admin, _, cluster] = self.ports().map(|port| format!("127.0.0.1:{port}"));
        let pid = self.pid().map_or_else(|| "-".to_owned(), |pid| pid.to_string());
        let name = self.name();
        write!(
            f,
            "{name:6}  {starttls:14}  {direct_tls:14}  http://{admin:14}  {cluster:14}  {pid}"
        )
    }
}
