//! The API's permission matrix, which tests every route with every role. A route missing from the table fails the test.

use anyhow::Result;
use serde_json::json;
use tests::support::process::DOMAIN;

use super::program::{JSON, Program};
use crate::{
    browser::{Answer, percent},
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
fn every_route_of_the_api_is_in_the_matrix() {
    let mut known: Vec<_> = EXPECTED.iter().map(|(method, path, _)| (*method, *path)).collect();
    let table = api::table();
    let mut routes: Vec<_> = table.iter().map(|it| (it.route.method.name(), it.route.path)).collect();
    known.sort_unstable();
    routes.sort_unstable();
    assert_eq!(routes, known, "add new routes to this table");
}

#[test]
fn every_role_has_access_to_exactly_its_routes() -> Result<()> {
    let fixture = Fixture::start()?;
    let programs = fixture.programs();
    for (method, path, access) in EXPECTED {
        let path = fill_path(path, &format!("bob@{DOMAIN}"), DOMAIN);
        expect_refused_without_token(&fixture, method, &path);
        for ((name, program), may) in programs.iter().zip(access) {
            let answer = ask(program, method, &path);
            let has_access = !matches!(answer.status, 401 | 403) && answer.status < 500;
            if *may {
                assert!(has_access, "{name}: {method} {path}: {} {}", answer.status, answer.body);
            } else {
                answer.is(403).says(403, "may not do this");
            }
        }
    }
    Ok(())
}

#[test]
fn a_token_with_scopes_has_access_to_nothing_else() -> Result<()> {
    let fixture = Fixture::start()?;
    let program = fixture.bot("send:*");
    for (method, path, _) in EXPECTED.iter().filter(|(_, path, _)| *path != "/messages") {
        ask(&program, method, &fill_path(path, &format!("bob@{DOMAIN}"), DOMAIN)).is(403);
    }
    Ok(())
}

#[test]
fn routes_of_the_command_line_refuse_the_owner_over_the_network() -> Result<()> {
    let fixture = Fixture::start()?;
    let owner = fixture.program("owner", &["owner"]);
    for (method, path, _) in EXPECTED.iter().filter(|(.., access)| *access == LOCAL) {
        let path = fill_path(path, &format!("alice@{DOMAIN}"), DOMAIN);
        ask(&owner, method, &path).says(403, "Use the command `hearth` on the server.");
    }
    Ok(())
}

#[test]
fn an_administrator_of_one_host_has_no_access_to_another() -> Result<()> {
    let fixture = Fixture::start()?;
    // A token is limited by both its own role and its owner's, so try each source of the restriction.
    for program in [
        fixture.program("chief", &["host", "--host", DOMAIN]),
        fixture.program("owner", &["host", "--host", DOMAIN]),
        fixture.program("chief", &["owner"]),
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
            program.send(method, &path, &[JSON], &body.to_string()).is(403);
        }
        let new = json!({ "jid": format!("eve@{OTHER}"), "password": "x" });
        program.post("/accounts", &new).is(403);
        program
            .post("/groups", &json!({ "host": OTHER, "name": "staff" }))
            .is(403);
        program.get(&format!("/groups?host={OTHER}")).is(403);
        program.get(&format!("/rooms?host={OTHER}")).is(403);
        let room = json!({ "jid": format!("garden@conference.{OTHER}"), "owner": format!("carol@{OTHER}") });
        program.post("/rooms", &room).is(403);
        program.get(&format!("/files?host={OTHER}")).is(403);
        program.get(&format!("/invitations?host={OTHER}")).is(403);
        program.post("/invitations", &json!({ "host": OTHER })).is(403);
        assert!(!program.get("/hosts").is(200).body.contains(OTHER));
        program.get(&format!("/accounts?host={OTHER}")).is(403);
        program.get(&format!("/sessions?host={OTHER}")).is(403);
        assert!(!program.get("/server").body.contains(OTHER));
        // Resetting another administrator's password must not offer a way to escalate privileges.
        for name in ["owner", "reader"] {
            let path = format!("/accounts/{name}@{DOMAIN}/password");
            program.put(&path, &json!({ "password": "stolen" })).is(403);
        }
    }
    let accounts = fixture.hearth(&["account", "list", "--host", OTHER, "--json"])?;
    assert!(!accounts.contains("eve") && accounts.contains("carol"), "{accounts}");
    Ok(())
}

#[test]
fn a_console_login_is_not_accepted_by_the_api_and_cors_is_not_allowed() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let csrf = owner.get("/").field("csrf");
    for (method, path, _) in EXPECTED {
        let path = format!("/api/v1{}", fill_path(path, &format!("bob@{DOMAIN}"), DOMAIN));
        let headers = [("X-CSRF-Token", csrf.as_str()), JSON];
        owner.send(method, &path, &headers, "{}").is(401);
    }
    let program = fixture.program("owner", &["owner"]);
    let foreign = [
        ("Origin", "https://evil.test"),
        ("Access-Control-Request-Method", "PUT"),
    ];
    for method in ["OPTIONS", "GET"] {
        let answer = program.send(method, "/accounts", &foreign, "");
        let has_cors = answer
            .headers
            .iter()
            .any(|(name, _)| name.starts_with("access-control"));
        assert!(!has_cors, "{:?}", answer.headers);
    }
    // The API never returns the secret of an existing token.
    let token = program.get("/tokens").json();
    assert!(token["tokens"][0].get("token").is_none());
    Ok(())
}

#[test]
fn get_requests_change_nothing() -> Result<()> {
    let fixture = Fixture::start()?;
    let program = fixture.program("owner", &["owner"]);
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
        let mut audit = program.get("/audit").json();
        // Reading a user's PEP data is itself audited, so ignore those entries.
        let acts = audit["acts"].as_array_mut().unwrap();
        acts.retain(|act| act["act"] != "published.export");
        (audit, paths.map(|path| program.get(path).body))
    };
    program.get("/tokens").is(200);
    let before = state();
    for (_, path, _) in EXPECTED {
        let path = fill_path(path, &format!("bob@{DOMAIN}"), DOMAIN);
        for query in ["", "?enabled=true", "?method=DELETE&_method=DELETE"] {
            let overriding = [("X-HTTP-Method-Override", "DELETE")];
            program.send("GET", &format!("{path}{query}"), &overriding, "");
        }
    }
    assert_eq!(state(), before);
    let password = fixture.logged_in("owner").log_in(&format!("owner@{DOMAIN}"), PASSWORD);
    password.redirects_to("/");
    Ok(())
}

#[test]
fn no_spelling_of_a_path_bypasses_authentication() -> Result<()> {
    let fixture = Fixture::start()?;
    for form in [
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
            let answer = fixture.stranger().send(method, form, &[JSON], "{}");
            assert!(
                answer.status >= 300,
                "{method} {form}: {} {}",
                answer.status,
                answer.body
            );
            assert!(!answer.body.contains("alice@localhost"), "{method} {form}");
        }
    }
    Ok(())
}

fn fill_path(path: &str, jid: &str, host: &str) -> String {
    path.replace("{jid}", &percent(jid))
        .replace("/hosts/{host}/archive", &format!("/hosts/{host}/archive"))
        .replace("/hosts/{host}/statistics", &format!("/hosts/{host}/statistics"))
        .replace("/hosts/{host}/strangers", &format!("/hosts/{host}/strangers"))
        // All remaining `/hosts` routes target the second host.
        .replace("/hosts/{host}", &format!("/hosts/{OTHER}"))
        .replace("{host}", host)
        .replace("{group}", "staff")
        .replace("{backup}", "hearth-20270101-020000.tar.gz")
        .replace("{owner}", &percent(jid))
        .replace("{room}", &percent(&format!("garden@conference.{host}")))
        .replace("{subdomain}", "private")
        .replace("{nick}", "Bob")
        .replace("{device}", "424242")
        .replace("{item}", "424242")
        .replace("{contact}", &percent("nurse@capulet.example"))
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
fn ask(program: &Program, method: &str, path: &str) -> Answer {
    program.send(method, path, &[JSON], "{}")
}

/// Asserts that requests without a valid token get 401. Makes only a few attempts because invalid tokens count toward a
/// lockout, which `tokens.rs` covers.
fn expect_refused_without_token(fixture: &Fixture, method: &str, path: &str) {
    for headers in [
        vec![],
        vec![("Authorization", "Basic b3duZXI6eA==")],
        vec![("Authorization", "Bearer")],
    ] {
        let path = format!("/api/v1{path}");
        let answer = fixture
            .stranger()
            .send(method, &path, &[headers, vec![JSON]].concat(), "{}");
        answer.is(401);
        assert!(
            answer.header("www-authenticate").starts_with("Bearer "),
            "{:?}",
            answer.headers
        );
    }
}
