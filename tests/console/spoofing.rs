//! Spoofed hostnames, client IP addresses, form fields and headers.

use anyhow::Result;
use tests::support::process::DOMAIN;

use crate::{
    browser::{Answer, Browser, exchange},
    fixture::{Fixture, PASSWORD, home},
    login::assert_security_headers,
};

#[test]
fn requests_with_a_foreign_host_name_are_refused() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__CONSOLE__HOSTS", "proxy.example")?;
    let ask = |lines: &str| {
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
        let answer = ask(&format!("Host: {host}\r\n"));
        assert_eq!(answer.status, 200, "{host}: {}", answer.body);
    }
    for lines in [
        "Host: evil.example\r\n",
        "Host: localhost.evil.example\r\n",
        "Host: evil.example:9090\r\n",
        "Host: evil.example\r\nX-Forwarded-Host: localhost\r\n",
        "Host: localhost@evil.example\r\n",
        "Host: \r\n",
    ] {
        let answer = ask(lines);
        assert!(
            [400, 421].contains(&answer.status),
            "{lines}: {} {}",
            answer.status,
            answer.body
        );
        assert_security_headers_if_page(&answer);
    }
    ask("Host: evil.example\r\n").says(421, "console.hosts");
    assert_eq!(ask("Host: proxy.example:443\r\n").status, 200);
    Ok(())
}

/// Asserts the security headers, except on the empty responses that the HTTP layer sends for malformed requests.
#[track_caller]
fn assert_security_headers_if_page(answer: &Answer) {
    if !answer.body.is_empty() {
        assert_security_headers(answer);
    }
}

#[test]
fn hsts_is_not_sent_without_tls() -> Result<()> {
    let fixture = Fixture::start()?;
    for path in ["/login", "/", "/nowhere"] {
        assert_eq!(
            fixture.stranger().get(path).header("strict-transport-security"),
            "",
            "{path}"
        );
    }
    Ok(())
}

#[test]
fn a_link_cannot_show_a_notice_of_its_own() -> Result<()> {
    const NOTICE: &str = "The account is locked. Its sessions are being closed.";
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let alice = format!("/accounts/alice@{DOMAIN}");
    let answer = owner.post("/", &format!("{alice}/lock"), &[]);
    answer.confirms(&alice, NOTICE);
    let link = answer.header("location");
    owner.get(link).says(200, NOTICE);
    for (link, text) in [
        (format!("{alice}?done=Call+0900"), "Call 0900"),
        (link.replace("locked", "lost"), "The account is lost"),
    ] {
        assert!(!owner.get(&link).body.contains(text), "{link}");
    }
    let other = fixture.logged_in("reader").get(link);
    assert!(!other.body.contains(NOTICE), "a notice must only appear in its own session");
    Ok(())
}

#[test]
fn unknown_form_fields_are_ignored() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut host_admin = fixture.logged_in("chief");
    let more = [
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
        .post("/", "/accounts/new", &[&new, more.as_slice()].concat())
        .confirms(&format!("/accounts/eve@{DOMAIN}"), "The account was created.");
    let alice = format!("/accounts/alice@{DOMAIN}");
    for act in ["lock", "unlock"] {
        host_admin.post("/", &format!("{alice}/{act}"), &more);
    }
    for path in ["/me/logout-everywhere", "/me/second-factor"] {
        fixture.logged_in("chief").post("/me", path, &more);
    }
    let administrators = fixture.hearth(&["admin", "list"])?;
    assert!(
        !administrators.contains("eve") && !administrators.contains("alice"),
        "{administrators}"
    );
    let record = fixture.logged_in("owner").get("/audit?act=account.");
    assert!(record.body.contains("chief@localhost"), "{}", record.body);
    assert!(!record.body.contains("owner@localhost</td>"), "{}", record.body);
    Ok(())
}

/// Requests the login form as if through a local reverse proxy that adds `header`.
fn through_proxy(fixture: &Fixture, header: (&str, &str)) -> Answer {
    fixture.stranger().send("GET", "/login", &[header], "")
}

#[test]
fn a_proxy_on_this_machine_is_refused_until_it_is_listed() -> Result<()> {
    let fixture = Fixture::start()?;
    let program = fixture.program("owner", &["owner"]);
    program.get("/server").is(200);
    for header in [("X-Forwarded-For", "192.0.2.1"), ("Forwarded", "for=192.0.2.1")] {
        through_proxy(&fixture, header).says(403, "http.proxies");
        program.send("GET", "/server", &[header], "").says(403, "http.proxies");
    }
    assert_eq!(
        fixture.stranger().get("/login").status,
        200,
        "direct local requests must still work"
    );
    Ok(())
}

#[test]
fn console_allowed_holds_for_the_clients_of_a_proxy() -> Result<()> {
    let home = home()?
        .with("HEARTH_PROPERTIES__HTTP__PROXIES", "127.0.0.1")
        .with("HEARTH_PROPERTIES__CONSOLE__ALLOWED", "192.0.2.0/24");
    let fixture = Fixture::over(home, None)?;
    for (addresses, status) in [
        ("192.0.2.7", 200),
        ("198.51.100.7, 192.0.2.7, 127.0.0.1", 200),
        ("198.51.100.7", 403),
        ("192.0.2.7, 198.51.100.7", 403),
        ("127.0.0.1, 198.51.100.7", 403),
    ] {
        let answer = through_proxy(&fixture, ("X-Forwarded-For", addresses));
        assert_eq!(answer.status, status, "{addresses}: {}", answer.body);
    }
    through_proxy(&fixture, ("X-Forwarded-For", "198.51.100.7")).says(403, "console.allowed");
    Ok(())
}

#[test]
fn spoofed_addresses_do_not_allow_more_guesses() -> Result<()> {
    let home = home()?
        .with("HEARTH_PROPERTIES__HTTP__PROXIES", "127.0.0.1")
        .with("HEARTH_PROPERTIES__LOCKOUT__FAILURES_PER_IP", "3");
    let fixture = Fixture::over(home, None)?;
    let mut browser = fixture.stranger();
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
        let answer = owner.post_raw(&path, &[("csrf", &csrf), ("value", "1")]);
        assert!(answer.status >= 300, "{path}: {}", answer.status);
        assert!(
            answer.headers.iter().all(|(_, value)| !value.contains("evil")),
            "{path}: {:?}",
            answer.headers
        );
        fixture.stranger().get(&path);
        assert!(!owner.cookies.contains_key("evil"));
    }
    Ok(())
}

#[test]
fn following_every_link_changes_nothing() -> Result<()> {
    const PAGES_MAX: usize = 400;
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
    let count = |owner: &mut Browser| owner.get("/audit").body.matches("data-label=\"When\"").count();
    let (before, recorded) = (state()?, count(&mut owner));
    let (mut waiting, mut seen) = (vec!["/".to_owned()], std::collections::BTreeSet::new());
    while let Some(path) = waiting.pop() {
        if seen.len() >= PAGES_MAX || !seen.insert(path.clone()) {
            continue;
        }
        let page = owner.get(&path);
        assert!(page.status < 500, "{path}: {}", page.body);
        let links = page
            .body
            .split("href=\"/")
            .skip(1)
            .filter_map(|rest| rest.split_once('"'));
        waiting.extend(links.map(|(link, _)| format!("/{}", link.replace("&#38;", "&"))));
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
