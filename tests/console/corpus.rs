//! XSS and SQL injection payloads in every input field, all of which must be treated as plain text.

use anyhow::Result;
use protocol::Jid;
use testkit::{client::Connect, databases::Kind};
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response, percent_encode},
    fixture::{Fixture, PASSWORD},
};

pub(crate) const MARKUP: &[&str] = &[
    "\"><script>alert(1)</script>",
    "'><img src=x onerror=alert(1)>",
    "</textarea><script>alert(1)</script>",
    "</title><svg onload=alert(1)>",
    "\" autofocus onfocus=\"alert(1)",
    "<a href=\"javascript:alert(1)\">",
    "&lt;script&gt;<script>",
    "\u{2028}<b>\u{202e}",
];

/// Valid account names with characters that templates and scripts may misinterpret.
const NAMES: &[&str] = &[
    "{{7*7}}",
    "${7*7}",
    "a`b",
    "javascript(1)",
    "x;y=z",
    "a%27b",
    "..",
    "a?b#c",
    "ünï",
];

/// Pairs of page and query parameter whose values reach the database.
const FIELDS: &[(&str, &str)] = &[
    ("/search", "text"),
    ("/accounts", "text"),
    ("/accounts", "host"),
    ("/accounts", "group"),
    ("/accounts", "source"),
    ("/accounts?only=inactive", "days"),
    ("/accounts", "order"),
    ("/accounts", "direction"),
    ("/accounts", "after"),
    ("/accounts?order=made&host=localhost", "after"),
    ("/accounts?order=login&direction=down&host=localhost", "after"),
    ("/accounts/alice@localhost/contacts", "text"),
    ("/accounts/alice@localhost/contacts", "after"),
    ("/accounts/alice@localhost/blocked", "text"),
    ("/accounts/alice@localhost/blocked", "after"),
    ("/accounts/alice@localhost/offline", "after"),
    ("/accounts/alice@localhost/published", "text"),
    ("/accounts/alice@localhost/published", "after"),
    ("/accounts/alice@localhost/published/node", "node"),
    ("/hosts/localhost/published", "after"),
    ("/groups", "host"),
    ("/groups", "text"),
    ("/groups", "after"),
    ("/groups/localhost/staff", "prefix"),
    ("/groups/localhost/staff", "after"),
    ("/rooms", "text"),
    ("/rooms", "host"),
    ("/rooms", "owner"),
    ("/rooms", "order"),
    ("/rooms", "after"),
    ("/registrations", "network"),
    ("/registrations", "before"),
    ("/registrations/deleted", "host"),
    ("/registrations/deleted", "after"),
    ("/rooms/destroyed", "host"),
    ("/rooms/destroyed", "after"),
    ("/rooms/administrators", "host"),
    ("/rooms/services", "host"),
    ("/rooms/services", "change"),
    ("/compliance", "host"),
    ("/statistics", "host"),
    ("/statistics", "days"),
    ("/sessions", "text"),
    ("/sessions", "after"),
    ("/sessions", "host"),
    ("/sessions", "only"),
    ("/sessions", "node"),
    ("/sessions", "order"),
    ("/sessions", "direction"),
    ("/sessions?after=1:a", "back"),
    ("/sessions?after=1:a", "page"),
    ("/sessions", "size"),
    ("/sessions/one", "jid"),
    ("/sessions/announce", "reached"),
    ("/sessions/announce?reached=1", "silent"),
    ("/sessions/announce?reached=1&silent=1", "nodes"),
    ("/cluster/nodes/1/caches/sessions", "text"),
    ("/cluster/nodes/1/caches/sessions", "after"),
    ("/backups/restore", "address"),
    ("/backups/restore?address=alice@localhost", "backup"),
    ("/logs", "node"),
    ("/logs", "level"),
    ("/logs", "target"),
    ("/logs", "text"),
    ("/logs", "before"),
    ("/logs/download", "node"),
    ("/settings", "text"),
    ("/audit", "actor"),
    ("/audit", "act"),
    ("/audit", "target"),
    ("/audit", "text"),
    ("/audit", "host"),
    ("/audit", "since"),
    ("/audit", "until"),
    ("/audit", "before"),
    ("/audit/export", "form"),
    ("/audit/export", "text"),
    ("/audit/export", "since"),
    ("/reports", "before"),
    ("/invitations", "host"),
    ("/invitations", "before"),
    ("/files", "host"),
    ("/files", "owner"),
    ("/files", "after"),
    ("/history", "name"),
    ("/history", "before"),
    ("/login", "next"),
    ("/login", "address"),
    ("/", "done"),
];

pub(crate) const INJECTIONS: &[&str] = &[
    "' OR '1'='1",
    "'; DROP TABLE accounts; --",
    "\" OR \"\"=\"",
    "') UNION SELECT 1,2,3,4,5,6,7,8,9,10 --",
    "1; SELECT pg_sleep(30)",
    "%",
    "_",
    "\\",
    "\\'",
    "/*",
    "--",
    "\0",
    "a\0b",
    "1000000000",
    "-1",
    "9223372036854775808",
    "0.9223372036854775807",
    "1e9",
    "(SELECT 1)",
    "name; --",
    "{{7*7}}",
    "\u{10ffff}",
];

fn with_parameter(path: &str, field: &str, value: &str) -> String {
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}{field}={}", percent_encode(value))
}

#[track_caller]
pub(crate) fn assert_escaped(response: &Response, payload: &str, path_and_query: &str) {
    let has_markup = payload.contains(['<', '"']);
    assert!(
        !has_markup || !response.body.contains(payload),
        "{path_and_query}: {}",
        response.body
    );
    for needle in [
        "<script>alert",
        "<img src=x",
        "<svg onload",
        "onfocus=\"alert",
        "href=\"javascript",
    ] {
        assert!(!response.body.contains(needle), "{path_and_query}: {}", response.body);
    }
}

#[test]
fn markup_in_urls_is_escaped() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let mut anonymous = fixture.anonymous();
    create_group(&mut owner, "staff", "");
    for payload in MARKUP {
        for (path, field) in FIELDS {
            let path_and_query = with_parameter(path, field, payload);
            assert_escaped(&owner.get(&path_and_query), payload, &path_and_query);
            assert_escaped(&anonymous.get(&path_and_query), payload, &path_and_query);
        }
        for path in [
            "/",
            "/accounts/",
            "/properties/",
            "/settings/",
            "/cluster/nodes/",
            "/assets/x/",
            "/setup/",
        ] {
            let path_and_query = format!("{path}{}", percent_encode(payload));
            let response = owner.get(&path_and_query);
            assert!(response.status >= 400, "{path_and_query}: {}", response.status);
            assert_escaped(&response, payload, &path_and_query);
            assert_escaped(&anonymous.get(&path_and_query), payload, &path_and_query);
        }
    }
    Ok(())
}

#[test]
fn stored_markup_is_escaped() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let alice = format!("/accounts/alice@{DOMAIN}");
    for payload in MARKUP {
        owner
            .post("/", &format!("{alice}/lock"), &[("reason", payload)])
            .confirms(&alice, "The account is locked. Its sessions are being closed.");
        let page = owner.get(&alice);
        assert_escaped(&page, payload, "lock reason");
        let escaped = payload
            .replace('&', "&#38;")
            .replace('<', "&#60;")
            .replace('>', "&#62;")
            .replace('"', "&#34;")
            .replace('\'', "&#39;");
        page.says(200, escaped.trim());
        owner.post("/", &format!("{alice}/unlock"), &[]);

        let rejected = owner.post("/", "/properties/lockout.exempt", &[("value", payload)]);
        assert_eq!(rejected.status, 422);
        assert_escaped(&rejected, payload, "property value");
        let rejected = owner.post("/", "/hosts/add", &[("domain", payload)]);
        assert_escaped(&rejected, payload, "host domain");
        assert_escaped(&owner.get("/hosts"), payload, "host list");
        let rejected = owner.post("/", "/settings/guessing", &[("lockout.exempt", payload)]);
        assert_eq!(rejected.status, 422);
        assert_escaped(&rejected, payload, "settings form");
        let text = owner.post("/", "/settings/about", &[("contacts.admin", payload)]);
        assert_escaped(&text, payload, "free-text property");
        let rejected = owner.post("/", "/history/undo", &[("id", payload)]);
        assert_escaped(&rejected, payload, "change ID");
        let rejected = owner.post(
            "/",
            "/accounts/new",
            &[("name", payload), ("host", DOMAIN), ("password", "x")],
        );
        assert_escaped(&rejected, payload, "account name");
        let rejected = owner.post("/", "/administrators/grant", &[("address", payload), ("role", "owner")]);
        assert_escaped(&rejected, payload, "administrator JID");
        for token in [[("name", *payload), ("days", "1")], [("name", "x"), ("days", *payload)]] {
            let rejected = owner.post("/", "/tokens", &[&token[..], &[("role", "owner")]].concat());
            assert_eq!(rejected.status, 422);
            assert_escaped(&rejected, payload, "token form");
        }
        let mut anonymous = fixture.anonymous();
        assert_escaped(&anonymous.log_in(payload, payload), payload, "login form");
        for path in ["/audit", "/history", "/properties/contacts.admin"] {
            assert_escaped(&owner.get(path), payload, path);
        }
    }
    Ok(())
}

fn create_group(owner: &mut Browser, name: &str, text: &str) -> Response {
    let fields = [
        ("host", DOMAIN),
        ("name", name),
        ("shown_to", "members"),
        ("display_name", text),
        ("description", text),
    ];
    owner.post("/", "/groups/new", &fields)
}

#[test]
fn markup_in_groups_contacts_and_vcards_is_escaped() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let alice = format!("/accounts/alice@{DOMAIN}");
    for payload in MARKUP {
        // The server trims names.
        let name = payload.trim();
        create_group(&mut owner, name, payload);
        let group = format!("/groups/{DOMAIN}/{}", percent_encode(name));
        let lines = format!("alice\n{payload}");
        let rejected = owner.post("/", &format!("{group}/members"), &[("lines", &lines)]);
        rejected.says(422, "Added: 1.");
        assert_escaped(&rejected, payload, "invalid member lines");
        let viewers = [("viewers", name), ("shown_to", "groups"), ("display_name", payload)];
        owner
            .post("/", &group, &viewers)
            .confirms(&group, "The group was updated.");
        for path_and_query in ["/groups", &group, &format!("{group}/delete"), &alice] {
            let page = owner.get(path_and_query);
            assert_eq!(page.status, 200, "{path_and_query}: {}", page.body);
            assert_escaped(&page, payload, path_and_query);
        }
        let fields = [("contact", "nurse@example.net"), ("name", payload), ("groups", payload)];
        owner.post("/", &format!("{alice}/contacts"), &fields).confirms(
            &format!("{alice}/contacts"),
            "The contact was saved, and the user’s clients are being notified.",
        );
        let card = [
            "full_name",
            "nickname",
            "email",
            "phone",
            "organisation",
            "title",
            "url",
            "birthday",
            "description",
        ]
        .map(|field| (field, *payload));
        owner
            .post("/", &format!("{alice}/vcard"), &card)
            .confirms(&format!("{alice}/vcard"), "The vCard was saved.");
        let rejected = owner.post("/", &format!("{alice}/blocked"), &[("jid", payload)]);
        assert_escaped(&rejected, payload, "blocked JID");
        for path_and_query in ["contacts", "vcard", "blocked", "offline", "archive"] {
            let page = owner.get(&format!("{alice}/{path_and_query}"));
            assert_eq!(page.status, 200, "{path_and_query}: {}", page.body);
            assert_escaped(&page, payload, path_and_query);
        }
        assert_escaped(&owner.get("/audit"), payload, "audit log");
    }
    Ok(())
}

#[test]
fn unusual_account_names_are_linked_correctly_and_not_interpreted() -> Result<()> {
    let fixture = Fixture::start()?;
    let jids: Vec<String> = NAMES.iter().map(|name| format!("{name}@{DOMAIN}")).collect();
    fixture.import(jids.iter())?;
    let mut owner = fixture.logged_in("owner");
    let list = owner.get("/accounts");
    assert!(
        !list.body.contains("49@"),
        "template expression was evaluated: {}",
        list.body
    );
    let links: Vec<&str> = list
        .body
        .split("<div><a href=\"")
        .skip(1)
        .map(|rest| rest.split_once('"').unwrap().0)
        .collect();
    // Seven accounts belong to the fixture.
    assert_eq!(links.len(), 7 + NAMES.len(), "{}", list.body);
    for link in &links {
        owner.get(link).says(200, "<summary>Lock</summary>");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markup_in_resource_is_escaped() -> Result<()> {
    let fixture = Fixture::start()?;
    let alice: Jid = format!("alice@{DOMAIN}").parse()?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let resource = "\"><script>alert(1)</script>'{{7*7}}";
    let escaped = resource
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('\'', "&apos;");
    let client = connect
        .log_in(&alice, PASSWORD)
        .await
        .unwrap()
        .bind(&escaped)
        .await
        .unwrap();
    assert_eq!(client.jid.resource(), Some(resource));
    tokio::task::block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        for path in ["/sessions", &format!("/accounts/alice@{DOMAIN}")] {
            let page = owner.get(path);
            page.says(200, "{{7*7}}");
            assert_escaped(&page, resource, path);
        }
        let full = client.jid.to_string();
        owner
            .post("/", "/sessions/close", &[("jid", &full)])
            .confirms("/sessions", "The session is being closed.");
    });
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn injections_have_no_effect_on_sqlite() -> Result<()> {
    expect_injections_without_effect(Kind::Sqlite).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn injections_have_no_effect_on_postgresql() -> Result<()> {
    expect_injections_without_effect(Kind::Postgres).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn injections_have_no_effect_on_mariadb() -> Result<()> {
    expect_injections_without_effect(Kind::Mysql).await
}

async fn expect_injections_without_effect(kind: Kind) -> Result<()> {
    let fixture = Fixture::start_on(kind).await?;
    tokio::task::block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        create_group(&mut owner, "staff", "").confirms(&format!("/groups/{DOMAIN}/staff"), "The group was created.");
        let members = format!("/groups/{DOMAIN}/staff/members");
        owner.post("/", &members, &[("lines", "alice\nbob")]);
        for payload in INJECTIONS {
            for (path, field) in FIELDS.iter().filter(|(path, _)| *path != "/login") {
                let path_and_query = with_parameter(path, field, payload);
                let response = owner.get(&path_and_query);
                let is_handled = [200, 400, 404, 422].contains(&response.status);
                assert!(
                    is_handled,
                    "{kind}: {path_and_query}: {} {}",
                    response.status, response.body
                );
                for needle in ["syntax", "SQL", "sqlx", "near \""] {
                    let shown = response
                        .body
                        .replace("PostgreSQL", "")
                        .replace("MySQL", "")
                        .replace("SQLite", "");
                    let is_echoed = payload.contains(needle) || *field == "text";
                    assert!(
                        is_echoed || !shown.contains(needle),
                        "{kind}: {path_and_query}: {}",
                        response.body
                    );
                }
            }
            // The search text is taken literally, and no name contains it.
            if !payload.contains('\0') {
                owner
                    .get(&with_parameter("/accounts", "text", payload))
                    .says(200, "No matching accounts.");
                owner
                    .get(&with_parameter(&format!("/groups/{DOMAIN}/staff"), "prefix", payload))
                    .says(200, "No matching members.");
                owner
                    .get(&with_parameter("/groups", "text", payload))
                    .says(200, "No matching groups.");
            }
        }
        owner.get("/accounts?text=al").says(200, "alice@");
        owner.get("/accounts?order=made&direction=down").says(200, "alice@");
    });
    Ok(())
}
