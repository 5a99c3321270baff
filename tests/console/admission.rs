//! Login rules, hooks and cross-site requests at the HTTP entry points. The entry point × barrier matrix is in `ops`.

use anyhow::Result;
use protocol::sasl::payload::encode;
use serde_json::json;
use tests::support::receiver::Receiver;

use crate::{
    browser::{Browser, Response},
    fixture::{Fixture, PASSWORD, home},
};

fn portal_login(browser: &mut Browser) -> Response {
    browser.post_raw("/account/login", &[("address", "alice"), ("password", PASSWORD)])
}

#[test]
fn login_rule_applies_to_portal_logins_and_existing_cookies() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut alice = fixture.guest()?;
    portal_login(&mut alice).redirects_to("/account");
    let csrf = alice.get("/account").field("csrf");
    assert_eq!(alice.post_raw("/account/export", &[("csrf", &csrf)]).status, 200);

    let rule = json!({ "actions": ["login"], "networks": ["!10.0.0.0/8"], "text": "only from the office" });
    fixture
        .api_client("owner", &["owner"])
        .put("/rules/office", &rule)
        .is(200);

    portal_login(&mut fixture.guest()?).says(401, "only from the office");
    assert_eq!(alice.post_raw("/account/export", &[("csrf", &csrf)]).status, 401);
    // Connections from the local machine can still reach the admin console.
    fixture.logged_in("owner");
    Ok(())
}

#[test]
fn login_hook_applies_to_portal() -> Result<()> {
    let fixture = Fixture::start()?;
    portal_login(&mut fixture.guest()?).redirects_to("/account");

    let receiver = Receiver::start(|_| Some((200, json!({ "decision": "refuse", "text": "on leave" }).to_string())))?;
    let hook = json!({ "url": receiver.url, "actions": ["login"], "on_failure": "allow", "timeout_ms": 10_000 });
    fixture
        .api_client("owner", &["owner"])
        .put("/hooks/staff", &hook)
        .is(200);

    portal_login(&mut fixture.guest()?).says(401, "on leave");
    Ok(())
}

#[test]
fn only_owners_login_rules_apply_to_api() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__HTTP__PROXIES", "127.0.0.1")?;
    let [(_, owner), (_, chief), _] = fixture.api_clients();
    let remote = [("X-Forwarded-For", "192.0.2.7"), ("Content-Type", "application/json")];
    let rule = json!({ "actions": ["login"], "networks": ["192.0.2.0/24"] }).to_string();

    chief.send("PUT", "/rules/coup", &remote, &rule).is(200);
    owner.send("PUT", "/rules/office", &remote, &rule).is(200);
    owner.send("GET", "/server", &remote, "").is(403);

    // The proxy is on loopback, but its clients cannot claim that exemption.
    let spoofed = [("X-Forwarded-For", "127.0.0.1, 192.0.2.7")];
    owner.send("GET", "/server", &spoofed, "").is(403);
    let conflicting = [remote[0], ("Forwarded", "for=127.0.0.1")];
    owner.send("GET", "/server", &conflicting, "").is(403);

    fixture.hearth(&["rule", "remove", "office"])?;
    owner.send("GET", "/server", &remote, "").is(200);
    Ok(())
}

#[test]
fn openfire_api_rejects_basic_credentials_from_browser() -> Result<()> {
    let home = home()?
        .with("HEARTH_PROPERTIES__OPENFIRE_API__ENABLED", "true")
        .with("HEARTH_PROPERTIES__OPENFIRE_API__AUTHENTICATION", "basic");
    let fixture = Fixture::from_home(home, None)?;
    let basic = format!("Basic {}", encode(format!("owner:{PASSWORD}").as_bytes()));
    let create = |name: &str, header: (&str, &str)| {
        let headers = [
            ("Authorization", basic.as_str()),
            ("Content-Type", "text/plain"),
            header,
        ];
        let body = json!({ "username": name, "password": PASSWORD }).to_string();
        fixture
            .anonymous()
            .send("POST", "/plugins/restapi/v1/users", &headers, &body)
            .status
    };

    assert_eq!(create("nurse", ("User-Agent", "curl")), 201);
    assert_eq!(create("mallory", ("Origin", "https://evil.example")), 403);
    for site in ["cross-site", "same-site", "none"] {
        assert_eq!(create("mallory", ("Sec-Fetch-Site", site)), 403, "{site}");
    }
    Ok(())
}
