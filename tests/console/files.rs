//! File handling in the admin console: exports are safe to open, uploads are rejected, and user-supplied URLs are never
//! fetched.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::TcpListener;

use anyhow::Result;
use protocol::Jid;
use serde_json::{Value, json};
use testkit::client::Connect;
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    browser::Answer,
    fixture::{Fixture, PASSWORD},
};

const COLUMNS: usize = 10;

/// Strings that spreadsheets evaluate as formulas, limited to those that can be entered as a login name.
const FORMULAS: &[&str] = &[
    "=cmd|'/C calc'!A0",
    "=HYPERLINK(\"http://evil.example\",\"click\")",
    "+1+1",
    "-2+3",
    "@SUM(1+1)",
    "\t=1+1",
    "\r=1+1",
    "\n=1+1",
    "  =1+1",
    "\u{a0}=1+1",
    "\u{ff1d}1+1",
    "\",=1+1,\"",
    "\"\r\n=1+1,",
];

/// Parses CSV as spreadsheets do (RFC 4180).
fn cells(text: &str) -> Vec<Vec<String>> {
    let (mut rows, mut row, mut cell, mut is_quoted) = (Vec::new(), Vec::new(), String::new(), false);
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if is_quoted && characters.peek() == Some(&'"') => cell.extend(characters.next()),
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted => row.push(std::mem::take(&mut cell)),
            '\r' if !is_quoted && characters.peek() == Some(&'\n') => {
                characters.next();
                row.push(std::mem::take(&mut cell));
                rows.push(std::mem::take(&mut row));
            }
            other => cell.push(other),
        }
    }
    assert!(!is_quoted && cell.is_empty() && row.is_empty(), "the last row is incomplete");
    rows
}

/// Decodes a chunked response body (RFC 9112 §7.1).
fn dechunked(answer: &Answer) -> String {
    if answer.header("transfer-encoding") != "chunked" {
        return answer.body.clone();
    }
    let (mut text, mut rest) = (Vec::new(), answer.body.as_bytes());
    loop {
        let end = rest.windows(2).position(|two| two == b"\r\n").unwrap();
        let length = usize::from_str_radix(std::str::from_utf8(&rest[..end]).unwrap(), 16).unwrap();
        if length == 0 {
            return String::from_utf8(text).unwrap();
        }
        text.extend_from_slice(&rest[end + 2..end + 2 + length]);
        rest = &rest[end + 2 + length + 2..];
    }
}

#[track_caller]
fn assert_download(answer: &Answer) {
    assert_eq!(answer.status, 200, "{}", answer.body);
    assert!(
        answer
            .header("content-disposition")
            .starts_with("attachment; filename=\"")
    );
    assert_eq!(answer.header("x-content-type-options"), "nosniff");
    assert_eq!(answer.header("cache-control"), "no-store");
    assert!(
        answer
            .header("content-security-policy")
            .starts_with("default-src 'none'")
    );
}

#[test]
fn no_cell_of_a_csv_export_is_a_formula_or_breaks_out() -> Result<()> {
    let fixture = Fixture::start()?;
    let program = fixture.program("owner", &["owner"]);
    for formula in FORMULAS {
        // Place the formula at the start of the target, old value and new value cells.
        let path = format!("/accounts/{}/lock", crate::browser::percent(formula));
        program.delete(&path).is(422);
        let value = json!({ "value": formula });
        program.put("/properties/roster.max_items", &value).is(422);
    }
    // Failed logins are audited as well, so even an anonymous attacker can inject text.
    fixture.stranger().log_in(FORMULAS[0], "x");
    let mut owner = fixture.logged_in("owner");
    let answer = owner.get("/audit/export?form=csv");
    assert_download(&answer);
    let rows = cells(&dechunked(&answer));
    let begins_a_formula = |cell: &str| {
        let first = cell.chars().find(|character| !character.is_whitespace());
        let begin = ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];
        first.is_some_and(|first| begin.contains(&first)) || cell.starts_with(['\t', '\r', '\n'])
    };
    for row in &rows {
        assert_eq!(row.len(), COLUMNS, "{row:?}");
        assert!(!row.iter().any(|cell| begins_a_formula(cell)), "{row:?}");
    }
    let all: String = rows.concat().concat();
    for formula in FORMULAS {
        assert!(all.contains(formula), "{formula:?} is not in the export");
    }
    let lines = dechunked(&owner.get("/audit/export?form=jsonl"));
    for line in lines.lines() {
        let object: Value = serde_json::from_str(line)?;
        assert_eq!(object.as_object().map(serde_json::Map::len), Some(COLUMNS), "{line}");
    }
    Ok(())
}

#[test]
fn a_long_export_is_complete_and_contains_no_secrets() -> Result<()> {
    let fixture = Fixture::start()?;
    let program = fixture.program("owner", &["owner"]);
    let made = program.post("/tokens", &json!({ "name": "another", "role": "owner" }));
    let token = made.is(201).json()["token"].as_str().unwrap().to_owned();
    let new = json!({ "jid": format!("eve@{DOMAIN}"), "password": "geheim-1" });
    program.post("/accounts", &new).is(201);
    let other = json!({ "password": "geheim-2" });
    program.put(&format!("/accounts/eve@{DOMAIN}/password"), &other).is(200);
    fixture.stranger().log_in(&format!("alice@{DOMAIN}"), "geheim-3");
    // Create more rows than fit in one database batch.
    for _ in 0..520 {
        program.delete(&format!("/accounts/eve@{DOMAIN}/lock")).is(204);
    }
    let mut owner = fixture.logged_in("owner");
    for (form, head) in [("csv", 1), ("jsonl", 0)] {
        let answer = owner.get(&format!("/audit/export?form={form}&act=account.unlock"));
        assert_download(&answer);
        assert_eq!(answer.header("transfer-encoding"), "chunked", "the export must be streamed");
        let text = dechunked(&answer);
        assert_eq!(text.lines().count(), 520 + head);
        let distinct: BTreeSet<&str> = text.lines().collect();
        assert_eq!(distinct.len(), 520 + head, "duplicate entries in the export");
        let all = dechunked(&owner.get(&format!("/audit/export?form={form}")));
        for secret in [PASSWORD, "geheim", &token, &token[7..]] {
            assert!(!all.contains(secret), "{secret} is in the export");
        }
    }
    // The permission matrix covers the roles; this checks that a denial does not look like an empty download.
    let refused = fixture.logged_in("chief").get("/audit/export?form=csv");
    assert_eq!((refused.status, refused.header("content-disposition")), (403, ""));
    Ok(())
}

#[test]
fn an_exported_account_is_a_download_without_the_password() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let path = format!("/accounts/alice@{DOMAIN}/export");
    let answer = owner.post("/", &path, &[]);
    assert_download(&answer);
    assert_eq!(answer.header("content-type"), "application/xml; charset=utf-8");
    answer.says(200, "<scram-credentials ");
    assert!(!answer.body.contains(PASSWORD) && !answer.body.contains("<?xml-stylesheet"));
    // Opening a link (GET) does not export the account.
    let answer = owner.get(&path);
    assert!(
        answer.status >= 400 && !answer.body.contains("scram"),
        "{}",
        answer.body
    );
    Ok(())
}

#[test]
fn uploads_are_refused() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let program = fixture.program("owner", &["owner"]);
    let kind = [("Content-Type", "image/svg+xml")];
    let file = "<svg xmlns='http://www.w3.org/2000/svg' onload='alert(1)'/>";
    for path in ["/", "/upload", "/upload/x.svg", "/assets/x/x.svg", "/files/../assets/x"] {
        let answer = owner.send("PUT", path, &kind, file);
        assert!(matches!(answer.status, 400 | 404 | 405), "{path}: {}", answer.status);
    }
    for path in ["/upload/x.svg", "/assets/x/x.svg"] {
        let answer = owner.get(path);
        assert!(
            answer.status == 404 && !answer.body.contains("onload"),
            "{path}: {}",
            answer.status
        );
    }
    for path in ["/upload", "/files/x.svg", "/accounts/alice@localhost/photo"] {
        let answer = program.send("PUT", path, &kind, file);
        assert!(matches!(answer.status, 404 | 405), "{path}: {}", answer.status);
    }
    // A multipart upload is not accepted as a form.
    let parts = "--x\r\nContent-Disposition: form-data; name=\"reason\"; filename=\"../../x\"\r\n\r\nspam\r\n--x--\r\n";
    let kind = [("Content-Type", "multipart/form-data; boundary=x")];
    let answer = owner.send("POST", &format!("/accounts/alice@{DOMAIN}/lock"), &kind, parts);
    assert!(matches!(answer.status, 400 | 403 | 415), "{}", answer.status);
    assert_eq!(
        program.get(&format!("/accounts/alice@{DOMAIN}")).json()["lock"],
        Value::Null
    );
    Ok(())
}

#[test]
fn assets_support_head_and_ignore_ranges() -> Result<()> {
    let fixture = Fixture::start()?;
    let page = fixture.stranger().get("/login");
    let (_, rest) = page.body.split_once("href=\"/assets/").unwrap();
    let path = format!("/assets/{}", rest.split('"').next().unwrap());
    let all = fixture.stranger().get(&path);
    assert_eq!(all.header("content-length"), all.body.len().to_string());
    let head = fixture.stranger().send("HEAD", &path, &[], "");
    assert_eq!((head.status, head.body.as_str()), (200, ""));
    assert_eq!(head.header("content-length"), all.header("content-length"));
    for range in [
        "bytes=0-3",
        "bytes=-1",
        "bytes=9999999-",
        "bytes=3-1",
        "pages=1",
        "bytes=0-0,2-2,4-4",
    ] {
        // RFC 9110 §14.2: a server that does not support ranges sends the whole file.
        let answer = fixture.stranger().send("GET", &path, &[("Range", range)], "");
        assert_eq!((answer.status, &answer.body), (200, &all.body), "{range}");
        assert_eq!(answer.header("x-content-type-options"), "nosniff");
    }
    Ok(())
}

/// Guards against server-side request forgery (SSRF), which would expose internal networks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn urls_in_user_data_are_never_fetched() -> Result<()> {
    let fixture = Fixture::start()?;
    let inside = TcpListener::bind("127.0.0.1:0")?;
    inside.set_nonblocking(true)?;
    let address = inside.local_addr()?;
    let urls = [
        format!("http://{address}/x"),
        format!("http://[::ffff:127.0.0.1]:{}/", address.port()),
    ];
    let alice: Jid = format!("alice@{DOMAIN}").parse()?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let mut client = connect.log_in(&alice, PASSWORD).await.unwrap().bind("x").await.unwrap();
    for url in &urls {
        for stanza in [
            format!(
                "<iq type='set' id='v'><vCard xmlns='vcard-temp'><URL>{url}</URL><PHOTO><EXTVAL>{url}</EXTVAL></PHOTO></vCard></iq>"
            ),
            format!("<presence><x xmlns='vcard-temp:x:update'><photo>{url}</photo></x></presence>"),
            format!(
                "<message to='bob@{DOMAIN}' type='chat'><body>{url}</body><x xmlns='jabber:x:oob'><url>{url}</url></x></message>"
            ),
        ] {
            client.send(stanza).await;
        }
        client.all().await;
        block_in_place(|| {
            let mut owner = fixture.logged_in("owner");
            let card = format!("/accounts/{alice}/vcard");
            owner.get(&card).says(200, url);
            owner.post("/", &card, &[("url", url), ("full_name", url)]);
            for path in ["/", "/accounts", "/sessions", "/audit", &card] {
                owner.get(path);
            }
        });
    }
    let connection = inside.accept().map(|(_, from)| from);
    assert_eq!(connection.map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    Ok(())
}

/// Adding an HTTP client requires tests for the IP addresses it may connect to after DNS resolution and redirects.
#[test]
fn no_http_client_library_is_a_dependency() {
    let lock = include_str!("../../Cargo.lock");
    for client in [
        "reqwest",
        "ureq",
        "isahc",
        "curl",
        "attohttpc",
        "surf",
        "minreq",
        "awc",
        "ehttp",
    ] {
        let line = format!("name = \"{client}\"\n");
        assert!(
            !lock.contains(&line),
            "{client} is now a dependency; add tests for where it may connect"
        );
    }
}
