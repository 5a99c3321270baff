//! The API's permission matrix, which tests every route with every role. A route missing from the table fails the test.

use anyhow::Result;
use serde_json::json;
use tests::support::process::DOMAIN;

use super::client::{ApiClient, JSON};
use crate::{
    browser::{Response, percent_encode},
    fixture::{Fixture, OTHER, PASSWORD},
};

/// Whether an owner, a host administrator and a read-only administrator may use a route, in that order.
type Access = [bool; 3];

const ALL: Access = [true, true, true];
const SERVER: Access = [true, false, true];
const CHANGE: Access = [true, true, false];
const OWNER: Access = [true, false, false];
/// Available only to the local CLI.
const LOCAL: Access = [false, false, false];

/// Maintained by hand so that it is independent of the API's route table.
const EXPECTED: &[(&str, &str, Access)] = &[
    ("GET", "/export", LOCAL),
    ("GET", "/export/{jid}", LOCAL),
    ("GET", "/backup", LOCAL),
    ("GET", "/backups", SERVER),
    ("POST", "/backups", OWNER),
    ("GET", "/last-backup", SERVER),
    ("GET", "/backups/{backup}", SERVER),
    ("POST", "/backups/{backup}/check", OWNER),
    ("GET", "/backups/{backup}/file", LOCAL),
    ("GET", "/restore-plan", OWNER),
    ("GET", "/restores", SERVER),
    ("POST", "/restores", OWNER),
    ("POST", "/import", OWNER),
    ("POST", "/import/records", LOCAL),
    ("POST", "/import/{jid}/archive", LOCAL),
    ("DELETE", "/administrators/{jid}/second-factor", LOCAL),
    ("DELETE", "/certificates/unreadable", LOCAL),
    ("GET", "/accounts/{jid}/vcard", ALL),
    ("PUT", "/accounts/{jid}/vcard", CHANGE),
    ("GET", "/accounts/{jid}/roster", ALL),
    ("PUT", "/accounts/{jid}/roster/{contact}", CHANGE),
    ("DELETE", "/accounts/{jid}/roster/{contact}", CHANGE),
    ("GET", "/accounts/{jid}/blocked", ALL),
    ("PUT", "/accounts/{jid}/blocked/{address}", CHANGE),
    ("DELETE", "/accounts/{jid}/blocked/{address}", CHANGE),
    ("GET", "/accounts/{jid}/offline", ALL),
    ("POST", "/accounts/{jid}/offline/{message}/read", OWNER),
    ("DELETE", "/accounts/{jid}/offline", CHANGE),
    ("GET", "/accounts/{jid}/strangers", ALL),
    ("PUT", "/accounts/{jid}/strangers", CHANGE),
    ("POST", "/accounts/{jid}/held/read", OWNER),
    ("POST", "/accounts/{jid}/held/release", CHANGE),
    ("DELETE", "/accounts/{jid}/held", CHANGE),
    ("GET", "/hosts/{host}/strangers", ALL),
    ("PUT", "/hosts/{host}/strangers", CHANGE),
    ("GET", "/senders", ALL),
    ("GET", "/connection-failures", ALL),
    ("POST", "/traces/search", OWNER),
    ("GET", "/accounts/{jid}/archive", ALL),
    ("POST", "/accounts/{jid}/archive/search", OWNER),
    ("DELETE", "/accounts/{jid}/archive", CHANGE),
    ("PUT", "/accounts/{jid}/archive/limits", CHANGE),
    ("GET", "/accounts/{jid}/devices", ALL),
    ("DELETE", "/accounts/{jid}/devices/{device}", CHANGE),
    ("GET", "/groups", ALL),
    ("POST", "/groups", CHANGE),
    ("GET", "/groups/{host}/{group}", ALL),
    ("PUT", "/groups/{host}/{group}", CHANGE),
    ("PUT", "/groups/{host}/{group}/sharing", CHANGE),
    ("GET", "/groups/{host}/{group}/members", ALL),
    ("POST", "/groups/{host}/{group}/members", CHANGE),
    ("PUT", "/groups/{host}/{group}/admins/{jid}", CHANGE),
    ("DELETE", "/groups/{host}/{group}/admins/{jid}", CHANGE),
    ("DELETE", "/groups/{host}/{group}/members/{jid}", CHANGE),
    ("DELETE", "/groups/{host}/{group}", CHANGE),
    ("GET", "/hosts", ALL),
    ("POST", "/hosts", OWNER),
    ("DELETE", "/hosts/{host}", OWNER),
    ("GET", "/hosts/{host}/archive", ALL),
    ("PUT", "/hosts/{host}/archive", OWNER),
    ("GET", "/hosts/{host}/statistics", ALL),
    ("PUT", "/hosts/{host}/disabled", OWNER),
    ("DELETE", "/hosts/{host}/disabled", OWNER),
    ("PUT", "/settings", OWNER),
    ("GET", "/history", SERVER),
    ("POST", "/history/{change}/undo", OWNER),
    ("GET", "/cluster/nodes/{node}", SERVER),
    ("DELETE", "/cluster/nodes/{node}", OWNER),
    ("GET", "/cluster/nodes/{node}/metrics", SERVER),
    ("GET", "/cluster/nodes/{node}/caches/{cache}", SERVER),
    ("DELETE", "/cluster/caches/{cache}", OWNER),
    ("GET", "/accounts", ALL),
    ("GET", "/search/accounts", ALL),
    ("POST", "/accounts", CHANGE),
    ("POST", "/bulk/accounts", CHANGE),
    ("GET", "/accounts/{jid}", ALL),
    ("DELETE", "/accounts/{jid}", CHANGE),
    ("PUT", "/accounts/{jid}/password", CHANGE),
    ("PUT", "/accounts/{jid}/lock", CHANGE),
    ("DELETE", "/accounts/{jid}/lock", CHANGE),
    ("POST", "/accounts/{jid}/password-link", CHANGE),
    ("POST", "/accounts/{jid}/password-link/mail", CHANGE),
    ("GET", "/rooms", ALL),
    ("POST", "/rooms", CHANGE),
    ("GET", "/rooms/{room}", ALL),
    ("DELETE", "/rooms/{room}", CHANGE),
    ("GET", "/hosts/{host}/room-services", SERVER),
    ("PUT", "/hosts/{host}/room-services/{subdomain}", OWNER),
    ("DELETE", "/hosts/{host}/room-services/{subdomain}", OWNER),
    ("GET", "/hosts/{host}/compliance", OWNER),
    ("PUT", "/hosts/{host}/compliance", OWNER),
    ("DELETE", "/hosts/{host}/compliance", OWNER),
    ("POST", "/hosts/{host}/compliance/search", OWNER),
    ("POST", "/hosts/{host}/compliance/export", OWNER),
    ("PUT", "/hosts/{host}/compliance/holds/{address}", OWNER),
    ("DELETE", "/hosts/{host}/compliance/holds/{address}", OWNER),
    ("GET", "/room-administrators", ALL),
    ("PUT", "/room-administrators/{host}/{group}", CHANGE),
    ("DELETE", "/room-administrators/{host}/{group}", CHANGE),
    ("GET", "/registrations", ALL),
    ("DELETE", "/registrations/{jid}", CHANGE),
    ("POST", "/registrations/{jid}/approve", CHANGE),
    ("DELETE", "/registrations/{jid}/limits", CHANGE),
    ("GET", "/deleted-accounts", ALL),
    ("DELETE", "/deleted-accounts/{jid}", CHANGE),
    ("GET", "/destroyed-rooms", ALL),
    ("DELETE", "/destroyed-rooms/{room}", CHANGE),
    ("GET", "/rooms/{room}/settings", ALL),
    ("PUT", "/rooms/{room}/settings", CHANGE),
    ("GET", "/rooms/{room}/occupants", ALL),
    ("DELETE", "/rooms/{room}/occupants/{nick}", CHANGE),
    ("GET", "/rooms/{room}/affiliations", ALL),
    ("POST", "/rooms/{room}/affiliations", CHANGE),
    ("PUT", "/rooms/{room}/affiliations/{address}", CHANGE),
    ("GET", "/rooms/{room}/groups", ALL),
    ("PUT", "/rooms/{room}/groups/{group}", CHANGE),
    ("GET", "/rooms/{room}/archive", ALL),
    ("POST", "/rooms/{room}/archive/search", OWNER),
    ("POST", "/rooms/{room}/visits/search", OWNER),
    ("DELETE", "/rooms/{room}/archive", CHANGE),
    ("DELETE", "/rooms/{room}/archive/{message}", CHANGE),
    ("GET", "/invitations", ALL),
    ("POST", "/invitations", CHANGE),
    ("DELETE", "/invitations/{id}", CHANGE),
    ("GET", "/files", ALL),
    ("DELETE", "/files/{id}", CHANGE),
    ("POST", "/announcements", CHANGE),
    ("GET", "/sessions", ALL),
    ("DELETE", "/sessions/{jid}", CHANGE),
    ("GET", "/properties", SERVER),
    ("GET", "/properties/{name}", SERVER),
    ("PUT", "/properties/{name}", OWNER),
    ("DELETE", "/properties/{name}", OWNER),
    ("POST", "/properties/{name}/encrypt", OWNER),
    ("GET", "/certificates", SERVER),
    ("POST", "/certificates", OWNER),
    ("POST", "/certificates/{host}/self-signed", OWNER),
    ("POST", "/certificates/{host}/request", OWNER),
    ("POST", "/certificates/{host}/order", OWNER),
    ("GET", "/acme", SERVER),
    ("PUT", "/acme", OWNER),
    ("GET", "/cluster", SERVER),
    ("PUT", "/cluster", OWNER),
    ("GET", "/cluster/nodes", SERVER),
    ("GET", "/cluster/outages", SERVER),
    ("GET", "/cluster/nodes/{node}/caches", SERVER),
    ("POST", "/cluster/nodes/{node}/drain", OWNER),
    ("POST", "/cluster/nodes/{node}/restart", OWNER),
    ("GET", "/administrators", SERVER),
    ("GET", "/administrators/{jid}/grants", SERVER),
    ("PUT", "/administrators/{jid}", OWNER),
    ("DELETE", "/administrators/{jid}", OWNER),
    ("GET", "/audit", SERVER),
    ("GET", "/jobs", SERVER),
    ("GET", "/clock", SERVER),
    ("POST", "/clock/confirm", OWNER),
    ("GET", "/self-test", SERVER),
    ("POST", "/self-test", OWNER),
    ("GET", "/logs", SERVER),
    ("GET", "/components", SERVER),
    ("PUT", "/components/{domain}", OWNER),
    ("DELETE", "/components/{domain}", OWNER),
    ("PUT", "/components/{domain}/privileges", OWNER),
    ("GET", "/webhooks", ALL),
    ("PUT", "/webhooks/{name}", CHANGE),
    ("POST", "/webhooks/{name}/resend", CHANGE),
    ("DELETE", "/webhooks/{name}", CHANGE),
    ("GET", "/feeds", ALL),
    ("PUT", "/feeds/{name}", CHANGE),
    ("GET", "/feeds/{name}/events", CHANGE),
    ("GET", "/feeds/{name}/stream", CHANGE),
    ("POST", "/feeds/{name}/resend", CHANGE),
    ("DELETE", "/feeds/{name}", CHANGE),
    ("GET", "/hooks", ALL),
    ("PUT", "/hooks/{name}", CHANGE),
    ("DELETE", "/hooks/{name}", CHANGE),
    ("GET", "/rules", ALL),
    ("PUT", "/rules/{name}", CHANGE),
    ("DELETE", "/rules/{name}", CHANGE),
    // The operation also needs a scope.
    ("POST", "/messages", CHANGE),
    ("GET", "/rooms/{room}/webhooks", ALL),
    ("PUT", "/rooms/{room}/webhooks/{name}", CHANGE),
    ("DELETE", "/rooms/{room}/webhooks/{name}", CHANGE),
    ("GET", "/auth-backends", SERVER),
    ("GET", "/auth-backends/{host}/{name}", SERVER),
    ("PUT", "/auth-backends/{host}/{name}", OWNER),
    ("DELETE", "/auth-backends/{host}/{name}", OWNER),
    ("POST", "/auth-backends/{host}/{name}/test", OWNER),
    ("POST", "/auth-backends/{host}/{name}/sync", OWNER),
    ("POST", "/auth-backends/{host}/{name}/relink", LOCAL),
    ("GET", "/s2s", SERVER),
    ("POST", "/s2s/{domain}/test", OWNER),
    ("DELETE", "/s2s/{domain}", OWNER),
    ("PUT", "/s2s/{domain}/blocked", OWNER),
    ("DELETE", "/s2s/{domain}/blocked", OWNER),
    ("POST", "/mail/test", OWNER),
    ("GET", "/lockouts", SERVER),
    ("DELETE", "/lockouts/{address}", OWNER),
    ("GET", "/pubsub/{owner}", ALL),
    ("GET", "/pubsub/{owner}/{node}", OWNER),
    ("DELETE", "/pubsub/{owner}/{node}", CHANGE),
    ("GET", "/pubsub/{owner}/{node}/subscribers", ALL),
    ("GET", "/pubsub/{owner}/{node}/items", ALL),
    ("DELETE", "/pubsub/{owner}/{node}/items/{item}", CHANGE),
    ("GET", "/blocklist", SERVER),
    ("GET", "/blocklist/{address}", SERVER),
    ("PUT", "/blocklist/{address}", OWNER),
    ("PUT", "/blocklist/{address}/exempt", OWNER),
    ("DELETE", "/blocklist/{address}", OWNER),
    ("GET", "/shared-blocklists", SERVER),
    ("PUT", "/shared-blocklists/{service}/{name}", OWNER),
    ("DELETE", "/shared-blocklists/{service}/{name}", OWNER),
    ("GET", "/reports", ALL),
    ("DELETE", "/reports/{report}", CHANGE),
    ("GET", "/server", ALL),
    ("GET", "/tokens", SERVER),
    ("POST", "/tokens", OWNER),
    ("DELETE", "/tokens/{name}", OWNER),
    ("GET", "/warnings", SERVER),
    ("POST", "/warnings/check", SERVER),
    ("PUT", "/warnings/{warning}/dismissed", OWNER),
    ("DELETE", "/warnings/{warning}/dismissed", OWNER),
];

#[test]
fn matrix_covers_every_api_route() {
    let mut known: Vec<_> = EXPECTED.iter().map(|(method, path, _)| (*method, *path)).collect();
    let table = api::all_endpoints();
    let mut routes: Vec<_> = table.iter().map(|it| (it.route.method.name(), it.route.path)).collect();
    known.sort_unstable();
    routes.sort_unstable();
    assert_eq!(routes, known, "add new routes to this table");
}

#[test]
fn every_role_has_access_to_exactly_its_routes() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_clients = fixture.api_clients();
    for (method, path, access) in EXPECTED {
        let path = fill_path(path, &format!("bob@{DOMAIN}"), DOMAIN);
        expect_rejected_without_token(&fixture, method, &path);
        for ((name, api_client), is_allowed) in api_clients.iter().zip(access) {
            let response = probe(api_client, method, &path);
            let has_access = !matches!(response.status, 401 | 403) && response.status < 500;
            if *is_allowed {
                assert!(
                    has_access,
                    "{name}: {method} {path}: {} {}",
                    response.status, response.body
                );
            } else {
                // The route says "is not allowed to do this", the operation "does not have permission to do this".
                response.is(403).says(403, " to do this");
            }
        }
    }
    Ok(())
}

#[test]
fn scoped_token_is_denied_all_other_routes() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.bot("send:*");
    for (method, path, _) in EXPECTED.iter().filter(|(_, path, _)| *path != "/messages") {
        probe(&api_client, method, &fill_path(path, &format!("bob@{DOMAIN}"), DOMAIN)).is(403);
    }
    Ok(())
}

#[test]
fn cli_only_routes_reject_owner_over_network() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.api_client("owner", &["owner"]);
    for (method, path, _) in EXPECTED.iter().filter(|(.., access)| *access == LOCAL) {
        let path = fill_path(path, &format!("alice@{DOMAIN}"), DOMAIN);
        probe(&owner, method, &path).says(403, "Run the `hearth` command on the server.");
    }
    Ok(())
}

#[test]
fn host_administrator_cannot_access_other_hosts() -> Result<()> {
    let fixture = Fixture::start()?;
    // A token is limited by both its own role and its owner's, so try each source of the restriction.
    for api_client in [
        fixture.api_client("chief", &["host", "--host", DOMAIN]),
        fixture.api_client("owner", &["host", "--host", DOMAIN]),
        fixture.api_client("chief", &["owner"]),
    ] {
        for (method, path, _) in EXPECTED.iter().filter(|(_, path, access)| {
            let owned = ["{jid}", "{host}", "{owner}", "{room}"];
            owned.iter().any(|name| path.contains(name)) && access[1]
        }) {
            let sharing = json!({ "shown_to": "host" });
            let body = match *path {
                "/accounts/{jid}/password" => json!({ "password": "stolen" }),
                "/groups/{host}/{group}" => json!({ "display_name": "x", "description": "x", "sharing": sharing }),
                "/groups/{host}/{group}/sharing" => sharing,
                "/groups/{host}/{group}/members" => json!({ "members": [format!("carol@{OTHER}")] }),
                "/rooms/{room}/settings" => json!({ "settings": {} }),
                "/rooms/{room}/affiliations/{address}" | "/rooms/{room}/groups/{group}" => {
                    json!({ "affiliation": "member" })
                }
                _ => json!({}),
            };
            let path = fill_path(path, &format!("carol@{OTHER}"), OTHER);
            api_client.send(method, &path, &[JSON], &body.to_string()).is(403);
        }
        let new = json!({ "jid": format!("eve@{OTHER}"), "password": "x" });
        api_client.post("/accounts", &new).is(403);
        api_client
            .post("/groups", &json!({ "host": OTHER, "name": "staff" }))
            .is(403);
        api_client.get(&format!("/groups?host={OTHER}")).is(403);
        api_client.get(&format!("/rooms?host={OTHER}")).is(403);
        let room = json!({ "jid": format!("garden@conference.{OTHER}"), "owner": format!("carol@{OTHER}") });
        api_client.post("/rooms", &room).is(403);
        api_client.get(&format!("/files?host={OTHER}")).is(403);
        api_client.get(&format!("/invitations?host={OTHER}")).is(403);
        api_client.post("/invitations", &json!({ "host": OTHER })).is(403);
        assert!(!api_client.get("/hosts").is(200).body.contains(OTHER));
        api_client.get(&format!("/accounts?host={OTHER}")).is(403);
        api_client.get(&format!("/sessions?host={OTHER}")).is(403);
        assert!(!api_client.get("/server").body.contains(OTHER));
        // Resetting another administrator's password must not offer a way to escalate privileges.
        for name in ["owner", "reader"] {
            let path = format!("/accounts/{name}@{DOMAIN}/password");
            api_client.put(&path, &json!({ "password": "stolen" })).is(403);
        }
    }
    let accounts = fixture.hearth(&["account", "list", "--host", OTHER, "--json"])?;
    assert!(!accounts.contains("eve") && accounts.contains("carol"), "{accounts}");
    Ok(())
}

#[test]
fn api_rejects_console_cookie_and_disallows_cors() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let csrf = owner.get("/").field("csrf");
    for (method, path, _) in EXPECTED {
        let path = format!("/api/v1{}", fill_path(path, &format!("bob@{DOMAIN}"), DOMAIN));
        let headers = [("X-CSRF-Token", csrf.as_str()), JSON];
        owner.send(method, &path, &headers, "{}").is(401);
    }
    let api_client = fixture.api_client("owner", &["owner"]);
    let foreign = [
        ("Origin", "https://evil.test"),
        ("Access-Control-Request-Method", "PUT"),
    ];
    for method in ["OPTIONS", "GET"] {
        let response = api_client.send(method, "/accounts", &foreign, "");
        let has_cors = response
            .headers
            .iter()
            .any(|(name, _)| name.starts_with("access-control"));
        assert!(!has_cors, "{:?}", response.headers);
    }
    // The API never returns the secret of an existing token.
    let token = api_client.get("/tokens").json();
    assert!(token["tokens"][0].get("token").is_none());
    Ok(())
}

#[test]
fn get_requests_change_nothing() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let state = || {
        let paths = [
            "/accounts",
            "/properties",
            "/administrators",
            "/cluster",
            "/groups",
            "/hosts",
            "/history",
        ];
        let mut audit = api_client.get("/audit").json();
        // Reading a user's PEP data is itself audited, so ignore those entries.
        let entries = audit["acts"].as_array_mut().unwrap();
        entries.retain(|act| act["act"] != "published.export");
        (audit, paths.map(|path| api_client.get(path).body))
    };
    api_client.get("/tokens").is(200);
    let before = state();
    for (_, path, _) in EXPECTED {
        let path = fill_path(path, &format!("bob@{DOMAIN}"), DOMAIN);
        for query in ["", "?enabled=true", "?method=DELETE&_method=DELETE"] {
            let overriding = [("X-HTTP-Method-Override", "DELETE")];
            api_client.send("GET", &format!("{path}{query}"), &overriding, "");
        }
    }
    assert_eq!(state(), before);
    let password = fixture.logged_in("owner").log_in(&format!("owner@{DOMAIN}"), PASSWORD);
    password.redirects_to("/");
    Ok(())
}

#[test]
fn path_variants_cannot_bypass_authentication() -> Result<()> {
    let fixture = Fixture::start()?;
    for path in [
        "/api/v1/openapi.json/../accounts",
        "/api/v1/openapi.json/%2e%2e/accounts",
        "/api/v1/openapi.json;/../accounts",
        "/api/v1//accounts",
        "/api/v1/./accounts",
        "/api/v1/accounts/",
        "/api//v1/accounts",
        "/api/v1/%61ccounts",
        "/api/v1/accounts%00",
        "/api/V1/accounts",
        "/API/v1/accounts",
        "/api/v1/accounts?/openapi.json",
        "/api/v1/accounts#/openapi.json",
        "/api/v1/..%2f..%2faccounts",
        "/api",
        "/api/",
        "/api/v1",
        "/api/v2/accounts",
        "/login/../api/v1/accounts",
        "/healthz/../api/v1/accounts",
        "http://localhost/api/v1/accounts",
    ] {
        for method in ["GET", "POST", "PUT", "DELETE"] {
            let response = fixture.anonymous().send(method, path, &[JSON], "{}");
            assert!(
                response.status >= 300,
                "{method} {path}: {} {}",
                response.status,
                response.body
            );
            assert!(!response.body.contains("alice@localhost"), "{method} {path}");
        }
    }
    Ok(())
}

fn fill_path(path: &str, jid: &str, host: &str) -> String {
    path.replace("{jid}", &percent_encode(jid))
        .replace("/hosts/{host}/archive", &format!("/hosts/{host}/archive"))
        .replace("/hosts/{host}/statistics", &format!("/hosts/{host}/statistics"))
        .replace("/hosts/{host}/strangers", &format!("/hosts/{host}/strangers"))
        // All remaining `/hosts` routes target the second host.
        .replace("/hosts/{host}", &format!("/hosts/{OTHER}"))
        .replace("{host}", host)
        .replace("{group}", "staff")
        .replace("{backup}", "hearth-20270101-020000.tar.gz")
        .replace("{owner}", &percent_encode(jid))
        .replace("{room}", &percent_encode(&format!("garden@conference.{host}")))
        .replace("{subdomain}", "private")
        .replace("{nick}", "Bob")
        .replace("{device}", "424242")
        .replace("{item}", "424242")
        .replace("{contact}", &percent_encode("nurse@capulet.example"))
        .replace("{address}", "spam.example")
        // Use the local domain, which the server rejects up front, because testing a remote one needs network access.
        .replace("{domain}/test", &format!("{DOMAIN}/test"))
        .replace("{domain}", "spam.example")
        .replace("{service}", &format!("pubsub.{DOMAIN}"))
        .replace("{cache}", "sessions")
        .replace("{message}", "424242")
        .replace("{report}", "424242")
        .replace("{id}", "424242")
        .replace("{change}", "424242")
        .replace("{node}", "424242")
        .replace("{warning}", "424242")
        .replace("{host}", DOMAIN)
        .replace("properties/{name}", "properties/roster.max_items")
        .replace("{name}", "no-such-token")
}

/// Sends the request with an empty JSON object.
fn probe(api_client: &ApiClient, method: &str, path: &str) -> Response {
    api_client.send(method, path, &[JSON], "{}")
}

/// Asserts that requests without a valid token get 401. Makes only a few attempts because invalid tokens count toward a
/// lockout, which `tokens.rs` covers.
fn expect_rejected_without_token(fixture: &Fixture, method: &str, path: &str) {
    for headers in [
        vec![],
        vec![("Authorization", "Basic b3duZXI6eA==")],
        vec![("Authorization", "Bearer")],
    ] {
        let path = format!("/api/v1{path}");
        let response = fixture
            .anonymous()
            .send(method, &path, &[headers, vec![JSON]].concat(), "{}");
        response.is(401);
        assert!(
            response.header("www-authenticate").starts_with("Bearer "),
            "{:?}",
            response.headers
        );
    }
}
