//! Invalid and malicious requests. The response must always be a problem document (RFC 9457) that identifies the error
//! and the field.

use anyhow::Result;
use serde_json::{Value, json};
use testkit::databases::Kind;
use tests::support::process::DOMAIN;

use super::client::JSON;
use crate::{browser::percent_encode, corpus::INJECTIONS, fixture::Fixture};

/// The request (method, path, content type, body), followed by the expected status, field and substring of `detail`.
type Row = (
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    u16,
    Option<&'static str>,
    &'static str,
);

const J: &str = "application/json";

#[rustfmt::skip]
const ROWS: &[Row] = &[
    ("POST", "/accounts", "", "{}", 415, None, "Content-Type: application/json"),
    ("POST", "/accounts", "text/plain", r#"{"jid":"eve@localhost","password":"x"}"#, 415, None, "must be JSON"),
    ("POST", "/accounts", "application/x-www-form-urlencoded", "jid=eve", 415, None, "must be JSON"),
    ("POST", "/accounts", "application/jsonp", "{}", 415, None, "must be JSON"),
    ("POST", "/accounts", J, "", 400, None, "EOF"),
    ("POST", "/accounts", J, "{", 400, None, "EOF"),
    ("POST", "/accounts", J, "[]", 400, None, "expected an object"),
    ("POST", "/accounts", J, "{} {}", 400, None, "Unexpected data after the JSON body"),
    ("POST", "/accounts", J, r#"{"jid":"eve@localhost","password":"x"} x"#, 400, None, "Unexpected data"),
    ("POST", "/accounts", J, r#"{"jid":"eve@localhost"}"#, 400, None, "missing field `password`"),
    ("POST", "/accounts", J, r#"{"jid":7,"password":"x"}"#, 400, Some("jid"), "invalid type"),
    ("POST", "/accounts", J, r#"{"jid":"eve@localhost","password":"x","is_admin":1}"#, 400, Some("is_admin"), "unknown field `is_admin`"),
    ("POST", "/accounts", J, r#"{"jid":"a@localhost","jid":"b@localhost","password":"x"}"#, 400, None, "duplicate field `jid`"),
    ("POST", "/groups", J, r#"{"host":"localhost","name":"x","sharing":{"shown_to":"nobody","shown_to":"host"}}"#, 400, None, "duplicate field `shown_to`"),
    ("POST", "/accounts", J, r#"{"jid":"eve","password":"x"}"#, 422, Some("jid"), "must look like user@host"),
    ("POST", "/accounts", J, r#"{"jid":"alice@localhost","password":"x"}"#, 409, Some("jid"), "already"),
    ("POST", "/accounts", J, r#"{"jid":"al\u0456ce@localhost","password":"long enough"}"#, 409, Some("jid"), "looks like the existing account alice@localhost"),
    ("POST", "/accounts", J, r#"{"jid":"al\u0456ce@localhost","password":"x","allow_lookalike":"y"}"#, 400, Some("allow_lookalike"), "invalid type"),
    ("POST", "/accounts", J, r#"{"jid":"eve@nowhere.test","password":"x"}"#, 404, None, "has no host nowhere.test"),
    ("POST", "/accounts", J, r#"{"jid":"eve@localhost","password":""}"#, 422, Some("password"), ""),
    ("POST", "/accounts", J, r#"{"jid":"eve@localhost","password":"x"}"#, 422, Some("password"), "at least 8 characters"),
    ("PUT", "/accounts/chief@localhost/password", J, r#"{"password":"long enough"}"#, 422, Some("password"), "at least 12 characters"),
    ("PUT", "/accounts/alice@localhost/lock", J, r#"{"until":"tomorrow"}"#, 400, Some("until"), "is not a valid time"),
    ("PUT", "/accounts/alice@localhost/lock", J, r#"{"until":9}"#, 400, Some("until"), "invalid type"),
    ("PUT", "/accounts/alice@localhost/lock", J, r#"{"until":"2001-01-01T00:00:00Z"}"#, 422, Some("until"), "in the past"),
    ("POST", "/groups/localhost/none/members", J, r#"{"members":["alice"," "]}"#, 422, Some("members"), "is empty"),
    ("GET", "/accounts?limit=0", "", "", 400, Some("limit"), "1 to 499"),
    ("GET", "/accounts?limit=1000000000", "", "", 400, Some("limit"), "1 to 499"),
    ("GET", "/accounts?limit=-1", "", "", 400, Some("limit"), "invalid digit"),
    ("GET", "/accounts?limit=x", "", "", 400, Some("limit"), "invalid digit"),
    ("GET", "/accounts?nonsense=1", "", "", 400, Some("nonsense"), "unknown field"),
    ("GET", "/accounts?order=password", "", "", 400, Some("order"), "unknown variant"),
    ("GET", "/accounts?order=created&after=x", "", "", 400, Some("after"), "first page"),
    ("GET", "/audit?after=x", "", "", 400, Some("after"), "first page"),
    ("GET", "/accounts/%ff", "", "", 400, None, "percent-encoded"),
    ("GET", "/accounts/nobody@localhost", "", "", 404, Some("jid"), "account nobody@localhost not found"),
    ("GET", "/nothing", "", "", 404, None, "openapi.json"),
    ("PATCH", "/accounts", "", "", 405, None, "method"),
    ("TRACE", "/accounts", "", "", 405, None, "method"),
    ("TRACK", "/accounts", "", "", 405, None, "method"),
    ("POST", "/server", J, "{}", 405, None, "method"),
    ("DELETE", "/accounts", "", "", 405, None, "method"),
    ("PUT", "/properties/roster.max_items", J, r#"{"value":"many"}"#, 422, Some("value"), "an integer"),
    ("PUT", "/properties/roster.max_items", J, r#"{"value":{}}"#, 400, Some("value"), ""),
    ("PUT", "/properties/no.such", J, r#"{"value":1}"#, 404, Some("name"), "unknown property"),
    ("PUT", "/properties/roster.max_items", J, r#"{"value":5,"scope":"moon"}"#, 400, Some("scope"), "unknown variant"),
    ("DELETE", "/properties/roster.max_items?scope=moon", "", "", 400, Some("scope"), "unknown variant"),
    ("PUT", "/administrators/alice@localhost", J, r#"{"role":"host"}"#, 422, Some("host"), "The host role requires a host"),
    ("PUT", "/administrators/alice@localhost", J, r#"{"role":"owner","host":"localhost"}"#, 422, Some("host"), "The host role requires a host"),
    ("PUT", "/administrators/alice@localhost", J, r#"{"role":"king"}"#, 400, Some("role"), "unknown variant"),
    ("DELETE", "/administrators/alice@localhost", "", "", 404, Some("jid"), "is not an administrator"),
    ("DELETE", "/administrators/owner@localhost", "", "", 409, None, "only owner"),
    ("PUT", "/cluster", J, r#"{"enabled":true}"#, 422, Some("value"), "SQLite supports only one node"),
    ("GET", "/cluster/nodes/x/caches", "", "", 400, Some("node"), "number"),
    ("DELETE", "/sessions/alice@localhost%2Fx", "", "", 404, Some("jid"), "session alice@localhost/x not found"),
    ("POST", "/announcements", J, "{}", 400, None, "missing field `text`"),
    ("POST", "/announcements", J, r#"{"text":" "}"#, 422, None, "the text must not be empty"),
    ("POST", "/announcements", J, r#"{"text":"x","host":"localhost","node":1}"#, 422, None, "only one of host"),
    ("POST", "/tokens", J, r#"{"name":"a b","role":"owner"}"#, 422, Some("name"), "letters"),
    ("POST", "/tokens", J, r#"{"name":"x","role":"owner","expires_at":"2001-01-01T00:00:00Z"}"#, 422, Some("expires_at"), "in the past"),
    ("POST", "/tokens", J, r#"{"name":"x","role":"owner","secret":"x"}"#, 400, Some("secret"), "unknown field"),
    ("POST", "/tokens", J, r#"{"name":"x","role":"owner","owner":"reader@localhost"}"#, 403, None, "does not have permission to do this on reader@localhost"),
    ("DELETE", "/tokens/no-such", "", "", 404, Some("name"), "token no-such not found"),
    ("POST", "/groups", J, r#"{"name":"x"}"#, 400, None, "missing field `host`"),
    ("POST", "/groups", J, r#"{"host":"localhost","name":" x"}"#, 422, Some("name"), "begin or end with a space"),
    ("POST", "/groups", J, r#"{"host":"localhost","name":""}"#, 422, Some("name"), "must not be empty"),
    ("POST", "/groups", J, r#"{"host":"nowhere.test","name":"x"}"#, 404, None, "has no host nowhere.test"),
    ("POST", "/groups", J, r#"{"host":"localhost","name":"x","sharing":{"shown_to":"moon"}}"#, 400, Some("sharing.shown_to"), "unknown variant"),
    ("POST", "/groups", J, r#"{"host":"localhost","name":"x","sharing":{"shown_to":"host","viewers":["y"]}}"#, 422, Some("sharing.viewers"), "only if shown_to is groups"),
    ("POST", "/groups", J, r#"{"host":"localhost","name":"x","sharing":{"shown_to":"groups","viewers":["y"]}}"#, 422, Some("sharing.viewers"), "group y at localhost not found"),
    ("POST", "/groups", J, r#"{"host":"localhost","name":"x","members":["alice"]}"#, 400, Some("members"), "unknown field"),
    ("GET", "/groups/localhost/none", "", "", 404, Some("group"), "group none at localhost not found"),
    ("PUT", "/groups/localhost/none/sharing", J, r#"{"shown_to":"host"}"#, 404, Some("group"), "group none at localhost not found"),
    ("DELETE", "/groups/localhost/none", "", "", 404, Some("group"), "group none at localhost not found"),
    ("GET", "/groups/localhost/none/members?limit=500", "", "", 400, Some("limit"), "1 to 499"),
    ("POST", "/groups/localhost/none/members", J, r#"{"members":"alice"}"#, 400, Some("members"), "invalid type"),
    ("PUT", "/accounts/alice@localhost/vcard", J, r#"{"photo":"x"}"#, 400, Some("photo"), "unknown field"),
    ("PUT", "/accounts/alice@localhost/roster/@@", J, "{}", 422, None, ""),
    ("PUT", "/accounts/alice@localhost/blocked/@@", "", "", 422, None, ""),
    ("GET", "/accounts/alice@localhost/offline?after=x", "", "", 400, Some("after"), "invalid pagination cursor"),
    ("POST", "/accounts/alice@localhost/offline/x/read", "", "", 400, Some("message"), "Invalid ID"),
    ("POST", "/accounts/alice@localhost/offline/7/read", "", "", 404, Some("message"), "message not found"),
    ("POST", "/accounts/alice@localhost/archive/search", J, r#"{"before":"x"}"#, 400, Some("before"), "Invalid ID"),
    ("POST", "/accounts/alice@localhost/archive/search", J, r#"{"with":"@"}"#, 422, None, "invalid JID"),
    ("PUT", "/accounts/alice@localhost/archive/limits", J, r#"{"keep_days":-1}"#, 400, Some("keep_days"), "expected"),
    ("PUT", "/hosts/nowhere.test/archive", J, "{}", 404, None, "has no host nowhere.test"),
    ("GET", "/rooms?after=x", "", "", 400, Some("after"), "invalid pagination cursor"),
    ("GET", "/rooms/garden", "", "", 422, Some("room"), "must look like name@conference"),
    ("GET", "/rooms/garden@conference.localhost", "", "", 404, Some("room"), "room garden@conference.localhost not found"),
    ("POST", "/rooms", J, r#"{"jid":"garden@conference.localhost","owner":"nobody@localhost"}"#, 404, Some("jid"), "account nobody@localhost not found"),
    ("GET", "/files?after=x", "", "", 400, Some("after"), "first page"),
    ("GET", "/files?owner=x", "", "", 422, Some("jid"), "not a valid JID"),
    ("DELETE", "/files/none", "", "", 404, Some("id"), "file not found"),
    ("GET", "/invitations?after=x", "", "", 400, Some("after"), "invalid pagination cursor"),
    ("POST", "/invitations", J, r#"{"host":"localhost","uses":0}"#, 422, None, "from 1 to 1000"),
    ("POST", "/invitations", J, r#"{"host":"localhost","groups":["none"]}"#, 404, Some("group"), "group none at localhost not found"),
    ("DELETE", "/invitations/x", "", "", 400, Some("id"), "Invalid ID"),
    ("DELETE", "/invitations/7", "", "", 404, Some("id"), "not valid"),
    ("POST", "/hosts", J, r#"{"domain":"eve@new.test"}"#, 422, Some("domain"), "is not a valid domain"),
    ("POST", "/hosts", J, r#"{"domain":"localhost"}"#, 409, Some("domain"), "already"),
    ("PUT", "/settings", J, r#"{"values":{"roster.max_items":"many"}}"#, 422, Some("values.roster.max_items"), "an integer"),
    ("PUT", "/settings", J, r#"{"values":{"no.such":1,"roster.max_items":"many"}}"#, 422, Some("values"), "unknown property"),
    ("GET", "/history?name=no.such", "", "", 404, Some("name"), "unknown property"),
    ("GET", "/history?after=x", "", "", 400, Some("after"), "invalid pagination cursor"),
    ("POST", "/history/7/undo", "", "", 404, Some("change"), "change 7 not found"),
    ("GET", "/cluster/nodes/x", "", "", 400, Some("node"), "number"),
    ("GET", "/cluster/nodes/7/metrics", "", "", 404, Some("node"), "no node"),
    ("DELETE", "/cluster/nodes/none", "", "", 404, Some("node"), "no node"),
    ("DELETE", "/cluster/caches/none", "", "", 404, Some("cache"), "cache none not found"),
    ("DELETE", "/cluster/caches/sessions", "", "", 409, Some("cache"), "cannot be cleared"),
];

#[test]
fn invalid_requests_return_problem_naming_field() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let mut failures = Vec::new();
    for (method, path, kind, body, status, field, needle) in ROWS {
        let kind = [("Content-Type", *kind)]
            .into_iter()
            .filter(|(_, kind)| !kind.is_empty());
        let response = api_client.send(method, path, &kind.collect::<Vec<_>>(), body);
        let problem: Value = serde_json::from_str(&response.body).unwrap_or_default();
        let is_problem = response.header("content-type") == "application/problem+json"
            && problem["status"] == response.status
            && problem["type"]
                .as_str()
                .is_some_and(|kind| kind.starts_with("urn:hearth:problem:"));
        let is_expected = (response.status, problem["field"].as_str()) == (*status, *field)
            && problem["detail"].as_str().is_some_and(|detail| detail.contains(needle));
        let security_headers = [
            ("x-content-type-options", "nosniff"),
            ("x-frame-options", "DENY"),
            ("cache-control", "no-store"),
            ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
        ];
        let has_security_headers = security_headers
            .iter()
            .all(|(name, value)| response.header(name) == *value);
        if !(is_problem && is_expected && has_security_headers) {
            failures.push(format!("{method} {path} {body}: {} {}", response.status, response.body));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let accounts = api_client.get("/accounts?prefix=eve").json();
    assert_eq!(accounts["accounts"], json!([]), "invalid requests must have no effect");
    Ok(())
}

#[test]
fn oversized_requests_are_rejected() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let long = json!({ "jid": format!("eve@{DOMAIN}"), "password": "x".repeat(300 * 1024) });
    api_client.post("/accounts", &long).is(413);
    let deep = "[".repeat(100_000);
    api_client.send("POST", "/accounts", &[JSON], &deep).is(400);
    let long_name = "x".repeat(5_000);
    api_client.get(&format!("/accounts/{long_name}@{DOMAIN}")).is(422);
    api_client.get(&format!("/accounts?prefix={long_name}")).is(200);
    api_client
        .put(
            &format!("/accounts/alice@{DOMAIN}/lock"),
            &json!({ "reason": "a\u{0}b" }),
        )
        .is(400);
    api_client.get("/server").is(200);
    Ok(())
}

/// Query parameters and path segments that reach the database.
const FIELDS: &[&str] = &[
    "/accounts?prefix=",
    "/accounts?host=",
    "/accounts?order=",
    "/accounts?after=",
    "/accounts?order=created&after=",
    "/accounts?descending=",
    "/accounts?limit=",
    "/accounts/",
    "/sessions?text=",
    "/sessions?after=",
    "/sessions?host=",
    "/properties?text=",
    "/properties/",
    "/audit?actor=",
    "/audit?act=",
    "/audit?target=",
    "/audit?after=",
    "/cluster/nodes/1/caches?x=",
    "/groups?host=",
    "/groups?text=",
    "/groups?after=",
    "/groups/localhost/",
    "/groups/localhost/staff/members?prefix=",
    "/groups/localhost/staff/members?after=",
    "/accounts/alice@localhost/roster?text=",
    "/accounts/alice@localhost/roster?after=",
    "/accounts/alice@localhost/blocked?text=",
    "/accounts/alice@localhost/blocked?after=",
    "/accounts/alice@localhost/offline?after=",
    "/history?name=",
    "/history?after=",
    "/reports?after=",
    "/blocklist?after=",
    "/blocklist/",
    "/invitations?after=",
    "/rooms?text=",
    "/rooms?after=",
    "/files?owner=",
    "/files?after=",
    "/files?after=5.",
];

async fn expect_injections_without_effect(kind: Kind) -> Result<()> {
    let fixture = Fixture::start_on(kind).await?;
    tokio::task::block_in_place(|| {
        let api_client = fixture.api_client("owner", &["owner"]);
        let total = api_client.get("/accounts").json()["accounts"].as_array().map(Vec::len);
        for injection in INJECTIONS {
            for field in FIELDS {
                let response = api_client.get(&format!("{field}{}", percent_encode(injection)));
                let case = format!("{field}{injection:?}: {} {}", response.status, response.body);
                assert!(matches!(response.status, 200 | 400 | 404 | 422), "{case}");
                for needle in ["syntax", "SQL", "sqlx", "SELECT a", "relation"] {
                    assert!(!response.body.contains(needle) || injection.contains(needle), "{case}");
                }
            }
            for path in [
                "/tokens/",
                "/administrators/",
                "/sessions/",
                "/accounts/",
                "/groups/localhost/",
                "/groups/localhost/staff/members/",
                "/accounts/alice@localhost/roster/",
                "/accounts/alice@localhost/blocked/",
                "/cluster/caches/",
                "/rooms/",
                "/files/",
                "/invitations/",
            ] {
                let response = api_client.delete(&format!("{path}{}", percent_encode(injection)));
                // Unblocking is idempotent, so it succeeds for a JID that is not blocked.
                let had_no_effect = path.ends_with("/blocked/") && response.status == 204;
                assert!(
                    had_no_effect || matches!(response.status, 400 | 404 | 405 | 422),
                    "{path}{injection:?}: {}",
                    response.body
                );
            }
            let value = json!({ "value": injection });
            let response = api_client.put("/properties/roster.max_items", &value);
            assert!(matches!(response.status, 200 | 422), "{injection:?}: {}", response.body);
            let token = json!({ "name": injection, "role": "owner" });
            let response = api_client.post("/tokens", &token);
            assert!(
                matches!(response.status, 201 | 422 | 400),
                "{injection:?}: {}",
                response.body
            );
        }
        assert_eq!(
            api_client.get("/accounts").json()["accounts"].as_array().map(Vec::len),
            total
        );
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn injections_have_no_effect_on_sqlite() -> Result<()> {
    expect_injections_without_effect(Kind::Sqlite).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn injections_have_no_effect_on_postgres() -> Result<()> {
    expect_injections_without_effect(Kind::Postgres).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn injections_have_no_effect_on_mysql() -> Result<()> {
    expect_injections_without_effect(Kind::Mysql).await
}
