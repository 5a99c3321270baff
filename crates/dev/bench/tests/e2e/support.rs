//! Locates the binaries used by the end-to-end tests, runs the reference workload and reads its tables.

use std::path::PathBuf;
use std::process::Command;

pub(crate) const BENCH: &str = env!("CARGO_BIN_EXE_bench");

/// Returns the path to the server binary: `HEARTH_BIN` if set, otherwise `hearth` next to `bench`.
pub(crate) fn server() -> PathBuf {
    let sibling = || PathBuf::from(BENCH).with_file_name("hearth");
    let server = std::env::var_os("HEARTH_BIN").map_or_else(sibling, PathBuf::from);
    let hint = "run `cargo build -p hearth` first, or use `cargo xtask test`";
    assert!(server.exists(), "{} does not exist: {hint}", server.display());
    server
}

/// Runs a subcommand with the smallest reference workload, and returns its standard output.
///
/// # Errors
///
/// Fails if the command does, with all of its output in the message.
pub(crate) fn run_workload(subcommand: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new(BENCH);
    command.arg(subcommand).arg("--server-bin").arg(server());
    command.args(["--accounts", "40", "--seconds", "1", "--settle-seconds", "1"]);
    bench::child::output(command.args(arguments))
}

/// Returns the numbers in the table row `label` below the heading `operation`, skipping empty cells.
pub(crate) fn figures(output: &str, operation: &str, label: &str) -> Vec<f64> {
    let mut heading = "";
    for line in output.lines() {
        match line.strip_prefix("  ") {
            None => heading = line.split(" (").next().unwrap(),
            Some(row) if heading == operation && row.starts_with(label) => {
                return row.split_whitespace().filter_map(|cell| cell.parse().ok()).collect();
            }
            Some(_) => {}
        }
    }
    panic!("no row {label:?} for {operation:?} in:\n{output}");
}
