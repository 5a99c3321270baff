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
    browser::Response,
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
fn parse_csv(text: &str) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    let mut row = Vec::new();
    let mut cell = String::new();
    let mut is_quoted = false;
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
    assert!(
        !is_quoted && cell.is_empty() && row.is_empty(),
        "the last row is incomplete"
    );
    rows
}

/// Decodes a chunked response body (RFC 9112 §7.1).
fn dechunked(response: &Response) -> String {
    if response.header("transfer-encoding") != "chunked" {
        return response.body.clone();
    }
    let mut text = Vec::new();
    let mut rest = response.body.as_bytes();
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
fn assert_download(response: &Response) {
    assert_eq!(response.status, 200, "{}", response.body);
    assert!(
        response
            .header("content-disposition")
            .starts_with("attachment; filename=\"")
    );
    assert_eq!(response.header("x-content-type-options"), "nosniff");
    assert_eq!(response.header("cache-control"), "no-store");
    assert!(
        response
            .header("content-security-policy")
            .starts_with("default-src 'none'")
    );
}

#[test]
fn csv_export_prevents_formula_and_delimiter_injection() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    for formula in FORMULAS {
        // Place the formula at the start of the target, old value and new value cells.
        let path = format!("/accounts/{}/lock", crate::browser::percent_encode(formula));
        api_client.delete(&path).is(422);
        let value = json!({ "value": formula });
        api_client.put("/properties/roster.max_items", &value).is(422);
    }
    // Failed logins are audited as well, so even an anonymous attacker can inject text.
    fixture.anonymous().log_in(FORMULAS[0], "x");
    let mut owner = fixture.logged_in("owner");
    let response = owner.get("/audit/export?form=csv");
    assert_download(&response);
    let rows = parse_csv(&dechunked(&response));
    let is_formula = |cell: &str| {
        let first = cell.chars().find(|character| !character.is_whitespace());
        let triggers = ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];
        first.is_some_and(|first| triggers.contains(&first)) || cell.starts_with(['\t', '\r', '\n'])
    };
    for row in &rows {
        assert_eq!(row.len(), COLUMNS, "{row:?}");
        assert!(!row.iter().any(|cell| is_formula(cell)), "{row:?}");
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
fn long_export_is_complete_and_contains_no_secrets() -> Result<()> {
    let fixture = Fixture::start()?;
    let api_client = fixture.api_client("owner", &["owner"]);
    let created = api_client.post("/tokens", &json!({ "name": "another", "role": "owner" }));
    let token = created.is(201).json()["token"].as_str().unwrap().to_owned();
    let new = json!({ "jid": format!("eve@{DOMAIN}"), "password": "geheim-1" });
    api_client.post("/accounts", &new).is(201);
    let other = json!({ "password": "geheim-2" });
    api_client
        .put(&format!("/accounts/eve@{DOMAIN}/password"), &other)
        .is(200);
    fixture.anonymous().log_in(&format!("alice@{DOMAIN}"), "geheim-3");
    // Create more rows than fit in one database batch.
    for _ in 0..520 {
        api_client.delete(&format!("/accounts/eve@{DOMAIN}/lock")).is(204);
    }
    let mut owner = fixture.logged_in("owner");
    for (form, header_rows) in [("csv", 1), ("jsonl", 0)] {
        let response = owner.get(&format!("/audit/export?form={form}&act=account.unlock"));
        assert_download(&response);
        assert_eq!(
            response.header("transfer-encoding"),
            "chunked",
            "the export must be streamed"
        );
        let text = dechunked(&response);
        assert_eq!(text.lines().count(), 520 + header_rows);
        let distinct: BTreeSet<&str> = text.lines().collect();
        assert_eq!(distinct.len(), 520 + header_rows, "duplicate entries in the export");
        let all = dechunked(&owner.get(&format!("/audit/export?form={form}")));
        for secret in [PASSWORD, "geheim", &token, &token[7..]] {
            assert!(!all.contains(secret), "{secret} is in the export");
        }
    }
    // The permission matrix covers the roles; this checks that a denial does not look like an empty download.
    let rejected = fixture.logged_in("chief").get("/audit/export?form=csv");
    assert_eq!((rejected.status, rejected.header("content-disposition")), (403, ""));
    Ok(())
}

#[test]
fn account_export_is_download_without_password() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let path = format!("/accounts/alice@{DOMAIN}/export");
    let response = owner.post("/", &path, &[]);
    assert_download(&response);
    assert_eq!(response.header("content-type"), "application/xml; charset=utf-8");
    response.says(200, "<scram-credentials ");
    assert!(!response.body.contains(PASSWORD) && !response.body.contains("<?xml-stylesheet"));
    // Opening a link (GET) does not export the account.
    let response = owner.get(&path);
    assert!(
        response.status >= 400 && !response.body.contains("scram"),
        "{}",
        response.body
    );
    Ok(())
}

#[test]
fn uploads_are_rejected() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let api_client = fixture.api_client("owner", &["owner"]);
    let kind = [("Content-Type", "image/svg+xml")];
    let file = "<svg xmlns='http://www.w3.org/2000/svg' onload='alert(1)'/>";
    for path in ["/", "/upload", "/upload/x.svg", "/assets/x/x.svg", "/files/../assets/x"] {
        let response = owner.send("PUT", path, &kind, file);
        assert!(
            matches!(response.status, 400 | 404 | 405),
            "{path}: {}",
            response.status
        );
    }
    for path in ["/upload/x.svg", "/assets/x/x.svg"] {
        let response = owner.get(path);
        assert!(
            response.status == 404 && !response.body.contains("onload"),
            "{path}: {}",
            response.status
        );
    }
    for path in ["/upload", "/files/x.svg", "/accounts/alice@localhost/photo"] {
        let response = api_client.send("PUT", path, &kind, file);
        assert!(matches!(response.status, 404 | 405), "{path}: {}", response.status);
    }
    // A multipart upload is not accepted as a form.
    let parts = "--x\r\nContent-Disposition: form-data; name=\"reason\"; filename=\"../../x\"\r\n\r\nspam\r\n--x--\r\n";
    let kind = [("Content-Type", "multipart/form-data; boundary=x")];
    let response = owner.send("POST", &format!("/accounts/alice@{DOMAIN}/lock"), &kind, parts);
    assert!(matches!(response.status, 400 | 403 | 415), "{}", response.status);
    assert_eq!(
        api_client.get(&format!("/accounts/alice@{DOMAIN}")).json()["lock"],
        Value::Null
    );
    Ok(())
}

#[test]
fn assets_support_head_and_ignore_ranges() -> Result<()> {
    let fixture = Fixture::start()?;
    let page = fixture.anonymous().get("/login");
    let (_, rest) = page.body.split_once("href=\"/assets/").unwrap();
    let path = format!("/assets/{}", rest.split('"').next().unwrap());
    let all = fixture.anonymous().get(&path);
    assert_eq!(all.header("content-length"), all.body.len().to_string());
    let head = fixture.anonymous().send("HEAD", &path, &[], "");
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
        let response = fixture.anonymous().send("GET", &path, &[("Range", range)], "");
        assert_eq!((response.status, &response.body), (200, &all.body), "{range}");
        assert_eq!(response.header("x-content-type-options"), "nosniff");
    }
    Ok(())
}

/// Guards against server-side request forgery (SSRF), which would expose internal networks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn urls_in_user_data_are_never_fetched() -> Result<()> {
    let fixture = Fixture::start()?;
    let internal_service = TcpListener::bind("127.0.0.1:0")?;
    internal_service.set_nonblocking(true)?;
    let address = internal_service.local_addr()?;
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
        client.receive_all().await;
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
    let connection = internal_service.accept().map(|(_, from)| from);
    assert_eq!(connection.map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    Ok(())
}

/// Adding an HTTP client requires tests for the IP addresses it may connect to after DNS resolution and redirects.
#[test]
fn no_http_client_library_in_dependencies() {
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
