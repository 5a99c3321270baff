//! Uploads and downloads over real connections.
#![allow(clippy::unwrap_used, missing_docs)]

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use http_server::{HttpLimits, HttpListener, file_routes};
use storage::{AccountId, Clock, Credentials, Options, Storage};
use testkit::uploads::Uploads;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use uploads::{Slot, SlotRequest};

#[derive(Debug)]
struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> jiff::Timestamp {
        storage::time(self.0.load(Ordering::SeqCst))
    }
}

struct Fixture {
    time: Arc<ManualClock>,
    uploads: Uploads,
    juliet: AccountId,
    address: SocketAddr,
    stop: CancellationToken,
}

#[derive(Debug)]
struct HttpResponse {
    status: u16,
    head: String,
    body: Vec<u8>,
}

const SECOND: i64 = 1_000_000;
const CONTENT: &[u8] = b"0123456789";

impl Fixture {
    async fn start() -> Self {
        let time = Arc::new(ManualClock(AtomicI64::new(1_800_000_000 * SECOND)));
        let options = Options {
            clock: Arc::clone(&time) as _,
            ..Options::new("sqlite::memory:")
        };
        let storage = Storage::open(&options).await.unwrap();
        let host = storage.hosts().add("localhost").await.unwrap();
        let juliet = storage
            .accounts()
            .create(host, "juliet", &Credentials::default())
            .await
            .unwrap();
        let uploads = Uploads::new(&storage);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let listener = HttpListener {
            listener,
            tls: None,
            settings: Arc::default(),
        };
        let routes = file_routes(uploads.files.clone(), &TaskTracker::new());
        let stop = CancellationToken::new();
        tokio::spawn(http_server::serve(
            listener,
            routes,
            HttpLimits::default(),
            stop.clone(),
        ));
        Self {
            time,
            uploads,
            juliet: juliet.unwrap(),
            address,
            stop,
        }
    }

    /// Requests a slot for a 10-byte file and returns its PUT and GET paths.
    async fn slot(&self, name: &str, media_type: &str) -> (String, String) {
        let request = SlotRequest {
            account: self.juliet,
            domain: "localhost",
            is_encrypted: true,
            page_origin: None,
            name,
            bytes: CONTENT.len() as u64,
            media_type,
        };
        let Slot { put, get } = self.uploads.files.create_slot(request).await.unwrap();
        let path = |url: &str| url.strip_prefix("https://localhost:7443").unwrap().to_owned();
        (path(&put), path(&get))
    }

    /// Uploads a file and returns its path.
    async fn upload(&self, name: &str, media_type: &str) -> String {
        let (put, get) = self.slot(name, media_type).await;
        let response = self.send("PUT", &put, "Content-Length: 10\r\n", CONTENT).await;
        assert_eq!(response.status, 201, "{response:?}");
        get
    }

    /// Sends a raw HTTP request with additional header lines.
    async fn send(&self, method: &str, path: &str, headers: &str, body: &[u8]) -> HttpResponse {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let head = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}\r\n");
        stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
        let mut response = Vec::new();
        // The server may close the connection before it has read everything.
        let _ = stream.read_to_end(&mut response).await;
        let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
        let head = String::from_utf8(response[..end].to_vec())
            .unwrap()
            .to_ascii_lowercase();
        HttpResponse {
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            body: response[end + 4..].to_vec(),
            head,
        }
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[tokio::test]
async fn invalid_uploads_are_rejected_and_slot_stays_usable() {
    let fixture = Fixture::start().await;
    let (put, get) = fixture.slot("cat.jpg", "image/jpeg").await;
    let (path, permission) = put.split_once('?').unwrap();
    let name = "cat.jpg";
    let valid_length = "Content-Length: 10\r\n";
    let chunked = b"a\r\n0123456789\r\n0\r\n\r\n";
    let long = format!("X-Long: {}\r\n{valid_length}", "x".repeat(20_000));
    let forged = permission.replacen("permission=", "permission=A", 1);
    for (path, headers, body, expected) in [
        (put.clone(), "Content-Length: 9\r\n", &CONTENT[..9], 413),
        (put.clone(), "Content-Length: 11\r\n", b"0123456789a", 413),
        (put.clone(), "Transfer-Encoding: chunked\r\n", chunked, 411),
        (
            put.clone(),
            "Content-Type: text/html\r\nContent-Length: 10\r\n",
            CONTENT,
            415,
        ),
        (put.clone(), &long, b"", 431),
        (path.to_owned(), valid_length, CONTENT, 403),
        (format!("{path}?{forged}"), valid_length, CONTENT, 403),
        (put.replace(name, "cat.html"), valid_length, CONTENT, 403),
        (format!("/upload/other/{name}?{permission}"), valid_length, CONTENT, 403),
    ] {
        let response = fixture.send("PUT", &path, headers, body).await;
        assert_eq!(response.status, expected, "{path} {response:?}");
    }
    assert_eq!(fixture.send("GET", &get, "", b"").await.status, 404);
    assert_eq!(fixture.send("PUT", &put, valid_length, CONTENT).await.status, 201);
    assert_eq!(fixture.send("PUT", &put, valid_length, CONTENT).await.status, 409);
    assert_eq!(fixture.send("GET", &get, "", b"").await.body, CONTENT);
    let (late, _) = fixture.slot("dog.jpg", "").await;
    fixture.time.0.fetch_add(301 * SECOND, Ordering::SeqCst);
    assert_eq!(fixture.send("PUT", &late, valid_length, CONTENT).await.status, 403);
    assert_eq!(fixture.send("POST", &get, valid_length, CONTENT).await.status, 405);
}

#[tokio::test]
async fn download_supports_range_and_conditional_requests() {
    let fixture = Fixture::start().await;
    let get = fixture.upload("tr\u{e8}s cool.jpg", "image/jpeg").await;
    let whole = fixture.send("GET", &get, "", b"").await;
    for line in [
        "content-type: image/jpeg",
        "content-length: 10",
        "content-disposition: inline; filename*=utf-8''tr%c3%a8s%20cool.jpg",
        "cache-control: public, max-age=2592000, immutable",
        "accept-ranges: bytes",
        "x-content-type-options: nosniff",
        "access-control-allow-origin: *",
    ] {
        assert!(whole.head.contains(line), "{line}: {}", whole.head);
    }
    assert!(whole.head.contains("sandbox"), "{}", whole.head);
    let tag = whole.head.split_once("etag: ").unwrap().1.lines().next().unwrap();
    let if_range = format!("If-Range: {tag}\r\nRange: bytes=2-4\r\n");
    let if_none_match = format!("If-None-Match: \"x\", W/{tag}\r\n");
    for (method, headers, status, body, line) in [
        ("GET", "", 200, CONTENT, ""),
        ("HEAD", "", 200, b"", "content-length: 10"),
        (
            "GET",
            "Range: bytes=2-4\r\n",
            206,
            b"234",
            "content-range: bytes 2-4/10",
        ),
        ("GET", "Range: bytes=-2\r\n", 206, b"89", "content-range: bytes 8-9/10"),
        ("HEAD", "Range: bytes=2-4\r\n", 200, b"", "content-length: 10"),
        ("GET", "Range: bytes=10-\r\n", 416, b"", "content-range: bytes */10"),
        ("GET", "If-Range: \"x\"\r\nRange: bytes=2-4\r\n", 200, CONTENT, ""),
        ("GET", &if_range, 206, b"234", ""),
        ("GET", &if_none_match, 304, b"", "cache-control: public"),
        ("GET", "If-None-Match: \"x\"\r\n", 200, CONTENT, ""),
    ] {
        let response = fixture.send(method, &get, headers, b"").await;
        assert_eq!(
            (response.status, response.body.as_slice()),
            (status, body),
            "{headers}: {response:?}"
        );
        assert!(response.head.contains(line), "{headers}: {}", response.head);
    }
    fixture.time.0.fetch_add(31 * 86_400 * SECOND, Ordering::SeqCst);
    assert_eq!(
        fixture.send("GET", &get, &if_none_match, b"").await.status,
        404,
        "file should have expired"
    );
}

/// The URL must work without further escaping, and browsers must save the file under its original, sanitized name.
#[tokio::test]
async fn unusual_file_names_round_trip() {
    let fixture = Fixture::start().await;
    let long = format!("{}.jpg", "x".repeat(500));
    let shortened = format!("{}.jpg", "x".repeat(196));
    for (name, expected) in [
        ("گزارش-۱۴.xlsx", "گزارش-۱۴.xlsx"),
        ("K\u{fc}che.jpg", "K\u{fc}che.jpg"),
        ("Ku\u{308}che.jpg", "Ku\u{308}che.jpg"),
        ("a+b&c?d#e.png", "a+b&c?d#e.png"),
        ("100%.txt", "100%.txt"),
        ("%2e%2e%2fx", "%2e%2e%2fx"),
        (".htaccess", ".htaccess"),
        ("..", "file"),
        ("", "file"),
        ("a/b", "b"),
        ("a\r\nSet-Cookie: b=c", "aSet-Cookie: b=c"),
        ("photo\u{202e}gpj.exe", "photogpj.exe"),
        (&long, &shortened),
    ] {
        let get = fixture.upload(name, "").await;
        assert!(get.is_ascii() && !get.contains([' ', '?', '#', '&', '+']), "{get}");
        let response = fixture.send("GET", &get, "", b"").await;
        assert_eq!(response.body, CONTENT, "{get} {response:?}");
        let offered = format!("filename*=utf-8''{}", uploads::percent_encode(expected)).to_ascii_lowercase();
        let lines = response.head.lines().filter(|line| line.ends_with(&offered));
        assert_eq!(lines.count(), 1, "{offered}: {}", response.head);
    }
}

#[tokio::test]
async fn active_content_is_served_as_attachment() {
    let fixture = Fixture::start().await;
    for (name, media_type, expected) in [
        ("x.html", "text/html", "application/octet-stream"),
        ("x.svg", "image/svg+xml", "application/octet-stream"),
        ("x.pdf", "application/pdf", "application/pdf"),
        // The client did not specify a type.
        ("x.html", "", "application/octet-stream"),
    ] {
        let get = fixture.upload(name, media_type).await;
        let response = fixture.send("GET", &get, "", b"").await;
        assert!(
            response.head.contains(&format!("content-type: {expected}")),
            "{response:?}"
        );
        assert!(
            response.head.contains("content-disposition: attachment"),
            "{response:?}"
        );
        // Changing the file name in the URL must not change how the file is served.
        let renamed = get.replace(name, "x.png");
        assert_eq!(fixture.send("GET", &renamed, "", b"").await.status, 404);
    }
}

#[tokio::test]
async fn invalid_file_ids_return_404() {
    let fixture = Fixture::start().await;
    for id in ["x", "%00", "a%00b", "..%2f..%2fx", "%27%20OR%201=1--"] {
        let response = fixture.send("GET", &format!("/upload/{id}/cat.jpg"), "", b"").await;
        assert_eq!(response.status, 404, "{id}: {response:?}");
    }
}

#[tokio::test]
async fn cross_origin_uploads_are_allowed() {
    let fixture = Fixture::start().await;
    let (put, _) = fixture.slot("cat.jpg", "image/jpeg").await;
    let preflight = "Origin: https://chat.example\r\nAccess-Control-Request-Method: PUT\r\n";
    let response = fixture.send("OPTIONS", &put, preflight, b"").await;
    assert_eq!(response.status, 204, "{response:?}");
    for line in [
        "access-control-allow-origin: *",
        "access-control-allow-methods: get, head, put, options",
        "access-control-allow-headers: content-type",
    ] {
        assert!(response.head.contains(line), "{line}: {}", response.head);
    }
    assert!(!response.head.contains("credentials"), "{}", response.head);
}
