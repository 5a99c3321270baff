//! Test results from nextest's JUnit reports, merged into one report for all phases.

use std::{fmt, fs, path::Path};

use anyhow::{Context, Result};

/// Number of slowest tests to list in the summary.
const SLOWEST_TEST_COUNT: usize = 10;
/// Number of lines from each failure message to repeat in the summary.
const FAILURE_LINES: usize = 8;

/// Results of one or more phases.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Report {
    tests: Vec<Test>,
    pub(super) passed: u64,
    pub(super) failed: u64,
    pub(super) skipped: u64,
}

#[derive(Debug, PartialEq)]
struct Test {
    phase: String,
    /// `BINARY_ID TEST_NAME`.
    name: String,
    seconds: f64,
    /// Attributes and children of the `<testcase>` element.
    attributes: String,
    children: String,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} passed, {} failed, {} skipped",
            self.passed, self.failed, self.skipped
        )
    }
}

impl Report {
    /// Parses nextest's JUnit report for a phase. Returns `None` if it is truncated.
    pub(super) fn parse(xml: &str, phase: &str) -> Option<Self> {
        let (suites, _) = xml.rsplit_once("</testsuites>")?;
        let mut report = Self::default();
        for case in suites.split("<testcase").skip(1) {
            let (tag, rest) = case.split_once('>')?;
            let test = Test {
                phase: phase.to_owned(),
                name: format!("{} {}", attribute(tag, "classname")?, attribute(tag, "name")?),
                seconds: attribute(tag, "time")?.parse().ok()?,
                attributes: tag.trim_end_matches('/').to_owned(),
                children: rest.split_once("</testcase>").unwrap_or_default().0.to_owned(),
            };
            // nextest reports tests from other phases and tiers as skipped.
            if test.children.contains("<skipped") {
                continue;
            }
            match test.failure() {
                Some(_) => report.failed += 1,
                None => report.passed += 1,
            }
            report.tests.push(test);
        }
        Some(report)
    }

    /// Sums the `test result:` lines that `cargo test` prints for each test binary.
    pub(super) fn from_cargo_output(stdout: &str) -> Self {
        let mut report = Self::default();
        for line in stdout.lines().filter_map(|line| line.strip_prefix("test result: ")) {
            for part in line.split("; ") {
                let mut words = part.rsplit(' ');
                let outcome = words.next();
                match (outcome, words.next().and_then(|number| number.parse::<u64>().ok())) {
                    (Some("passed"), Some(number)) => report.passed += number,
                    (Some("failed"), Some(number)) => report.failed += number,
                    (Some("ignored"), Some(number)) => report.skipped += number,
                    _ => {}
                }
            }
        }
        report
    }

    /// Reclassifies a test that exited early because of a missing prerequisite, which nextest counts as passed.
    pub(super) fn mark_skipped(&mut self, name: &str) {
        const SKIPPED: &str = "<skipped/>";
        for test in &mut self.tests {
            if test.name == name && test.failure().is_none() && test.children != SKIPPED {
                SKIPPED.clone_into(&mut test.children);
                self.passed -= 1;
                self.skipped += 1;
            }
        }
    }

    /// Adds the results of another phase.
    pub(super) fn add(&mut self, other: Self) {
        self.tests.extend(other.tests);
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.tests.iter().any(|test| test.name == name)
    }

    /// Formats the slowest tests, one per line.
    pub(super) fn slowest(&self) -> String {
        let mut tests: Vec<&Test> = self.tests.iter().collect();
        tests.sort_by(|one, other| other.seconds.total_cmp(&one.seconds));
        let lines = tests.iter().take(SLOWEST_TEST_COUNT);
        lines
            .map(|test| format!("{:8.1} s  {}\n", test.seconds, test.name))
            .collect()
    }

    /// Formats the failed tests with the first lines of their messages.
    pub(super) fn failures(&self) -> String {
        let mut text = String::new();
        for test in &self.tests {
            let Some(message) = test.failure() else { continue };
            text += &format!("failed: {} ({})\n", test.name, test.phase);
            for line in message.trim().lines().take(FAILURE_LINES) {
                text += &format!("    {:.400}\n", unescape(line));
            }
        }
        text
    }

    /// Writes a JUnit report with one suite per phase.
    pub(super) fn write(&self, path: &Path) -> Result<()> {
        fs::write(path, self.to_xml()).with_context(|| format!("failed to write {}", path.display()))
    }

    fn to_xml(&self) -> String {
        let mut xml = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites name=\"hearth\">\n".to_owned();
        for suite in self.tests.chunk_by(|one, other| one.phase == other.phase) {
            xml += &format!("<testsuite name=\"{}\" tests=\"{}\">\n", suite[0].phase, suite.len());
            for test in suite {
                xml += &format!("<testcase{}>{}</testcase>\n", test.attributes, test.children);
            }
            xml += "</testsuite>\n";
        }
        xml + "</testsuites>\n"
    }
}

impl Test {
    /// Returns the XML-escaped, possibly empty failure message, or `None` if the test did not fail.
    fn failure(&self) -> Option<&str> {
        let (_, element) = ["<failure", "<error"]
            .into_iter()
            .find_map(|tag| self.children.split_once(tag))?;
        element.split_once('>')?.1.split('<').next()
    }
}

/// Extracts an attribute value from a start tag.
fn attribute<'a>(tag: &'a str, name: &str) -> Option<&'a str> {
    tag.split_once(&format!(" {name}=\""))?.1.split('"').next()
}

fn unescape(text: &str) -> String {
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&apos;", "'"),
        ("&amp;", "&"),
    ];
    entities.into_iter().fold(text.to_owned(), |text, (entity, character)| {
        text.replace(entity, character)
    })
}

#[cfg(test)]
mod tests {
    use super::Report;

    const REPORT: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="nextest-run" tests="3" failures="1" errors="1" uuid="x" time="2.5">
    <testsuite name="router" tests="3" disabled="0" errors="1" failures="1">
        <testcase name="a" classname="router" time="0.010"/>
        <testcase name="b" classname="router" time="2.500"><failure type="x">no &lt;iq/&gt;</failure></testcase>
        <testcase name="c" classname="router" time="1.000"><error type="leak"/></testcase>
    </testsuite>
</testsuites>"#;

    fn report(phase: &str) -> Report {
        Report::parse(REPORT, phase).expect("report should parse")
    }

    #[test]
    fn junit_report_has_counts_times_and_messages() {
        let report = report("unit");
        assert_eq!(report.to_string(), "1 passed, 2 failed, 0 skipped");
        assert!(
            report
                .slowest()
                .starts_with("     2.5 s  router b\n     1.0 s  router c\n")
        );
        assert_eq!(
            report.failures(),
            "failed: router b (unit)\n    no <iq/>\nfailed: router c (unit)\n"
        );
        assert_eq!(Report::parse(&REPORT[..300], "unit"), None);
    }

    #[test]
    fn phases_become_suites_of_one_report() {
        let mut merged = report("unit");
        merged.add(report("mysql"));
        assert!(merged.to_xml().contains(r#"<testsuite name="mysql" tests="3">"#));
        let reread = Report::parse(&merged.to_xml(), "").expect("report should parse");
        assert_eq!(reread.to_string(), "2 passed, 4 failed, 0 skipped");
    }

    #[test]
    fn skip_overrides_pass_but_not_failure() {
        let mut report = report("unit");
        for name in ["router a", "router a", "router b"] {
            report.mark_skipped(name);
        }
        assert_eq!(report.to_string(), "0 passed, 2 failed, 1 skipped");
    }

    #[test]
    fn sums_cargo_summary_lines() {
        let printed = "\
running 3 tests
test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s
test result: FAILED. 4 passed; 5 failed; 0 ignored; 0 measured; 6 filtered out; finished in 1.20s
";
        assert_eq!(
            Report::from_cargo_output(printed).to_string(),
            "6 passed, 5 failed, 1 skipped"
        );
    }
}
