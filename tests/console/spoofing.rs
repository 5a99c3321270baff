//! Spoofed hostnames, client IP addresses, form fields and headers.

use anyhow::Result;
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response, exchange},
    fixture::{Fixture, PASSWORD, home},
    login::assert_security_headers,
};

#[test]
fn unknown_host_header_is_rejected() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__CONSOLE__HOSTS", "proxy.example")?;
    let send = |lines: &str| {
        let request = format!("GET /login HTTP/1.1\r\n{lines}Connection: close\r\n\r\n");
        exchange(fixture.console(), request.as_bytes())
    };
    for host in [
        "localhost:9090",
        "127.0.0.1",
        "[::1]:9090",
        "192.0.2.7:80",
        "other.test",
        "LOCALHOST.",
    ] {
        let response = send(&format!("Host: {host}\r\n"));
        assert_eq!(response.status, 200, "{host}: {}", response.body);
    }
    for lines in [
        "Host: evil.example\r\n",
        "Host: localhost.evil.example\r\n",
        "Host: evil.example:9090\r\n",
        "Host: evil.example\r\nX-Forwarded-Host: localhost\r\n",
        "Host: localhost@evil.example\r\n",
        "Host: \r\n",
    ] {
        let response = send(lines);
        assert!(
            [400, 421].contains(&response.status),
            "{lines}: {} {}",
            response.status,
            response.body
        );
        assert_security_headers_if_page(&response);
    }
    send("Host: evil.example\r\n").says(421, "console.hosts");
    assert_eq!(send("Host: proxy.example:443\r\n").status, 200);
    Ok(())
}

/// Asserts the security headers, except on the empty responses that the HTTP layer sends for malformed requests.
#[track_caller]
fn assert_security_headers_if_page(response: &Response) {
    if !response.body.is_empty() {
        assert_security_headers(response);
    }
}

#[test]
fn hsts_is_not_sent_without_tls() -> Result<()> {
    let fixture = Fixture::start()?;
    for path in ["/login", "/", "/nowhere"] {
        assert_eq!(
            fixture.anonymous().get(path).header("strict-transport-security"),
            "",
            "{path}"
        );
    }
    Ok(())
}

#[test]
fn link_cannot_forge_notice() -> Result<()> {
    const NOTICE: &str = "The account is locked. Its sessions are being closed.";
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let alice = format!("/accounts/alice@{DOMAIN}");
    let response = owner.post("/", &format!("{alice}/lock"), &[]);
    response.confirms(&alice, NOTICE);
    let link = response.header("location");
    owner.get(link).says(200, NOTICE);
    for (link, text) in [
        (format!("{alice}?done=Call+0900"), "Call 0900"),
        (link.replace("locked", "lost"), "The account is lost"),
    ] {
        assert!(!owner.get(&link).body.contains(text), "{link}");
    }
    let other = fixture.logged_in("reader").get(link);
    assert!(
        !other.body.contains(NOTICE),
        "a notice must only appear in its own session"
    );
    Ok(())
}

#[test]
fn unknown_form_fields_are_ignored() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut host_admin = fixture.logged_in("chief");
    let extra = [
        ("is_admin", "1"),
        ("role", "owner"),
        ("host", "other.test"),
        ("vhost", "other.test"),
        ("id", "1"),
        ("account_id", "1"),
        ("is_proven", "1"),
        ("actor", "owner@localhost"),
    ];
    let new = [("name", "eve"), ("host", DOMAIN), ("password", PASSWORD)];
    host_admin
        .post("/", "/accounts/new", &[&new, extra.as_slice()].concat())
        .confirms(&format!("/accounts/eve@{DOMAIN}"), "The account was created.");
    let alice = format!("/accounts/alice@{DOMAIN}");
    for act in ["lock", "unlock"] {
        host_admin.post("/", &format!("{alice}/{act}"), &extra);
    }
    for path in ["/me/logout-everywhere", "/me/second-factor"] {
        fixture.logged_in("chief").post("/me", path, &extra);
    }
    let administrators = fixture.hearth(&["admin", "list"])?;
    assert!(
        !administrators.contains("eve") && !administrators.contains("alice"),
        "{administrators}"
    );
    let audit = fixture.logged_in("owner").get("/audit?act=account.");
    assert!(audit.body.contains("chief@localhost"), "{}", audit.body);
    assert!(!audit.body.contains("owner@localhost</td>"), "{}", audit.body);
    Ok(())
}

/// Requests the login form as if through a local reverse proxy that adds `header`.
fn through_proxy(fixture: &Fixture, header: (&str, &str)) -> Response {
    fixture.anonymous().send("GET", "/login", &[header], "")
}

#[test]
fn unlisted_local_proxy_is_rejected() -> Result<()> {
    let fixture = Fixture::start()?;
    let api = fixture.api_client("owner", &["owner"]);
    api.get("/server").is(200);
    for header in [("X-Forwarded-For", "192.0.2.1"), ("Forwarded", "for=192.0.2.1")] {
        through_proxy(&fixture, header).says(403, "http.proxies");
        api.send("GET", "/server", &[header], "").says(403, "http.proxies");
    }
    assert_eq!(
        fixture.anonymous().get("/login").status,
        200,
        "direct local requests must still work"
    );
    Ok(())
}

#[test]
fn console_allowlist_applies_to_proxied_clients() -> Result<()> {
    let home = home()?
        .with("HEARTH_PROPERTIES__HTTP__PROXIES", "127.0.0.1")
        .with("HEARTH_PROPERTIES__CONSOLE__ALLOWED", "192.0.2.0/24");
    let fixture = Fixture::from_home(home, None)?;
    for (addresses, status) in [
        ("192.0.2.7", 200),
        ("198.51.100.7, 192.0.2.7, 127.0.0.1", 200),
        ("198.51.100.7", 403),
        ("192.0.2.7, 198.51.100.7", 403),
        ("127.0.0.1, 198.51.100.7", 403),
    ] {
        let response = through_proxy(&fixture, ("X-Forwarded-For", addresses));
        assert_eq!(response.status, status, "{addresses}: {}", response.body);
    }
    through_proxy(&fixture, ("X-Forwarded-For", "198.51.100.7")).says(403, "console.allowed");
    Ok(())
}

#[test]
fn spoofed_ips_do_not_bypass_lockout() -> Result<()> {
    let home = home()?
        .with("HEARTH_PROPERTIES__HTTP__PROXIES", "127.0.0.1")
        .with("HEARTH_PROPERTIES__LOCKOUT__FAILURES_PER_IP", "3");
    let fixture = Fixture::from_home(home, None)?;
    let mut browser = fixture.anonymous();
    let mut statuses = Vec::new();
    for number in 0..6 {
        let csrf = browser.get("/login").field("csrf");
        let body = format!("csrf={csrf}&address=nobody{number}%40{DOMAIN}&password=guess");
        let addresses = format!("198.51.100.{number}, 192.0.2.1");
        let headers = [("X-Forwarded-For", addresses.as_str()), ("X-Real-IP", "198.51.100.9")];
        statuses.push(browser.send("POST", "/login", &headers, &body).status);
    }
    assert_eq!(statuses, [401, 401, 401, 503, 503, 503]);
    let mut owner = fixture.logged_in("owner");
    owner.get("/audit?act=console.login").says(200, "192.0.2.1");
    Ok(())
}

#[test]
fn response_headers_cannot_be_injected() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let csrf = owner.get("/").field("csrf");
    let injected = "%0d%0aSet-Cookie:%20evil=1%0d%0a";
    for path in [
        format!("/accounts/alice{injected}@{DOMAIN}/lock"),
        format!("/accounts/alice@{DOMAIN}{injected}/unlock"),
        format!("/properties/roster.max_items{injected}"),
        format!("/cluster/nodes/1{injected}/drain"),
    ] {
        let response = owner.post_raw(&path, &[("csrf", &csrf), ("value", "1")]);
        assert!(response.status >= 300, "{path}: {}", response.status);
        assert!(
            response.headers.iter().all(|(_, value)| !value.contains("evil")),
            "{path}: {:?}",
            response.headers
        );
        fixture.anonymous().get(&path);
        assert!(!owner.cookies.contains_key("evil"));
    }
    Ok(())
}

#[test]
fn following_every_link_changes_nothing() -> Result<()> {
    const MAX_PAGES: usize = 400;
    let fixture = Fixture::start()?;
    let state = || -> Result<Vec<String>> {
        let lists: [&[&str]; 3] = [
            &["account", "list"],
            &["admin", "list", "--json"],
            &["property", "list", "--json"],
        ];
        lists.iter().map(|words| fixture.hearth(words)).collect()
    };
    let mut owner = fixture.logged_in("owner");
    let count = |owner: &mut Browser| owner.get("/audit").body.matches("data-label=\"Time\"").count();
    let before = state()?;
    let recorded = count(&mut owner);
    let mut pending = vec!["/".to_owned()];
    let mut seen = std::collections::BTreeSet::new();
    while let Some(path) = pending.pop() {
        if seen.len() >= MAX_PAGES || !seen.insert(path.clone()) {
            continue;
        }
        let page = owner.get(&path);
        assert!(page.status < 500, "{path}: {}", page.body);
        let links = page
            .body
            .split("href=\"/")
            .skip(1)
            .filter_map(|rest| rest.split_once('"'));
        pending.extend(links.map(|(link, _)| format!("/{}", link.replace("&#38;", "&"))));
    }
    assert!(seen.len() > 20, "{seen:?}");
    assert_eq!(count(&mut owner), recorded);
    // The account list includes last-login times, which are written lazily. Everything else must be unchanged.
    let names = |state: &[String]| {
        state[0]
            .lines()
            .map(|line| line.split(' ').next().unwrap_or_default().to_owned())
            .collect::<Vec<_>>()
    };
    let after = state()?;
    assert_eq!((names(&before), &before[1..]), (names(&after), &after[1..]));
    Ok(())
}
