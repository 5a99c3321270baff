//! Streams between servers with dialback (XEP-0220), in both directions and without TLS.
//!
//! The input owns the domain `evil.invalid`. The server of `honest.invalid` confirms no key. Resolvers send no queries
//! for these names (RFC 6761 §6.4), and no others are allowed.
//!
//! | step | meaning |
//! |---|---|
//! | `connect` | A new connection to the server. An earlier one is lost. |
//! | `in BYTES` | Bytes on that connection. |
//! | `out BYTES` | Bytes on the last connection that the server has opened to `evil.invalid`. |
//! | `hang-up` | That connection is lost. |
//! | `write JID` | `juliet@localhost` sends a message to this address. |
//! | `wait SECONDS` | Time passes. |
//!
//! `$id` is the stream id in the server's last verification, and `$key` the key of its last claim.
//!
//! Rules:
//! - The server accepts a domain, and stanzas from it, only after the server of that domain has confirmed a key.
//! - It confirms only keys that it has made, and only for the domain that it has made them for.
//! - It sends stanzas only to the server of their recipient.

use std::{
    net::{Ipv4Addr, TcpListener},
    sync::Arc,
};

use assembly::{Federation, Parts};
use protocol::{
    Element, Jid, MessageType, Stanza, ns,
    stream::{Frame, Limits, Tokenizer},
    xep::dialback::{Dialback, Outcome},
};
use s2s::{Route, SecretSource};
use transport::{InvalidCertificate, ListenerSettings, TlsClient, TlsSettings, TrustAnchors};

use crate::{
    runtime::{self, settle},
    script::{self, fill, find},
    server::{self, Client, Server},
    socket::{self, Socket},
};

const EVIL: &str = "evil.invalid";
const HONEST: &str = "honest.invalid";
const HONEST_HEADER: &str = "<stream:stream xmlns='jabber:server' xmlns:db='jabber:server:dialback' \
    xmlns:stream='http://etherx.jabber.org/streams' id='honest' version='1.0'><stream:features/>";

/// A connection, and the parser for what the server sends on it.
struct Stream(Socket, Tokenizer);

/// The server of another domain, with the connections that it has accepted.
struct Authority {
    listener: TcpListener,
    streams: Vec<Stream>,
}

/// Both other servers, and what they know.
struct Peers {
    evil: Authority,
    honest: Authority,
    incoming: Option<Stream>,
    id: String,
    key: String,
    /// Whether `evil.invalid` has sent something like a confirmation.
    has_confirmed: bool,
    /// Whether the input has sent a key of the server.
    has_used_key: bool,
    has_delivered: bool,
}

/// Returns whether a stanza of another server was delivered.
pub(crate) fn run(input: &[u8]) -> bool {
    runtime::run(async |time| {
        let mut peers = Peers::new();
        let parts = Parts {
            federation: Some(federation(&peers)),
            ..Parts::default()
        };
        let server = Server::with_streams(time.open_database().await, parts).await;
        let listener = socket::listener(ListenerSettings::default());
        let address = listener.local_addr();
        let streams = Arc::clone(server.assembled.remote_servers());
        tokio::spawn(async move { streams.serve(listener, false).await });
        let mut juliet = server.online("juliet@localhost/balcony").await;
        for (word, argument) in script::steps(input) {
            match word {
                "connect" => peers.incoming = Some(Stream::new(Socket::connect(address))),
                "in" | "out" => peers.send(word == "in", &argument),
                "hang-up" => drop(peers.evil.streams.pop()),
                "write" => write(&mut juliet, &argument).await,
                "wait" => runtime::wait(&argument).await,
                _ => continue,
            }
            // The honest server needs a round for its header, and one for its answer.
            for _ in 0..3 {
                settle().await;
                peers.receive(&mut juliet);
            }
        }
        if let Some(Stream(socket, _)) = &mut peers.incoming {
            socket.close().await;
        }
        peers.receive(&mut juliet);
        peers.has_delivered
    })
}

fn federation(peers: &Peers) -> Federation {
    let routes = vec![peers.evil.route(EVIL), peers.honest.route(HONEST)];
    let settings = s2s::Settings {
        is_tls_required: false,
        needs_certificates: false,
        allowed: routes.iter().map(|route| route.domain.clone()).collect(),
        routes,
        ..s2s::Settings::default()
    };
    let (certificates, tls) = server::tls();
    let timeout = TlsSettings::default().handshake_timeout;
    let client = TlsClient::new(TrustAnchors::default(), InvalidCertificate::Report, timeout);
    let tls = s2s::Tls {
        server: tls,
        client: client.expect("TLS is set up"),
    };
    let secret: SecretSource = Box::new(|| Box::pin(async { Some([7; 32]) }));
    Federation {
        tls,
        certificates,
        settings: settings.live(),
        dialback_secret: secret,
    }
}

async fn write(juliet: &mut Client, to: &[u8]) {
    if let Ok(to) = String::from_utf8_lossy(to).parse::<Jid>() {
        let body = Element::new("body", ns::CLIENT).text("Who is there?");
        let message = Stanza::message(MessageType::Chat).to(to).child(&body);
        juliet.send(message).await;
    }
}

impl Peers {
    fn new() -> Self {
        Self {
            evil: Authority::new(),
            honest: Authority::new(),
            incoming: None,
            id: String::new(),
            key: String::new(),
            has_confirmed: false,
            has_used_key: false,
            has_delivered: false,
        }
    }

    fn send(&mut self, is_incoming: bool, bytes: &[u8]) {
        let stream = match is_incoming {
            true => self.incoming.as_mut(),
            false => self.evil.streams.last_mut(),
        };
        let Some(Stream(socket, _)) = stream else { return };
        // Only the server of the domain learns the id, and a confirmation needs it.
        self.has_confirmed |= !is_incoming && !self.id.is_empty() && find(bytes, "$id").is_some();
        self.has_used_key |= !self.key.is_empty() && find(bytes, "$key").is_some();
        socket.send(&fill(&fill(bytes, "$id", &self.id), "$key", &self.key));
    }

    fn receive(&mut self, juliet: &mut Client) {
        self.honest.accept();
        self.honest.streams.iter_mut().for_each(Stream::refuse_keys);
        self.evil.accept();
        for frame in self.evil.streams.iter_mut().flat_map(Stream::frames) {
            match (dialback(&frame), frame) {
                (Some(Dialback::Verify { id, .. }), _) => self.id = id,
                (Some(Dialback::Claim { key, .. }), _) => self.key = key,
                (_, Frame::Stanza(stanza)) => {
                    assert_eq!(stanza.to.as_ref().map(Jid::domain), Some(EVIL), "{}", stanza.to_xml());
                }
                _ => {}
            }
        }
        for frame in self.incoming.iter_mut().flat_map(Stream::frames) {
            assert!(!matches!(frame, Frame::Stanza(_)), "a stanza on the wrong stream");
            match dialback(&frame) {
                Some(Dialback::ClaimAnswer {
                    domains,
                    outcome: Outcome::Valid,
                }) => {
                    assert!(domains.to == EVIL && self.has_confirmed, "no proof: {domains:?}");
                }
                Some(Dialback::VerifyAnswer {
                    domains,
                    outcome: Outcome::Valid,
                    ..
                }) => {
                    assert!(domains.to == EVIL && self.has_used_key, "no such key: {domains:?}");
                }
                _ => {}
            }
        }
        // Errors come from this server, in the name of the recipient.
        for stanza in juliet.receive().iter().filter(|stanza| !stanza.kind.is_error()) {
            let from = stanza.from.as_ref().map_or("localhost", Jid::domain);
            let is_proved = from == EVIL && self.has_confirmed;
            let is_own = stanza
                .from
                .as_ref()
                .is_none_or(|from| from.bare_str() == "juliet@localhost");
            let is_of_service = from.ends_with(".localhost");
            assert!(is_proved || is_own || is_of_service, "no proof: {}", stanza.to_xml());
            self.has_delivered |= is_proved;
        }
    }
}

impl Authority {
    fn new() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("there is a free port");
        listener.set_nonblocking(true).expect("a socket has this option");
        let streams = Vec::new();
        Self { listener, streams }
    }

    fn route(&self, domain: &str) -> Route {
        let address = self.listener.local_addr().expect("it is bound");
        format!("{domain}={address}").parse().expect("it is a route")
    }

    fn accept(&mut self) {
        while let Ok((stream, _)) = self.listener.accept() {
            self.streams.push(Stream::new(Socket::new(stream)));
        }
    }
}

impl Stream {
    fn new(socket: Socket) -> Self {
        Self(socket, Tokenizer::new(ns::SERVER, Limits::server()))
    }

    /// Takes the frames that have arrived. There are none after the beginning of TLS.
    fn frames(&mut self) -> Vec<Frame> {
        self.0.receive();
        let received = std::mem::take(&mut self.0.received);
        let mut rest = received.as_slice();
        std::iter::from_fn(|| self.1.next(&mut rest).ok()?).collect()
    }

    /// Answers as a server that has made no keys.
    fn refuse_keys(&mut self) {
        for frame in self.frames() {
            match (dialback(&frame), frame) {
                (_, Frame::Open(_)) => self.0.send(HONEST_HEADER.as_bytes()),
                (Some(Dialback::Verify { domains, id, .. }), _) => {
                    let (domains, outcome) = (domains.reversed(), Outcome::Invalid);
                    self.0.send(&Dialback::VerifyAnswer { domains, id, outcome }.to_xml());
                }
                _ => {}
            }
        }
    }
}

fn dialback(frame: &Frame) -> Option<Dialback> {
    match frame {
        Frame::Element(element) => Dialback::parse(element),
        _ => None,
    }
}
