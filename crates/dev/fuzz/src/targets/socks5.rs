//! Fuzzes the SOCKS5 file transfer proxy (XEP-0065, RFC 1928) from the socket through to the relay.
//!
//! | Step | Action |
//! |---|---|
//! | `a BYTES` to `d BYTES` | Sends bytes on one of four connections. |
//! | `close a` | Shuts down that connection's write half. |
//! | `activate SID` | Activates a bytestream from `romeo@localhost/orchard` to `juliet@localhost/balcony`. |
//! | `wait SECONDS` | Advances the clock. |
//!
//! `$hash` expands to the destination hash for the bytestream with SID `s`.
//!
//! Invariants:
//! - The proxy accepts only CONNECT requests whose destination is a hash.
//! - A connection receives data only from another connection with the same hash, and only after activation.
//! - Every connection is eventually closed.

use std::collections::BTreeMap;

use protocol::{Element, IqType, Stanza, ns, xep::bytestreams::destination};
use testkit::test_router::jid;
use transport::ListenerSettings;

use crate::{
    runtime::{self, settle},
    script::{self, substitute},
    server::{self, Server},
    socket::{self, Socket},
};

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@localhost/balcony";
/// Prefix of the proxy's replies in a successful handshake.
const SUCCESS_PREFIX: [u8; 4] = [5, 0, 5, 0];
/// Total length of those replies.
const SUCCESS_REPLY_BYTES: usize = 49;

/// Returns whether bytes were relayed.
pub(crate) fn run(input: &[u8]) -> bool {
    runtime::run(async |time| {
        let proxy = server::new_proxy();
        let listener = socket::listener(ListenerSettings::default());
        let address = listener.local_addr();
        let task_proxy = proxy.clone();
        tokio::spawn(async move { task_proxy.serve(listener).await });
        // Start the rest of the server lazily, since only activation needs it.
        let mut fixture = None;
        let mut connections = BTreeMap::new();
        let mut activated_hashes = Vec::new();
        for (command, argument) in script::steps(input) {
            let text = String::from_utf8_lossy(&argument);
            match command {
                "a" | "b" | "c" | "d" => {
                    let new = || (Socket::connect(address), Vec::new());
                    let (socket, sent) = connections.entry(command).or_insert_with(new);
                    let bytes = substitute(&argument, "$hash", &destination("s", ROMEO, JULIET));
                    socket.send(&bytes);
                    sent.extend(bytes);
                }
                "close" => connections.get(&*text).iter().for_each(|(socket, _)| socket.finish()),
                "activate" if text.chars().all(char::is_alphanumeric) => {
                    if fixture.is_none() {
                        let server = Server::with_proxy(time.open_database().await, proxy.clone()).await;
                        fixture = Some((server.online(ROMEO).await, server));
                    }
                    if let Some((romeo, _)) = &mut fixture {
                        romeo.send(activation(&text)).await;
                    }
                    activated_hashes.push(destination(&text, ROMEO, JULIET).into_bytes());
                }
                "wait" => runtime::wait(&argument).await,
                _ => continue,
            }
            settle().await;
        }
        connections.values().for_each(|(socket, _)| socket.finish());
        for (socket, _) in connections.values_mut() {
            socket.close().await;
        }
        check(&connections, &activated_hashes)
    })
}

fn activation(sid: &str) -> Stanza {
    let target = Element::new("activate", ns::BYTESTREAMS).text(JULIET);
    let query = Element::new("query", ns::BYTESTREAMS).attr("sid", sid).child(target);
    Stanza::iq(IqType::Set).id("a").to(jid("proxy.localhost")).child(&query)
}

/// Checks the bytes each connection received against those the others sent. Returns whether any were relayed.
fn check(connections: &BTreeMap<&str, (Socket, Vec<u8>)>, activated_hashes: &[Vec<u8>]) -> bool {
    let mut has_relayed = false;
    for (name, (Socket { received, .. }, sent)) in connections {
        if !received.starts_with(&SUCCESS_PREFIX) {
            assert!(received.len() <= 9, "{name} was rejected but received {received:?}");
            continue;
        }
        let (hash, _) = parse_request(sent).unwrap_or_else(|| panic!("proxy accepted an invalid request: {sent:?}"));
        let relayed = received.get(SUCCESS_REPLY_BYTES..).unwrap_or_default();
        if relayed.is_empty() {
            continue;
        }
        assert!(
            activated_hashes.contains(&hash),
            "{name} received data without activation"
        );
        let others = connections.iter().filter(|(other, _)| *other != name);
        let mut requests = others.filter_map(|(_, (_, sent))| parse_request(sent));
        let has_source = requests.any(|(other, file)| other == hash && file.starts_with(relayed));
        assert!(has_source, "{name} received data that was not sent to it: {relayed:?}");
        has_relayed = true;
    }
    has_relayed
}

/// Parses a client's handshake into the requested hash and the payload that follows. Returns `None` for anything but a
/// valid CONNECT to a hash.
fn parse_request(sent: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    // The greeting: version 5 and a list of authentication methods, which must include 0 (none).
    let [5, count, rest @ ..] = sent else { return None };
    let (methods, rest) = rest.split_at_checked(usize::from(*count))?;
    // The request: command 1 (CONNECT) with address type 3 (domain name), a 40-byte hash and a two-byte port.
    let [_, 1, _, 3, 40, rest @ ..] = rest else { return None };
    let (hash, rest) = rest.split_at_checked(40)?;
    let is_valid = methods.contains(&0) && hash.iter().all(u8::is_ascii_hexdigit);
    is_valid.then_some((hash.to_ascii_lowercase(), rest.get(2..)?))
}
