//! `cargo xtask test`: installs the external tools that the tests need, builds the tests, runs them in [`phases`] and
//! prints a summary.
//!
//! The suite has three tiers: default, full (`--full`) and soak (`cargo xtask soak`). `.config/nextest.toml` decides
//! which tests belong to which tier.

mod databases;
mod disk;
mod earlier;
mod fuzz;
mod phases;
mod report;
mod runner;
mod skips;
mod soak;
mod summary;

use std::time::Instant;

use anyhow::Result;

pub(crate) use self::fuzz::fuzz;
use self::phases::Phase;
use self::runner::Runner;
pub(crate) use self::soak::soak;
use self::summary::Summary;
use crate::install::{self, Consent};

// The newer database versions that the full tier also tests, as `(executable, conda package)`. Keep them in sync with
// the manual's configuration.md.
const MYSQL: &[(&str, &str)] = &[("mysqld", "mysql-server=8.4.2"), ("mysql", "mysql-client=8.4.2")];
const POSTGRES: &[(&str, &str)] = &[("postgres", "postgresql=18.6")];

/// The portion of the test suite to run.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Tier {
    /// Runs unprivileged and does not modify the system.
    Default,
    /// Requires system packages, and root for network namespaces.
    Full,
    /// Like `Full`, against a release build and with longer timeouts.
    Soak,
}

/// Arguments for `test`, `soak` and `pictures`.
#[derive(Debug, PartialEq)]
pub(crate) struct Options<'a> {
    tier: Tier,
    consent: Consent,
    filters: Vec<&'a str>,
}

impl<'a> Options<'a> {
    /// Parses the arguments, returning `None` on an unknown option.
    pub(crate) fn parse(args: &[&'a str]) -> Option<Self> {
        let mut options = Self {
            tier: Tier::Default,
            consent: Consent::Ask,
            filters: Vec::new(),
        };
        for &arg in args {
            match arg {
                "--full" => options.tier = Tier::Full,
                "--yes" => options.consent = Consent::Given,
                _ if arg.starts_with('-') => return None,
                _ => options.filters.push(arg),
            }
        }
        Some(options)
    }
}

/// Runs a tier's tests, restricted by any filters, and returns whether the run passed.
pub(crate) fn test(options: &Options) -> Result<bool> {
    let started = Instant::now();
    let mut runner = Runner::prepare(options.tier, options.consent, &options.filters)?;
    let mut summary = Summary::new(started.elapsed());

    if options.filters.is_empty() {
        runner.run_doctests(&mut summary)?;
    }
    runner.run(phases::MAIN, &mut summary)?;
    if options.filters.is_empty() {
        summary.require_tests(phases::CORE_TESTS);
    }
    if options.tier == Tier::Full {
        match use_newer_databases(&mut runner) {
            Ok(()) => runner.run(phases::NEWER_DATABASES, &mut summary)?,
            Err(error) => summary.skip_phases(format!("all tests on MySQL 8.4 and PostgreSQL 18: {error:#}")),
        }
    }
    runner.finish(summary)
}

fn use_newer_databases(runner: &mut Runner) -> Result<()> {
    runner.set_env("HEARTH_TEST_MYSQL_BIN", install::conda(runner.target(), MYSQL)?);
    runner.set_env("HEARTH_TEST_POSTGRES_BIN", install::conda(runner.target(), POSTGRES)?);
    Ok(())
}

/// Regenerates the screenshots for the README and the manual by running a test that belongs to no tier.
pub(crate) fn pictures(options: &Options) -> Result<bool> {
    let started = Instant::now();
    install::apt(&[("/usr/share/fonts/opentype/inter", "fonts-inter")], options.consent)?;
    let runner = Runner::prepare(Tier::Default, options.consent, &[])?;
    let mut summary = Summary::new(started.elapsed());
    runner.run(&[Phase::PICTURES], &mut summary)?;
    runner.finish(summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_and_filters_mix_in_any_order() {
        let expected = Options {
            tier: Tier::Full,
            consent: Consent::Given,
            filters: vec!["muc", "kill"],
        };
        assert_eq!(Options::parse(&["muc", "--yes", "kill", "--full"]), Some(expected));
    }

    #[test]
    fn misspelled_option_is_not_treated_as_filter() {
        assert_eq!(Options::parse(&["--ful"]), None);
    }
}
