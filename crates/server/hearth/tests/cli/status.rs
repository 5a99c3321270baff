use serde_json::{Value, json};

use crate::home::Home;

#[test]
fn status_succeeds_only_while_server_runs() {
    let home = Home::new();
    let server = home.start(&[]);
    home.hearth(&["self-test"]).done();
    let status = home.hearth(&["status"]).done();
    for line in [
        "Ready         yes",
        "Sessions      0",
        "Self-test     passed at",
        "Certificates  localhost: self-signed",
    ] {
        assert!(status.contains(line), "{status}");
    }
    assert_eq!(home.hearth(&["status", "--json"]).json()["problems"], json!([]));
    server.stop();
    home.hearth(&["status"]).failed(1, "no server is running");
}

#[test]
fn audit_supports_console_filters() {
    let home = Home::with_database();
    home.add_account("alice");
    home.add_account("bob");
    home.hearth(&["account", "lock", "alice"]).done();
    let actions = |filter: &[&str]| -> Vec<Value> {
        let entries = home.hearth(&[&["audit", "--json"], filter].concat()).json();
        entries.as_array().unwrap().iter().map(|it| it["act"].clone()).collect()
    };
    assert_eq!(actions(&["--target", "alice"]), ["account.lock", "account.add"]);
    assert_eq!(
        actions(&["--action", "add", "--since", "2020-01-01"]),
        ["account.add"; 2]
    );
    assert_eq!(actions(&["--until", "2020-01-01"]).len(), 0);
    let truncated = home.hearth(&["audit", "--limit", "1"]);
    assert!(
        truncated.out.lines().count() == 2 && truncated.err.contains("older entries"),
        "{truncated:?}"
    );
}

#[test]
fn audit_abbreviates_long_values_except_in_json() {
    let home = Home::with_database();
    let value = "/directory".repeat(19);
    home.hearth(&["property", "set", "backup.directory", &value]).done();

    assert!(!home.hearth(&["audit"]).done().contains(&value));
    assert!(home.hearth(&["audit", "--json"]).done().contains(&value));
}
