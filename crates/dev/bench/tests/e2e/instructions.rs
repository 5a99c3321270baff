//! Runs `bench instructions` with the smallest population. Needs valgrind.

use crate::support::{figures, run_workload};
use std::fs;

#[test]
fn every_operation_is_counted_and_profiled() {
    let directory = tempfile::tempdir().unwrap();
    let arguments = ["--pep-nodes", "0", "--output", directory.path().to_str().unwrap()];
    let output = run_workload("instructions", &arguments).unwrap();

    for (operation, count) in [("reconnect", 2.0), ("message", 10.0), ("room message", 10.0)] {
        let file = format!("callgrind.1.{}", operation.replace(' ', "-"));
        let profile = fs::read_to_string(directory.path().join(file)).unwrap();
        let total: f64 = profile.rsplit_once("totals: ").unwrap().1.trim().parse().unwrap();
        assert!(profile.contains("router::"), "{operation}");

        // How the total splits into these two depends on timing.
        let each = figures(&output, operation, "instructions")[0] + figures(&output, operation, "idle work")[0];
        assert!(
            (each - total / count).abs() <= 1.0,
            "{total} in the profile, but:\n{output}"
        );
    }
}
