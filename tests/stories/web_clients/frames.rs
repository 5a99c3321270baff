//! Frame-level WebSocket tests (RFC 6455, RFC 7395).

use std::net::SocketAddr;

use futures_util::{SinkExt, StreamExt};
use http_server::HttpSettings;
use protocol::stream::tree;
use testkit::{server::Server, web_client::open_websocket};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_tungstenite::tungstenite::Message;

use super::listen;

/// Encodes a client frame with an all-zero masking key, which leaves the payload unchanged.
fn frame(first_byte: u8, payload: &[u8]) -> Vec<u8> {
    let length = u16::try_from(payload.len()).expect("a short payload");
    let mut frame = vec![first_byte];
    match u8::try_from(length) {
        Ok(short @ 0..=125) => frame.push(0x80 | short),
        _ => {
            frame.push(0x80 | 126);
            frame.extend(length.to_be_bytes());
        }
    }
    frame.extend([0; 4]);
    frame.extend(payload);
    frame
}

/// Sends raw frames and returns the server's close code, along with any text it sent first.
async fn close_code(address: SocketAddr, frames: &[u8]) -> (u16, String) {
    let mut socket = TcpStream::connect(address).await.expect("connect should succeed");
    let request = "GET /ws HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                   Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
                   Sec-WebSocket-Protocol: xmpp\r\n\r\n";
    socket
        .write_all(request.as_bytes())
        .await
        .expect("write should succeed");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(socket.read_u8().await.expect("a response"));
    }
    let head = String::from_utf8_lossy(&head).to_lowercase();
    assert!(head.starts_with("http/1.1 101 "), "{head}");
    assert!(head.contains("sec-websocket-protocol: xmpp\r\n"), "{head}");
    assert!(!head.contains("sec-websocket-extensions"), "{head}");
    // The server may close the connection before it has read everything.
    let _ = socket.write_all(frames).await;
    let mut text = String::new();
    loop {
        let opcode = socket.read_u8().await.expect("a frame");
        let length = match socket.read_u8().await.expect("a length") {
            126 => socket.read_u16().await.expect("a long length"),
            short => short.into(),
        };
        let mut payload = vec![0; length.into()];
        socket.read_exact(&mut payload).await.expect("a payload");
        match opcode {
            0x88 => return (u16::from_be_bytes([payload[0], payload[1]]), text),
            0x81 => text += &String::from_utf8_lossy(&payload),
            // Pong.
            0x8a => {}
            _ => panic!("unexpected frame type {opcode:x}"),
        }
    }
}

#[tokio::test]
async fn invalid_frames_get_matching_close_codes() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    let open = b"<open xmlns='urn:ietf:params:xml:ns:xmpp-framing'/>";
    let mut unmasked = vec![0x81, 5];
    unmasked.extend(b"hello");
    let fragments: Vec<u8> = (0..3000).flat_map(|_| frame(0x00, b"x")).collect();
    for (case, frames, code) in [
        ("binary", frame(0x82, open), 1003),
        ("without mask", unmasked, 1002),
        ("reserved opcode", frame(0x83, open), 1002),
        ("reserved bit, as with compression", frame(0xc1, open), 1002),
        ("continuation without initial frame", frame(0x80, open), 1002),
        ("fragmented ping", frame(0x09, b""), 1002),
        ("long ping", frame(0x89, &[b'x'; 126]), 1002),
        ("invalid UTF-8", frame(0x81, b"<a b='\xff'/>"), 1007),
        ("over the pre-login size limit", frame(0x81, &[b'x'; 20_000]), 1009),
        ("endless fragments", [frame(0x01, b"<"), fragments].concat(), 1009),
        (
            "endless pings",
            (0..3000).flat_map(|_| frame(0x89, b"")).collect(),
            1009,
        ),
    ] {
        let (found, text) = close_code(address, &frames).await;
        assert_eq!(found, code, "{case}");
        // RFC 7395 §3.5: exceeding a stream limit produces a stream error, just as over TCP.
        let has_error = ["<open ", "<policy-violation ", "<close "].map(|part| text.contains(part));
        assert_eq!(has_error, [code == 1009; 3], "{case}: {text}");
    }
}

#[tokio::test]
async fn each_message_is_one_document_in_both_directions() {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    for (message, condition) in [
        (" ", "bad-format"),
        ("", "bad-format"),
        ("<open xmlns='urn:ietf:params:xml:ns:xmpp-framing'", "not-well-formed"),
        ("<a xmlns='b'/><a xmlns='b'/>", "not-well-formed"),
        (
            "<stream:stream xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams' version='1.0'>",
            "bad-format",
        ),
        (
            "<open xmlns='urn:ietf:params:xml:ns:xmpp-framing' version='1.0'/>",
            "improper-addressing",
        ),
    ] {
        for path in ["/ws", "/xmpp-websocket"] {
            let mut socket = open_websocket(address, path)
                .await
                .expect("the server accepts WebSockets");
            socket.send(Message::text(message)).await.expect("write should succeed");
            let mut names = Vec::new();
            while let Some(Ok(Message::Text(text))) = socket.next().await {
                let element = tree::parse(text.as_bytes(), "").expect("each message is a document");
                if element.name == "error" {
                    assert_eq!(
                        element.elements().next().expect("a condition").name,
                        condition,
                        "{message}"
                    );
                }
                let is_last = element.name == "close";
                names.push(element.name.to_string());
                if is_last {
                    let close = "<close xmlns='urn:ietf:params:xml:ns:xmpp-framing'/>";
                    socket
                        .send(Message::text(close))
                        .await
                        .expect("server should wait for our close");
                }
            }
            assert_eq!(names, ["open", "error", "close"], "{message}");
        }
    }
}
