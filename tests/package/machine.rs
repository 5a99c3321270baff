//! A clean Debian system with systemd as process 1, run by systemd-nspawn. It shares the network of the test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;
use tests::support::child::{self, Guarded};
use tests::support::namespaces::in_own_network;

use crate::support::{artefact, debian_root};

/// Packages that a minimal installation by Debian's installer has, too.
const PACKAGES: &[&str] = &["ca-certificates", "dbus", "man-db", "sudo", "systemd-sysv"];
/// Directory with the artefacts, in which commands run.
const DOWNLOADS: &str = "srv/downloads";
/// Timeout for the boot, and for one command. Generous, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// With a `/run` of its own, systemd-nspawn leaves nothing behind, and needs no systemd outside.
const BOOT: &str = r#"mount -t tmpfs tmpfs /run
exec systemd-nspawn --boot --register=no --keep-unit --console=passive --directory "$0""#;

/// A running system. It ends when this value is dropped.
pub(crate) struct Machine {
    nspawn: Guarded,
    directory: TempDir,
}

impl Machine {
    /// Runs the calling test with a new machine, in a network of its own. The machine has `SHA256SUMS`, and the artefact
    /// whose name ends like this.
    pub(crate) fn test(ending: &str, body: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        Self::test_with(&[], ending, body)
    }

    /// Like [`Machine::test`], with more packages of Debian.
    pub(crate) fn test_with(packages: &[&str], ending: &str, body: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        let system = debian_root(&[PACKAGES, packages].concat())?;
        in_own_network(|| {
            let machine = Self::boot(&system, &[artefact(ending)?, artefact("SHA256SUMS")?])?;
            body(&machine).with_context(|| machine.run("journalctl -u hearth -n 40").unwrap_or_default())
        })
    }

    fn boot(system: &Path, files: &[PathBuf]) -> Result<Self> {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let (root, log) = (directory.path().join("root"), directory.path().join("boot.log"));
        let downloads = root.join(DOWNLOADS);
        fs::create_dir_all(&downloads)?;
        child::run(Command::new("tar").arg("-xf").arg(system).current_dir(&root), "")?;
        child::run(Command::new("cp").args(files).arg(downloads), "")?;
        fs::write(root.join("etc/apt/apt.conf.d/yes"), "APT::Get::Assume-Yes true;\n")?;
        // In a PID namespace, nothing survives its first process.
        let mut nspawn = Command::new("unshare");
        nspawn.args(["--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec", BOOT]);
        let nspawn = Guarded::spawn(nspawn.arg(root), &log)?;
        let machine = Self { nspawn, directory };
        // Before the boot, the processes below systemd-nspawn still see the files outside.
        let booted = machine.until("test -d /srv/downloads && systemctl is-active multi-user.target");
        booted.with_context(|| child::last_lines(&log, 20))?;
        Ok(machine)
    }

    /// Runs a script as root, without a terminal. Returns what it has printed, errors included.
    ///
    /// # Errors
    /// If one of its commands fails.
    pub(crate) fn run(&self, script: &str) -> Result<String> {
        let systemd = first_child(first_child(self.nspawn.id())?)?;
        let mut shell = child::bounded("nsenter", TIMEOUT);
        shell.args(["--all", "--target", &systemd.to_string(), "env", "--ignore-environment"]);
        shell.args(["PATH=/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "LANG=C.UTF-8"]);
        let script = format!("exec 2>&1; cd /{DOWNLOADS}\n{script}");
        child::run(shell.args(["bash", "-e", "-o", "pipefail", "-c", &script]), "")
    }

    /// Repeats a script until it succeeds. Returns what it has printed then.
    pub(crate) fn until(&self, script: &str) -> Result<String> {
        let began = Instant::now();
        loop {
            let outcome = self.run(script);
            if outcome.is_ok() || began.elapsed() > TIMEOUT {
                return outcome;
            }
            ensure!(self.nspawn.wait_for_output(POLL_INTERVAL), "the machine has ended");
        }
    }

    /// Runs a script, and checks that it prints these words. Returns all that it has printed.
    pub(crate) fn prints(&self, script: &str, words: &str) -> Result<String> {
        let printed = self.run(script)?;
        ensure!(printed.contains(words), "{script} did not print {words:?}:\n{printed}");
        Ok(printed)
    }

    /// Copies a file into the directory in which commands run.
    pub(crate) fn download(&self, file: &Path) -> Result<()> {
        let downloads = self.directory.path().join("root").join(DOWNLOADS);
        child::run(Command::new("cp").arg(file).arg(downloads), "").map(drop)
    }

    /// Returns whether the machine has a file or a directory with this path.
    pub(crate) fn has(&self, path: &str) -> bool {
        let root = self.directory.path().join("root");
        root.join(path.trim_start_matches('/')).exists()
    }
}

fn first_child(pid: u32) -> Result<u32> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
    let first = children.split_whitespace().next();
    Ok(first.context("the machine has no process 1")?.parse()?)
}
