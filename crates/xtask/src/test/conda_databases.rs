//! `cargo xtask test-databases`: runs the database-dependent tests on the versions that Debian 12 does not package.

use anyhow::{Context, Result};

use super::report::Report;
use super::{STORIES, Setup, expression, finish, run_nextest};
use crate::install;
use crate::metadata::Metadata;

// The manual lists these versions in configuration.md.
const MYSQL: &[(&str, &str)] = &[("mysqld", "mysql-server=8.4.2"), ("mysql", "mysql-client=8.4.2")];
const POSTGRES: &[(&str, &str)] = &[("postgres", "postgresql=18.6")];

const CONTRACT: &str = "binary(storage_contract) - test(::sqlite::)";
const FAULTS: &str = "package(tests) & binary(cluster) & test(/^(pause|paused_writer|database_setup)::/)";

/// Runs those tests, or the ones that match a filter; true if none fails.
pub(crate) fn test_databases(filters: &[&str]) -> Result<bool> {
    let target = Metadata::read(&[])?.target_directory;
    let binaries = vec![
        (
            "HEARTH_TEST_MYSQL_BIN".to_owned(),
            install::conda(&target, MYSQL)?.into(),
        ),
        (
            "HEARTH_TEST_POSTGRES_BIN".to_owned(),
            install::conda(&target, POSTGRES)?.into(),
        ),
    ];
    let Some(setup) = Setup::prepare_with("debug", binaries)? else {
        return Ok(false);
    };
    let nextest = setup.nextest.as_ref().context("nextest could not be installed")?;
    let selection = expression(filters, &setup.metadata.crates);

    let mut all_passed = true;
    let mut summary = Vec::new();
    let mut report = Report::default();
    for (name, tests, story_database) in [
        ("storage contract", CONTRACT, None),
        ("faults", FAULTS, None),
        ("stories on postgres", STORIES, Some("postgres")),
        ("stories on mysql", STORIES, Some("mysql")),
    ] {
        let mut environment = setup.environment.clone();
        if let Some(database) = story_database {
            environment.push(("HEARTH_STORY_DATABASE".to_owned(), database.into()));
        }
        let tests = format!("({tests}) & ({selection})");
        let run = run_nextest(
            nextest,
            "default",
            &tests,
            story_database.unwrap_or_default(),
            &environment,
        )?;
        all_passed &= run.succeeded;
        summary.push(format!("{name}: {}", run.report));
        report.add(run.report);
    }

    finish(&setup, &report)?;
    let result = if all_passed { "ok" } else { "FAILED" };
    println!("\n{result}: {}", summary.join("; "));
    Ok(all_passed)
}
