//! BOSH and WebSocket clients must use little server memory, regardless of how they send or whether they read.

use std::{net::SocketAddr, time::Duration};

use futures_util::{SinkExt, future::join_all};
use protocol::{ns, sasl::payload, stream::tree};
use testkit::web_client::{bosh_request, open_websocket};
use tests::support::process::{DOMAIN, Home, Server};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tokio_tungstenite::tungstenite::Message;

use crate::peak_memory::{PASSWORD, PeakMemory, log_in};

/// Allowed server memory growth per test.
const GROWTH_KIB: u64 = 30 * 1024;
/// How long a write must block before we conclude that the server has stopped reading.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `attack` against the HTTP listener and asserts that memory growth stays below `GROWTH_KIB`.
async fn expect_little_memory(attack: impl AsyncFnOnce(SocketAddr)) {
    let home = Home::new().unwrap();
    let home = home.with("HEARTH_PROPERTIES__C2S__BYTES_PER_SECOND", "0");
    let server: Server = home.start().unwrap();
    server.home().add_account("mallory", PASSWORD).unwrap();
    let mut witness = log_in(&server, "mallory", "witness").await;
    let peak = PeakMemory::watch(&server);
    let before = peak.kib();
    attack(server.addresses().http.unwrap()).await;
    witness.receive_all().await;
    let grown = peak.kib() - before;
    println!("{} of {} MiB", grown / 1024, GROWTH_KIB / 1024);
    assert!(grown < GROWTH_KIB);
    drop(witness);
    let (_, status) = server.stop().unwrap();
    assert!(status.success(), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_that_arrive_byte_by_byte_take_little_memory() {
    const HEAD: &str = "POST /http-bind HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
    expect_little_memory(async |address| {
        let request = format!("{HEAD}{}", "1\r\nx\r\n".repeat(200_000));
        let begin = async || {
            let mut connection = TcpStream::connect(address).await.unwrap();
            connection.write_all(request.as_bytes()).await.unwrap();
            connection
        };
        for mut connection in join_all((0..8).map(|_| begin())).await {
            // A slow server can reach its request timeout while it is still reading the chunks, and then responds with 503.
            let finished = connection.write_all(b"0\r\n\r\n").await;
            let status = read_status(&mut connection).await;
            assert!(
                matches!((&finished, &*status), (Ok(()), "200") | (_, "503")),
                "{status}"
            );
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_expand_when_parsed_are_rejected() {
    expect_little_memory(async |address| {
        // Each payload gets its own copy of the namespace, in which every apostrophe is escaped to six bytes.
        let namespace = format!("xmlns:p=\"{}\"", "'".repeat(1024));
        for (phase, payloads) in [(Phase::Open, 2), (Phase::Authenticated, 2), (Phase::Bound, 700)] {
            let mut session = BoshSession::start(address, phase).await;
            // Skip a request ID so that the server would have to buffer this request.
            session.rid += 1;
            let response = session.send(&namespace, &"<p:a/>".repeat(payloads)).await;
            assert!(response.contains("policy-violation"), "{phase:?}: {response}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_before_login_are_limited() {
    expect_little_memory(async |address| {
        let mut session = BoshSession::start(address, Phase::Open).await;
        let too_early = format!("<enable xmlns='{}'/>", ns::STREAM_MANAGEMENT).repeat(100);
        let mut responses = String::new();
        while !responses.contains("policy-violation") {
            responses += &session.send("", &too_early).await;
            assert!(responses.len() < 20_000);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_take_little_memory() {
    expect_little_memory(async |address| {
        let mut session = BoshSession::start(address, Phase::Bound).await;
        let card = format!("<vCard xmlns='vcard-temp'><NOTE>{}</NOTE></vCard>", "x".repeat(190_000));
        let stored = session.send("", &format!("<iq type='set' id='s'>{card}</iq>")).await;
        assert!(stored.contains("type='result'"), "{stored}");
        let mut unread = Vec::new();
        for _ in 0..400 {
            let body = session.next_body("", "<iq type='get' id='g'><vCard xmlns='vcard-temp'/></iq>");
            // Keep the receive buffer from absorbing the response.
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_recv_buffer_size(4096).unwrap();
            let mut connection = socket.connect(address).await.unwrap();
            let head = format!("POST /http-bind HTTP/1.1\r\nHost: a\r\nContent-Length: {}", body.len());
            let request = format!("{head}\r\n\r\n{body}");
            connection.write_all(request.as_bytes()).await.unwrap();
            assert_eq!(read_status(&mut connection).await, "200");
            unread.push(connection);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_websocket_pongs_cause_backpressure() {
    expect_little_memory(async |address| {
        let mut socket = open_websocket(address, "/ws").await.unwrap();
        let open = format!("<open xmlns='{}' to='{DOMAIN}' version='1.0'/>", ns::FRAMING);
        for message in [open.clone(), authenticate(), open, bind()] {
            socket.send(Message::text(message)).await.unwrap();
        }
        // A 125-byte ping frame with an all-zero masking key.
        let pings = [&[0x89, 0xfd, 0, 0, 0, 0][..], &[b'x'; 125]].concat().repeat(50);
        for _ in 0..10_000 {
            // Interleave messages, because pings count toward the size of the next message.
            let sending = async {
                socket.get_mut().write_all(&pings).await.unwrap();
                socket.send(Message::text("<iq type='result' id='a'/>")).await.unwrap();
            };
            if timeout(STALL_TIMEOUT, sending).await.is_err() {
                return;
            }
        }
        panic!("the server has read 60 MB of pings");
    })
    .await;
}

/// How far the login has progressed.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
enum Phase {
    Open,
    Authenticated,
    Bound,
}

/// A BOSH session driven by handwritten requests.
struct BoshSession {
    address: SocketAddr,
    /// The complete `sid='…'` attribute, or empty before the first response.
    sid: String,
    rid: u64,
}

impl BoshSession {
    async fn start(address: SocketAddr, phase: Phase) -> Self {
        let sid = String::new();
        let mut session = Self { address, sid, rid: 0 };
        let first = session.send(&format!("to='{DOMAIN}' ver='1.6' hold='1'"), "").await;
        let first = tree::parse(first.as_bytes(), "").unwrap();
        session.sid = format!("sid='{}'", first.get("sid").unwrap());
        if phase >= Phase::Authenticated {
            assert!(session.send("", &authenticate()).await.contains("<success"));
            session.send("xmlns:x='urn:xmpp:xbosh' x:restart='true'", "").await;
        }
        if phase == Phase::Bound {
            assert!(session.send("", &bind()).await.contains("<jid>"));
        }
        session
    }

    /// Builds the next request body, incrementing `rid`.
    fn next_body(&mut self, attributes: &str, payloads: &str) -> String {
        self.rid += 1;
        let Self { sid, rid, .. } = self;
        let bosh = ns::BOSH;
        format!("<body xmlns='{bosh}' {sid} rid='{rid}' {attributes}>{payloads}</body>")
    }

    /// Sends the next request, and returns the body of its response.
    async fn send(&mut self, attributes: &str, payloads: &str) -> String {
        let body = self.next_body(attributes, payloads);
        bosh_request(self.address, &body).await.unwrap().body
    }
}

fn authenticate() -> String {
    let password = payload::encode(format!("\0mallory\0{PASSWORD}").as_bytes());
    format!("<auth xmlns='{}' mechanism='PLAIN'>{password}</auth>", ns::SASL)
}

fn bind() -> String {
    format!("<iq type='set' id='b'><bind xmlns='{}'/></iq>", ns::BIND)
}

/// Reads just enough of a response to return its status code.
async fn read_status(connection: &mut TcpStream) -> String {
    let mut prefix = [0; "HTTP/1.1 200".len()];
    connection.read_exact(&mut prefix).await.unwrap();
    String::from_utf8_lossy(&prefix).replace("HTTP/1.1 ", "")
}
