//! Interop tests with stanza.js and Strophe.js, on which most web clients are built.

use anyhow::Result;

use crate::javascript::{self, Transport};

#[test]
fn stanza_over_websocket() -> Result<()> {
    check("stanza", Transport::WebSocket)
}

#[test]
fn stanza_over_bosh() -> Result<()> {
    check("stanza", Transport::Bosh)
}

#[test]
fn strophe_over_websocket() -> Result<()> {
    check("strophe", Transport::WebSocket)
}

#[test]
fn strophe_over_bosh() -> Result<()> {
    check("strophe", Transport::Bosh)
}

/// Runs the story with `library`, the name of an adapter module in `web/`.
fn check(library: &str, transport: Transport) -> Result<()> {
    javascript::run(transport, &[], "web/steps.mjs", &[library])
}
