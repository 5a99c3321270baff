//! Runs a scaled-down `bench cluster` against real nodes and PostgreSQL. Checks that every metric is reported, not its
//! value.

use crate::support::{BENCH, server};
use std::process::Command;

/// Expected table sections, each with its metrics and the number of columns that should have a value.
const SECTIONS: &[(&str, &[(&str, usize)])] = &[
    ("idle", &[("CPU µs/s", 2)]),
    ("chat over TLS between nodes, acknowledged, 100/s, no-store", CHAT),
    ("chat over TLS between nodes, acknowledged, 100/s, stored", CHAT),
    ("chat over TLS between nodes, saturated", CHAT),
    ("rooms of 8 occupants", CHAT),
    ("1 room of 8 occupants", CHAT),
    ("1 room of 8 occupants", ROOM),
    (
        "login over TLS",
        &[("ops/s", 2), ("bind p50 µs", 2), ("bind p99 µs", 2)],
    ),
    ("session changes in the log, one", LOG),
    ("session changes in the log, 64", LOG),
    ("directory", &[("bytes/session", 1)]),
    (
        "3 logins with 3 contacts each",
        &[("max latency ms", 2), ("CPU µs/op", 2)],
    ),
    ("kill -9 of a follower", KILLED),
    ("kill -9 of the leader", KILLED),
    (
        "10 clients of a killed node",
        &[("all reconnected ms", 1), ("p99 µs", 1)],
    ),
];
const CHAT: &[(&str, usize)] = &[
    ("CPU µs/op", 2),
    ("p50 µs", 2),
    ("p99 µs", 2),
    ("lost/dup/reordered", 2),
];
const ROOM: &[(&str, usize)] = &[
    ("last recipient ms", 2),
    ("all joined ms", 2),
    ("join ms", 2),
    ("leave ms", 2),
];
const LOG: &[(&str, usize)] = &[("ops/s", 2), ("CPU µs/op", 2), ("p50 µs", 2), ("p99 µs", 2)];
const KILLED: &[(&str, usize)] = &[("session cleanup ms", 1), ("max latency ms", 1)];

/// Returns the rows under the heading that starts with `section`.
fn lines_of<'a>(table: &'a str, section: &str) -> Vec<&'a str> {
    let lines = table.lines().skip_while(|line| !line.starts_with(section)).skip(1);
    lines.take_while(|line| line.starts_with("  ")).collect()
}

/// Counts the populated value columns for a metric, ignoring the ratio and the target.
fn values(lines: &[&str], metric: &str) -> usize {
    let line = lines.iter().find_map(|line| line.trim_start().strip_prefix(metric));
    let words = line.unwrap_or_default().split_whitespace();
    words.take(2).filter(|word| *word != "-").count()
}

#[test]
fn cluster_reports_all_metrics_without_message_loss() {
    let sizes = ["--nodes", "2", "--seconds", "0.5", "--sessions", "8", "--rate", "100"];
    let more = [
        "--entries",
        "20",
        "--ghosts",
        "10",
        "--herd",
        "10",
        "--logins",
        "3",
        "--contacts",
        "3",
        "--server-bin",
    ];
    let mut bench = Command::new(BENCH);
    let output = bench
        .arg("cluster")
        .args(sizes)
        .args(more)
        .arg(server())
        .output()
        .unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{table}{errors}");
    assert!(!table.contains("failed"), "{table}{errors}");
    for (section, metrics) in SECTIONS {
        let lines = lines_of(&table, section);
        for (metric, count) in *metrics {
            assert_eq!(values(&lines, metric), *count, "{section}: {metric}\n{table}");
        }
        for deliveries in lines.iter().filter_map(|line| line.trim().strip_prefix("lost")) {
            let columns = metrics.iter().map(|(_, count)| *count).max();
            assert_eq!(Some(deliveries.matches("0/0/0").count()), columns, "{section}\n{table}");
        }
    }
}

/// The benchmark itself fails if a client cannot reconnect or the background chat loses a message.
#[test]
fn reconnect_storm_does_not_disrupt_chat() {
    let herd = std::env::var("HEARTH_CLUSTER_HERD").unwrap_or_else(|_| "300".to_owned());
    let table = run(&["cluster", "--only", "reconnect", "--herd", &herd]);
    assert_eq!(
        values(&lines_of(&table, &format!("{herd} clients")), "all reconnected ms"),
        1,
        "{table}"
    );
}

#[test]
fn growth_reports_all_metrics_for_each_size() {
    let table = run(&[
        "growth",
        "--nodes",
        "1,2",
        "--seconds",
        "0.5",
        "--accounts",
        "8",
        "--idle",
        "20",
    ]);
    let rows: Vec<_> = table.lines().filter(|line| line.starts_with("| ")).skip(1).collect();
    assert_eq!(rows.len(), 12, "{table}");
    for row in rows {
        let numbers = row.split('|').filter(|cell| cell.trim().parse::<f64>().is_ok());
        assert_eq!(numbers.count(), 2, "{row}");
    }
}

/// Runs the benchmark and returns its results table.
fn run(arguments: &[&str]) -> String {
    let output = Command::new(BENCH)
        .args(arguments)
        .arg("--server-bin")
        .arg(server())
        .output()
        .unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    println!("{errors}{table}");
    assert!(output.status.success() && !table.contains("failed"));
    table
}
