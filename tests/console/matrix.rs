//! The admin console's permission matrix, which tests every route with every role. A route missing from the table fails
//! the test.

use anyhow::Result;
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response},
    fixture::{Fixture, OTHER},
};

/// Whether an owner, a host administrator and a read-only administrator may use a route, in that order.
type Access = [bool; 3];

const ALL: Access = [true, true, true];
const SERVER: Access = [true, false, true];
const CHANGE: Access = [true, true, false];
const OWNER: Access = [true, false, false];

/// Maintained by hand so that it is independent of the console's route table.
const EXPECTED: &[(&str, &str, Access)] = &[
    ("GET", "/", ALL),
    ("GET", "/overview/events", ALL),
    ("GET", "/banner/events", ALL),
    ("GET", "/search", ALL),
    ("POST", "/warnings/dismiss", SERVER),
    ("POST", "/warnings/restore", SERVER),
    ("POST", "/warnings/check", SERVER),
    ("GET", "/accounts", ALL),
    ("GET", "/accounts/new", CHANGE),
    ("POST", "/accounts/new", CHANGE),
    ("POST", "/accounts/bulk", CHANGE),
    ("POST", "/accounts/bulk/run", CHANGE),
    ("GET", "/accounts/{address}", ALL),
    ("GET", "/accounts/{address}/picture", ALL),
    ("POST", "/accounts/{address}/password", CHANGE),
    ("POST", "/accounts/{address}/password-link", CHANGE),
    ("POST", "/accounts/{address}/password-link/mail", CHANGE),
    ("POST", "/accounts/{address}/lock", CHANGE),
    ("POST", "/accounts/{address}/unlock", CHANGE),
    ("POST", "/accounts/{address}/devices/revoke", CHANGE),
    ("GET", "/accounts/{address}/delete", CHANGE),
    ("POST", "/accounts/{address}/delete", CHANGE),
    ("POST", "/accounts/{address}/export", OWNER),
    ("GET", "/accounts/{address}/contacts", ALL),
    ("POST", "/accounts/{address}/contacts", CHANGE),
    ("POST", "/accounts/{address}/contacts/remove", CHANGE),
    ("GET", "/accounts/{address}/blocked", ALL),
    ("POST", "/accounts/{address}/blocked", CHANGE),
    ("POST", "/accounts/{address}/blocked/remove", CHANGE),
    ("GET", "/accounts/{address}/offline", ALL),
    ("POST", "/accounts/{address}/offline/read", OWNER),
    ("POST", "/accounts/{address}/offline/delete", CHANGE),
    ("GET", "/accounts/{address}/held", ALL),
    ("POST", "/accounts/{address}/held/policy", CHANGE),
    ("POST", "/accounts/{address}/held/read", OWNER),
    ("POST", "/accounts/{address}/held/release", CHANGE),
    ("POST", "/accounts/{address}/held/discard", CHANGE),
    ("GET", "/abuse", ALL),
    ("GET", "/connection-failures", ALL),
    ("GET", "/trace", OWNER),
    ("POST", "/trace/search", OWNER),
    ("GET", "/abuse/strangers", ALL),
    ("POST", "/hosts/{host}/strangers", CHANGE),
    ("GET", "/accounts/{address}/archive", ALL),
    ("POST", "/accounts/{address}/archive/search", OWNER),
    ("POST", "/accounts/{address}/archive/limits", CHANGE),
    ("POST", "/accounts/{address}/archive/delete", CHANGE),
    ("GET", "/accounts/{address}/vcard", ALL),
    ("POST", "/accounts/{address}/vcard", CHANGE),
    ("GET", "/accounts/{address}/published", ALL),
    ("POST", "/accounts/{address}/published/delete", CHANGE),
    ("GET", "/accounts/{address}/published/node", ALL),
    ("POST", "/accounts/{address}/published/node", CHANGE),
    ("GET", "/groups", ALL),
    ("GET", "/groups/new", CHANGE),
    ("POST", "/groups/new", CHANGE),
    ("GET", "/groups/{host}/{name}", ALL),
    ("POST", "/groups/{host}/{name}", CHANGE),
    ("POST", "/groups/{host}/{name}/members", CHANGE),
    ("POST", "/groups/{host}/{name}/members/remove", CHANGE),
    ("POST", "/groups/{host}/{name}/admins", CHANGE),
    ("GET", "/groups/{host}/{name}/delete", CHANGE),
    ("POST", "/groups/{host}/{name}/delete", CHANGE),
    ("GET", "/rooms", ALL),
    ("GET", "/rooms/new", CHANGE),
    ("POST", "/rooms/new", CHANGE),
    ("GET", "/rooms/services", ALL),
    ("POST", "/rooms/services", OWNER),
    ("GET", "/compliance", OWNER),
    ("POST", "/compliance", OWNER),
    ("POST", "/compliance/search", OWNER),
    ("GET", "/integrations", ALL),
    ("POST", "/integrations", CHANGE),
    ("GET", "/integrations/feeds", ALL),
    ("POST", "/integrations/feeds", CHANGE),
    ("GET", "/integrations/hooks", ALL),
    ("POST", "/integrations/hooks", CHANGE),
    ("GET", "/integrations/rules", ALL),
    ("POST", "/integrations/rules", CHANGE),
    ("GET", "/rooms/{room}/webhooks", ALL),
    ("POST", "/rooms/{room}/webhooks", CHANGE),
    ("POST", "/components/privileges", OWNER),
    ("GET", "/import", OWNER),
    ("POST", "/import", OWNER),
    ("GET", "/rooms/administrators", ALL),
    ("POST", "/rooms/administrators", CHANGE),
    ("GET", "/registrations", ALL),
    ("POST", "/registrations/approve", CHANGE),
    ("POST", "/registrations/reject", CHANGE),
    ("POST", "/registrations/lift-limits", CHANGE),
    ("GET", "/registrations/deleted", ALL),
    ("POST", "/registrations/deleted", CHANGE),
    ("GET", "/rooms/destroyed", ALL),
    ("POST", "/rooms/destroyed", CHANGE),
    ("GET", "/rooms/{room}", ALL),
    ("POST", "/rooms/{room}/kick", CHANGE),
    ("POST", "/rooms/{room}/affiliations", CHANGE),
    ("POST", "/rooms/{room}/groups", CHANGE),
    ("GET", "/rooms/{room}/delete", CHANGE),
    ("POST", "/rooms/{room}/delete", CHANGE),
    ("GET", "/rooms/{room}/settings", ALL),
    ("POST", "/rooms/{room}/settings", CHANGE),
    ("GET", "/rooms/{room}/archive", ALL),
    ("GET", "/rooms/{room}/visits", OWNER),
    ("POST", "/rooms/{room}/visits", OWNER),
    ("POST", "/rooms/{room}/archive/search", OWNER),
    ("POST", "/rooms/{room}/archive/retract", CHANGE),
    ("POST", "/rooms/{room}/archive/delete", CHANGE),
    ("GET", "/invitations", ALL),
    ("POST", "/invitations", CHANGE),
    ("POST", "/invitations/revoke", CHANGE),
    ("GET", "/files", ALL),
    ("POST", "/files/delete", CHANGE),
    ("GET", "/statistics", ALL),
    ("GET", "/statistics/export", ALL),
    ("GET", "/sessions", ALL),
    ("POST", "/sessions/close", CHANGE),
    ("GET", "/sessions/one", ALL),
    ("GET", "/sessions/one/events", ALL),
    ("POST", "/sessions/one/inspect", OWNER),
    ("GET", "/sessions/announce", CHANGE),
    ("POST", "/sessions/announce", CHANGE),
    ("GET", "/reports", ALL),
    ("POST", "/reports/dismiss", CHANGE),
    ("GET", "/cluster", SERVER),
    ("GET", "/cluster/events", SERVER),
    ("GET", "/cluster/off", OWNER),
    ("POST", "/cluster/switch", OWNER),
    ("GET", "/cluster/charts", SERVER),
    ("GET", "/cluster/charts/events", SERVER),
    ("GET", "/cluster/outages", SERVER),
    ("GET", "/cluster/nodes/{node}", SERVER),
    ("POST", "/cluster/nodes/{node}/drain", OWNER),
    ("POST", "/cluster/nodes/{node}/restart", OWNER),
    ("POST", "/cluster/nodes/{node}/remove", OWNER),
    ("GET", "/cluster/nodes/{node}/events", SERVER),
    ("GET", "/cluster/nodes/{node}/caches/{cache}", SERVER),
    ("POST", "/cluster/nodes/{node}/caches/{cache}/clear", OWNER),
    ("GET", "/hosts", ALL),
    ("POST", "/hosts/add", OWNER),
    ("GET", "/certificates", SERVER),
    ("GET", "/certificates/import", OWNER),
    ("POST", "/certificates/import", OWNER),
    ("GET", "/certificates/acme", SERVER),
    ("POST", "/certificates/acme/on", OWNER),
    ("POST", "/certificates/acme/off", OWNER),
    ("POST", "/certificates/host/{host}/order", OWNER),
    ("GET", "/certificates/host/{host}", SERVER),
    ("POST", "/certificates/host/{host}/self-signed", OWNER),
    ("POST", "/certificates/host/{host}/request", OWNER),
    ("GET", "/hosts/{host}", OWNER),
    ("POST", "/hosts/{host}/archive", OWNER),
    ("POST", "/hosts/{host}/disable", OWNER),
    ("POST", "/hosts/{host}/enable", OWNER),
    ("POST", "/hosts/{host}/delete", OWNER),
    ("GET", "/sources", SERVER),
    ("GET", "/sources/edit", OWNER),
    ("POST", "/sources/edit", OWNER),
    ("POST", "/sources/test", OWNER),
    ("POST", "/sources/compare", OWNER),
    ("POST", "/sources/remove", OWNER),
    ("GET", "/hosts/{host}/published", ALL),
    ("POST", "/hosts/{host}/published/delete", CHANGE),
    ("GET", "/hosts/{host}/published/node", ALL),
    ("POST", "/hosts/{host}/published/node", CHANGE),
    ("GET", "/settings", SERVER),
    ("GET", "/settings/{topic}", SERVER),
    ("POST", "/settings/{topic}", OWNER),
    ("POST", "/settings/mail/test", OWNER),
    ("GET", "/properties/{name}", SERVER),
    ("POST", "/properties/{name}", OWNER),
    ("POST", "/properties/{name}/unset", OWNER),
    ("POST", "/properties/{name}/encrypt", OWNER),
    ("GET", "/history", SERVER),
    ("POST", "/history/undo", OWNER),
    ("GET", "/administrators", SERVER),
    ("POST", "/administrators/grant", OWNER),
    ("POST", "/administrators/revoke", OWNER),
    ("GET", "/tokens", SERVER),
    ("POST", "/tokens", OWNER),
    ("POST", "/tokens/revoke", OWNER),
    ("GET", "/components", SERVER),
    ("POST", "/components", OWNER),
    ("POST", "/components/remove", OWNER),
    ("GET", "/s2s", SERVER),
    ("POST", "/s2s/test", OWNER),
    ("POST", "/s2s/close", OWNER),
    ("GET", "/blocklist", SERVER),
    ("POST", "/blocklist/add", OWNER),
    ("POST", "/blocklist/exempt", OWNER),
    ("POST", "/blocklist/remove", OWNER),
    ("POST", "/blocklist/follow", OWNER),
    ("POST", "/blocklist/unfollow", OWNER),
    ("GET", "/lockouts", SERVER),
    ("POST", "/lockouts/clear", OWNER),
    ("GET", "/database", SERVER),
    ("GET", "/backups", SERVER),
    ("GET", "/backups/events", SERVER),
    ("POST", "/backups/start", OWNER),
    ("POST", "/backups/check", OWNER),
    ("POST", "/backups/download", OWNER),
    ("POST", "/backups/download-new", OWNER),
    ("GET", "/backups/restore", OWNER),
    ("POST", "/backups/restore", OWNER),
    ("GET", "/jobs", SERVER),
    ("POST", "/jobs/confirm-date", OWNER),
    ("GET", "/self-test", SERVER),
    ("POST", "/self-test", OWNER),
    ("GET", "/logs", SERVER),
    ("GET", "/logs/events", SERVER),
    ("GET", "/logs/download", SERVER),
    ("POST", "/logs/level", OWNER),
    ("GET", "/audit", SERVER),
    ("GET", "/audit/export", SERVER),
    ("POST", "/administrators/second-factor", OWNER),
    ("GET", "/welcome", ALL),
    ("GET", "/chat", ALL),
    ("GET", "/me", ALL),
    ("GET", "/me/confirmed", ALL),
    ("GET", "/me/second-factor", ALL),
    ("POST", "/me/second-factor", ALL),
    ("POST", "/me/second-factor/confirm", ALL),
    ("POST", "/me/second-factor/codes", ALL),
    ("POST", "/me/second-factor/remove", ALL),
    ("POST", "/me/logout-everywhere", ALL),
    ("POST", "/logout", ALL),
];

/// Routes that require re-authentication, in addition to all owner-only routes.
const REAUTH: &[&str] = &[
    "/accounts/bulk/run",
    "/accounts/{address}/password",
    "/accounts/{address}/password-link",
    "/accounts/{address}/password-link/mail",
    "/accounts/{address}/delete",
    "/integrations",
    "/integrations/feeds",
    "/integrations/hooks",
    "/integrations/rules",
    "/me/second-factor",
    "/me/second-factor/codes",
    "/me/second-factor/remove",
];

/// Routes that log the requesting browser out.
const LOGOUT_ROUTES: &[&str] = &["/logout", "/me/logout-everywhere"];

#[test]
fn matrix_covers_every_console_route() {
    let mut known: Vec<_> = EXPECTED.iter().map(|(method, path, _)| (*method, *path)).collect();
    let mut routes: Vec<_> = console::table()
        .iter()
        .map(|route| (route.method, route.path))
        .collect();
    known.sort_unstable();
    routes.sort_unstable();
    assert_eq!(routes, known, "add new routes to this table");
}

#[test]
fn every_role_has_access_to_exactly_its_routes() -> Result<()> {
    let fixture = Fixture::start()?;
    let node: serde_json::Value = serde_json::from_str(&fixture.hearth(&["cluster", "nodes", "--json"])?)?;
    let node = node[0]["id"].to_string();
    let mut browsers = ["owner", "chief", "reader"].map(|name| (name, fixture.logged_in(name)));
    let group = [("host", DOMAIN), ("name", "staff")];
    browsers[0]
        .1
        .post("/", "/groups/new", &group)
        .confirms(&format!("/groups/{DOMAIN}/staff"), "The group was created.");
    let domain = format!("conference.{DOMAIN}");
    let owner = format!("alice@{DOMAIN}");
    let room = [
        ("name", "garden"),
        ("domain", domain.as_str()),
        ("owner", owner.as_str()),
    ];
    browsers[0]
        .1
        .post("/", "/rooms/new", &room)
        .confirms(&format!("/rooms/garden@{domain}"), "The room was created.");

    for (method, path, access) in EXPECTED {
        let path = fill_path(path, &format!("bob@{DOMAIN}"), &node);
        expect_rejected_without_login(&fixture, method, &path);
        for ((name, browser), is_allowed) in browsers.iter_mut().zip(access) {
            if path.ends_with("/events") && *is_allowed {
                continue; // Event streams never end; other tests cover them.
            }
            let response = if LOGOUT_ROUTES.contains(&path.as_str()) {
                probe(&mut fixture.logged_in(name), method, &path)
            } else {
                probe(browser, method, &path)
            };
            let is_denied = matches!(response.status, 401 | 403) || response.header("location").starts_with("/login?");
            let has_access = !is_denied && response.status < 500;
            assert!(
                if *is_allowed {
                    has_access
                } else {
                    response.status == 403 && response.body.contains("does not have permission to do this")
                },
                "{name}: {method} {path}: {} {}",
                response.status,
                response.body
            );
        }
    }
    Ok(())
}

#[test]
fn only_critical_actions_require_reauthentication() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__CONSOLE__REAUTH_INTERVAL_SECS", "0")?;
    let mut owner = fixture.logged_in("owner");
    for (method, path, access) in EXPECTED {
        if *method != "POST" || LOGOUT_ROUTES.contains(path) {
            continue;
        }
        let url = fill_path(path, &format!("bob@{DOMAIN}"), "1");
        let response = probe(&mut owner, method, &url);
        let is_password_required = response.status == 403 && response.body.contains("Confirm your identity");
        let needs_reauth = *access == OWNER || REAUTH.contains(path);
        assert_eq!(
            is_password_required, needs_reauth,
            "{path}: {} {}",
            response.status, response.body
        );
    }
    Ok(())
}

#[test]
fn host_administrator_cannot_access_other_hosts() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut host_admin = fixture.logged_in("chief");
    let carol = format!("carol@{OTHER}");
    for (method, path, access) in EXPECTED
        .iter()
        .filter(|(_, path, access)| (path.contains("{address}") || path.contains("{room}")) && access[1])
    {
        assert!(access[0]);
        let path = fill_path(path, &carol, "1");
        let response = probe(&mut host_admin, method, &path);
        assert_eq!(response.status, 403, "{method} {path}: {}", response.body);
    }
    let published = format!("/hosts/{OTHER}/published");
    assert_eq!(host_admin.get(&published).status, 403);
    let delete = host_admin.post("/", &format!("{published}/delete"), &[("node", "x")]);
    assert_eq!(delete.status, 403, "{}", delete.body);
    let csrf = host_admin.get("/").field("csrf");
    let new = [
        ("csrf", csrf.as_str()),
        ("name", "eve"),
        ("host", OTHER),
        ("password", "x"),
    ];
    assert_eq!(host_admin.post_raw("/accounts/new", &new).status, 403);
    let close = [("csrf", csrf.as_str()), ("jid", carol.as_str())];
    assert_eq!(host_admin.post_raw("/sessions/close", &close).status, 403);
    assert_eq!(host_admin.get(&format!("/accounts?host={OTHER}")).status, 403);
    assert_eq!(host_admin.get(&format!("/rooms?host={OTHER}")).status, 403);
    let page = host_admin.get("/");
    assert!(!page.body.contains(OTHER), "{}", page.body);

    // Resetting another administrator's password must not offer a way to escalate privileges.
    for name in ["owner", "reader"] {
        let path = format!("/accounts/{name}@{DOMAIN}/password");
        let fields = [("csrf", csrf.as_str()), ("password", "stolen")];
        assert_eq!(host_admin.post_raw(&path, &fields).status, 403, "{name}");
    }
    let accounts = fixture.hearth(&["account", "list", "--json"])?;
    assert!(!accounts.contains("eve") && accounts.contains("carol"), "{accounts}");
    Ok(())
}

#[test]
fn path_variants_cannot_bypass_login() -> Result<()> {
    let fixture = Fixture::start()?;
    let paths = [
        "/..",
        "/../",
        "/../accounts",
        "/setup/setup-/../accounts",
        "/setup/../accounts",
        "/login/../accounts",
        "/login/..%2faccounts",
        "/login/%2e%2e/accounts",
        "/setup/setup-s/%u002e%u002e/%u002e%u002e/accounts",
        "/login/%252e%252e/accounts",
        "/login/..;/accounts",
        "/login;/accounts",
        "/accounts;x=y",
        "/login/..\\accounts",
        "//accounts",
        "/.//accounts",
        "/./accounts",
        "/accounts/",
        "/accounts/.",
        "/ACCOUNTS",
        "/%61ccounts",
        "/accounts%00",
        "/accounts%2f",
        "/login/%c0%ae%c0%ae/accounts",
        "/login/\u{ff0e}\u{ff0e}/accounts",
        "/assets/../accounts",
        "/assets/%2e%2e/accounts",
        "/assets/x/..%2f..%2faccounts",
        "/assets//etc/passwd",
        "/assets/..%2f..%2f..%2fetc/passwd",
        "/healthz/../accounts",
        "/metrics/%2e%2e/accounts",
        "/accounts?/login",
        "/login?/../accounts",
        "/setup",
        "/accounts#/login",
        "http://localhost/accounts",
        "*",
    ];
    for path in paths {
        for method in ["GET", "POST"] {
            let response = fixture.anonymous().send(method, path, &[], "");
            let is_login_form = response.status == 200 && response.body.contains("<h1>Log in</h1>");
            assert!(
                is_login_form || response.status >= 300,
                "{method} {path}: {} {}",
                response.status,
                response.body
            );
            assert!(
                !response.body.contains("alice@localhost"),
                "{method} {path}: {}",
                response.body
            );
            assert!(!response.body.contains("root:"), "{method} {path}");
        }
    }
    Ok(())
}

fn fill_path(path: &str, address: &str, node: &str) -> String {
    let (_, host) = address.split_once('@').unwrap();
    path.replace("{address}", address)
        .replace("{room}", &format!("garden@conference.{host}"))
        .replace("{node}", node)
        .replace("/{host}/{name}", &format!("/{DOMAIN}/staff"))
        .replace("/certificates/host/{host}", &format!("/certificates/host/{DOMAIN}"))
        .replace("/hosts/{host}/published", &format!("/hosts/{DOMAIN}/published"))
        .replace("{host}", OTHER)
        .replace("{cache}", "sessions")
        .replace("{topic}", "offline")
        .replace("{name}", "roster.max_items")
}

/// Sends a GET request, or a POST request with nothing but a valid CSRF token.
fn probe(browser: &mut Browser, method: &str, path: &str) -> Response {
    match method {
        "GET" => browser.get(path),
        _ => browser.post("/", path, &[]),
    }
}

fn expect_rejected_without_login(fixture: &Fixture, method: &str, path: &str) {
    let forged = [("hearth-console", "A".repeat(43)), ("hearth-console", "x".to_owned())];
    let mut browsers = vec![fixture.anonymous()];
    browsers.extend(forged.map(|(name, value)| {
        let mut browser = fixture.anonymous();
        browser.cookies.insert(name.to_owned(), value);
        browser
    }));
    for mut browser in browsers {
        let response = match method {
            "GET" => browser.get(path),
            _ => browser.post_raw(path, &[("csrf", "x")]),
        };
        let redirects_to_login = response.status == 303 && response.header("location").starts_with("/login");
        assert!(
            if method == "GET" {
                redirects_to_login
            } else {
                response.status == 401
            },
            "{method} {path}: {} {}",
            response.status,
            response.body
        );
    }
}
