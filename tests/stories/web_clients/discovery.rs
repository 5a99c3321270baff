//! Endpoint discovery for web clients (XEP-0156), and access control on those endpoints.

use http_server::HttpSettings;
use protocol::stream::tree;
use testkit::{
    server::{HOST, Server},
    web_client::{HttpResponse, http},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::listen;

/// Headers for a WebSocket handshake that is valid except for the missing subprotocol.
const HANDSHAKE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";
/// A BOSH session creation request.
const CREATE_SESSION: &str = "<body xmlns='http://jabber.org/protocol/httpbind' rid='1' to='hearth.test' ver='1.6' \
                     xmlns:xmpp='urn:xmpp:xbosh' xmpp:version='1.0'/>";

#[tokio::test]
async fn host_meta_urls_follow_host_header() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let get = async |path: &str, host: &str| -> HttpResponse {
        let head = format!("GET {path} HTTP/1.1\r\nHost: {host}");
        http(address, &head, "").await.expect("request should succeed")
    };
    let links = ["wss://hearth.test:7443/ws", "https://hearth.test:7443/http-bind"];

    let xrd = get("/.well-known/host-meta", &format!("{HOST}:7443")).await;
    assert!(xrd.head.contains("\r\naccess-control-allow-origin: *"), "{xrd:?}");
    let root = tree::parse(xrd.body.trim().as_bytes(), "").expect("XML");
    let found: Vec<_> = root.elements().filter_map(|link| link.get("href")).collect();
    assert_eq!(found, links);

    let jrd = get("/.well-known/host-meta.json", &format!("{HOST}:7443")).await;
    assert!(jrd.head.contains("\r\ncontent-type: application/json"), "{jrd:?}");
    let json: serde_json::Value = serde_json::from_str(&jrd.body).expect("JSON");
    let found: Vec<_> = json["links"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|link| &link["href"])
        .collect();
    assert_eq!(found, links);

    let unknown = get("/.well-known/host-meta", "evil.test").await;
    assert_eq!(unknown.status, 404);
    assert!(!unknown.body.contains("evil"), "{unknown:?}");
}

#[tokio::test]
async fn only_allowed_origins_may_connect() {
    const LISTED: &str = "https://chat.test";
    let server = Server::start().await;
    let listed = HttpSettings {
        origins: vec![LISTED.parse().expect("the origin is valid")],
        ..HttpSettings::default()
    };
    let (open, _) = listen(&server, HttpSettings::default());
    let (closed, _) = listen(&server, listed);
    for (address, origin, is_allowed, header) in [
        (open, "https://any.test", true, Some("*")),
        (closed, LISTED, true, Some(LISTED)),
        (closed, "https://any.test", false, None),
    ] {
        let status = if is_allowed { 200 } else { 403 };
        let head = format!("POST /http-bind/ HTTP/1.1\r\nHost: {HOST}\r\nOrigin: {origin}");
        let response = http(address, &head, CREATE_SESSION)
            .await
            .expect("request should succeed");
        assert_eq!(response.status, status, "{response:?}");
        let allowed = response
            .head
            .lines()
            .find_map(|line| line.strip_prefix("access-control-allow-origin: "));
        assert_eq!(allowed, header, "{origin}");
        let preflight = format!("OPTIONS /http-bind HTTP/1.1\r\nHost: {HOST}\r\nOrigin: {origin}");
        let response = http(address, &preflight, "").await.expect("request should succeed");
        assert_eq!(response.status, 204);
        assert_eq!(
            response.head.contains("access-control-allow-methods: post"),
            is_allowed,
            "{response:?}"
        );
    }
    let websocket = |origin: &str| {
        format!("GET /ws HTTP/1.1\r\nHost: {HOST}\r\n{HANDSHAKE}\r\nSec-WebSocket-Protocol: xmpp\r\nOrigin: {origin}")
    };
    let rejected = http(closed, &websocket("https://any.test"), "")
        .await
        .expect("request should succeed");
    assert_eq!(rejected.status, 403);
    // The server's own origin is always allowed.
    let own = format!("POST /http-bind HTTP/1.1\r\nHost: {HOST}\r\nOrigin: https://{HOST}");
    let response = http(closed, &own, CREATE_SESSION)
        .await
        .expect("request should succeed");
    assert_eq!(response.status, 200, "{response:?}");
}

#[tokio::test]
async fn unsupported_requests_get_helpful_responses() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    for (request, status, words) in [
        ("GET /", 404, "/ws"),
        ("GET /ws", 426, "XMPP clients"),
        ("GET /http-bind", 200, "XMPP clients"),
        ("PUT /http-bind", 405, ""),
        ("POST /.well-known/host-meta", 405, ""),
    ] {
        let head = format!("{request} HTTP/1.1\r\nHost: {HOST}");
        let response = http(address, &head, "").await.expect("request should succeed");
        assert_eq!(response.status, status, "{response:?}");
        assert!(response.body.contains(words), "{response:?}");
    }
    let head = format!("GET /ws HTTP/1.1\r\nHost: {HOST}\r\n{HANDSHAKE}");
    let response = http(address, &head, "").await.expect("request should succeed");
    assert_eq!(response.status, 400);
    assert!(response.body.contains("xmpp WebSocket subprotocol"), "{response:?}");
}

/// Ambiguous message framing, which a proxy might interpret differently, must not let a second request through.
#[tokio::test]
async fn request_smuggling_is_prevented() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    for (headers, has_second) in [
        ("Transfer-Encoding: chunked", true),
        ("Content-Length: 4\r\nTransfer-Encoding: chunked", false),
        ("Transfer-Encoding: chunked\r\nContent-Length: 4", false),
        ("Transfer-Encoding: chunked, identity", false),
        ("Transfer-Encoding: xchunked", false),
        ("Content-Length: 4\r\nContent-Length: 5", false),
        ("Content-Length: +5", false),
        ("Content-Length : 5", false),
        ("X-Folded: a\r\n Content-Length: 5", false),
    ] {
        let second = format!("GET /.well-known/host-meta HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n");
        let first = format!("POST /http-bind HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n\r\n0\r\n\r\n");
        let mut socket = TcpStream::connect(address).await.expect("connect should succeed");
        socket
            .write_all((first + &second).as_bytes())
            .await
            .expect("write should succeed");
        let mut responses = Vec::new();
        // The server may close the connection before it has read everything.
        let _ = socket.read_to_end(&mut responses).await;
        let responses = String::from_utf8_lossy(&responses);
        assert_eq!(responses.contains("<XRD"), has_second, "{headers}: {responses}");
    }
}

#[tokio::test]
async fn proxied_clients_must_use_tls_to_authenticate() {
    let server = Server::start().await;
    let (unlisted, _) = listen(&server, HttpSettings::default());
    let settings = HttpSettings {
        proxies: vec!["127.0.0.1".parse().expect("valid IP address")],
        ..HttpSettings::default()
    };
    let (listed, _) = listen(&server, settings);
    for (address, scheme, status, words) in [
        (unlisted, "https", 403, "http.proxies"),
        (listed, "https", 200, "<mechanism"),
        (listed, "http", 200, "use a wss:// or https:// URL"),
    ] {
        let head = format!(
            "POST /http-bind HTTP/1.1\r\nHost: {HOST}\r\nX-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: {scheme}"
        );
        let response = http(address, &head, CREATE_SESSION)
            .await
            .expect("request should succeed");
        assert_eq!(response.status, status, "{response:?}");
        assert!(response.body.contains(words), "{response:?}");
    }
}
