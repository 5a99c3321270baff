//! Admin console login and logout, lockouts, CSRF protection and malformed requests.

use std::time::Instant;

use anyhow::Result;
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response, exchange},
    fixture::{Fixture, PASSWORD, POLL_INTERVAL, TIMEOUT},
};

const LOGIN_COOKIE: &str = "hearth-console";

#[track_caller]
pub(crate) fn assert_security_headers(response: &Response) {
    let policy = response.header("content-security-policy");
    for needle in [
        "default-src 'none'",
        "frame-ancestors 'none'",
        "form-action 'self'",
        "base-uri 'none'",
    ] {
        assert!(policy.contains(needle), "{needle}: {policy}");
    }
    assert!(!policy.contains("unsafe"), "{policy}");
    assert_eq!(response.header("x-frame-options"), "DENY");
    assert_eq!(response.header("x-content-type-options"), "nosniff");
    assert_eq!(response.header("referrer-policy"), "same-origin");
    assert_eq!(response.header("cache-control"), "no-store");
}

#[test]
fn login_issues_new_token_and_logout_invalidates_it() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut browser = fixture.anonymous();
    browser.cookies.insert(LOGIN_COOKIE.into(), "A".repeat(43));
    browser.log_in(&format!("owner@{DOMAIN}"), PASSWORD).redirects_to("/");
    let first = browser.cookies[LOGIN_COOKIE].clone();
    assert_ne!(
        first,
        "A".repeat(43),
        "a planted cookie must not become valid (session fixation)"
    );
    browser.get("/").says(200, &format!("owner@{DOMAIN}"));

    // A second login invalidates the first.
    browser.log_in(&format!("owner@{DOMAIN}"), PASSWORD).redirects_to("/");
    assert_ne!(browser.cookies[LOGIN_COOKIE], first);
    let mut stale = browser.clone();
    stale.cookies.insert(LOGIN_COOKIE.into(), first);
    stale.get("/").redirects_to("/login");

    let mut copy = browser.clone();
    browser.post("/", "/logout", &[]).redirects_to("/login");
    assert!(!browser.cookies.contains_key(LOGIN_COOKIE));
    copy.get("/").redirects_to("/login");
    let response = copy.post_raw("/sessions/close", &[("jid", "x@y")]);
    response.says(401, "No changes were made");
    Ok(())
}

#[test]
fn login_cookie_is_http_only_and_same_site() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut browser = fixture.anonymous();
    let response = browser.log_in(&format!("owner@{DOMAIN}"), PASSWORD);
    let cookies = response.headers.iter().filter(|(name, _)| name == "set-cookie");
    let login = cookies
        .map(|(_, value)| value)
        .find(|value| value.starts_with(LOGIN_COOKIE))
        .unwrap();
    assert!(login.ends_with("; Path=/; HttpOnly; SameSite=Strict"), "{login}");
    assert_security_headers(&response);
    for path in ["/", "/login", "/nowhere", "/accounts"] {
        assert_security_headers(&browser.get(path));
        assert_security_headers(&fixture.anonymous().get(path));
    }
    Ok(())
}

#[test]
fn failed_login_reveals_neither_account_existence_nor_role() -> Result<()> {
    let fixture = Fixture::start()?;
    let attempt = |jid: &str, password: &str| {
        let mut browser = fixture.anonymous();
        let attempt = browser.log_in(jid, password);
        assert!(!browser.cookies.contains_key(LOGIN_COOKIE), "{jid} was logged in");
        // The pages may differ only in the submitted JID and the CSRF token.
        let body = attempt.body.replace(jid, "ADDRESS");
        (
            attempt.status,
            body.replace(&browser.cookies["hearth-console-form"], "TOKEN"),
        )
    };
    let owner = format!("owner@{DOMAIN}");
    let wrong = attempt(&owner, "wrong");
    assert_eq!(wrong.0, 401);
    assert!(wrong.1.contains("do not belong to an administrator"), "{}", wrong.1);
    for (jid, password) in [
        (format!("nobody@{DOMAIN}"), PASSWORD),
        (format!("alice@{DOMAIN}"), PASSWORD),
        ("owner@nowhere.example".to_owned(), PASSWORD),
        (owner.clone(), ""),
    ] {
        assert_eq!(attempt(&jid, password), wrong, "{jid}");
    }
    fixture.hearth(&["account", "lock", &owner])?;
    assert_eq!(attempt(&owner, PASSWORD), wrong, "a locked account");
    Ok(())
}

/// Starts a server that blocks an IP address after failed logins to three accounts, and returns it with a browser that
/// has just triggered the block.
fn blocked_browser() -> Result<(Fixture, Browser)> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__LOCKOUT__FAILURES_PER_IP", "3")?;
    let mut browser = fixture.anonymous();
    // Repeated failures for one account, as from a stale saved password, count only once.
    for _ in 0..5 {
        assert_eq!(browser.log_in(&format!("reader@{DOMAIN}"), "old").status, 401);
    }
    for name in ["nobody", "somebody"] {
        assert_eq!(browser.log_in(&format!("{name}@{DOMAIN}"), "guess").status, 401);
    }
    browser
        .log_in(&format!("owner@{DOMAIN}"), PASSWORD)
        .says(503, "too many failed logins from this IP address");
    Ok((fixture, browser))
}

#[test]
fn password_spraying_blocks_ip_address_for_console_only() -> Result<()> {
    let (fixture, _) = blocked_browser()?;
    fixture.api_client("owner", &["owner"]).get("/server").is(200);
    Ok(())
}

#[test]
fn lockout_can_be_cleared() -> Result<()> {
    let (fixture, mut browser) = blocked_browser()?;
    let owner = format!("owner@{DOMAIN}");
    let api_client = fixture.api_client("owner", &["owner"]);
    let listed = api_client.get("/lockouts").is(200).json();
    assert_eq!(listed["lockouts"][0]["address"], "127.0.0.1", "{listed}");
    assert_eq!(listed["lockouts"][0]["login"], "console", "{listed}");
    assert!(fixture.hearth(&["lockout", "list"])?.contains("127.0.0.1"));
    fixture.hearth(&["lockout", "clear", "127.0.0.1"])?;
    browser.log_in(&owner, PASSWORD).redirects_to("/");
    assert_eq!(api_client.get("/lockouts").json()["total"], 0);

    // An administrator who is still logged in can also clear the lockout from the console.
    let mut anonymous = fixture.anonymous();
    for name in ["a", "b", "c"] {
        anonymous.log_in(&format!("{name}@{DOMAIN}"), "guess");
    }
    let chief = format!("chief@{DOMAIN}");
    anonymous.log_in(&chief, PASSWORD).says(503, "too many failed logins");
    browser.get("/lockouts").says(200, "Unblock");
    let address = [("address", "127.0.0.1")];
    browser
        .post("/", "/lockouts/clear", &address)
        .confirms("/lockouts", "Logins from this IP address are allowed again.");
    browser.get("/lockouts").says(200, "No IP addresses are blocked.");
    anonymous.log_in(&chief, PASSWORD).redirects_to("/");
    browser.get("/audit?act=lockout.clear").says(200, "127.0.0.1");
    browser
        .post("/", "/lockouts/clear", &[("address", "office")])
        .says(422, "is not an IP address");
    Ok(())
}

#[test]
fn account_page_shows_reason_for_failed_logins() -> Result<()> {
    const SECRET: &str = "a-password-that-was-changed";
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let alice = format!("alice@{DOMAIN}");
    let nobody = format!("nobody@{DOMAIN}");
    let page = format!("/accounts/{alice}");
    owner.get(&page).says(200, "Last failed login");
    assert_eq!(fixture.anonymous().log_in(&nobody, SECRET).status, 401);
    for _ in 0..3 {
        assert_eq!(fixture.anonymous().log_in(&alice, SECRET).status, 401);
    }
    let start_time = Instant::now();
    while !owner.get(&page).body.contains("3 failures in the last hour") {
        assert!(start_time.elapsed() < TIMEOUT, "{}", owner.get(&page).body);
        std::thread::sleep(POLL_INTERVAL);
    }
    owner
        .get(&page)
        .says(200, "wrong password")
        .says(200, "from 127.0.0.1, console; 3 failures");
    let shown = fixture.hearth(&["account", "show", &alice])?;
    let expected = "wrong password, from 127.0.0.1, console; 3 in the last hour";
    assert!(shown.contains(expected), "{shown}");
    let response = fixture.api_client("reader", &["read-only"]).get(&page);
    assert_eq!(response.is(200).json()["last_failed_login"]["reason"], "wrong password");
    let log = std::fs::read_to_string(fixture.server.home().log_file())?;
    for (account, reason) in [(alice.as_str(), "wrong password"), ("(unknown)", "no such account")] {
        let expected = format!("login failed: {reason} account=\"{account}\" address=127.0.0.1");
        assert!(log.contains(&expected), "{expected}: {log}");
    }
    assert!(!log.contains(SECRET));
    assert!(!log.contains(&nobody), "an unknown name may be a password: {log}");
    Ok(())
}

#[test]
fn clearing_failed_login_cache_lifts_lockouts() -> Result<()> {
    let (fixture, mut browser) = blocked_browser()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    api_client
        .delete("/cluster/caches/failed%20logins%20by%20address")
        .is(200);
    browser.log_in(&format!("owner@{DOMAIN}"), PASSWORD).redirects_to("/");
    Ok(())
}

#[test]
fn exempting_ip_address_lifts_lockout_immediately() -> Result<()> {
    let (fixture, mut browser) = blocked_browser()?;
    fixture.hearth(&["property", "set", "lockout.exempt", "127.0.0.1"])?;
    let start_time = Instant::now();
    while browser.log_in(&format!("owner@{DOMAIN}"), PASSWORD).status != 303 {
        assert!(start_time.elapsed() < TIMEOUT, "the IP address is still blocked");
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[test]
fn role_loss_or_password_change_revokes_login() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut host_admin = fixture.logged_in("chief");
    host_admin.get("/accounts").says(200, "alice@");
    let jid = format!("chief@{DOMAIN}");
    fixture.hearth(&["admin", "grant", &jid, "--role", "read-only"])?;
    host_admin
        .get("/accounts/new")
        .says(403, "does not have permission to do this");
    fixture.hearth(&["admin", "revoke", &jid])?;
    host_admin.get("/accounts").redirects_to("/login?next=%2Faccounts");

    let mut reader = fixture.logged_in("reader");
    fixture.hearth(&["account", "lock", &format!("reader@{DOMAIN}")])?;
    reader.get("/").redirects_to("/login");

    let mut owner = fixture.logged_in("owner");
    let password = format!("{PASSWORD} 2\n");
    let jid = format!("owner@{DOMAIN}");
    fixture
        .server
        .home()
        .hearth(&["account", "password", &jid, "--password-stdin"], &password)?;
    owner.get("/").redirects_to("/login");
    Ok(())
}

#[test]
fn forged_forms_are_rejected() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let mut other = fixture.logged_in("reader");
    let foreign = other.get("/").field("csrf");
    let own = owner.get("/").field("csrf");
    let path = format!("/accounts/alice@{DOMAIN}/lock");
    for (case, fields) in [
        ("missing", vec![]),
        ("empty", vec![("csrf", "")]),
        ("wrong", vec![("csrf", "x")]),
        ("another login's", vec![("csrf", foreign.as_str())]),
        (
            "twice, the wrong one first",
            vec![("csrf", "x"), ("csrf", own.as_str())],
        ),
    ] {
        let response = owner.post_raw(&path, &fields);
        assert_eq!(response.status, 403, "{case}: {}", response.body);
    }
    // A valid token is rejected if the request is cross-site.
    let form = format!("csrf={own}");
    for headers in [
        [("Origin", "https://evil.example"), ("X-A", "b")],
        [("Origin", "null"), ("X-A", "b")],
        [("Sec-Fetch-Site", "cross-site"), ("X-A", "b")],
    ] {
        let response = owner.send("POST", &path, &headers, &form);
        response.says(403, "another site");
    }
    // A JSON body as text/plain is not accepted as a form.
    let response = owner.send(
        "POST",
        &path,
        &[("Content-Type", "text/plain")],
        &format!("{{\"csrf\":\"{own}\"}}"),
    );
    assert_eq!(response.status, 403);
    owner
        .get(&format!("/accounts/alice@{DOMAIN}"))
        .says(200, "</span>active<");
    owner.post_raw(&path, &[("csrf", &own)]).confirms(
        &format!("/accounts/alice@{DOMAIN}"),
        "The account is locked. Its sessions are being closed.",
    );
    owner.get(&format!("/accounts/alice@{DOMAIN}")).says(200, "locked");
    Ok(())
}

#[test]
fn login_form_from_another_browser_is_rejected() -> Result<()> {
    let fixture = Fixture::start()?;
    let other_token = fixture.anonymous().get("/login").field("csrf");
    let fields = [
        ("csrf", other_token.as_str()),
        ("address", "owner@localhost"),
        ("password", PASSWORD),
    ];
    fixture.anonymous().post_raw("/login", &fields).says(403, "has expired");
    Ok(())
}

#[test]
fn login_redirects_stay_within_console() -> Result<()> {
    let fixture = Fixture::start()?;
    for (next, expected) in [
        ("/accounts?host=localhost", "/accounts?host=localhost"),
        ("//evil.example", "/"),
        ("/\\evil.example", "/"),
        ("\\\\evil.example", "/"),
        ("https:evil.example", "/"),
        ("https://evil.example", "/"),
        ("/x\r\nSet-Cookie: a=b", "/"),
        ("javascript:alert(1)", "/"),
    ] {
        let mut browser = fixture.anonymous();
        let fields = [("address", "owner@localhost"), ("password", PASSWORD), ("next", next)];
        let response = browser.post("/login", "/login", &fields);
        response.redirects_to(expected);
        assert!(!browser.cookies.contains_key("a"));
    }
    Ok(())
}

#[test]
fn other_http_methods_are_rejected_and_overrides_ignored() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let page = format!("/accounts/alice@{DOMAIN}");
    for method in ["PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "TRACK", "LOCK", "FROB"] {
        assert_eq!(owner.send(method, &page, &[], "").status, 405, "{method}");
        assert_eq!(fixture.anonymous().send(method, &page, &[], "").status, 405, "{method}");
    }
    for header in ["X-HTTP-Method-Override", "X-HTTP-Method", "X-Method-Override"] {
        owner.send("GET", &format!("{page}/delete?_method=POST"), &[(header, "POST")], "");
    }
    owner.get(&page).says(200, "</span>active<");
    // POST-only routes reject GET.
    assert_eq!(owner.get(&format!("{page}/lock")).status, 405);
    Ok(())
}

#[test]
fn get_requests_change_nothing() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let count = |owner: &mut Browser| owner.get("/audit").body.matches("data-label=\"Time\"").count();
    let before = count(&mut owner);
    for path in [
        "/",
        "/accounts",
        "/accounts/new",
        "/sessions",
        "/cluster",
        "/settings",
        "/administrators",
    ] {
        owner.get(path);
    }
    owner.get(&format!("/accounts/alice@{DOMAIN}/delete?confirm=alice@{DOMAIN}"));
    owner.get("/cluster/switch?to=on");
    assert_eq!(count(&mut owner), before);
    owner
        .get(&format!("/accounts/alice@{DOMAIN}"))
        .says(200, "</span>active<");
    Ok(())
}

#[test]
fn ambiguous_http_requests_are_rejected() -> Result<()> {
    let fixture = Fixture::start()?;
    let address = fixture.console();
    for (case, request) in [
        (
            "CL and TE",
            "POST /login HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nTransfer-Encoding: xchunked\r\n\r\nabc",
        ),
        (
            "two lengths",
            "POST /login HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nContent-Length: 4\r\n\r\nabcd",
        ),
        (
            "length, then chunks",
            "POST /login HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        ),
        (
            "chunks, then length",
            "POST /login HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n0\r\n\r\n",
        ),
        (
            "chunks twice",
            "POST /login HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked, chunked\r\n\r\n0\r\n\r\n",
        ),
        ("a folded header", "GET / HTTP/1.1\r\nHost: x\r\nA: b\r\n c\r\n\r\n"),
        ("no HTTP version", "GET /\r\n\r\n"),
        (
            "negative length",
            "POST /login HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n",
        ),
    ] {
        let response = exchange(address, request.as_bytes());
        assert_eq!(response.status, 400, "{case}: {response:?}");
    }
    let version_2 = exchange(address, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    assert!(
        [0, 400].contains(&version_2.status),
        "HTTP/2 must be rejected: {version_2:?}"
    );
    let mut owner = fixture.logged_in("owner");
    let csrf = owner.get("/").field("csrf");
    let huge = format!("csrf={csrf}&value={}", "x".repeat(300 * 1024));
    let response = owner.send("POST", "/properties/roster.max_items", &[], &huge);
    assert_eq!(response.status, 413);
    Ok(())
}
