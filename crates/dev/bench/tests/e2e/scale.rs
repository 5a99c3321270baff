//! Runs `bench scale` with a small population.

use crate::support::{BENCH, figures, server};
use std::process::Command;

#[test]
fn crash_and_rolling_restart_lose_nothing() {
    let mut command = Command::new(BENCH);
    command.args(["scale", "--sessions", "60", "--nodes", "3", "--seconds", "1"]);
    command.args(["--rate", "20", "--room-rate", "10", "--server-bin"]);
    let output = bench::child::output(command.arg(server())).unwrap();

    for (phase, reconnected) in [
        ("leader killed", 20.0),
        ("rolling restart 1 of 2", 30.0),
        ("rolling restart 2 of 2", 30.0),
    ] {
        assert_eq!(figures(&output, phase, "reconnected"), [reconnected], "{output}");
        assert!(figures(&output, phase, "messages acknowledged")[0] > 0.0, "{output}");
    }
}
