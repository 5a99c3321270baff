//! API tokens: creation, permissions and expiry.

use anyhow::Result;
use serde_json::json;
use tests::support::process::DOMAIN;

use super::program::Program;
use crate::fixture::{Fixture, OTHER, PASSWORD};

#[test]
fn a_token_created_in_the_console_is_shown_once() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    owner.get("/tokens").says(200, "There are no tokens.");
    for (name, days, words) in [
        ("a b", "9", "id=\"name-error\">A token"),
        ("backup", "0", "id=\"days-error\">Enter 1 to"),
        ("backup", "many", "value=\"many\""),
    ] {
        let fields = [("name", name), ("role", "read-only"), ("days", days)];
        owner.post("/", "/tokens", &fields).says(422, words);
    }
    let fields = [("name", "backup"), ("role", "read-only"), ("days", "9")];
    let page = owner.post("/", "/tokens", &fields);
    let (_, rest) = page.body.split_once("<code id=\"token\">").unwrap();
    let token = rest.split('<').next().unwrap().to_owned();
    owner
        .post("/", "/tokens", &fields)
        .says(422, "The token backup already exists.");
    let list = owner.get("/tokens");
    list.says(200, "backup").says(200, "never");
    assert!(!list.body.contains(&token));
    assert!(!fixture.hearth(&["token", "list", "--json"])?.contains(&token));

    let program = Program::new(fixture.console(), &token);
    assert_eq!(
        program.get("/accounts").is(200).json()["accounts"]
            .as_array()
            .map(Vec::len),
        Some(5)
    );
    program.put("/cluster", &json!({ "enabled": false })).is(403);
    owner
        .post("/", "/tokens/revoke", &[("name", "backup")])
        .confirms("/tokens", "The token was revoked.");
    program.get("/accounts").is(401);
    let record = fixture
        .program("owner", &["owner"])
        .get("/audit?act=token&target=backup")
        .json();
    let acts: Vec<_> = record["acts"]
        .as_array()
        .unwrap()
        .iter()
        .map(|act| &act["act"])
        .collect();
    assert_eq!(acts, ["token.revoke", "token.add", "token.add"], "{record}");
    assert!(!record.to_string().contains(&token[7..]));
    // A read-only administrator cannot create tokens.
    fixture
        .logged_in("reader")
        .post("/", "/tokens", &fields)
        .says(403, "does not have permission to do this");
    Ok(())
}

#[test]
fn a_token_never_has_more_rights_than_its_owner() -> Result<()> {
    let fixture = Fixture::start()?;
    let alice = format!("alice@{DOMAIN}");
    fixture.hearth(&["admin", "grant", &alice, "--role", "owner"])?;
    let program = fixture.program("alice", &["owner"]);
    program.get("/cluster").is(200);
    fixture.hearth(&["admin", "grant", &alice, "--role", "host", "--host", OTHER])?;
    program.get("/cluster").is(403);
    program.get(&format!("/accounts?host={OTHER}")).is(200);
    program.get(&format!("/accounts?host={DOMAIN}")).is(403);
    fixture.hearth(&["admin", "grant", &alice, "--role", "read-only"])?;
    program.get("/cluster").is(200);
    program.put(&format!("/accounts/bob@{DOMAIN}/lock"), &json!({})).is(403);
    fixture.hearth(&["account", "lock", &alice])?;
    program.get("/cluster").is(401);
    fixture.hearth(&["account", "unlock", &alice])?;
    program.get("/cluster").is(200);
    fixture.hearth(&["admin", "revoke", &alice])?;
    program.get("/cluster").is(401);
    fixture.hearth(&["admin", "grant", &alice, "--role", "owner"])?;
    program.get("/cluster").is(401).says(401, "unknown or no longer valid");
    Ok(())
}

#[test]
fn a_token_cannot_create_a_token_that_expires_later() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = format!("owner@{DOMAIN}");
    let token = fixture.hearth(&[
        "token", "add", "short", "--owner", &owner, "--role", "owner", "--days", "1",
    ])?;
    let program = Program::new(fixture.console(), token.trim());
    let answer = program.post("/tokens", &json!({ "name": "long", "role": "owner" }));
    assert_eq!(answer.is(422).json()["field"], "expires_at");
    let ends = program.get("/tokens").json()["tokens"][0]["expires_at"].clone();
    let made = program.post(
        "/tokens",
        &json!({ "name": "as-long", "role": "read-only", "expires_at": ends }),
    );
    let made = made.is(201).json();
    assert_eq!(made["owner"], owner);
    Program::new(fixture.console(), made["token"].as_str().unwrap())
        .get("/cluster")
        .is(200);
    let refused = fixture.hearth(&[
        "token",
        "add",
        "x",
        "--owner",
        &format!("bob@{DOMAIN}"),
        "--role",
        "owner",
    ]);
    assert!(refused.is_err_and(|error| error.to_string().contains("bob@localhost is not an administrator")));
    Ok(())
}

#[test]
fn after_many_guessed_tokens_only_valid_ones_from_the_address_work() -> Result<()> {
    let fixture = Fixture::start()?;
    let program = fixture.program("owner", &["owner"]);
    program.get("/server").is(200);
    // A formerly valid token does not count as a guess, so a client that keeps sending one does not get its IP address
    // blocked.
    let old = fixture.program("reader", &["read-only"]);
    let reader = format!("reader@{DOMAIN}");
    fixture.hearth(&["account", "lock", &reader])?;
    for _ in 0..25 {
        old.get("/server").is(401);
    }
    let mut answers = Vec::new();
    for number in 0..25 {
        let token = format!("hearth_{number:0>43}");
        answers.push(Program::new(fixture.console(), &token).get("/server").status);
    }
    assert_eq!(
        answers.iter().filter(|status| **status == 401).count(),
        20,
        "{answers:?}"
    );
    let answer = Program::new(fixture.console(), "another").get("/server");
    answer.is(429);
    assert_eq!(answer.header("retry-after"), "3600");
    program.get("/server").is(200);
    let owner = format!("owner@{DOMAIN}");
    fixture.stranger().log_in(&owner, PASSWORD).redirects_to("/");
    Ok(())
}
