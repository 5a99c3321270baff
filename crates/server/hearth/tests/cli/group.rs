use serde_json::{Value, json};

use crate::home::Home;

fn members(home: &Home, group: &str) -> Vec<(Value, Value)> {
    let shown = home.hearth(&["group", "show", group, "--json"]).json();
    let rows = shown["members"].as_array().unwrap().iter();
    rows.map(|row| (row["jid"].clone(), row["is_admin"].clone())).collect()
}

/// Creates, populates, shares and deletes groups. Works with and without a running server.
fn check_group_commands(home: &Home) {
    for name in ["alice", "bob", "carol"] {
        home.add_account(&format!("{name}@localhost"));
    }
    let created = home.hearth(&[
        "group",
        "add",
        "staff",
        "--display-name",
        "Our <staff>",
        "--description",
        "x",
    ]);
    assert_eq!(created.done().trim(), "staff at localhost: added");
    home.hearth(&["group", "add", "staff"])
        .failed(1, "the group staff at localhost already exists");
    home.hearth(&["group", "add", "boss", "--host", "localhost"]).done();
    home.hearth(&["group", "add", " x"])
        .failed(1, "begin or end with a space");
    home.hearth(&["group", "add", "x", "--host", "nowhere.test"])
        .failed(1, "this server has no host nowhere.test");

    let add = |names: &[&str]| home.hearth(&[&["group", "member", "add", "staff"], names].concat());
    assert_eq!(
        add(&["alice", "bob@localhost"]).done().trim(),
        "added: 2; already members: 0"
    );
    let partial = add(&["carol", "nobody", "alice"]);
    partial.failed(1, "not all accounts were added");
    assert!(
        partial.out.contains("added: 1; already members: 1")
            && partial
                .out
                .contains("rejected: nobody: account nobody@localhost not found"),
        "{partial:?}"
    );
    add(&["carol", ""]).failed(1, "One of the JIDs is empty. Nothing was added.");
    let many = add(&[&["bob"; 1001][..], &["nobody", "--json"]].concat());
    let many: Value = serde_json::from_str(&many.out).unwrap();
    assert_eq!([&many["already"], &many["refused"][0]["line"]], [1001, 1002]);
    add(&["alice", "--admin"]).done();
    let jids = ["alice@localhost", "bob@localhost", "carol@localhost"];
    let expected = jids.map(|jid| (json!(jid), json!(jid.starts_with("alice"))));
    assert_eq!(members(home, "staff"), expected);
    let remove = ["group", "member", "remove", "staff", "bob", "carol@localhost"];
    home.hearth(&remove).done();
    home.hearth(&remove).failed(1, "bob is not a member of this group");
    assert_eq!(members(home, "staff").len(), 1);

    let share = |rest: &[&str]| home.hearth(&[&["group", "share", "staff", "--with"], rest].concat());
    assert_eq!(
        share(&["groups", "--viewer", "boss"]).done().trim(),
        "staff at localhost: shown to its members and to boss, as \"Our <staff>\""
    );
    share(&["groups", "--viewer", "none"]).failed(1, "group none at localhost not found");
    share(&["groups"]).failed(2, "--viewer");
    share(&["host", "--viewer", "boss"]).failed(2, "--viewer requires --with");
    share(&["host"]).done();
    let list = home.hearth(&["group", "list", "--json"]).json();
    let rows: Vec<_> = list
        .as_array()
        .unwrap()
        .iter()
        .map(|row| (&row["name"], &row["members"], &row["sharing"]["shown_to"]))
        .collect();
    assert_eq!(
        rows,
        [
            (&json!("boss"), &json!(0), &json!("nobody")),
            (&json!("staff"), &json!(1), &json!("host"))
        ]
    );
    let table = home.hearth(&["group", "list"]).done();
    assert!(table.contains("shown to everyone on the host"), "{table}");
    assert_eq!(
        home.hearth(&["group", "delete", "staff"]).done().trim(),
        "staff at localhost: deleted"
    );
    home.hearth(&["group", "show", "staff"])
        .failed(1, "group staff at localhost not found");
}

#[test]
fn group_commands_work_offline() {
    check_group_commands(&Home::with_database());
}

#[test]
fn group_commands_work_online() {
    let home = Home::new();
    let server = home.start(&[]);
    check_group_commands(&home);
    server.stop();
}
