//! Child processes that exit with their parent. On Linux, this holds even if the parent crashes.

use anyhow::{Context as _, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Gid, Pid, Uid, User, getppid, setgid, setuid};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Hidden subcommand through which [`command`] launches child processes.
pub const EXEC_SUBCOMMAND: &str = "under";
/// Generous, because a node may start while a reconnect storm saturates the machine.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// A process that takes longer to shut down is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A child process that is terminated on drop.
#[derive(Debug)]
pub struct Child {
    process: std::process::Child,
    /// Whether SIGTERM has been sent. A second signal could make the process skip its cleanup.
    is_terminating: bool,
}

impl Child {
    /// Spawns a command built by [`command`].
    pub fn start(command: &mut Command) -> anyhow::Result<Self> {
        let result = command.spawn();
        Ok(Self {
            process: result.with_context(|| format!("failed to start {command:?}"))?,
            is_terminating: false,
        })
    }

    /// Returns the OS process ID.
    #[must_use]
    pub fn pid(&self) -> i32 {
        i32::try_from(self.process.id()).expect("PID should fit in an i32")
    }

    /// Takes the child's stdin, or returns `None` if it is not piped or was already taken.
    pub fn take_stdin(&mut self) -> Option<std::process::ChildStdin> {
        self.process.stdin.take()
    }

    /// Takes the child's stdout, or returns `None` if it is not piped or was already taken.
    pub fn take_stdout(&mut self) -> Option<std::process::ChildStdout> {
        self.process.stdout.take()
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) -> std::io::Result<()> {
        self.process.kill()
    }

    /// Sends SIGTERM at most once, without waiting for the process to exit.
    pub fn terminate(&mut self) {
        if !std::mem::replace(&mut self.is_terminating, true) {
            // Fails only if the process has already exited.
            let _ = kill(Pid::from_raw(self.pid()), Signal::SIGTERM);
        }
    }

    /// Sends SIGTERM and waits for the process to exit. Kills it if that takes too long.
    pub fn stop(&mut self) {
        let deadline = Instant::now() + STOP_TIMEOUT;
        self.terminate();
        while matches!(self.process.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        // Ignore errors: the process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Polls until `ready` returns `true`. Fails on timeout or if the process exits first.
    pub fn wait_until(&mut self, ready: impl FnMut() -> bool) -> anyhow::Result<()> {
        self.wait_within(START_TIMEOUT, ready)
    }

    /// Like [`Self::wait_until`], with an explicit timeout.
    pub fn wait_within(&mut self, timeout: Duration, mut ready: impl FnMut() -> bool) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        while !ready() {
            if let Some(status) = self.process.try_wait()? {
                bail!("process exited during startup: {status}");
            }
            if Instant::now() > deadline {
                bail!("process not ready after {} s", timeout.as_secs());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Builds a command that runs `program`, dropping privileges to `user` if we are root.
///
/// The command runs our own [`EXEC_SUBCOMMAND`] subcommand, which then execs `program`, so the child's PID is that of `program`.
pub fn command(program: &Path, user: Option<&str>) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(EXEC_SUBCOMMAND);
    if let Some(user) = user
        && Uid::effective().is_root()
    {
        command.arg("--user").arg(user);
    }
    command.arg("--").arg(program);
    Ok(command)
}

/// Runs a command to completion and returns its standard output.
///
/// # Errors
///
/// Fails if the command does, with its output in the message.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let result = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output();
    let output = result.with_context(|| format!("failed to start {command:?}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("{command:?} failed: {}\n{text}{errors}", output.status);
    }
    Ok(text)
}

/// Execs `program` after arranging for it to exit with its parent. This is the child side of [`command`].
pub fn exec_program(user: Option<&str>, program: &[OsString]) -> anyhow::Result<()> {
    let parent = getppid();
    let (program, arguments) = program.split_first().context("no program specified")?;
    if let Some(name) = user {
        let user = User::from_name(name)?.with_context(|| format!("user {name} not found"))?;
        change_user(user.uid, user.gid)?;
    }
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_pdeathsig(Signal::SIGTERM)?;
    if getppid() != parent {
        bail!("parent process has already exited");
    }
    let error = Command::new(program).args(arguments).exec();
    Err(error).with_context(|| format!("failed to run {}", program.display()))
}

fn change_user(user: Uid, group: Gid) -> nix::Result<()> {
    #[cfg(target_os = "linux")]
    nix::unistd::setgroups(&[])?;
    setgid(group)?;
    setuid(user)
}
