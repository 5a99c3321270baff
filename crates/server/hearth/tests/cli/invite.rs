use serde_json::json;

use crate::home::Home;

/// Creates, lists and revokes invitations. Works with and without a running server.
fn check_invitation_commands(home: &Home) {
    home.add_account("alice@localhost");
    let contact = ["invite", "--contact", "alice@localhost", "--uses", "3", "--json"];
    let created = home.hearth(&contact).json();
    let page = created["page"].as_str().unwrap();
    let uri = created["uri"].as_str().unwrap();
    let (_, token) = page.split_once("/invite/").unwrap();
    assert_eq!(uri, format!("xmpp:alice@localhost?roster;preauth={token};ibr=y"));
    let links = home.hearth(&["invite", "--name", "bob"]).done();
    let lines: Vec<_> = links.lines().collect();
    assert!(lines[0].contains("/invite/"), "{lines:?}");
    assert!(
        lines[1].starts_with("xmpp:bob@localhost?register;preauth="),
        "{lines:?}"
    );
    let link = home.hearth(&["account", "password-link", "alice@localhost"]).done();
    assert_eq!(link.lines().count(), 1, "{link}");
    home.write("people", "alice@localhost\n\nnobody@localhost\n");
    let links = home.hearth(&["account", "password-link", "--file", "people", "--days", "14"]);
    links.failed(1, "nobody@localhost: account nobody@localhost not found");
    links.failed(1, "this link works only on the server's own machine");
    let [_, link] = links.out.lines().collect::<Vec<_>>()[..] else {
        panic!("{links:?}")
    };
    assert!(
        link.starts_with("alice@localhost ") && link.contains("/invite/"),
        "{link}"
    );
    home.hearth(&["account", "password-link", "alice@localhost", "--days", "31"])
        .failed(1, "31 is not a number from 1 to 30");

    let list = home.hearth(&["invite", "list", "--json"]).json();
    let listed = list.as_array().unwrap().iter();
    let listed: Vec<_> = listed
        .map(|row| (row["purpose"].as_str().unwrap(), &row["uses"]))
        .collect();
    assert_eq!(
        listed,
        [
            ("password", &json!(1)),
            ("password", &json!(1)),
            ("account", &json!(1)),
            ("account", &json!(3))
        ]
    );
    let id = list[3]["id"].as_str().unwrap();
    home.hearth(&["invite", "revoke", id]).done();
    home.hearth(&["invite", "revoke", id])
        .failed(1, "this invitation is not valid");
    let table = home.hearth(&["invite", "list"]).done();
    assert_eq!(table.lines().count(), 4, "{table}");

    home.hearth(&["invite", "--uses", "0"])
        .failed(1, "0 is not a number from 1 to 1000");
    home.hearth(&["invite", "--group", "none"])
        .failed(1, "group none at localhost not found");
    home.hearth(&["invite", "--contact", "nobody@localhost"])
        .failed(1, "account nobody@localhost not found");
    let files = home
        .hearth(&["file", "list", "--owner", "alice@localhost", "--json"])
        .json();
    assert_eq!(files.as_array().map(Vec::len), Some(0));
    home.hearth(&["file", "delete", "none"]).failed(1, "file not found");
}

#[test]
fn invite_commands_work_offline() {
    check_invitation_commands(&Home::with_database());
}

#[test]
fn invite_commands_work_online() {
    let home = Home::new();
    let server = home.start(&[]);
    check_invitation_commands(&home);
    server.stop();
}
