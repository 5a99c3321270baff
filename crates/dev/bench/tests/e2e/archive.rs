//! Runs `bench archive` against real servers with a small archive. Checks query results, not performance.

use crate::support::{BENCH, server};
use std::process::Command;

/// Twelve queries on each of two databases.
const QUERIES: usize = 2 * 12;

#[test]
fn every_query_finds_its_messages() {
    let mut bench = Command::new(BENCH);
    bench.args(["archive", "--rows", "2000", "--archives", "2", "--pages", "2"]);
    let output = bench.arg("--server-bin").arg(server()).output().unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{table}{errors}");
    assert!(!table.contains("failed"), "{table}{errors}");
    for metric in ["CPU µs/op", "max latency ms"] {
        let lines = table.lines().filter(|line| line.trim_start().starts_with(metric));
        assert_eq!(lines.count(), QUERIES, "{metric}\n{table}");
    }
}
