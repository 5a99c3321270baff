//! Hands out upload slots (XEP-0363) that point to a separate HTTP server.

use super::peer::write_formatted;
use crate::scan;

const NAMESPACE: &str = "urn:xmpp:http:upload:0";

/// Returns whether an IQ is an upload slot request.
pub(super) fn is_request(iq: &[u8]) -> bool {
    scan::contains(iq, NAMESPACE.as_bytes())
}

/// Responds with a slot under `base_url`. Every upload gets the same URL.
pub(super) fn respond(base_url: &str, iq: &[u8], outbox: &mut Vec<u8>) {
    let id = String::from_utf8_lossy(scan::attribute(iq, b"id").unwrap_or_default());
    write_formatted(
        outbox,
        format_args!(
            "<iq type='result' id='{id}'><slot xmlns='{NAMESPACE}'><put url='{base_url}/bench'/>\
             <get url='{base_url}/bench'/></slot></iq>"
        ),
    );
}
