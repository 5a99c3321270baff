//! Fuzzes WebSocket (RFC 6455, RFC 7395) from the socket through to the router. See `http` for the fixture and shared
//! steps.
//!
//! | Step | Action |
//! |---|---|
//! | `connect` | Opens a connection and sends the handshake, dropping the previous connection. |
//! | `text TEXT` | Sends an unfragmented text message. |
//! | `frame BYTES` | Sends a frame. The first byte holds the flags and opcode, and the rest is the payload. |
//! | `raw BYTES` | Sends arbitrary bytes. |
//!
//! `$previd` expands to the latest resumption ID.
//!
//! Invariants:
//! - The server sends only valid frames, and none after its Close frame.
//! - Each text message is a single well-formed element.
//! - The server closes the connection once the client does.

use super::http::HttpFixture;
use crate::{
    runtime,
    script::{self, find, substitute},
    socket::Socket,
    xml::assert_well_formed,
};

const HANDSHAKE: &str = "GET /ws HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: xmpp\r\n";
/// First header byte: the FIN bit plus the opcode (RFC 6455 §5.2).
const TEXT: u8 = 0x81;
const CLOSE: u8 = 0x88;
const PONG: u8 = 0x8a;
const MASK: [u8; 4] = [1, 2, 3, 4];

/// Returns whether a message was delivered.
pub(crate) fn run(input: &[u8]) -> bool {
    runtime::run(async |time| {
        let mut fixture = HttpFixture::start(time).await;
        let mut connection = None::<Socket>;
        let mut previd = String::new();
        for (command, argument) in script::steps(input) {
            match (command, &mut connection) {
                ("connect", _) => {
                    if let Some(mut previous) = connection.replace(fixture.request(HANDSHAKE, b"")) {
                        previous.receive();
                        previd = check(&previous.received).unwrap_or(previd);
                    }
                }
                ("text", Some(socket)) => socket.send(&frame(TEXT, &substitute(&argument, "$previd", &previd))),
                ("frame", Some(socket)) if !argument.is_empty() => socket.send(&frame(argument[0], &argument[1..])),
                ("raw", Some(socket)) => socket.send(&argument),
                _ => fixture.step(command, &argument).await,
            }
            fixture.settle().await;
        }
        if let Some(mut socket) = connection {
            socket.close().await;
            check(&socket.received);
        }
        fixture.settle().await;
        fixture.has_delivered
    })
}

fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![first];
    match (u8::try_from(payload.len()), u16::try_from(payload.len())) {
        (Ok(length @ ..126), _) => frame.push(0x80 | length),
        (_, Ok(length)) => frame.extend([&[0x80 | 126][..], &length.to_be_bytes()].concat()),
        _ => frame.extend([&[0x80 | 127][..], &(payload.len() as u64).to_be_bytes()].concat()),
    }
    frame.extend(MASK);
    frame.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    frame
}

/// Validates everything the server sent on a connection and returns the resumption ID, if any.
fn check(received: &[u8]) -> Option<String> {
    if !received.starts_with(b"HTTP/1.1 101") {
        return None;
    }
    let head_bytes = find(received, "\r\n\r\n")?;
    let mut rest = &received[head_bytes + 4..];
    let mut previd = None;
    while let Some((first, payload)) = next_frame(&mut rest) {
        match first {
            TEXT => assert_well_formed(payload),
            CLOSE => assert!(rest.is_empty(), "bytes after the Close frame: {rest:?}"),
            PONG => assert!(payload.len() <= 125, "control frame too long"),
            _ => panic!("unexpected frame header byte {first:#x}"),
        }
        if payload.starts_with(b"<enabled ") {
            previd = script::last_attribute(payload, "id");
        }
    }
    previd
}

/// Consumes one server frame and returns its first byte and payload, or `None` if it is incomplete.
fn next_frame<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let first = *bytes.split_off_first()?;
    let length = *bytes.split_off_first()?;
    let number = |digits: &[u8]| {
        digits
            .iter()
            .fold(0, |number, digit| (number << 8) | usize::from(*digit))
    };
    let length = match length {
        ..126 => usize::from(length),
        126 => number(bytes.split_off(..2)?),
        127 => number(bytes.split_off(..8)?),
        _ => panic!("server sent a masked frame"),
    };
    Some((first, bytes.split_off(..length)?))
}
