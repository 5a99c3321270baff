//! Child processes that cannot leak: they are killed at a deadline or when their parent exits.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{PipeReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Time between SIGTERM at the deadline and SIGKILL.
const KILL_AFTER_SECS: u64 = 5;

/// Wraps a command in coreutils' `timeout`, which enforces the deadline even if this process dies first.
///
/// The child stays in our process group, so killing the group also kills it.
pub fn bounded(program: impl AsRef<OsStr>, deadline: Duration) -> Command {
    let mut command = Command::new("timeout");
    command
        .arg("--foreground")
        .arg(format!("--kill-after={KILL_AFTER_SECS}"))
        .arg(deadline.as_secs().to_string())
        .arg(program);
    command
}

/// Runs a command to completion with `input` on stdin, and returns its stdout. On failure, the error includes stdout
/// and stderr.
pub fn run(command: &mut Command, input: &str) -> Result<String> {
    let name = format!("{command:?}");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("failed to start {name}"))?;
    let mut stdin = child.stdin.take().expect("standard input is piped");
    // Ignore write errors, since some commands never read stdin. Only the exit status matters.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    let output = child.wait_with_output()?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("{name} ended with {}\n{printed}{errors}", output.status);
    }
    Ok(printed)
}

/// A child process that is killed on drop or when this process exits.
#[derive(Debug)]
pub struct Guarded {
    child: Child,
    watchdog: Child,
    /// Signaled whenever the child writes output. The mutex makes `Guarded` shareable between tasks.
    output: Mutex<Receiver<()>>,
}

impl Guarded {
    /// Spawns `command`, appending its output to `log`.
    ///
    /// A watchdog process kills the child when our end of a pipe closes, which the kernel guarantees no matter how this
    /// process exits.
    pub fn spawn(command: &mut Command, log: &Path) -> Result<Self> {
        let name = format!("{command:?}");
        let log = File::options().create(true).append(true).open(log)?;
        let (reader, writer) = std::io::pipe()?;
        let spawned = command
            .stdin(Stdio::null())
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .spawn();
        // Drop the command's copies of the write end so that the pipe reaches EOF when the child exits.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = spawned.with_context(|| format!("failed to start {name}"))?;
        let watchdog = match spawn_watchdog(child.id()) {
            Ok(watchdog) => watchdog,
            Err(error) => {
                child.kill()?;
                child.wait()?;
                return Err(error);
            }
        };
        Ok(Self {
            child,
            watchdog,
            output: Mutex::new(copy_output(reader, log)),
        })
    }

    /// Returns the child's PID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits up to `timeout` for output. Returns `false` if the child has exited.
    pub fn wait_for_output(&self, timeout: Duration) -> bool {
        let output = self.output.lock().unwrap_or_else(PoisonError::into_inner);
        output.recv_timeout(timeout) != Err(RecvTimeoutError::Disconnected)
    }

    /// Sends SIGTERM and waits for the exit status. Kills the child after the timeout.
    pub fn terminate(self, timeout: Duration) -> Result<ExitStatus> {
        let pid = i32::try_from(self.child.id()).context("PID out of range")?;
        kill(Pid::from_raw(pid), Signal::SIGTERM)?;
        self.wait(timeout)
    }

    /// Waits for the child to exit on its own, killing it after `timeout`.
    pub fn wait(mut self, timeout: Duration) -> Result<ExitStatus> {
        let deadline = Instant::now() + timeout;
        while self.wait_for_output(deadline.saturating_duration_since(Instant::now())) {
            ensure!(
                Instant::now() < deadline,
                "the process is still running after {timeout:?}"
            );
        }
        Ok(self.child.wait()?)
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        // Stop the watchdog first, because the child's PID may be reused once it is reaped.
        let _ = self.watchdog.kill();
        let _ = self.watchdog.wait();
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn_watchdog(pid: u32) -> Result<Child> {
    Command::new("sh")
        .args(["-c", r#"read -r line; kill -KILL "$0""#, &pid.to_string()])
        .stdin(Stdio::piped())
        .spawn()
        .context("failed to start sh")
}

/// Copies output to `log` on a background thread until EOF, signaling the returned channel after each chunk.
fn copy_output(mut reader: PipeReader, mut log: File) -> Receiver<()> {
    // The signals carry no data, so a capacity of one is enough.
    let (notify, output) = sync_channel(1);
    std::thread::spawn(move || {
        let mut buffer = [0; 8192];
        while let Ok(read @ 1..) = reader.read(&mut buffer) {
            let _ = log.write_all(&buffer[..read]);
            let _ = notify.try_send(());
        }
    });
    output
}

/// Returns the last `count` lines of a log file, or an empty string if it cannot be read.
pub fn last_lines(path: &Path, count: usize) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}
