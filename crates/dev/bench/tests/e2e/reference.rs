//! Runs `bench reference` with the smallest population. Checks what was delivered and counted, not performance.

use crate::support::{figures, run_workload};

#[test]
fn reference_workload_runs_on_sqlite_and_on_a_cluster() {
    let output = run_workload("reference", &["--nodes", "2"]).unwrap();

    let delivered = |operation, kind| figures(&output, operation, kind);
    assert_eq!(delivered("reconnect", "contact offline"), [20.0; 2]);
    assert_eq!(delivered("reconnect", "contact online"), [41.0; 2]);
    assert_eq!(delivered("reconnect", "PEP item"), [63.0; 2]);
    assert_eq!(delivered("reconnect", "occupant left"), [95.0; 2]);
    assert_eq!(delivered("reconnect", "occupant joined"), [195.0; 2]);
    assert_eq!(delivered("reconnect", "IQ result"), [17.0; 2]);
    assert_eq!(delivered("message", "stanzas delivered"), [4.0; 2]);
    assert_eq!(delivered("room message", "stanzas delivered"), [20.0; 2]);

    // Only PostgreSQL counts statements.
    let statements = figures(&output, "room message", "SQL statements");
    assert!(matches!(statements[..], [count] if count > 0.0), "{output}");
    assert!(output.contains("SQL per room message on Hearth"), "{output}");
    assert!(output.contains("INSERT INTO"), "{output}");
}

#[test]
fn second_device_receives_copies() {
    let output = run_workload("reference", &["--variant", "two-devices", "--database", "sqlite"]).unwrap();

    assert_eq!(figures(&output, "message", "message body"), [3.0]);
    assert_eq!(figures(&output, "room message", "room message"), [40.0]);
}

#[test]
fn office_members_all_see_each_other() {
    let output = run_workload("reference", &["--variant", "office", "--database", "sqlite"]).unwrap();

    assert_eq!(figures(&output, "login", "contact online"), [40.0]);
    assert_eq!(figures(&output, "login", "PEP item"), [120.0]);
}
