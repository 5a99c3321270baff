//! The proxy for files (XEP-0065, RFC 1928), from the socket to the relay.
//!
//! | step | meaning |
//! |---|---|
//! | `a BYTES` to `d BYTES` | Bytes on one of four connections. |
//! | `close a` | That connection sends nothing more. |
//! | `activate SID` | `romeo@localhost/orchard` activates a bytestream to `juliet@localhost/balcony`. |
//! | `wait SECONDS` | Time passes. |
//!
//! `$hash` is the destination of the bytestream `s`.
//!
//! Rules:
//! - The proxy accepts only requests to connect to a hash.
//! - A connection gets only the bytes of another one with the same hash, and only after the activation of that hash.
//! - All connections are closed in the end.

use std::collections::BTreeMap;

use protocol::{Element, IqType, Stanza, ns, xep::bytestreams::destination};
use testkit::test_router::jid;
use transport::ListenerSettings;

use crate::{
    runtime::{self, settle},
    script::{self, fill},
    server::{self, Server},
    socket::{self, Socket},
};

const ROMEO: &str = "romeo@localhost/orchard";
const JULIET: &str = "juliet@localhost/balcony";
/// Beginning of the answers to an accepted request, and their length.
const ACCEPTED: [u8; 4] = [5, 0, 5, 0];
const ACCEPTED_BYTES: usize = 49;

/// Returns whether bytes were relayed.
pub(crate) fn run(input: &[u8]) -> bool {
    runtime::run(async |time| {
        let (proxy, listener) = (server::new_proxy(), socket::listener(ListenerSettings::default()));
        let (address, serving) = (listener.local_addr(), proxy.clone());
        tokio::spawn(async move { serving.serve(listener).await });
        // Only an activation needs the rest of the server.
        let mut started = None;
        let (mut connections, mut activated) = (BTreeMap::new(), Vec::new());
        for (word, argument) in script::steps(input) {
            let text = String::from_utf8_lossy(&argument);
            match word {
                "a" | "b" | "c" | "d" => {
                    let new = || (Socket::connect(address), Vec::new());
                    let (socket, sent) = connections.entry(word).or_insert_with(new);
                    let bytes = fill(&argument, "$hash", &destination("s", ROMEO, JULIET));
                    socket.send(&bytes);
                    sent.extend(bytes);
                }
                "close" => connections.get(&*text).iter().for_each(|(socket, _)| socket.finish()),
                "activate" if text.chars().all(char::is_alphanumeric) => {
                    if started.is_none() {
                        let server = Server::with_proxy(time.open_database().await, proxy.clone()).await;
                        started = Some((server.online(ROMEO).await, server));
                    }
                    if let Some((romeo, _)) = &mut started {
                        romeo.send(activation(&text)).await;
                    }
                    activated.push(destination(&text, ROMEO, JULIET).into_bytes());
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
        check(&connections, &activated)
    })
}

fn activation(sid: &str) -> Stanza {
    let target = Element::new("activate", ns::BYTESTREAMS).text(JULIET);
    let query = Element::new("query", ns::BYTESTREAMS).attr("sid", sid).child(target);
    Stanza::iq(IqType::Set).id("a").to(jid("proxy.localhost")).child(&query)
}

/// Compares what each connection has received with what all have sent. Returns whether bytes were relayed.
fn check(connections: &BTreeMap<&str, (Socket, Vec<u8>)>, activated: &[Vec<u8>]) -> bool {
    let mut has_relayed = false;
    for (name, (Socket { received, .. }, sent)) in connections {
        if !received.starts_with(&ACCEPTED) {
            assert!(received.len() <= 9, "{name} was refused, and gets {received:?}");
            continue;
        }
        let (hash, _) = request(sent).unwrap_or_else(|| panic!("the proxy accepts {sent:?}"));
        let relayed = received.get(ACCEPTED_BYTES..).unwrap_or_default();
        if relayed.is_empty() {
            continue;
        }
        assert!(activated.contains(&hash), "{name} gets bytes without an activation");
        let others = connections.iter().filter(|(other, _)| *other != name);
        let mut requests = others.filter_map(|(_, (_, sent))| request(sent));
        let has_source = requests.any(|(other, file)| other == hash && file.starts_with(relayed));
        assert!(has_source, "{name} gets bytes that nobody has sent to it: {relayed:?}");
        has_relayed = true;
    }
    has_relayed
}

/// The hash that a client asks for, and the bytes after its request; `None` if it asks for something else.
fn request(sent: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let [5, count, rest @ ..] = sent else { return None };
    let (methods, rest) = rest.split_at_checked(usize::from(*count))?;
    let [_, 1, _, 3, 40, rest @ ..] = rest else { return None };
    let (hash, rest) = rest.split_at_checked(40)?;
    let is_valid = methods.contains(&0) && hash.iter().all(u8::is_ascii_hexdigit);
    is_valid.then_some((hash.to_ascii_lowercase(), rest.get(2..)?))
}
