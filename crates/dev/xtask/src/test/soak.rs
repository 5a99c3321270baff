//! `cargo xtask soak`: runs the fault and load tests at a much larger scale.

use std::time::Instant;

use anyhow::Result;

use super::{MYSQL, Options, Phase, Runner, Summary, Tier, earlier, fuzz};
use crate::install;
use crate::metadata::Metadata;

/// Filterset for the tests that can be scaled up.
const LONG_TESTS: &str = "(package(tests) & (binary(cluster) | binary(kill))) | (package(cluster) & test(simulation)) | test(hundred_seeds) | (binary(hostile) & test(cycles)) | (package(bench) & test(reconnect_storm)) | (binary(servers) & test(/^directory::/))";

/// Filterset for the tests that run a cluster of mixed versions, and require `--from` to name version 0.1.0. They run
/// instead of [`LONG_TESTS`] if `MIXED_VERSION_FILTER` is given on the command line.
const MIXED_VERSION_TESTS: &str = "binary_id(tests::upgrade) & test(/^mixed_versions::/)";
const MIXED_VERSION_FILTER: &str = "mixed_versions";

/// The chaos test that runs on MariaDB first and is then repeated on MySQL.
const MYSQL_CHAOS_TEST: &str = "chaos::guarantees_hold_on_mysql";
const MYSQL_CHAOS_PHASE: Phase = Phase::new("chaos on MySQL 8.4", "test(/^chaos::.*_on_mysql$/)");

/// Environment variables that scale the tests up, unless the user has already set them.
const SCALE_ENV: &[(&str, &str)] = &[
    ("HEARTH_CLUSTER_AWAY_SECS", "120"),
    ("HEARTH_CLUSTER_BINDS", "1000"),
    ("HEARTH_CLUSTER_FAILOVERS", "10"),
    ("HEARTH_CLUSTER_HERD", "15000"),
    ("HEARTH_CLUSTER_MESSAGES", "50000"),
    ("HEARTH_CLUSTER_PAIRS", "12"),
    ("HEARTH_CLUSTER_STARTS", "20"),
    ("HEARTH_CLUSTER_TOGGLES", "50"),
    ("HEARTH_CLUSTER_ZONE_LOSSES", "5"),
    ("HEARTH_CYCLES", "1000000"),
    ("HEARTH_DIRECTORY_PEOPLE", "20000"),
    ("HEARTH_KILL_PAIRS", "200"),
    ("HEARTH_KILL_ROUNDS", "50"),
    ("HEARTH_SIM_WORLDS", "1000"),
];

/// Runs the soak tests against a release build, which takes hours, and returns whether they passed.
///
/// If `earlier` is given, the rolling restart test upgrades its cluster from that commit. With neither a commit nor a
/// filter, fuzzing runs afterward.
pub(crate) fn soak(earlier: Option<&str>, options: &Options) -> Result<bool> {
    let started = Instant::now();
    let target = Metadata::read(&[])?.target_directory;
    let earlier_binary = earlier.map(|commit| earlier::build(commit, &target)).transpose()?;
    let mut runner = Runner::prepare(Tier::Soak, options.consent, &options.filters)?;
    for (name, value) in SCALE_ENV {
        if std::env::var_os(name).is_none() {
            runner.set_env(name, value);
        }
    }
    if let Some(binary) = earlier_binary {
        runner.set_env("HEARTH_EARLIER_BIN", binary);
    }

    let tests = if options.filters.contains(&MIXED_VERSION_FILTER) {
        MIXED_VERSION_TESTS
    } else {
        LONG_TESTS
    };
    let mut summary = Summary::new(started.elapsed());
    runner.run(
        &[Phase {
            ignored: "all",
            ..Phase::new("soak", tests)
        }],
        &mut summary,
    )?;
    if options.filters.is_empty() || options.filters.iter().any(|filter| MYSQL_CHAOS_TEST.contains(*filter)) {
        match install::conda(&target, MYSQL) {
            Ok(binaries) => {
                runner.set_env("HEARTH_TEST_MYSQL_BIN", binaries);
                runner.run(&[MYSQL_CHAOS_PHASE], &mut summary)?;
            }
            Err(error) => summary.skip_phases(format!("{}: {error:#}", MYSQL_CHAOS_PHASE.name)),
        }
    }

    let mut has_passed = runner.finish(summary)?;
    if earlier.is_none() && options.filters.is_empty() {
        has_passed &= fuzz(options)?;
    }
    Ok(has_passed)
}
