use serde_json::{Value, json};

use crate::home::Home;

/// Returns `[jid, role, host]` for each administrator.
fn roles(home: &Home) -> Value {
    let listed = home.hearth(&["admin", "list", "--json"]).json();
    let rows = listed.as_array().unwrap().iter();
    rows.map(|row| json!([row["jid"], row["role"], row["host"]])).collect()
}

/// Grants, lists and revokes roles. Works with and without a running server.
fn check_roles(home: &Home) {
    for name in ["alice", "bob"] {
        home.add_account(&format!("{name}@localhost"));
    }
    home.hearth(&["admin", "grant", "alice@localhost", "--role", "owner"])
        .done();
    let done = home.hearth(&[
        "admin",
        "grant",
        "bob@localhost",
        "--role",
        "host",
        "--host",
        "localhost",
    ]);
    assert_eq!(done.done().trim(), "bob@localhost is now: administrator of localhost");
    let alice = json!(["alice@localhost", "owner", null]);
    assert_eq!(roles(home), json!([alice, ["bob@localhost", "host", "localhost"]]));
    home.hearth(&["admin", "revoke", "alice@localhost"]).failed(
        1,
        "alice@localhost is the only owner: make another account an owner first",
    );
    home.hearth(&["account", "delete", "alice@localhost", "--yes"])
        .failed(1, "alice@localhost is the only owner");
    home.hearth(&["admin", "grant", "bob@localhost", "--role", "read-only"])
        .done();
    assert_eq!(roles(home), json!([alice, ["bob@localhost", "read-only", null]]));
    home.hearth(&["admin", "revoke", "bob@localhost"]).done();
    home.hearth(&["admin", "revoke", "bob@localhost"])
        .failed(1, "bob@localhost is not an administrator");
    home.hearth(&["admin", "grant", "nobody@localhost", "--role", "owner"])
        .failed(1, "account nobody@localhost not found");
    assert_eq!(roles(home), json!([alice]));
}

#[test]
fn role_commands_work_offline() {
    check_roles(&Home::with_database());
}

#[test]
fn role_commands_work_online() {
    let home = Home::new();
    let server = home.start(&[]);
    assert!(
        server.startup_message.contains("/setup?token=") && server.startup_message.contains("ssh -N -L "),
        "{}",
        server.startup_message
    );
    check_roles(&home);
    server.stop();
}

#[test]
fn host_flag_is_only_valid_for_host_role() {
    let home = Home::with_database();
    home.add_account("alice@localhost");
    home.hearth(&["admin", "grant", "alice@localhost", "--role", "host"])
        .failed(2, "--host");
    home.hearth(&[
        "admin",
        "grant",
        "alice@localhost",
        "--role",
        "owner",
        "--host",
        "localhost",
    ])
    .failed(2, "--host is required with --role host");
    home.hearth(&["admin", "grant", "alice@localhost", "--role", "god"])
        .failed(2, "possible values");
    home.hearth(&[
        "admin",
        "grant",
        "alice@localhost",
        "--role",
        "host",
        "--host",
        "nowhere.example",
    ])
    .failed(1, "this server has no host nowhere.example");
}
