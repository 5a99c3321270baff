use serde_json::{Value, json};

use crate::home::Home;

const ROOM: &str = "garden@conference.localhost";

fn rooms(home: &Home, arguments: &[&str]) -> Vec<(Value, Value)> {
    let listed = home.hearth(&[&["room", "list", "--json"], arguments].concat()).json();
    let rows = listed.as_array().unwrap().iter();
    rows.map(|row| (row["jid"].clone(), row["title"].clone())).collect()
}

#[test]
fn rooms_are_managed_online_and_listed_offline() {
    let home = Home::new();
    let server = home.start(&[]);
    home.add_account("alice@localhost");
    let create = [
        "room",
        "create",
        ROOM,
        "--owner",
        "alice@localhost",
        "--title",
        "Garden",
    ];
    assert_eq!(
        home.hearth(&create).done().trim(),
        "garden@conference.localhost: created"
    );
    home.hearth(&create)
        .failed(1, "the chat room garden@conference.localhost already exists");
    home.hearth(&["room", "set", ROOM, "membersonly"])
        .failed(2, "expected NAME=VALUE");
    home.hearth(&["room", "set", ROOM, "muc#roomconfig_mebersonly=1"])
        .failed(1, "unknown room setting muc#roomconfig_mebersonly");
    home.hearth(&["room", "set", ROOM, "muc#roomconfig_roomname=A <b>=c</b>"])
        .done();
    let set = |affiliation: &str, users: &[&str]| {
        home.hearth(&[&["room", "affiliation", "set", ROOM, affiliation], users].concat())
    };
    set("member", &["alice@localhost"]).failed(1, "the room must have at least one owner");
    set("outcast", &["spam.example", "eve@spam.example"]).done();
    let affiliations = home.hearth(&["room", "affiliation", "list", ROOM]).done();
    assert_eq!(affiliations.matches("outcast").count(), 2, "{affiliations}");
    let shown = home.hearth(&["room", "show", ROOM]).done();
    assert!(shown.contains("A <b>=c</b>") && shown.contains("occupants:"), "{shown}");
    home.hearth(&["room", "visits", ROOM, "--since", "yesterday"])
        .failed(2, "expected a date such as 2027-01-31");
    let since = home.hearth(&["room", "visits", ROOM, "--since", "2027-01-31", "--json"]);
    assert_eq!(since.json(), json!([]));
    home.hearth(&["room", "destroy", ROOM]).failed(2, "--yes");
    server.stop();

    let expected = [(json!(ROOM), json!("A <b>=c</b>"))];
    assert_eq!(rooms(&home, &["GARD"]), expected);
    assert!(rooms(&home, &["--without-owner"]).is_empty());
    home.hearth(&["room", "destroy", ROOM, "--yes"])
        .failed(1, "no server is running on this data directory");

    let server = home.start(&[]);
    let destroyed = home.hearth(&["room", "destroy", ROOM, "--yes", "--reason", "It rains"]);
    assert_eq!(destroyed.done().trim(), "garden@conference.localhost: destroyed");
    assert!(rooms(&home, &[]).is_empty());
    home.hearth(&["group", "add", "janitors"]).done();
    let administrators = ["room", "administrators"];
    home.hearth(&[&administrators[..], &["add", "localhost", "janitors"]].concat())
        .done();
    let listed = home.hearth(&[&administrators[..], &["list", "localhost", "--json"]].concat());
    assert_eq!(listed.json(), json!(["janitors"]));
    let reserved = home.hearth(&["room", "destroyed", "localhost"]).done();
    assert!(reserved.contains(ROOM), "{reserved}");
    home.hearth(&["room", "release", ROOM]).done();
    home.hearth(&["room", "release", ROOM])
        .failed(1, "chat room garden@conference.localhost not found");
    server.stop();
}
