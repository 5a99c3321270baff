//! Runs `bench endurance` for a few seconds. That is too short to judge trends, which the unit tests cover.

use crate::support::{BENCH, figures, server};
use std::process::Command;

#[test]
fn churn_loses_nothing_and_leaves_nothing_behind() {
    let mut command = Command::new(BENCH);
    command.args(["endurance", "--accounts", "40", "--nodes", "2"]);
    command.args(["--seconds", "8", "--sample-seconds", "1", "--ignore-trends"]);
    command.args([
        "--rate",
        "4",
        "--room-rate",
        "2",
        "--reconnect-rate",
        "1",
        "--visit-rate",
        "1",
    ]);
    let output = bench::child::output(command.arg("--server-bin").arg(server())).unwrap();

    // A guest that is too slow to resume counts as expired.
    let visits = |outcome| figures(&output, "visits", outcome)[0];
    assert_eq!(visits("replaced"), 2.0, "{output}");
    assert!(visits("expired") >= 2.0, "{output}");
    assert_eq!(
        visits("resumed in place") + visits("resumed elsewhere") + visits("expired"),
        6.0,
        "{output}"
    );
    assert!(figures(&output, "residents", "reconnects")[0] > 0.0, "{output}");
    assert!(
        figures(&output, "residents", "messages acknowledged")[0] > 0.0,
        "{output}"
    );
    assert!(output.contains("No visitor's session or room remains."), "{output}");
}
