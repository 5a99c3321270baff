//! Every interface changes a room's member list in one operation, which either succeeds completely or changes nothing.

use std::ops::Range;

use anyhow::Result;
use serde_json::{Value, json};
use tests::support::process::DOMAIN;

use crate::fixture::{Fixture, home};

const SECRET: &str = "a-long-shared-secret-for-the-api";
const ROOM: &str = "hall@conference.localhost";
/// Above the default of `muc.max_affiliations`.
const MEMBERS: usize = 10_500;

#[derive(Debug, Clone, Copy)]
enum Interface {
    OpenfireList,
    OpenfireRoom,
    Rest,
    Cli,
}

fn members(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("user{number:05}@example.org")).collect()
}

#[test]
fn member_list_is_replaced_in_one_operation() -> Result<()> {
    let home = home()?
        .with("HEARTH_PROPERTIES__OPENFIRE_API__ENABLED", "true")
        .with("HEARTH_PROPERTIES__OPENFIRE_API__SECRET", SECRET);
    let fixture = Fixture::from_home(home, None)?;
    let api = fixture.api_client("owner", &["owner"]);
    let openfire = |method: &str, path: &str, body: &Value| {
        let headers = [
            ("Authorization", SECRET),
            ("Content-Type", "application/json"),
            ("Accept", "application/json"),
        ];
        let path = format!("/plugins/restapi/v1/chatrooms{path}");
        fixture.anonymous().send(method, &path, &headers, &body.to_string())
    };
    let replace = |interface, list: &[String]| match interface {
        Interface::OpenfireList => openfire("PUT", "/hall/members", &json!({ "members": list })).status < 300,
        Interface::OpenfireRoom => openfire("PUT", "/hall", &json!({ "members": list })).status < 300,
        Interface::Rest => {
            let change = |address| json!({ "address": address, "affiliation": "member" });
            let body = json!({ "changes": Vec::from_iter(list.iter().map(change)), "replace": ["member"] });
            api.post(&format!("/rooms/{ROOM}/affiliations"), &body).status < 300
        }
        Interface::Cli => {
            let mut arguments = vec!["room", "affiliation", "set", "--replace", ROOM, "member"];
            arguments.extend(list.iter().map(String::as_str));
            fixture.hearth(&arguments).is_ok()
        }
    };
    let stored = || openfire("GET", "/hall/members", &json!({})).body;
    let operations = || api.get("/audit?limit=100").body.matches("room.affiliation").count();
    assert_eq!(openfire("POST", "", &json!({ "roomName": "hall" })).status, 201);

    let interfaces = [
        Interface::OpenfireList,
        Interface::OpenfireRoom,
        Interface::Rest,
        Interface::Cli,
    ];
    for (round, interface) in interfaces.into_iter().enumerate() {
        let before = stored();
        let mut list = members(round * 30..round * 30 + 60);
        list.push(format!("nobody@{DOMAIN}"));
        assert!(!replace(interface, &list), "{interface:?}");
        assert_eq!(stored(), before, "{interface:?}");

        list.pop();
        list.push(format!("bob@{DOMAIN}"));
        let operations_before = operations();
        assert!(replace(interface, &list), "{interface:?}");
        assert_eq!(operations(), operations_before + 1, "{interface:?}");
        let after = stored();
        assert_eq!(after.matches('@').count(), list.len(), "{interface:?}");
        assert!(list.iter().all(|member| after.contains(member)), "{interface:?}");
    }

    let before = stored();
    assert!(!replace(Interface::Cli, &members(0..MEMBERS)));
    assert_eq!(stored(), before);
    fixture.hearth(&["property", "set", "muc.max_affiliations", "20000"])?;
    assert!(replace(Interface::Cli, &members(0..MEMBERS)));
    assert_eq!(stored().matches('@').count(), MEMBERS);
    Ok(())
}
