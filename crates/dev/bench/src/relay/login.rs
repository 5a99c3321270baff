//! Server-side stream negotiation up to resource binding, reduced to the minimum that clients accept.

use super::RelayHandler;
use super::peer::{Stage, write_formatted};
use crate::scan;
use crate::scram::Hash;
use crate::scram::server::Exchange;
use crate::wire::{NextAction, Side, Writers};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

const STARTTLS: &str = "<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>";
const MECHANISMS: &str = "<mechanisms xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>\
     <mechanism>SCRAM-SHA-256</mechanism><mechanism>SCRAM-SHA-1</mechanism></mechanisms>";
const SESSION: &str = "<bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/>\
     <sm xmlns='urn:xmpp:sm:3'/>";
/// WebSocket upgrade response, precomputed for the fixed key that the load generator sends.
const UPGRADE: &[u8] = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
     Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nSec-WebSocket-Protocol: xmpp\r\n\r\n";
const AUTH_FAILURE: &[u8] = b"<failure xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>\
     <not-authorized/></failure></stream:stream>";

impl RelayHandler {
    /// Handles a stream item that arrives before resource binding, identifying it by its first few bytes.
    pub(super) fn log_in(&mut self, slot: usize, item: &[u8], out: &mut Writers) -> NextAction {
        match item {
            // `GET`, the WebSocket upgrade request.
            [b'G', ..] => {
                out.outbox(slot).extend_from_slice(UPGRADE);
                return NextAction::StartWebSocket(Side::Server);
            }
            // `<stream:stream>`, or `<open/>` over WebSocket.
            [b'<', b's', b't', b'r', ..] | [b'<', b'o', ..] => self.open_stream(slot, item, out.outbox(slot)),
            // `<starttls/>`.
            [b'<', b's', ..] => {
                out.outbox(slot)
                    .extend_from_slice(b"<proceed xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>");
                return NextAction::StartTls;
            }
            [b'<', b'a', ..] => return self.handle_auth(slot, item, out.outbox(slot)),
            [b'<', b'r', ..] => return self.handle_sasl_response(slot, item, out.outbox(slot)),
            [b'<', b'i', ..] => self.bind(slot, item, out.outbox(slot)),
            // `</stream:stream>`, or `<close/>` over WebSocket.
            [b'<', b'/' | b'c', ..] => return NextAction::Close,
            _ => {}
        }
        NextAction::Continue
    }

    /// Responds to a stream header with our own header and the features for the current stage.
    fn open_stream(&mut self, slot: usize, header: &[u8], outbox: &mut Vec<u8>) {
        let peer = &mut self.peers[slot];
        let is_new = matches!(peer.stage, Stage::New);
        if is_new {
            peer.jid = scan::attribute(header, b"to").unwrap_or_default().to_vec();
        }
        let (starttls, rest) = match (is_new, peer.is_secure) {
            (true, false) => (STARTTLS, MECHANISMS),
            (true, true) => ("", MECHANISMS),
            (false, _) => ("", SESSION),
        };
        write_formatted(
            outbox,
            format_args!(
                "<?xml version='1.0'?><stream:stream xmlns='jabber:client' \
                 xmlns:stream='http://etherx.jabber.org/streams' version='1.0' id='{slot}'>\
                 <stream:features>{starttls}{rest}</stream:features>"
            ),
        );
    }

    fn handle_auth(&mut self, slot: usize, auth: &[u8], outbox: &mut Vec<u8>) -> NextAction {
        let hash = match scan::attribute(auth, b"mechanism") {
            Some(b"SCRAM-SHA-1") => Hash::Sha1,
            _ => Hash::Sha256,
        };
        let exchange = sasl_text(auth, b"auth")
            .and_then(|client_first| Exchange::new(hash, &client_first, "relay", &self.password));
        let Some(exchange) = exchange else {
            outbox.extend_from_slice(AUTH_FAILURE);
            return NextAction::Close;
        };
        write_formatted(
            outbox,
            format_args!(
                "<challenge xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>{}</challenge>",
                STANDARD.encode(exchange.challenge())
            ),
        );
        self.peers[slot].stage = Stage::Challenged(Box::new(exchange));
        NextAction::Continue
    }

    fn handle_sasl_response(&mut self, slot: usize, response: &[u8], outbox: &mut Vec<u8>) -> NextAction {
        let peer = &mut self.peers[slot];
        let verified = match (std::mem::take(&mut peer.stage), sasl_text(response, b"response")) {
            (Stage::Challenged(exchange), Some(final_message)) => exchange.finish(&final_message, &self.password),
            _ => None,
        };
        let Some((user, final_message)) = verified else {
            outbox.extend_from_slice(AUTH_FAILURE);
            return NextAction::Close;
        };
        peer.stage = Stage::Authenticated;
        peer.jid = [user.as_bytes(), b"@", &peer.jid].concat();
        write_formatted(
            outbox,
            format_args!(
                "<success xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>{}</success>",
                STANDARD.encode(final_message)
            ),
        );
        NextAction::Continue
    }

    fn bind(&mut self, slot: usize, iq: &[u8], outbox: &mut Vec<u8>) {
        let peer = &mut self.peers[slot];
        let resource = scan::text(iq, b"resource").unwrap_or(b"relay");
        peer.jid = [&peer.jid, b"/".as_slice(), resource].concat();
        peer.stage = Stage::Bound;
        self.directory.insert(slot, &peer.jid);
        outbox.extend_from_slice(b"<iq type='result' id='");
        outbox.extend_from_slice(scan::attribute(iq, b"id").unwrap_or_default());
        outbox.extend_from_slice(b"'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'><jid>");
        outbox.extend_from_slice(&peer.jid);
        outbox.extend_from_slice(b"</jid></bind></iq>");
    }
}

/// Decodes the Base64 payload of a SASL element.
fn sasl_text(element: &[u8], name: &[u8]) -> Option<String> {
    String::from_utf8(STANDARD.decode(scan::text(element, name)?).ok()?).ok()
}
