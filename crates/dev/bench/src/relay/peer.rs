//! Per-client relay state, and the requests that can be handled without routing.

use crate::scan;
use crate::scram::server::Exchange;
use std::io::Write;

/// A client's progress through stream negotiation.
#[derive(Debug, Default)]
pub(super) enum Stage {
    /// Not authenticated.
    #[default]
    New,
    /// Waiting for the response to a SCRAM challenge.
    Challenged(Box<Exchange>),
    /// Waiting for resource binding.
    Authenticated,
    /// Ready to exchange stanzas.
    Bound,
}

/// A client connected to the relay.
#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) stage: Stage,
    pub(super) is_secure: bool,
    /// Starts as the requested domain, becomes the bare JID after authentication and the full JID after binding.
    pub(super) jid: Vec<u8>,
    /// Stanzas received since stream management was enabled.
    pub(super) handled: u32,
}

impl Peer {
    /// Responds to an ack request (XEP-0198 §4).
    pub(super) fn acknowledge(&self, outbox: &mut Vec<u8>) {
        write_formatted(outbox, format_args!("<a xmlns='urn:xmpp:sm:3' h='{}'/>", self.handled));
    }

    /// Enables stream management (XEP-0198 §3).
    pub(super) fn enable_stream_management(&mut self, outbox: &mut Vec<u8>) {
        self.handled = 0;
        outbox.extend_from_slice(b"<enabled xmlns='urn:xmpp:sm:3'/>");
    }

    /// Responds to any IQ request (session, roster, disco) with an empty result.
    pub(super) fn respond(&self, iq: &[u8], outbox: &mut Vec<u8>) {
        if !matches!(scan::attribute(iq, b"type"), Some(b"get" | b"set")) {
            return;
        }
        outbox.extend_from_slice(b"<iq type='result' id='");
        outbox.extend_from_slice(scan::attribute(iq, b"id").unwrap_or_default());
        outbox.extend_from_slice(b"'/>");
    }
}

pub(super) fn write_formatted(outbox: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    outbox.write_fmt(text).expect("writing to a Vec cannot fail");
}
