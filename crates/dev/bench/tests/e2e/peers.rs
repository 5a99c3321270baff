//! Runs `bench peers` with the smallest population. Needs ejabberd and Prosody.

use crate::support::{figures, run_workload};
use std::fs;

#[test]
fn all_servers_deliver_the_same_stanzas() {
    let directory = tempfile::tempdir().unwrap();
    let output = run_workload("peers", &["--output", directory.path().to_str().unwrap()]).unwrap();

    assert_eq!(figures(&output, "reconnect", "PEP item"), [63.0; 5]);
    let statements = figures(&output, "message", "SQL statements");
    assert!(matches!(statements[..], [hearth, ejabberd] if hearth > 0.0 && ejabberd > 0.0));

    let results = fs::read_to_string(directory.path().join("peers.txt")).unwrap();
    assert!(
        results.contains("Best peer") && output.starts_with(&results),
        "{results}"
    );
    let chart = fs::read_to_string(directory.path().join("peers.svg")).unwrap();
    assert_eq!(chart.matches(" ms</text>").count(), 3 * 5, "{chart}");
}

#[test]
fn variants_deliver_the_same_stanzas() {
    // COMPAT(ejabberd, 23.01): with two devices per account, a reconnecting device occasionally misses a last PEP item.
    for (variant, servers) in [("two-devices", "hearth,prosody"), ("office", "hearth,ejabberd,prosody")] {
        run_workload("peers", &["--variant", variant, "--servers", servers]).unwrap();
    }
}

#[test]
fn server_that_skips_archiving_fails_the_comparison() {
    let directory = tempfile::tempdir().unwrap();
    let arguments = [
        ["--servers", "prosody,hearth"],
        ["--property", "archive.default=\"never\""],
        ["--output", directory.path().to_str().unwrap()],
    ];
    let error = run_workload("peers", arguments.as_flattened()).unwrap_err().to_string();

    assert!(error.contains("the servers delivered different stanzas"), "{error}");
    assert!(error.contains("history, archive result: "), "{error}");
    assert!(!directory.path().join("peers.svg").exists());
}
