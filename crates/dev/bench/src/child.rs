//! Child processes that end with this process, on Linux even if it crashes.

use anyhow::{Context as _, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Gid, Pid, Uid, User, getppid, setgid, setuid};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Subcommand of this program that [`command`] uses.
pub const UNDER: &str = "under";
/// Timeout for a start or an end. After it, an ending process is killed.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A running process. It is terminated on drop.
#[derive(Debug)]
pub struct Child {
    process: std::process::Child,
    /// SIGTERM was sent. A second one could make the process skip its clean-up.
    is_terminating: bool,
}

impl Child {
    /// Starts a command from [`command`].
    pub fn start(command: &mut Command) -> anyhow::Result<Self> {
        let started = command.spawn();
        Ok(Self {
            process: started.with_context(|| format!("cannot start {command:?}"))?,
            is_terminating: false,
        })
    }

    /// Process ID.
    #[must_use]
    pub fn pid(&self) -> i32 {
        i32::try_from(self.process.id()).expect("process numbers are positive")
    }

    /// Standard output, if it is piped.
    pub fn output(&mut self) -> Option<std::process::ChildStdout> {
        self.process.stdout.take()
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) -> std::io::Result<()> {
        self.process.kill()
    }

    /// Sends SIGTERM without waiting for the end.
    pub fn terminate(&mut self) {
        if !std::mem::replace(&mut self.is_terminating, true) {
            // Fails if the process has ended already.
            let _ = kill(Pid::from_raw(self.pid()), Signal::SIGTERM);
        }
    }

    /// Waits until `ready` returns `true`. Fails if the process ends before.
    pub fn wait_until(&mut self, mut ready: impl FnMut() -> bool) -> anyhow::Result<()> {
        let end = Instant::now() + TIMEOUT;
        while !ready() {
            if let Some(status) = self.process.try_wait()? {
                bail!("it ended at once: {status}");
            }
            if Instant::now() > end {
                bail!("it is not ready after {} s", TIMEOUT.as_secs());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let end = Instant::now() + TIMEOUT;
        self.terminate();
        while matches!(self.process.try_wait(), Ok(None)) && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(5));
        }
        // Both fail if the process has ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Prepares a command that runs `program`, as `user` if this process is root. It first starts this program with
/// [`UNDER`], which then replaces itself by `program`, so the process ID stays the same.
pub fn command(program: &Path, user: Option<&str>) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(UNDER);
    if let Some(user) = user.filter(|_| Uid::effective().is_root()) {
        command.arg("--user").arg(user);
    }
    command.arg("--").arg(program);
    Ok(command)
}

/// Replaces this process by `program`, which ends when the parent ends. Used by [`command`].
pub fn become_program(user: Option<&str>, program: &[OsString]) -> anyhow::Result<()> {
    let parent = getppid();
    let (program, arguments) = program.split_first().context("no program is given")?;
    if let Some(name) = user {
        let user = User::from_name(name)?.with_context(|| format!("there is no user {name}"))?;
        change_user(user.uid, user.gid)?;
    }
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_pdeathsig(Signal::SIGTERM)?;
    if getppid() != parent {
        bail!("the parent has ended already");
    }
    let error = Command::new(program).args(arguments).exec();
    Err(error).with_context(|| format!("cannot run {}", program.display()))
}

fn change_user(user: Uid, group: Gid) -> nix::Result<()> {
    #[cfg(target_os = "linux")]
    nix::unistd::setgroups(&[])?;
    setgid(group)?;
    setuid(user)
}
