//! Client-side stream negotiation, from the stream header to initial presence.

use super::target::{Security, Target};
use crate::scan;
use crate::scram::Hash;
use crate::scram::client::{Exchange, KeyCache};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::io::Write;
use std::time::{Duration, Instant};

/// The point in stream negotiation at which a session counts as ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Register the account (XEP-0077), unless it exists.
    Register,
    /// Authenticate and bind a resource.
    Bind,
    /// Bind and enable resumable stream management (XEP-0198), leaving everything else to the scenario.
    Managed,
    /// Bind, request the roster, and send available presence.
    Available {
        /// Enable stream management (XEP-0198).
        stream_management: bool,
    },
}

/// What a client needs to resume its stream (XEP-0198 §5).
#[derive(Debug)]
pub struct Resumption {
    pub(super) stream_id: String,
    /// The number of stanzas received on the stream.
    pub(super) handled: u32,
}

/// Negotiation state, named after the event that the session is waiting for.
#[derive(Debug)]
enum Stage {
    Connection,
    Features,
    Proceed,
    Handshake,
    Upgrade,
    RegisterResponse,
    Challenge(Exchange),
    /// Holds the expected SCRAM server signature.
    Success(String),
    BindResponse,
    Enabled,
    Resumed,
    RosterResponse,
    Ready,
}

/// The action that the caller (`Fleet`) must take after the session handles an event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Wait for the next stanza.
    Wait,
    StartTls,
    /// Switch to WebSocket framing.
    StartWebSocket,
    /// The session has reached its goal.
    Ready,
    Failed(String),
}

/// Negotiation state machine for one client connection.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) account: usize,
    goal: Goal,
    stage: Stage,
    is_secure: bool,
    is_authenticated: bool,
    bind_started: Option<Instant>,
    /// Resource binding latency, held until the fleet records it.
    pub(super) bind_latency: Option<Duration>,
    /// Whether we have sent the closing stream tag, so a disconnect is expected.
    pub(super) is_closing: bool,
    /// The ID with which this stream can be resumed, once the server has assigned one.
    pub(super) stream_id: Option<String>,
    /// The stream to resume instead of binding a resource.
    pub(super) resumption: Option<Resumption>,
}

impl Session {
    pub(super) fn new(account: usize, goal: Goal) -> Self {
        Self {
            account,
            goal,
            stage: Stage::Connection,
            is_secure: false,
            is_authenticated: false,
            bind_started: None,
            bind_latency: None,
            is_closing: false,
            stream_id: None,
            resumption: None,
        }
    }

    /// Returns whether the session has reached its goal.
    pub(super) fn is_ready(&self) -> bool {
        matches!(self.stage, Stage::Ready)
    }

    /// Returns the name of the current stage, for error messages.
    pub(super) fn stage_name(&self) -> String {
        format!("{:?}", self.stage)
    }

    /// Starts negotiation once the TCP connection is established.
    pub(super) fn on_connected(&mut self, target: &Target, outbox: &mut Vec<u8>) -> Step {
        if matches!(target.security, Security::Direct | Security::WebSocket) {
            self.stage = Stage::Handshake;
            return Step::StartTls;
        }
        self.open_stream(target, outbox);
        Step::Wait
    }

    /// Continues negotiation once the TLS handshake completes.
    pub(super) fn on_tls_established(&mut self, target: &Target, outbox: &mut Vec<u8>) {
        self.is_secure = true;
        if target.security == Security::WebSocket {
            self.stage = Stage::Upgrade;
            return request_websocket(&target.domain, outbox);
        }
        self.open_stream(target, outbox);
    }

    /// Sends the stream header.
    pub(super) fn open_stream(&mut self, target: &Target, outbox: &mut Vec<u8>) {
        self.stage = Stage::Features;
        write_formatted(
            outbox,
            format_args!(
                "<?xml version='1.0'?><stream:stream to='{}' version='1.0' xmlns='jabber:client' \
                 xmlns:stream='http://etherx.jabber.org/streams'>",
                target.domain
            ),
        );
    }

    /// Advances the negotiation with one top-level stream element.
    pub(super) fn handle_item(
        &mut self,
        item: &[u8],
        target: &Target,
        keys: &mut KeyCache,
        outbox: &mut Vec<u8>,
    ) -> Step {
        if item.starts_with(b"<stream:error") {
            return self.fail(item);
        }
        match std::mem::replace(&mut self.stage, Stage::Ready) {
            Stage::Features if item.starts_with(b"<stream:features") => self.handle_features(item, target, outbox),
            Stage::Upgrade if item.starts_with(b"HTTP/1.1 101 ") => Step::StartWebSocket,
            Stage::Proceed if item.starts_with(b"<proceed") => {
                self.stage = Stage::Handshake;
                Step::StartTls
            }
            Stage::RegisterResponse if item.starts_with(b"<iq") => self.handle_register_response(item),
            Stage::Challenge(exchange) if item.starts_with(b"<challenge") => {
                self.handle_challenge(&exchange, item, target, keys, outbox)
            }
            Stage::Success(expected) if item.starts_with(b"<success") => {
                self.handle_success(&expected, item, target, outbox)
            }
            Stage::BindResponse if is_response(item, b"bind") => self.handle_bind_response(item, target, outbox),
            Stage::Enabled if item.starts_with(b"<enabled") && self.goal == Goal::Managed => {
                self.stream_id = scan::attribute(item, b"id").map(|id| String::from_utf8_lossy(id).into_owned());
                Step::Ready
            }
            Stage::Resumed if item.starts_with(b"<resumed") => Step::Ready,
            Stage::Enabled if item.starts_with(b"<enabled") => self.send_presence(outbox),
            Stage::RosterResponse if is_response(item, b"roster") => Step::Ready,
            stage => {
                self.stage = stage;
                if item.starts_with(b"<fail") || item.starts_with(b"HTTP") {
                    return self.fail(item);
                }
                Step::Wait
            }
        }
    }

    fn fail(&self, item: &[u8]) -> Step {
        let text = String::from_utf8_lossy(item);
        Step::Failed(format!("account {} got an error from the server: {text}", self.account))
    }

    fn handle_features(&mut self, features: &[u8], target: &Target, outbox: &mut Vec<u8>) -> Step {
        self.stage = Stage::Features;
        if self.is_authenticated
            && let Some(Resumption { stream_id, handled }) = &self.resumption
        {
            self.stage = Stage::Resumed;
            self.stream_id = Some(stream_id.clone());
            write_formatted(
                outbox,
                format_args!("<resume xmlns='urn:xmpp:sm:3' previd='{stream_id}' h='{handled}'/>"),
            );
            return Step::Wait;
        }
        if self.is_authenticated {
            self.stage = Stage::BindResponse;
            self.bind_started = Some(Instant::now());
            write_formatted(
                outbox,
                format_args!(
                    "<iq type='set' id='bind'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'>\
                     <resource>{}</resource></bind></iq>",
                    target.accounts.resource(self.account)
                ),
            );
            return Step::Wait;
        }
        if target.security == Security::Starttls && !self.is_secure {
            if !scan::contains(features, b"<starttls") {
                return self.fail(features);
            }
            self.stage = Stage::Proceed;
            outbox.extend_from_slice(b"<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>");
            return Step::Wait;
        }
        if self.goal == Goal::Register {
            self.register(target, outbox);
            return Step::Wait;
        }
        self.authenticate(features, target, outbox)
    }

    fn register(&mut self, target: &Target, outbox: &mut Vec<u8>) {
        self.stage = Stage::RegisterResponse;
        write_formatted(
            outbox,
            format_args!(
                "<iq type='set' id='register'><query xmlns='jabber:iq:register'>\
                 <username>{}</username><password>{}</password></query></iq>",
                target.accounts.user(self.account),
                target.accounts.password(self.account)
            ),
        );
    }

    fn handle_register_response(&mut self, iq: &[u8]) -> Step {
        let exists = scan::contains(iq, b"<conflict");
        if exists || scan::attribute(iq, b"type") == Some(b"result") {
            return Step::Ready;
        }
        self.stage = Stage::RegisterResponse;
        self.fail(iq)
    }

    fn authenticate(&mut self, features: &[u8], target: &Target, outbox: &mut Vec<u8>) -> Step {
        let offered = |hash: &Hash| {
            let name = format!(">{}<", hash.mechanism());
            scan::contains(features, name.as_bytes())
        };
        let user = target.accounts.user(self.account);
        let Some(hash) = Hash::ALL.into_iter().find(offered) else {
            return self.fail(features);
        };
        let mechanism = hash.mechanism();
        let exchange = Exchange::new(hash, &user, &nonce());
        write_formatted(
            outbox,
            format_args!(
                "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='{mechanism}'>{}</auth>",
                STANDARD.encode(exchange.client_first())
            ),
        );
        self.stage = Stage::Challenge(exchange);
        Step::Wait
    }

    fn handle_challenge(
        &mut self,
        exchange: &Exchange,
        challenge: &[u8],
        target: &Target,
        keys: &mut KeyCache,
        outbox: &mut Vec<u8>,
    ) -> Step {
        let password = target.accounts.password(self.account);
        let response =
            sasl_text(challenge, b"challenge").and_then(|challenge| exchange.respond(&challenge, &password, keys));
        let Some(response) = response else {
            return self.fail(challenge);
        };
        write_formatted(
            outbox,
            format_args!(
                "<response xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>{}</response>",
                STANDARD.encode(response.message)
            ),
        );
        self.stage = Stage::Success(response.expected_server_final);
        Step::Wait
    }

    fn handle_success(&mut self, expected: &str, success: &[u8], target: &Target, outbox: &mut Vec<u8>) -> Step {
        if sasl_text(success, b"success").as_deref() != Some(expected) {
            return self.fail(success);
        }
        self.is_authenticated = true;
        self.open_stream(target, outbox);
        Step::Wait
    }

    fn handle_bind_response(&mut self, iq: &[u8], target: &Target, outbox: &mut Vec<u8>) -> Step {
        if scan::attribute(iq, b"type") != Some(b"result") {
            self.stage = Stage::BindResponse;
            return self.fail(iq);
        }
        self.bind_latency = self.bind_started.map(|started| started.elapsed());
        if target.accounts.multi_device_accounts.is_some() && matches!(self.goal, Goal::Available { .. }) {
            // Multi-device mode. Enable carbons before stream management, so that this IQ does not affect the ack
            // counters.
            outbox.extend_from_slice(b"<iq type='set' id='carbons'><enable xmlns='urn:xmpp:carbons:2'/></iq>");
        }
        match self.goal {
            Goal::Available {
                stream_management: true,
            } => {
                self.stage = Stage::Enabled;
                outbox.extend_from_slice(b"<enable xmlns='urn:xmpp:sm:3'/>");
                Step::Wait
            }
            Goal::Managed => {
                self.stage = Stage::Enabled;
                outbox.extend_from_slice(b"<enable xmlns='urn:xmpp:sm:3' resume='true'/>");
                Step::Wait
            }
            Goal::Available { .. } => self.send_presence(outbox),
            Goal::Bind | Goal::Register => Step::Ready,
        }
    }

    /// Sends initial presence followed by a roster request, whose response confirms that the presence was processed.
    fn send_presence(&mut self, outbox: &mut Vec<u8>) -> Step {
        self.stage = Stage::RosterResponse;
        outbox.extend_from_slice(b"<presence/><iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq>");
        Step::Wait
    }
}

/// Writes the WebSocket upgrade request (RFC 7395 §3.1). The key is irrelevant here, so we use the example from RFC
/// 6455 §1.3.
fn request_websocket(domain: &str, outbox: &mut Vec<u8>) {
    write_formatted(
        outbox,
        format_args!(
            "GET /ws HTTP/1.1\r\nHost: {domain}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             Sec-WebSocket-Protocol: xmpp\r\n\r\n"
        ),
    );
}

fn is_response(item: &[u8], id: &[u8]) -> bool {
    item.starts_with(b"<iq") && scan::attribute(item, b"id") == Some(id)
}

/// Decodes the Base64 payload of a SASL element.
fn sasl_text(element: &[u8], name: &[u8]) -> Option<String> {
    String::from_utf8(STANDARD.decode(scan::text(element, name)?).ok()?).ok()
}

fn nonce() -> String {
    let mut random = [0; 18];
    getrandom::fill(&mut random).expect("system RNG should be available");
    STANDARD.encode(random)
}

fn write_formatted(outbox: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    outbox.write_fmt(text).expect("writing to a Vec cannot fail");
}
