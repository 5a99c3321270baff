//! Prepares a test run and invokes nextest.

use std::ffi::OsString;
use std::fs;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use testenv::Prerequisite;

use super::report::Report;
use super::skips::Skips;
use super::{Phase, Summary, Tier, databases, disk};
use crate::command::{self, cargo};
use crate::install::{self, Consent};
use crate::metadata::{Crate, Metadata};

/// Number of concurrent tests per core. Many tests wait for other processes, so one per core would leave the CPU idle.
const TESTS_PER_CORE: usize = 2;
/// Keeps the total connection count within the shared database servers' limits.
const MAX_PARALLEL_TESTS: usize = 24;

const BINARIES_FILE: &str = "binaries.json";
const METADATA_FILE: &str = "metadata.json";

/// Runs test phases once the tests are built and their prerequisites are installed.
pub(super) struct Runner {
    tier: Tier,
    target: PathBuf,
    nextest: PathBuf,
    /// The user's filters, as a filterset.
    selection: String,
    /// Tracks unavailable prerequisites and the tests that were skipped because of them.
    skips: Skips,
    /// Temporary directory for this run. It doubles as the tests' `TMPDIR`, so that skipped or killed tests leave no
    /// files behind.
    scratch: TempDir,
    environment: Vec<(String, OsString)>,
    _lock: fs::File,
}

impl Runner {
    /// Installs the tier's prerequisites and builds its tests.
    pub(super) fn prepare(tier: Tier, consent: Consent, filters: &[&str]) -> Result<Self> {
        let metadata = Metadata::read(&[])?;
        let target = metadata.target_directory;
        let lock = lock_target(&target)?;
        if tier != Tier::Default {
            // Require root only for an unfiltered run. Many tests are in this tier just because they are slow, and a
            // filter may select only those.
            ensure!(
                !filters.is_empty() || command::output(Command::new("id").arg("-u"))?.trim() == "0",
                "this tier creates network namespaces; run it as root, preferably in a virtual machine"
            );
            install::install_full_tier(&target, consent)?;
        }

        // Keep the path short, because tests create Unix sockets in it.
        let scratch = tempfile::Builder::new().prefix("hearth-").tempdir_in("/tmp")?;
        let mut skips = Skips::new(scratch.path().join("skips"))?;
        for prerequisite in Prerequisite::ALL {
            if let Err(error) = install::provide(prerequisite, &target) {
                println!("warning: {prerequisite} is unavailable: {error:#}");
                skips.mark_unavailable(prerequisite)?;
            }
        }

        let mut runner = Self {
            tier,
            nextest: install::nextest(&target)?,
            selection: filterset(filters, &metadata.crates),
            skips,
            scratch,
            environment: Vec::new(),
            _lock: lock,
            target,
        };
        runner.build()?;
        runner.record_executables()?;
        runner.set_env("PATH", install::search_path(&runner.target)?);
        runner.set_env("HEARTH_TEST_TOOLS", runner.target.join("tools"));
        Ok(runner)
    }

    fn build(&mut self) -> Result<()> {
        // A non-interactive build of a fresh clone, as in CI, is never repeated. Skipping the incremental cache and
        // debug info cuts the build time of our crates by a third.
        if !std::io::stdout().is_terminal() && !disk::has_incremental_data(&self.target) {
            println!("building without incremental compilation or debug info");
            for (name, value) in command::ONE_OFF_BUILD_ENV {
                self.set_env(name, value);
            }
        } else if !disk::has_incremental_data(&self.target) && disk::is_nearly_full(&self.target) {
            println!("low disk space: building without incremental compilation");
            self.set_env("CARGO_INCREMENTAL", "0");
        }
        ensure!(
            command::succeeds(self.cargo_test().arg("--no-run"))?,
            "the build failed; no tests were run"
        );

        let mut server = "debug/hearth";
        if self.tier == Tier::Soak {
            ensure!(
                command::succeeds(&mut cargo(["build", "--release", "-p", "hearth"]))?,
                "the release build failed"
            );
            server = "release/hearth";
        }
        self.set_env("HEARTH_BIN", self.target.join(server));
        Ok(())
    }

    /// Saves the list of test binaries so that phases can run without Cargo, which would rebuild anything edited in the
    /// meantime.
    fn record_executables(&self) -> Result<()> {
        let mut list = Command::new(&self.nextest);
        list.args(["nextest", "list", "--list-type=binaries-only", "--message-format=json"])
            .args(self.targets());
        list.current_dir(command::root()).envs(self.environment.iter().cloned());
        fs::write(self.scratch.path().join(BINARIES_FILE), command::output(&mut list)?)?;

        let metadata = command::output(&mut cargo(["metadata", "--format-version=1"]))?;
        Ok(fs::write(self.scratch.path().join(METADATA_FILE), metadata)?)
    }

    fn cargo_test(&self) -> Command {
        let mut test = cargo(["test"]);
        test.args(self.targets()).envs(self.environment.iter().cloned());
        test
    }

    /// Returns the Cargo arguments that select the tier's test binaries.
    fn targets(&self) -> [&'static str; 3] {
        let features = match self.tier {
            Tier::Default => "tests/e2e",
            Tier::Full | Tier::Soak => "tests/e2e,bench/e2e",
        };
        ["--workspace", "--features", features]
    }

    pub(super) fn target(&self) -> &Path {
        &self.target
    }

    /// Sets an environment variable for subsequently started database servers and tests.
    pub(super) fn set_env(&mut self, name: &str, value: impl Into<OsString>) {
        self.environment.push((name.to_owned(), value.into()));
    }

    /// Starts the shared database servers and runs the phases, continuing after failures.
    pub(super) fn run(&self, phases: &[Phase], summary: &mut Summary) -> Result<()> {
        let databases = databases::start(&self.target.join("debug"), &self.environment);
        for phase in phases {
            println!("\n== {}", phase.name);
            let started = Instant::now();
            let junit = command::root().join(format!("target/nextest/{}/junit.xml", self.profile(phase)));
            if junit.exists() {
                fs::remove_file(&junit).with_context(|| format!("failed to remove {}", junit.display()))?;
            }

            let succeeded = command::succeeds(self.nextest(phase).envs(databases.urls()))?;

            // A missing report means that no test was started.
            let xml = fs::read_to_string(&junit).unwrap_or_default();
            let mut report = Report::parse(&xml, phase.name).unwrap_or_default();
            for (prerequisite, test) in self.skips.take()? {
                report.mark_skipped(&test);
                summary.skip_test(prerequisite, test);
            }
            summary.add(phase.name, succeeded, report, started.elapsed());
        }
        Ok(())
    }

    fn profile(&self, phase: &Phase) -> &'static str {
        phase.profile.unwrap_or(match self.tier {
            Tier::Default => "default",
            Tier::Full => "full",
            Tier::Soak => "soak",
        })
    }

    fn nextest(&self, phase: &Phase) -> Command {
        let mut nextest = Command::new(&self.nextest);
        nextest.args(["nextest", "run", "--no-tests", "pass"]);
        nextest
            .arg("--binaries-metadata")
            .arg(self.scratch.path().join(BINARIES_FILE));
        nextest
            .arg("--cargo-metadata")
            .arg(self.scratch.path().join(METADATA_FILE));
        nextest.args(["--profile", self.profile(phase), "--run-ignored", phase.ignored]);
        nextest
            .arg("-E")
            .arg(format!("({}) & ({})", phase.tests, self.selection));
        if std::env::var_os("NEXTEST_TEST_THREADS").is_none() {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            nextest.arg(format!(
                "--test-threads={}",
                MAX_PARALLEL_TESTS.min(TESTS_PER_CORE * cores)
            ));
        }
        // There is no progress bar without a terminal, so print each result instead.
        if !std::io::stdout().is_terminal() {
            nextest.args(["--status-level", "pass"]);
        }

        nextest.current_dir(command::root()).env("TMPDIR", self.scratch.path());
        // curl and Python would send even loopback requests to the user's proxy.
        nextest.env("no_proxy", "*").env("NO_PROXY", "*");
        nextest.env(testenv::SKIP_DIR_ENV, self.skips.directory());
        nextest
            .envs(self.environment.iter().cloned())
            .envs(phase.environment.iter().copied());
        nextest
    }

    /// Runs the doctests, which nextest does not support.
    pub(super) fn run_doctests(&self, summary: &mut Summary) -> Result<()> {
        println!("\n== doctests");
        let started = Instant::now();
        let (succeeded, stdout) = command::tee(self.cargo_test().args(["--doc", "--no-fail-fast"]))?;
        summary.add(
            "doctests",
            succeeded,
            Report::from_cargo_output(&stdout),
            started.elapsed(),
        );
        Ok(())
    }

    /// Writes the JUnit report, prints the summary and returns whether the run passed.
    pub(super) fn finish(self, summary: Summary) -> Result<bool> {
        let is_ci = std::env::var("CI").is_ok_and(|value| !matches!(value.as_str(), "" | "0" | "false"));
        summary.finish(&self.target.join("test-report.xml"), is_ci)
    }
}

/// Locks the target directory against concurrent runs, which would share tools, binaries and reports. Proceeds without
/// the lock if the filesystem does not support it.
fn lock_target(target: &Path) -> Result<fs::File> {
    fs::create_dir_all(target)?;
    let directory = fs::File::open(target)?;
    if matches!(directory.try_lock(), Err(fs::TryLockError::WouldBlock)) {
        println!("waiting for another test run in {}", target.display());
        directory.lock()?;
    }
    Ok(directory)
}

/// Builds a nextest filterset for tests whose name, binary or crate contains any filter. Matches all tests if there are
/// no filters.
fn filterset(filters: &[&str], crates: &[Crate]) -> String {
    if filters.is_empty() {
        return "all()".to_owned();
    }
    let terms = filters.iter().map(|filter| {
        // nextest rejects `package` and `binary` predicates that match nothing.
        let is_crate = crates.iter().any(|member| member.name.contains(filter));
        let is_binary = crates
            .iter()
            .flat_map(|member| &member.targets)
            .any(|target| target.contains(filter));
        let package = is_crate.then(|| format!(" | package(~{filter})"));
        let binary = is_binary.then(|| format!(" | binary(~{filter})"));
        format!(
            "test(~{filter}){}{}",
            binary.unwrap_or_default(),
            package.unwrap_or_default()
        )
    });
    terms.collect::<Vec<_>>().join(" | ")
}
