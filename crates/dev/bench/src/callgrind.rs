//! Runs a node under callgrind, and reads its instruction counter while it runs.

use crate::child::{self, Child};
use crate::hearth::ServerSetup;
use anyhow::Context as _;
use std::fs;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

/// Valgrind reads the binary's symbols and translates all code that runs, which takes long for a debug build.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
/// Name of the profile. Callgrind appends the number of each dump.
const PROFILE: &str = "callgrind.out";

/// A node that runs under callgrind, and is stopped on drop.
pub(crate) struct Callgrind {
    // Drop order matters: callgrind writes a final profile when the node exits.
    child: Child,
    directory: TempDir,
    dumps: usize,
}

impl Callgrind {
    /// Starts the node and waits until clients can connect. Counting is off, because it slows the node down further.
    pub(crate) fn start(node: &ServerSetup) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut valgrind = child::command(&testenv::programs::find("valgrind")?, None)?;
        valgrind
            .args(["--tool=callgrind", "--quiet", "--instr-atstart=no", "--fair-sched=try"])
            .arg(format!(
                "--callgrind-out-file={}",
                directory.path().join(PROFILE).display()
            ))
            .arg(vgdb_prefix(directory.path()));

        let mut child = Child::start(&mut node.run_under(valgrind))?;
        child
            .wait_within(STARTUP_TIMEOUT, || node.is_ready())
            .context("hearth did not start under callgrind")?;
        Ok(Self {
            child,
            directory,
            dumps: 0,
        })
    }

    pub(crate) fn start_counting(&self) -> anyhow::Result<()> {
        self.send(&["instrumentation", "on"])
    }

    /// Resets the counter.
    pub(crate) fn reset(&self) -> anyhow::Result<()> {
        self.send(&["zero"])
    }

    /// Returns the user-space instructions of all threads since the last reset, and resets the counter.
    ///
    /// Also saves the profile as `copy`, if given.
    pub(crate) fn take_count(&mut self, copy: Option<&Path>) -> anyhow::Result<u64> {
        self.send(&["dump"])?;
        self.dumps += 1;
        let file = self.directory.path().join(format!("{PROFILE}.{}", self.dumps));
        let profile = fs::read(&file).with_context(|| format!("failed to read {}", file.display()))?;
        if let Some(copy) = copy {
            fs::write(copy, &profile).with_context(|| format!("failed to write {}", copy.display()))?;
        }
        parse_total(&String::from_utf8_lossy(&profile)).context("the callgrind profile has no total")
    }

    /// Runs a monitor command and waits until it has finished.
    fn send(&self, command: &[&str]) -> anyhow::Result<()> {
        let mut vgdb = child::command(&testenv::programs::find("vgdb")?, None)?;
        // Do not wake the process with ptrace, which containers may forbid. Its own timers wake it soon enough.
        vgdb.arg("--max-invoke-ms=0")
            .arg(vgdb_prefix(self.directory.path()))
            .arg(format!("--pid={}", self.child.pid()))
            .args(command);
        child::output(&mut vgdb).map(drop)
    }
}

fn vgdb_prefix(directory: &Path) -> String {
    format!("--vgdb-prefix={}", directory.join("vgdb").display())
}

/// Parses the last line of a profile, so that a truncated one is rejected.
fn parse_total(profile: &str) -> Option<u64> {
    profile.lines().next_back()?.strip_prefix("totals: ")?.parse().ok()
}
