//! The outcome of a test run: what ran, what was skipped and why, and whether that counts as a pass.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use testenv::Prerequisite;

use super::report::Report;
use crate::install;

/// Maximum number of skipped tests to list per prerequisite. The JUnit report contains all of them.
const MAX_LISTED_SKIPS: usize = 20;

#[derive(Default)]
pub(super) struct Summary {
    preparation_time: Duration,
    test_time: Duration,
    report: Report,
    phase_lines: Vec<String>,
    skipped_tests: Vec<(Prerequisite, String)>,
    skipped_phases: Vec<String>,
    problems: Vec<String>,
}

impl Summary {
    /// Creates an empty summary. `preparation_time` is the time spent installing and building.
    pub(super) fn new(preparation_time: Duration) -> Self {
        Self {
            preparation_time,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, phase: &str, succeeded: bool, report: Report, duration: Duration) {
        if !succeeded {
            self.problems.push(format!("phase \"{phase}\" failed"));
        }
        self.phase_lines
            .push(format!("{:6} s  {phase}: {report}", duration.as_secs()));
        self.test_time += duration;
        self.report.add(report);
    }

    pub(super) fn skip_test(&mut self, prerequisite: Prerequisite, test: String) {
        self.skipped_tests.push((prerequisite, test));
    }

    /// Records that whole phases were skipped.
    pub(super) fn skip_phases(&mut self, explanation: String) {
        self.skipped_phases.push(explanation);
    }

    /// Fails the run unless these tests were part of it.
    pub(super) fn require_tests(&mut self, tests: &[&str]) {
        let missing = tests.iter().filter(|test| !self.report.contains(test));
        self.problems
            .extend(missing.map(|test| format!("the core test {test} did not run")));
    }

    /// Writes the JUnit report, prints the summary and returns whether the run passed.
    pub(super) fn finish(self, junit: &Path, is_ci: bool) -> Result<bool> {
        self.report.write(junit)?;
        println!(
            "\nslowest tests (full results in {}):\n{}",
            junit.display(),
            self.report.slowest()
        );
        // Repeat the failures, because CI logs are read from the end.
        print!("{}", self.report.failures());
        println!("{}", self.phase_lines.join("\n"));
        self.print_skips();

        let problems = self.problems(is_ci);
        for problem in &problems {
            println!("error: {problem}");
        }
        println!(
            "\n{}: {}; {} s, after {} s of setup and build",
            if problems.is_empty() { "ok" } else { "FAILED" },
            self.report,
            self.test_time.as_secs(),
            self.preparation_time.as_secs()
        );
        Ok(problems.is_empty())
    }

    fn print_skips(&self) {
        for prerequisite in Prerequisite::ALL {
            let tests: Vec<_> = self
                .skipped_tests
                .iter()
                .filter(|(needed, _)| *needed == prerequisite)
                .collect();
            if tests.is_empty() {
                continue;
            }
            println!("\nskipped {} tests that need {prerequisite}:", tests.len());
            for (_, test) in tests.iter().take(MAX_LISTED_SKIPS) {
                println!("    {test}");
            }
            if tests.len() > MAX_LISTED_SKIPS {
                println!("    and {} more", tests.len() - MAX_LISTED_SKIPS);
            }
            println!("to install: {}", install::hint(prerequisite));
        }
        for explanation in &self.skipped_phases {
            println!("\nskipped {explanation}");
        }
    }

    fn problems(&self, is_ci: bool) -> Vec<&str> {
        let mut problems: Vec<_> = self.problems.iter().map(String::as_str).collect();
        if is_ci && (self.report.skipped > 0 || !self.skipped_tests.is_empty() || !self.skipped_phases.is_empty()) {
            problems.push("tests were skipped, which is a failure when CI is set");
        }
        if self.report.passed + self.report.failed + self.report.skipped == 0 {
            problems.push("no tests matched; slow and privileged tests run only with --full");
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_one_phase(succeeded: bool) -> Summary {
        let mut summary = Summary::default();
        summary.add(
            "unit",
            succeeded,
            Report::from_cargo_output("test result: ok. 1 passed"),
            Duration::ZERO,
        );
        summary
    }

    #[test]
    fn skips_fail_only_in_ci() {
        let skips: [fn(&mut Summary); 2] = [
            |summary| summary.skip_test(Prerequisite::Browser, "console wizard".to_owned()),
            |summary| summary.skip_phases("MySQL".to_owned()),
        ];
        for skip in skips {
            let mut summary = after_one_phase(true);
            assert!(summary.problems(true).is_empty());
            skip(&mut summary);
            assert!(summary.problems(false).is_empty());
            assert_eq!(summary.problems(true).len(), 1);
        }
    }

    #[test]
    fn failed_phase_fails_run_even_without_failed_tests() {
        assert_eq!(after_one_phase(false).problems(false).len(), 1);
    }

    #[test]
    fn empty_run_fails() {
        assert_eq!(Summary::default().problems(false).len(), 1);
    }

    #[test]
    fn missing_core_test_fails_run() {
        let mut summary = after_one_phase(true);
        summary.require_tests(&["tests::kill renamed"]);
        assert_eq!(
            summary.problems(false),
            ["the core test tests::kill renamed did not run"]
        );
    }
}
