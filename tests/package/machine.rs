//! A clean Debian system booted with systemd-nspawn. It runs systemd as PID 1 and shares the test's network.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;
use tests::support::child::{self, Guarded};
use tests::support::namespaces::in_own_network;

use crate::support::{artifact, debian_root};

/// Packages that a minimal install from the Debian installer would also include.
const PACKAGES: &[&str] = &["ca-certificates", "dbus", "man-db", "sudo", "systemd-sysv"];
/// Working directory for commands, containing the release artifacts.
const DOWNLOADS: &str = "srv/downloads";
/// Timeout for booting and for each command, with headroom for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Boot script. With a private `/run`, systemd-nspawn leaves nothing behind and does not need systemd on the outer
/// system.
const BOOT: &str = r#"mount -t tmpfs tmpfs /run
exec systemd-nspawn --boot --register=no --keep-unit --console=passive --directory "$0""#;

/// A booted system, terminated on drop.
pub(crate) struct Machine {
    nspawn: Guarded,
    directory: TempDir,
}

impl Machine {
    /// Runs `body` on a fresh machine in its own network namespace, with `SHA256SUMS` and the artifact whose name ends
    /// in `suffix` copied in.
    pub(crate) fn test(suffix: &str, body: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        Self::test_with(&[], suffix, body)
    }

    /// Like [`Machine::test`], with additional Debian packages installed.
    pub(crate) fn test_with(packages: &[&str], suffix: &str, body: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        let system = debian_root(&[PACKAGES, packages].concat())?;
        in_own_network(|| {
            let machine = Self::boot(&system, &[artifact(suffix)?, artifact("SHA256SUMS")?])?;
            body(&machine).with_context(|| machine.run("journalctl -u hearth -n 40").unwrap_or_default())
        })
    }

    fn boot(system: &Path, files: &[PathBuf]) -> Result<Self> {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let root = directory.path().join("root");
        let log = directory.path().join("boot.log");
        let downloads = root.join(DOWNLOADS);
        fs::create_dir_all(&downloads)?;
        child::run(Command::new("tar").arg("-xf").arg(system).current_dir(&root), "")?;
        child::run(Command::new("cp").args(files).arg(downloads), "")?;
        fs::write(root.join("etc/apt/apt.conf.d/yes"), "APT::Get::Assume-Yes true;\n")?;
        // A PID namespace ensures that every process dies with the first one.
        let mut nspawn = Command::new("unshare");
        nspawn.args(["--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec", BOOT]);
        let nspawn = Guarded::spawn(nspawn.arg(root), &log)?;
        let machine = Self { nspawn, directory };
        // Until the system has booted, systemd-nspawn's children still see the outer file system.
        let booted = machine.until("test -d /srv/downloads && systemctl is-active multi-user.target");
        booted.with_context(|| child::last_lines(&log, 20))?;
        Ok(machine)
    }

    /// Runs a script as root without a terminal, and returns its combined stdout and stderr.
    ///
    /// # Errors
    /// Fails if any command in the script fails.
    pub(crate) fn run(&self, script: &str) -> Result<String> {
        let systemd = first_child(first_child(self.nspawn.id())?)?;
        let mut shell = child::bounded("nsenter", TIMEOUT);
        shell.args(["--all", "--target", &systemd.to_string(), "env", "--ignore-environment"]);
        shell.args(["PATH=/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "LANG=C.UTF-8"]);
        let script = format!("exec 2>&1; cd /{DOWNLOADS}\n{script}");
        child::run(shell.args(["bash", "-e", "-o", "pipefail", "-c", &script]), "")
    }

    /// Retries a script until it succeeds, and returns its output.
    pub(crate) fn until(&self, script: &str) -> Result<String> {
        let start = Instant::now();
        loop {
            let outcome = self.run(script);
            if outcome.is_ok() || start.elapsed() > TIMEOUT {
                return outcome;
            }
            ensure!(self.nspawn.wait_for_output(POLL_INTERVAL), "systemd-nspawn exited");
        }
    }

    /// Runs a script, checks that its output contains `expected`, and returns the output.
    pub(crate) fn expect_output(&self, script: &str, expected: &str) -> Result<String> {
        let printed = self.run(script)?;
        ensure!(
            printed.contains(expected),
            "{script} did not print {expected:?}:\n{printed}"
        );
        Ok(printed)
    }

    /// Copies a file into the machine's working directory.
    pub(crate) fn copy_in(&self, file: &Path) -> Result<()> {
        let downloads = self.directory.path().join("root").join(DOWNLOADS);
        child::run(Command::new("cp").arg(file).arg(downloads), "").map(drop)
    }

    /// Returns whether `path` exists on the machine.
    pub(crate) fn has(&self, path: &str) -> bool {
        let root = self.directory.path().join("root");
        root.join(path.trim_start_matches('/')).exists()
    }
}

fn first_child(pid: u32) -> Result<u32> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
    let first = children.split_whitespace().next();
    Ok(first.context("init process not found")?.parse()?)
}
