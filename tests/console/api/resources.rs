//! Tests for the API's core resources. Each change must be audited exactly once.

use anyhow::Result;
use protocol::Jid;
use serde_json::{Value, json};
use testkit::client::Connect;
use tests::support::process::DOMAIN;

use super::client::ApiClient;
use crate::fixture::{Fixture, OTHER, PASSWORD};

pub(super) fn audit_entries(api_client: &ApiClient, action: &str, target: &str) -> Vec<Value> {
    let page = api_client.get(&format!("/audit?act={action}&target={target}")).json();
    page["acts"].as_array().unwrap().clone()
}

#[track_caller]
pub(super) fn expect_audited_once(api_client: &ApiClient, action: &str, target: &str, outcome: &str) {
    let entries = audit_entries(api_client, action, target);
    assert_eq!(entries.len(), 1, "{action} {target}: {entries:?}");
    assert_eq!(entries[0]["actor"], format!("token of-owner-owner of owner@{DOMAIN}"));
    assert_eq!(entries[0]["address"], "127.0.0.1");
    assert!(
        entries[0]["outcome"].as_str().unwrap().starts_with(outcome),
        "{entries:?}"
    );
}

#[test]
fn account_can_be_created_changed_and_deleted() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let jid = format!("eve@{DOMAIN}");
    let eve = format!("/accounts/{jid}");
    let created = api_client.post("/accounts", &json!({ "jid": jid, "password": PASSWORD }));
    created.is(201);
    let location = created.header("location").strip_prefix("/api/v1").unwrap().to_owned();
    assert_eq!(api_client.get(&location).json(), created.json());
    assert_eq!(created.json()["last_login"], Value::Null);
    let locked = json!({ "reason": "spam", "until": "2100-01-01T00:00:00Z" });
    api_client.put(&format!("{eve}/lock"), &locked).is(200);
    assert_eq!(api_client.get(&eve).json()["lock"], locked);
    api_client.delete(&format!("{eve}/lock")).is(204);
    assert_eq!(api_client.get(&eve).json()["lock"], Value::Null);
    api_client
        .put(&format!("{eve}/password"), &json!({ "password": "another one" }))
        .is(200);
    api_client.delete(&eve).is(200);
    api_client.get(&eve).is(404);
    api_client.delete(&eve).is(404);
    for action in ["account.add", "account.lock", "account.unlock", "account.password"] {
        expect_audited_once(&api_client, action, &jid, "done");
    }
    let deletions = audit_entries(&api_client, "account.delete", &jid);
    assert_eq!(
        deletions.len(),
        2,
        "expected one successful and one rejected deletion: {deletions:?}"
    );
    Ok(())
}

#[test]
fn pagination_returns_every_entry_once() -> Result<()> {
    let fixture = Fixture::start()?;
    let names: Vec<String> = (0..12).map(|number| format!("user{number:02}@{DOMAIN}")).collect();
    fixture.import(names.iter())?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let fetch_all = |query: &str, list: &str, key: &str| {
        let mut found = Vec::new();
        let mut after = String::new();
        loop {
            let page = api_client.get(&format!("{query}&limit=5{after}")).json();
            let entries = page[list].as_array().unwrap();
            assert!(entries.len() <= 5);
            found.extend(entries.iter().map(|entry| entry[key].as_str().unwrap().to_owned()));
            match page["next"].as_str() {
                Some(next) => after = format!("&after={}", crate::browser::percent_encode(next)),
                None => return found,
            }
        }
    };
    assert_eq!(fetch_all("/accounts?prefix=user", "accounts", "jid"), names);
    let mut descending = fetch_all("/accounts?prefix=user&descending=true", "accounts", "jid");
    descending.reverse();
    assert_eq!(descending, names);
    assert_eq!(
        fetch_all("/accounts?prefix=user&order=created", "accounts", "jid"),
        names
    );
    assert_eq!(
        fetch_all(&format!("/accounts?host={OTHER}"), "accounts", "jid").len(),
        2
    );
    let mut ids = fetch_all("/audit?act=", "acts", "id");
    let count = ids.len();
    ids.dedup();
    assert!(ids.len() == count && count > 5, "{ids:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_can_be_listed_and_closed() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = tokio::task::block_in_place(|| fixture.api_client("owner", &["owner"]));
    let jid: Jid = format!("alice@{DOMAIN}").parse()?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let mut alice = connect.log_in(&jid, PASSWORD).await.unwrap().bind("a b").await.unwrap();
    alice.send_initial_presence().await;
    tokio::task::block_in_place(|| {
        let found = api_client.get("/sessions?text=alice").json();
        assert_eq!(found["total"], 1, "{found}");
        let session = &found["sessions"][0];
        assert_eq!(
            (session["jid"].as_str(), session["encrypted"].as_bool()),
            (Some("alice@localhost/a b"), Some(true))
        );
        let hello = json!({ "text": "hello", "accounts": ["alice@localhost"], "keep": true });
        let announced = api_client.post("/announcements", &hello).is(200).json();
        assert_eq!(announced, json!({ "sessions": 1, "silent": [], "node_names": {} }));
        expect_audited_once(&api_client, "session.announce", "alice", "done: 1 session");
        let closed = api_client.delete("/sessions/alice%40localhost%2Fa%20b?reason=go+home");
        assert_eq!(closed.is(200).json(), json!({ "closed_sessions": 1 }));
        expect_audited_once(&api_client, "session.close", "alice", "done");
    });
    assert_eq!(
        alice.message().await.get("type"),
        None,
        "expected a message of type normal"
    );
    assert!(alice.wait_for_close().await.unwrap().to_xml().contains("go home"));
    Ok(())
}

#[test]
fn properties_and_administrators_can_be_read_and_changed() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let path = "/properties/roster.max_items";
    let set = api_client.put(path, &json!({ "value": 123 }));
    assert_eq!(
        (&set.is(200).json()["value"], &set.json()["source"]),
        (&json!(123), &json!("cluster"))
    );
    api_client
        .put(path, &json!({ "value": "124", "scope": "node" }))
        .is(200);
    assert_eq!(api_client.get(path).json()["value"], 124);
    api_client.delete(&format!("{path}?scope=node")).is(200);
    assert_eq!(api_client.get(path).json()["value"], 123);
    assert_eq!(api_client.delete(path).is(200).json()["source"], "default");
    let matching = api_client.get("/properties?text=roster.").json();
    let matching = matching["properties"].as_array().unwrap();
    assert!(
        !matching.is_empty()
            && matching
                .iter()
                .all(|one| one["name"].as_str().unwrap().contains("roster."))
    );

    let alice = format!("/administrators/alice@{DOMAIN}");
    api_client
        .put(&alice, &json!({ "role": "host", "host": OTHER }))
        .is(204);
    let all = api_client.get("/administrators").json();
    let found = all["administrators"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["jid"] == format!("alice@{DOMAIN}"));
    assert_eq!(
        found.map(|one| (&one["role"], &one["host"])),
        Some((&json!("host"), &json!(OTHER)))
    );
    api_client.delete(&alice).is(204);
    expect_audited_once(&api_client, "admin.revoke", "alice", "done");

    let server = api_client.get("/server").json();
    assert_eq!(server["hosts"], json!([DOMAIN, OTHER]));
    assert_eq!(api_client.get("/cluster").json()["enabled"], false);
    let nodes = api_client.get("/cluster/nodes").json();
    let caches = api_client
        .get(&format!("/cluster/nodes/{}/caches", nodes["nodes"][0]["id"]))
        .json();
    assert!(
        caches["caches"].as_array().is_some_and(|caches| !caches.is_empty()),
        "{caches}"
    );
    Ok(())
}

#[test]
fn openapi_description_is_public_and_lists_every_route() -> Result<()> {
    let fixture = Fixture::start()?;
    let response = fixture.anonymous().get("/api/v1/openapi.json");
    response.is(200);
    assert_eq!(response.header("content-type"), "application/json");
    let description = response.json();
    for api::Endpoint { route, .. } in api::all_endpoints() {
        let method = route.method.name().to_ascii_lowercase();
        assert!(
            description["paths"][route.path][&method].is_object(),
            "{method} {}",
            route.path
        );
    }
    fixture
        .anonymous()
        .send("POST", "/api/v1/openapi.json", &[], "")
        .is(405);
    Ok(())
}
