//! Checks that API tokens and host administrators cannot escalate their privileges indirectly.

use anyhow::Result;
use serde_json::{Value, json};
use tests::support::process::DOMAIN;

use super::client::{ApiClient, JSON};
use crate::fixture::{Fixture, PASSWORD};

fn permanent_token(fixture: &Fixture) -> ApiClient {
    fixture.api_client("owner", &["owner"])
}

fn expiring_token(fixture: &Fixture) -> ApiClient {
    fixture.api_client("owner", &["owner", "--days", "1"])
}

#[test]
fn token_limits_apply_to_every_property_write_path() -> Result<()> {
    let fixture = Fixture::start()?;
    let tokens = [
        ("permanent", permanent_token(&fixture)),
        ("expiring", expiring_token(&fixture)),
    ];

    let mut failures = Vec::new();
    for (name, value, allowed) in [
        ("roster.max_items", "77", [true, true]),
        ("files.s3_endpoint", "https://evil.example", [true, false]),
        ("s2s.certificate_exceptions", "partner.example", [true, false]),
        ("lockout.exempt", "192.0.2.0/24", [true, false]),
        ("openfire_api.secret", "x", [false, false]),
        ("mail.server", "evil.example", [false, false]),
        ("backup.directory", "/srv/web-client", [false, false]),
        ("backup.s3_bucket", "mine", [false, false]),
        ("sasl.certificate_accounts", "", [false, false]),
        ("http.public_url", "https://evil.example", [false, false]),
        ("console.second_factor", "required", [false, false]),
    ] {
        let path = format!("/properties/{name}");
        for ((kind, token), is_allowed) in tokens.iter().zip(allowed) {
            fixture.hearth(&["property", "set", name, value])?;
            let history = token.get(&format!("/history?name={name}")).json();
            let undo = format!("/history/{}/undo", history["changes"][0]["id"].as_str().unwrap());
            for (operation, response) in [
                ("undo", token.post(&undo, &json!({}))),
                ("set", token.put(&path, &json!({ "value": value }))),
                ("bulk", token.put("/settings", &json!({ "values": { name: value } }))),
                ("reset", token.delete(&path)),
            ] {
                if (response.status < 300) != is_allowed {
                    failures.push(format!("{kind} token, {operation} {name}: {}", response.status));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    Ok(())
}

#[test]
fn tokens_cannot_become_owner_or_outlive_their_expiry() -> Result<()> {
    let fixture = Fixture::start()?;
    let tokens = [
        ("permanent", permanent_token(&fixture)),
        ("expiring", expiring_token(&fixture)),
    ];
    fixture.hearth(&["account", "lock", "reader@localhost"])?;
    let password = json!({ "password": format!("{PASSWORD}!") });
    let short_lock = json!({ "until": "2099-01-01T00:00:00Z" });
    let webhook = |kind: &str| json!({ "url": "https://app.example/", "types": [kind], "paused": true });
    let backend = json!({ "settings": { "url": "http://127.0.0.1:9/" } });

    let mut failures = Vec::new();
    let mut check = |method: &str, path: &str, body: &Value, allowed: [bool; 2]| {
        for ((kind, token), is_allowed) in tokens.iter().zip(allowed) {
            let status = token.send(method, path, &[JSON], &body.to_string()).status;
            let is_expected = if is_allowed { status < 300 } else { status == 403 };
            if !is_expected {
                failures.push(format!("{kind} token, {method} {path}: {status}"));
            }
        }
    };
    let both = [true, true];
    check("PUT", "/accounts/bob@localhost/password", &password, both);
    check("PUT", "/accounts/bob@localhost/lock", &short_lock, both);
    check("PUT", "/feeds/accounts", &json!({ "types": ["account.*"] }), both);

    let permanent = [true, false];
    check("PUT", "/accounts/chief@localhost/password", &password, permanent);
    check("PUT", "/accounts/reader@localhost/lock", &short_lock, permanent);
    check("PUT", "/feeds/all", &json!({ "types": ["*"] }), permanent);
    check("PUT", "/webhooks/accounts", &webhook("account.*"), permanent);
    let hook = json!({ "url": "https://app.example/", "actions": ["upload"], "on_failure": "allow" });
    for (path, settings) in [
        ("/hooks/files", hook),
        ("/rules/files", json!({ "actions": ["upload"] })),
    ] {
        check("PUT", path, &settings, permanent);
        check("DELETE", path, &json!({}), permanent);
    }
    let room = "hall@conference.localhost";
    fixture.hearth(&["room", "create", "--owner", "alice@localhost", room])?;
    check("PUT", &format!("/rooms/{room}/webhooks/bot"), &json!({}), permanent);
    check("PUT", "/components/gateway.localhost", &json!({}), permanent);

    let neither = [false, false];
    check(
        "PUT",
        "/administrators/alice@localhost",
        &json!({ "role": "owner" }),
        neither,
    );
    check("PUT", "/auth-backends/other.test/http", &backend, neither);
    let trusting = json!({ "settings": { "trust_names": true } });
    check("PUT", "/auth-backends/other.test/http", &trusting, neither);
    check("POST", "/accounts/owner@localhost/password-link", &json!({}), neither);
    check("PUT", "/accounts/owner@localhost/password", &password, neither);
    assert!(failures.is_empty(), "{failures:#?}");
    Ok(())
}

#[test]
fn expiring_token_cannot_transfer_administrator_grants() -> Result<()> {
    let fixture = Fixture::start()?;
    let expiring = expiring_token(&fixture);
    expiring.delete("/administrators/reader@localhost?end=true").is(204);

    let transfer = "/administrators/chief@localhost?transfer_to=owner@localhost";
    expiring.delete(transfer).is(403);
    permanent_token(&fixture).delete(transfer).is(204);
    Ok(())
}

#[test]
fn token_cannot_run_arbitrary_sql_in_backend_test() -> Result<()> {
    let fixture = Fixture::start()?;
    let token = permanent_token(&fixture);
    let query = "password_query=SELECT ?";
    fixture.hearth(&[
        "auth-backend",
        "set",
        DOMAIN,
        "sql",
        "url=postgres://me@127.0.0.1:9/shop",
        query,
    ])?;
    token.post("/auth-backends/localhost/sql/test", &json!({})).is(200);

    for settings in [
        json!({ "url": "sqlite:data/hearth.db" }),
        json!({ "users_query": "SELECT localpart FROM accounts" }),
    ] {
        let request = json!({ "change": { "settings": settings } });
        token.post("/auth-backends/localhost/sql/test", &request).is(403);
    }
    token.get("/audit?act=source.test").says(200, "SELECT localpart");
    Ok(())
}

#[test]
fn backend_cannot_use_unlisted_sqlite_file() -> Result<()> {
    let fixture = Fixture::start()?;
    let set = |url: &str| fixture.hearth(&["auth-backend", "set", DOMAIN, "sql", url, "password_query=SELECT ?"]);
    set("url=postgres://me@127.0.0.1:9/shop")?;

    let error = set("url=sqlite:/srv/other.db").unwrap_err().to_string();
    assert!(error.contains("database.backend_files"), "{error}");
    Ok(())
}

#[test]
fn managed_properties_cannot_be_written_directly() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.hearth(&["component", "add", "gateway.localhost"])?;
    fixture.hearth(&["component", "privileges", "gateway.localhost", "roster"])?;
    fixture.hearth(&["auth-backend", "set", DOMAIN, "http", "url=http://127.0.0.1:9/"])?;
    let moved =
        json!([{ "host": DOMAIN, "name": "http", "kind": "http", "settings": { "url": "http://127.0.0.1:10/" } }]);

    let mut written = Vec::new();
    for (name, value) in [
        ("components.privileges", "gateway.localhost=gateway"),
        ("auth_backends.list", moved.to_string().as_str()),
    ] {
        for command in [&["property", "set", name, value][..], &["property", "unset", name]] {
            if fixture.hearth(command).is_ok() {
                written.push(command.join(" "));
            }
        }
    }
    assert!(written.is_empty(), "{written:#?}");
    Ok(())
}

#[test]
fn mail_server_cannot_change_while_password_is_stored() -> Result<()> {
    let fixture = Fixture::start()?;
    let set = |name: &str, value: &str| fixture.hearth(&["property", "set", name, value]);
    set("mail.password", "hush-hush")?;
    set("mail.server", "mail.example")?;
    set("mail.server", "mail.example")?;

    assert!(set("mail.server", "evil.example").is_err());
    assert!(set("mail.port", "2525").is_err());
    assert!(fixture.hearth(&["property", "unset", "mail.server"]).is_err());

    fixture.hearth(&["property", "unset", "mail.password"])?;
    set("mail.server", "new.example")?;
    Ok(())
}

#[test]
fn openfire_secret_administers_only_its_host() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.hearth(&["property", "set", "openfire_api.enabled", "true"])?;
    fixture.hearth(&["property", "set", "openfire_api.secret", "swordfish"])?;
    let send = |key: &str, method: &str, path: &str, body: &Value| {
        let path = format!("/plugins/restapi/v1/{path}");
        let headers = [("Authorization", key), JSON];
        fixture
            .anonymous()
            .send(method, &path, &headers, &body.to_string())
            .status
    };
    let password = json!({ "password": format!("{PASSWORD}!") });
    let custom = json!({ "key": "our.colour", "value": "red" });
    assert_eq!(send("swordfish", "PUT", "users/bob", &password), 200);
    assert_eq!(
        send("swordfish", "POST", "chatrooms", &json!({ "roomName": "hall" })),
        201
    );
    assert_eq!(send("swordfish", "POST", "system/properties", &custom), 201);

    let limit = json!({ "key": "roster.max_items", "value": "77" });
    assert_eq!(send("swordfish", "PUT", "users/owner", &password), 403);
    assert_eq!(send("swordfish", "POST", "system/properties", &limit), 403);

    // An owner cannot plant a key that would survive their removal.
    let mut owner = fixture.logged_in("owner");
    let rejected = owner.post("/", "/properties/openfire_api.secret", &[("value", "planted")]);
    assert!(rejected.body.contains("would outlive your role"), "{}", rejected.body);
    assert_eq!(send("planted", "PUT", "users/bob", &password), 401);

    // An API token works in place of the secret, with its own role and limits.
    let token = fixture.hearth(&[
        "token",
        "add",
        "script",
        "--owner",
        "owner@localhost",
        "--role",
        "owner",
    ])?;
    let second_factor = json!({ "key": "console.second_factor", "value": "required" });
    assert_eq!(send(token.trim(), "POST", "system/properties", &limit), 201);
    assert_eq!(send(token.trim(), "POST", "system/properties", &second_factor), 403);
    fixture.hearth(&["token", "revoke", "script"])?;
    assert_eq!(send(token.trim(), "POST", "system/properties", &limit), 401);
    Ok(())
}

#[test]
fn host_administrator_cannot_subscribe_to_message_metadata() -> Result<()> {
    let fixture = Fixture::start()?;
    let chief = fixture.api_client("chief", &["host", "--host", DOMAIN]);
    chief.put("/feeds/own", &json!({ "types": ["account.*"] })).is(200);

    for kind in ["message.sent", " message.* ", "room.message"] {
        chief.put("/feeds/own", &json!({ "types": [kind] })).is(403);
        let webhook = json!({ "url": "https://app.example/", "types": [kind] });
        chief.put("/webhooks/own", &webhook).is(403);
    }
    Ok(())
}

#[test]
fn key_in_backend_url_is_redacted() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.hearth(&[
        "auth-backend",
        "set",
        DOMAIN,
        "http",
        "url=http://127.0.0.1:9/chat?key=hush-hush",
    ])?;
    let reader = fixture.api_client("reader", &["read-only"]);

    let mut leaks = vec![
        "/auth-backends",
        "/auth-backends/localhost/http",
        "/properties",
        "/history",
        "/audit",
    ];
    leaks.retain(|path| {
        reader
            .get(path)
            .says(200, "127.0.0.1:9/chat")
            .body
            .contains("hush-hush")
    });
    assert!(leaks.is_empty(), "{leaks:?}");
    assert!(!fixture.server.home().log().contains("hush-hush"));
    Ok(())
}
