//! Tests the listener and monitoring endpoints over real connections.
#![allow(clippy::unwrap_used)]

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use axum::{
    Router,
    body::Body,
    extract::{ConnectInfo, Request},
    routing::get,
};
use futures_util::stream;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_util::sync::CancellationToken;

use crate::{HttpLimits, HttpListener, HttpSettings, MonitoringEndpoints, Readiness, serve};

struct Server {
    address: SocketAddr,
    readiness: Arc<Readiness>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

async fn start() -> Server {
    start_with(HttpLimits::default()).await
}

async fn start_with(limits: HttpLimits) -> Server {
    start_with_tls(limits, None).await
}

async fn start_with_tls(limits: HttpLimits, tls: Option<Arc<rustls::ServerConfig>>) -> Server {
    let readiness = Arc::new(Readiness::default());
    let pages = MonitoringEndpoints {
        readiness: Arc::clone(&readiness),
        metrics: Arc::new(String::new),
    }
    .into_router()
    .route("/scheme", get(forwarded_scheme));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stop = CancellationToken::new();
    let settings = Arc::default();
    let listener = HttpListener {
        listener,
        tls,
        settings,
    };
    let task = tokio::spawn(serve(listener, pages, limits, stop.clone()));
    Server {
        address,
        readiness,
        stop,
        task,
    }
}

async fn forwarded_scheme(request: Request) -> Vec<u8> {
    let scheme = request.headers().get("x-forwarded-proto");
    scheme.map_or(b"none".to_vec(), |scheme| scheme.as_bytes().to_vec())
}

impl Server {
    async fn response_to(&self, request: &str) -> String {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    async fn get(&self, path: &str) -> String {
        self.response_to(&format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"))
            .await
    }
}

#[tokio::test]
async fn readyz_lists_reasons_while_not_ready() {
    let server = start().await;
    assert!(server.get("/healthz").await.starts_with("HTTP/1.1 200 "));
    assert!(server.get("/readyz").await.starts_with("HTTP/1.1 200 "));
    server.readiness.set_not_ready("database", "it does not answer");
    let response = server.get("/readyz").await;
    assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
    assert!(response.contains(r#""database":"it does not answer""#), "{response}");
    assert!(
        server.get("/healthz").await.starts_with("HTTP/1.1 200 "),
        "healthz does not depend on readiness"
    );
    server.readiness.set_degraded("database", "it does not answer");
    let response = server.get("/readyz").await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    assert!(
        response.contains("degraded") && response.contains("it does not answer"),
        "{response}"
    );
    server.readiness.set_not_ready("server", "it is stopping");
    assert!(server.get("/readyz").await.starts_with("HTTP/1.1 503 "));
    server.readiness.set_ready("server");
    server.readiness.set_ready("database");
    assert!(server.get("/readyz").await.starts_with("HTTP/1.1 200 "));
}

#[tokio::test]
async fn unknown_paths_bad_methods_and_invalid_headers_are_rejected() {
    let server = start().await;
    let long = "x".repeat(20_000);
    for (request, expected) in [
        (
            "GET /nowhere HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".to_owned(),
            "HTTP/1.1 404 ",
        ),
        (
            "POST /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 0\r\n\r\n".to_owned(),
            "HTTP/1.1 405 ",
        ),
        (
            "DELETE /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".to_owned(),
            "HTTP/1.1 405 ",
        ),
        (
            format!("GET /healthz HTTP/1.1\r\nHost: x\r\nA: {long}\r\n\r\n"),
            "HTTP/1.1 431 ",
        ),
        ("<stream:stream to='localhost'>\r\n\r\n".to_owned(), "HTTP/1.1 400 "),
    ] {
        let response = server.response_to(&request).await;
        assert!(response.starts_with(expected), "{expected}: {response}");
    }
}

#[tokio::test]
async fn stop_closes_idle_connections_and_ends_task() {
    let server = start().await;
    let mut idle = TcpStream::connect(server.address).await.unwrap();
    idle.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let mut first = [0; 12];
    idle.read_exact(&mut first).await.unwrap();
    server.stop.cancel();
    server.task.await.unwrap();
    let mut rest = Vec::new();
    idle.read_to_end(&mut rest).await.unwrap();
    assert!(
        TcpStream::connect(server.address).await.is_err(),
        "the listener is closed"
    );
}

#[tokio::test]
async fn tls_listener_serves_requests_and_drops_idle_connections() {
    let key = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = key.cert.der().clone();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.clone()],
            rustls::pki_types::PrivateKeyDer::Pkcs8(key.signing_key.serialize_der().into()),
        )
        .unwrap();
    let limits = HttpLimits {
        connections: 1,
        head_timeout: Duration::from_millis(300),
        ..HttpLimits::default()
    };
    let server = start_with_tls(limits, Some(Arc::new(config))).await;
    // This connection occupies the only slot and never starts its handshake.
    let _silent = TcpStream::connect(server.address).await.unwrap();

    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate).unwrap();
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let stream = TcpStream::connect(server.address).await.unwrap();
    let mut stream = tokio_rustls::TlsConnector::from(Arc::new(config))
        .connect("localhost".try_into().unwrap(), stream)
        .await
        .unwrap();
    let head = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(head).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
}

#[tokio::test]
async fn stalled_connections_time_out_and_release_slots() {
    let limits = HttpLimits {
        connections: 2,
        head_timeout: Duration::from_millis(100),
        ..HttpLimits::default()
    };
    let server = start_with(limits).await;
    let mut silent = Vec::new();
    for _ in 0..limits.connections {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        // The first response proves that the connection holds a slot. The second request is left incomplete.
        stream
            .write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\nGET /")
            .await
            .unwrap();
        stream.read_exact(&mut [0; 12]).await.unwrap();
        silent.push(stream);
    }
    for mut stream in silent {
        stream.read_to_end(&mut Vec::new()).await.unwrap();
    }
    assert!(server.get("/healthz").await.starts_with("HTTP/1.1 200 "));
}

/// Returns a body that streams fixed-size chunks for `time`, and then the string `"end"`.
fn long_response(chunk_bytes: usize, time: Duration) -> Body {
    let start = Instant::now();
    let parts = stream::unfold(false, move |is_over| async move {
        if is_over {
            return None;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        let is_over = start.elapsed() > time;
        let part = if is_over { b"end".to_vec() } else { vec![0; chunk_bytes] };
        Some((Ok::<_, !>(part), is_over))
    });
    Body::from_stream(parts)
}

#[tokio::test]
async fn only_large_download_outlives_connection_timeout() {
    const TIMEOUT: Duration = Duration::from_millis(300);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let socket = HttpListener {
        listener,
        tls: None,
        settings: Arc::default(),
    };
    let pages = Router::new()
        .route("/large", get(async || long_response(64 * 1024, 3 * TIMEOUT)))
        .route("/small", get(async || long_response(1, 3 * TIMEOUT)));
    let limits = HttpLimits {
        connection_timeout: TIMEOUT,
        ..HttpLimits::default()
    };
    tokio::spawn(serve(socket, pages, limits, CancellationToken::new()));
    for (path, is_complete) in [("/large", true), ("/small", false)] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        // The connection may be reset.
        let _ = stream.read_to_end(&mut response).await;
        assert!(response.starts_with(b"HTTP/1.1 200 "), "{path}");
        assert_eq!(response.ends_with(b"end\r\n0\r\n\r\n"), is_complete, "{path}");
    }
}

#[tokio::test]
async fn idle_connections_do_not_block_new_ones() {
    let limits = HttpLimits {
        connections: 4,
        head_timeout: Duration::from_secs(3_600),
        ..HttpLimits::default()
    };
    let server = start_with(limits).await;
    let mut idle = Vec::new();
    for _ in 0..20 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(b"GET /").await.unwrap();
        idle.push(stream);
    }
    let response = tokio::time::timeout(Duration::from_secs(60), server.get("/healthz")).await;
    assert!(response.unwrap().starts_with("HTTP/1.1 200 "));
}

#[tokio::test]
async fn handlers_see_client_ip_behind_trusted_proxy() {
    async fn client(request: Request) -> String {
        let client = request.extensions().get::<ConnectInfo<IpAddr>>();
        let expected_ip = client.map_or([127, 0, 0, 1].into(), |ConnectInfo(client)| *client);
        assert_eq!(
            base::limits::current_client(),
            Some(expected_ip),
            "per-client limits should apply to this IP address"
        );
        client.map_or_else(|| "unknown".to_owned(), |ConnectInfo(client)| client.to_string())
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let settings = Arc::new(ArcSwap::from_pointee(HttpSettings::default()));
    let socket = HttpListener {
        listener,
        tls: None,
        settings: Arc::clone(&settings),
    };
    let pages = Router::new().route("/", get(client));
    tokio::spawn(serve(socket, pages, HttpLimits::default(), CancellationToken::new()));
    let fetch = async |header: &str| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{header}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response.split("\r\n\r\n").nth(1).unwrap().to_owned()
    };
    let forwarded = "X-Forwarded-For: 1.1.1.1, 192.0.2.1\r\n";
    assert_eq!(fetch("").await, "127.0.0.1");
    assert_eq!(fetch(forwarded).await, "unknown");
    settings.store(Arc::new(HttpSettings {
        proxies: vec!["127.0.0.1".parse().unwrap()],
        ..HttpSettings::default()
    }));
    assert_eq!(fetch(forwarded).await, "192.0.2.1");
    assert_eq!(fetch("").await, "127.0.0.1");
}

#[tokio::test]
async fn handlers_see_every_report_of_plaintext_in_one_form() {
    let server = start().await;
    for (header, expected) in [
        ("X-Forwarded-Proto: https", "https"),
        ("X-Forwarded-Proto: HTTP", "http"),
        ("X-Forwarded-Proto: http, https", "http"),
        ("Forwarded: for=192.0.2.1;proto=http", "http"),
        ("Forwarded: for=192.0.2.1;proto=https", "none"),
    ] {
        let request = format!("GET /scheme HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{header}\r\n\r\n");
        let response = server.response_to(&request).await;
        assert_eq!(response.split("\r\n\r\n").nth(1), Some(expected), "{header}");
    }
}
