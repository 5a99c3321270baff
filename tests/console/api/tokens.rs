//! API tokens: creation, permissions and expiry.

use anyhow::Result;
use serde_json::json;
use tests::support::process::DOMAIN;

use super::client::ApiClient;
use crate::fixture::{Fixture, OTHER, PASSWORD};

#[test]
fn token_created_in_console_is_shown_once() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    owner.get("/tokens").says(200, "There are no tokens.");
    for (name, days, needle) in [
        ("a b", "9", "id=\"name-error\">A token"),
        ("backup", "0", "id=\"days-error\">Enter 1 to"),
        ("backup", "many", "value=\"many\""),
    ] {
        let fields = [("name", name), ("role", "read-only"), ("days", days)];
        owner.post("/", "/tokens", &fields).says(422, needle);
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

    let api_client = ApiClient::new(fixture.console(), &token);
    assert_eq!(
        api_client.get("/accounts").is(200).json()["accounts"]
            .as_array()
            .map(Vec::len),
        Some(5)
    );
    api_client.put("/cluster", &json!({ "enabled": false })).is(403);
    owner
        .post("/", "/tokens/revoke", &[("name", "backup")])
        .confirms("/tokens", "The token was revoked.");
    api_client.get("/accounts").is(401);
    let record = fixture
        .api_client("owner", &["owner"])
        .get("/audit?act=token&target=backup")
        .json();
    let entries: Vec<_> = record["acts"]
        .as_array()
        .unwrap()
        .iter()
        .map(|act| &act["act"])
        .collect();
    assert_eq!(entries, ["token.revoke", "token.add", "token.add"], "{record}");
    assert!(!record.to_string().contains(&token[7..]));
    // A read-only administrator cannot create tokens.
    fixture
        .logged_in("reader")
        .post("/", "/tokens", &fields)
        .says(403, "does not have permission to do this");
    Ok(())
}

#[test]
fn token_never_exceeds_its_owners_permissions() -> Result<()> {
    let fixture = Fixture::start()?;
    let alice = format!("alice@{DOMAIN}");
    fixture.hearth(&["admin", "grant", &alice, "--role", "owner"])?;
    let api_client = fixture.api_client("alice", &["owner"]);
    api_client.get("/cluster").is(200);
    fixture.hearth(&["admin", "grant", &alice, "--role", "host", "--host", OTHER])?;
    api_client.get("/cluster").is(403);
    api_client.get(&format!("/accounts?host={OTHER}")).is(200);
    api_client.get(&format!("/accounts?host={DOMAIN}")).is(403);
    fixture.hearth(&["admin", "grant", &alice, "--role", "read-only"])?;
    api_client.get("/cluster").is(200);
    api_client
        .put(&format!("/accounts/bob@{DOMAIN}/lock"), &json!({}))
        .is(403);
    fixture.hearth(&["account", "lock", &alice])?;
    api_client.get("/cluster").is(401);
    fixture.hearth(&["account", "unlock", &alice])?;
    api_client.get("/cluster").is(200);
    fixture.hearth(&["admin", "revoke", &alice])?;
    api_client.get("/cluster").is(401);
    fixture.hearth(&["admin", "grant", &alice, "--role", "owner"])?;
    api_client
        .get("/cluster")
        .is(401)
        .says(401, "unknown or no longer valid");
    Ok(())
}

#[test]
fn token_cannot_create_longer_lived_token() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = format!("owner@{DOMAIN}");
    let token = fixture.hearth(&[
        "token", "add", "short", "--owner", &owner, "--role", "owner", "--days", "1",
    ])?;
    let api_client = ApiClient::new(fixture.console(), token.trim());
    let response = api_client.post("/tokens", &json!({ "name": "long", "role": "owner" }));
    assert_eq!(response.is(422).json()["field"], "expires_at");
    let expires_at = api_client.get("/tokens").json()["tokens"][0]["expires_at"].clone();
    let created = api_client.post(
        "/tokens",
        &json!({ "name": "as-long", "role": "read-only", "expires_at": expires_at }),
    );
    let created = created.is(201).json();
    assert_eq!(created["owner"], owner);
    ApiClient::new(fixture.console(), created["token"].as_str().unwrap())
        .get("/cluster")
        .is(200);
    let rejected = fixture.hearth(&[
        "token",
        "add",
        "x",
        "--owner",
        &format!("bob@{DOMAIN}"),
        "--role",
        "owner",
    ]);
    assert!(rejected.is_err_and(|error| error.to_string().contains("bob@localhost is not an administrator")));
    Ok(())
}

#[test]
fn token_guessing_is_rate_limited_without_blocking_valid_tokens() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    api_client.get("/server").is(200);
    // A formerly valid token does not count as a guess, so a client that keeps sending one does not get its IP address
    // blocked.
    let old = fixture.api_client("reader", &["read-only"]);
    let reader = format!("reader@{DOMAIN}");
    fixture.hearth(&["account", "lock", &reader])?;
    for _ in 0..25 {
        old.get("/server").is(401);
    }
    let mut statuses = Vec::new();
    for number in 0..25 {
        let token = format!("hearth_{number:0>43}");
        statuses.push(ApiClient::new(fixture.console(), &token).get("/server").status);
    }
    assert_eq!(
        statuses.iter().filter(|status| **status == 401).count(),
        20,
        "{statuses:?}"
    );
    let response = ApiClient::new(fixture.console(), "another").get("/server");
    response.is(429);
    assert_eq!(response.header("retry-after"), "3600");
    api_client.get("/server").is(200);
    let owner = format!("owner@{DOMAIN}");
    fixture.anonymous().log_in(&owner, PASSWORD).redirects_to("/");
    Ok(())
}
