//! Runs `bench scale` with a small population.

use crate::support::{BENCH, figures, server};
use std::process::Command;

#[test]
fn crash_and_rolling_restart_lose_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let run = |sessions: &str| {
        let mut command = Command::new(BENCH);
        command.args(["scale", "--sessions", sessions, "--nodes", "3", "--seconds", "1"]);
        command.args(["--rate", "20", "--room-rate", "10"]);
        command.arg("--dataset").arg(directory.path().join("dataset"));
        bench::child::output(command.arg("--server-bin").arg(server()))
    };
    let output = run("60").unwrap();

    for (phase, reconnected) in [
        ("leader killed", 20.0),
        ("rolling restart 1 of 2", 30.0),
        ("rolling restart 2 of 2", 30.0),
    ] {
        assert_eq!(figures(&output, phase, "reconnected"), [reconnected], "{output}");
        assert!(figures(&output, phase, "messages acknowledged")[0] > 0.0, "{output}");
    }

    let error = run("80").unwrap_err().to_string();
    assert!(error.contains("has 60 accounts"), "{error}");
}
