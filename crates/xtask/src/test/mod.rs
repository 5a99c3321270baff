//! `cargo xtask test` and `soak`: install what the tests need, build everything, start the databases, run the tests and
//! print a summary.

mod conda_databases;
mod databases;
mod disk;
mod earlier;
mod fuzz;
mod report;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result};

pub(crate) use self::conda_databases::test_databases;
use self::databases::Databases;
pub(crate) use self::fuzz::fuzz;
use self::report::Report;
use crate::command::{self, cargo};
use crate::install;
use crate::metadata::{Crate, Metadata};

/// Path of the report of all runs, below the target directory.
const REPORT: &str = "test-report.xml";

/// Tests that are repeated on each of the other databases.
const STORIES: &str = "package(tests) & binary(stories)";

/// Tests that run at the same time for each core. Many of them wait for timeouts or other processes.
const TESTS_PER_CORE: usize = 2;

/// Tests that have a long form.
const LONG_TESTS: &str = "(package(tests) & (binary(cluster) | binary(kill))) | binary(simulation) | test(simulation_tests) | (binary(hostile) & test(cycles)) | (package(bench) & test(come_back)) | (binary(servers) & test(/^directory::/))";

/// Sizes of the long form: environment variables that the tests read.
const LONG_SIZES: &[(&str, &str)] = &[
    ("HEARTH_CLUSTER_AWAY_SECS", "120"),
    ("HEARTH_CLUSTER_BINDS", "1000"),
    ("HEARTH_CLUSTER_FAILOVERS", "10"),
    ("HEARTH_CLUSTER_HERD", "15000"),
    ("HEARTH_CLUSTER_MATRIX_RUNS", "3"),
    ("HEARTH_CLUSTER_MESSAGES", "50000"),
    ("HEARTH_CLUSTER_PAIRS", "12"),
    ("HEARTH_CLUSTER_STARTS", "20"),
    ("HEARTH_CLUSTER_TOGGLES", "50"),
    ("HEARTH_CYCLES", "1000000"),
    ("HEARTH_DIRECTORY_PEOPLE", "20000"),
    ("HEARTH_KILL_PAIRS", "200"),
    ("HEARTH_KILL_ROUNDS", "50"),
    ("HEARTH_SIM_WORLDS", "1000"),
];

/// Runs all tests, or those that match a filter; true if none fails.
pub(crate) fn test(filters: &[&str]) -> Result<bool> {
    let started = Instant::now();
    let Some(mut setup) = Setup::prepare("debug")? else {
        return Ok(false);
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = (TESTS_PER_CORE * cores).to_string();
    setup
        .environment
        .push(("NEXTEST_TEST_THREADS".to_owned(), threads.into()));
    let selection = expression(filters, &setup.metadata.crates);
    let tests = match &setup.nextest {
        Some(nextest) => run_nextest(nextest, "default", &selection, "", &setup.environment)?,
        None => run_cargo_test(&["test", "--workspace", "--no-fail-fast"], filters, &setup.environment)?,
    };
    let mut all_passed = tests.succeeded;
    let mut line = format!("tests: {}", tests.report);
    let mut report = tests.report;
    // The first run covered SQLite.
    for database in ["postgres", "mysql"] {
        let mut environment = setup.environment.clone();
        environment.push(("HEARTH_STORY_DATABASE".to_owned(), database.into()));
        let stories = format!("({STORIES}) & ({selection})");
        let stories = match &setup.nextest {
            Some(nextest) => run_nextest(nextest, "default", &stories, database, &environment)?,
            None => run_cargo_test(&["test", "-p", "tests", "--test", "stories"], filters, &environment)?,
        };
        all_passed &= stories.succeeded;
        line += &format!("; stories on {database}: {}", stories.report);
        report.add(stories.report);
    }
    // nextest does not run documentation tests. Filters apply only to the others.
    if setup.nextest.is_some() && filters.is_empty() && documentation_has_tests() {
        let arguments = ["test", "--doc", "--workspace", "--no-fail-fast"];
        let documented = run_cargo_test(&arguments, &[], &setup.environment)?;
        all_passed &= documented.succeeded;
        line += &format!("; documentation tests: {}", documented.report);
    }
    finish(&setup, &report)?;
    let result = if all_passed { "ok" } else { "FAILED" };
    println!("\n{result}: {line}; {} s", started.elapsed().as_secs());
    Ok(all_passed)
}

/// Runs the long form of the tests for faults and load against the release build; true if none fails. Takes hours.
/// With a commit, the test of a rolling restart upgrades its cluster from there.
pub(crate) fn soak(earlier: Option<&str>, filters: &[&str]) -> Result<bool> {
    let target = Metadata::read(&[])?.target_directory;
    let earlier = earlier.map(|commit| earlier::build(commit, &target)).transpose()?;
    let Some(mut setup) = Setup::prepare("release")? else {
        return Ok(false);
    };
    let Some(nextest) = setup.nextest.clone() else {
        println!("nextest is missing, and Cargo's own test runner ends no test that hangs");
        return Ok(false);
    };
    let sizes = LONG_SIZES.iter().filter(|(name, _)| std::env::var_os(name).is_none());
    let sizes = sizes.map(|(name, value)| ((*name).to_owned(), value.into()));
    setup.environment.extend(sizes);
    let earlier = earlier.map(|program| ("HEARTH_EARLIER_BIN".to_owned(), program.into()));
    setup.environment.extend(earlier);
    let selection = format!("({LONG_TESTS}) & ({})", expression(filters, &setup.metadata.crates));
    let tests = run_nextest(&nextest, "soak", &selection, "", &setup.environment)?;
    finish(&setup, &tests.report)?;
    println!("{}", tests.report);
    Ok(tests.succeeded)
}

/// Makes the pictures of the manual, with a test that no other run includes; true if it passes.
pub(crate) fn pictures() -> Result<bool> {
    install::apt(
        &[("/usr/share/fonts/opentype/inter", "fonts-inter")],
        install::Consent::Ask,
    )?;
    let Some(setup) = Setup::prepare("debug")? else {
        return Ok(false);
    };
    let arguments = ["test", "--workspace", "--test", "console"];
    Ok(run_cargo_test(&arguments, &["--ignored", "pictures::"], &setup.environment)?.succeeded)
}

/// Everything that a test run needs.
struct Setup {
    metadata: Metadata,
    nextest: Option<PathBuf>,
    environment: Vec<(String, OsString)>,
    /// Stops the database servers at the end.
    _databases: Databases,
}

impl Setup {
    /// Installs what is missing, builds the tests and the server, and starts the databases; `None` if the build fails.
    /// `profile` is the directory of the server's build: debug or release.
    fn prepare(profile: &str) -> Result<Option<Self>> {
        Self::prepare_with(profile, Vec::new())
    }

    /// Like [`Setup::prepare`], with additional environment variables for the databases and the tests.
    fn prepare_with(profile: &str, mut environment: Vec<(String, OsString)>) -> Result<Option<Self>> {
        let metadata = Metadata::read(&[])?;
        let target = &metadata.target_directory;
        install::full_tier(target, install::Consent::Ask)?;
        for prerequisite in install::Prerequisite::ALL {
            prerequisite.provide(target).context(prerequisite.id())?;
        }
        // A fresh clone without a terminal is built only once, as in CI. This saves a third of the time for our crates.
        if !std::io::stdout().is_terminal() && !disk::has_incremental_data(target) {
            println!("building without incremental data and debug information");
            environment.extend(command::SINGLE_BUILD.map(|(name, value)| (name.to_owned(), value.into())));
        } else if disk::is_nearly_full(target) {
            println!("the disk is nearly full: building without incremental data");
            environment.push(("CARGO_INCREMENTAL".to_owned(), "0".into()));
        }
        // Not `build --tests`: nextest builds like `cargo test`, and Cargo keeps the results of both apart.
        let tests = ["test", "--workspace", "--no-run"];
        let server = ["build", "--release", "-p", "hearth"];
        let is_built = command::succeeds(cargo(tests).envs(environment.iter().cloned()))?
            && (profile != "release" || command::succeeds(&mut cargo(server))?);
        if !is_built {
            println!("the build failed; no tests were run");
            return Ok(None);
        }
        let databases = databases::start(&target.join("debug"), &environment);
        environment.extend([
            ("HEARTH_BIN".to_owned(), target.join(profile).join("hearth").into()),
            ("HEARTH_TEST_TOOLS".to_owned(), target.join("tools").into()),
        ]);
        environment.extend(databases.urls());
        Ok(Some(Self {
            nextest: Some(install::nextest(target)?),
            environment,
            _databases: databases,
            metadata,
        }))
    }
}

/// Writes the report and prints the slowest tests.
fn finish(setup: &Setup, report: &Report) -> Result<()> {
    let path = setup.metadata.target_directory.join(REPORT);
    report.write(&path)?;
    println!(
        "\nthe slowest tests, of all in {}:\n{}",
        path.display(),
        report.slowest()
    );
    Ok(())
}

/// Result of a test run.
struct Run {
    succeeded: bool,
    report: Report,
}

type Environment = [(String, OsString)];

/// Runs the tests that match the expression. The profile is one of `.config/nextest.toml`; `database` labels the tests in
/// the report.
fn run_nextest(
    nextest: &Path,
    profile: &str,
    expression: &str,
    database: &str,
    environment: &Environment,
) -> Result<Run> {
    let report = command::root().join(format!("target/nextest/{profile}/junit.xml"));
    if report.exists() {
        std::fs::remove_file(&report).with_context(|| format!("cannot remove {}", report.display()))?;
    }
    let mut run = Command::new(nextest);
    run.args(["nextest", "run", "--workspace", "--no-tests", "pass", "-E", expression])
        .args(["--profile", profile, "--status-level", status_level()])
        .current_dir(command::root());
    let succeeded = command::succeeds(run.envs(environment.iter().cloned()))?;
    // Without a report, no test was started.
    let report = std::fs::read_to_string(&report)
        .ok()
        .and_then(|report| Report::parse(&report, database));
    Ok(Run {
        succeeded,
        report: report.unwrap_or_default(),
    })
}

/// A terminal has a progress bar. Elsewhere a line for each test shows the progress.
fn status_level() -> &'static str {
    if std::io::stdout().is_terminal() {
        "slow"
    } else {
        "pass"
    }
}

/// nextest's filter expression for tests whose name, file or crate contains a filter; all tests if there is no filter.
fn expression(filters: &[&str], crates: &[Crate]) -> String {
    if filters.is_empty() {
        return "all()".to_owned();
    }
    let each = filters.iter().map(|filter| {
        // nextest refuses an expression with a part that cannot match anything.
        let is_crate = crates.iter().any(|known| known.name.contains(filter));
        let is_file = crates
            .iter()
            .flat_map(|known| &known.targets)
            .any(|target| target.contains(filter));
        let package = is_crate.then(|| format!(" | package(~{filter})"));
        let binary = is_file.then(|| format!(" | binary(~{filter})"));
        format!(
            "test(~{filter}){}{}",
            binary.unwrap_or_default(),
            package.unwrap_or_default()
        )
    });
    each.collect::<Vec<_>>().join(" | ")
}

/// Runs the tests with Cargo's own test runner, and counts the results in its output.
fn run_cargo_test(arguments: &[&str], filters: &[&str], environment: &Environment) -> Result<Run> {
    let mut run = cargo(arguments);
    run.arg("--").args(filters).envs(environment.iter().cloned());
    let (succeeded, printed) = command::succeeds_and_prints(&mut run)?;
    Ok(Run {
        succeeded,
        report: Report::from_lines(&printed),
    })
}

/// Whether any crate has code examples in its documentation.
fn documentation_has_tests() -> bool {
    let mut open = vec![command::root().join("crates")];
    while let Some(path) = open.pop() {
        if let Ok(entries) = path.read_dir() {
            open.extend(entries.flatten().map(|entry| entry.path()));
        } else if is_source_with_example(&path) {
            return true;
        }
    }
    false
}

fn is_source_with_example(path: &PathBuf) -> bool {
    if path.extension().is_none_or(|extension| extension != "rs") {
        return false;
    }
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines()
        .map(str::trim_start)
        .any(|line| line.starts_with("/// ```") || line.starts_with("//! ```"))
}
