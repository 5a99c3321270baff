//! Interop tests with stanza.js and Strophe.js, on which most web clients are built.

use anyhow::Result;

use crate::javascript::{self, Way};

#[test]
fn stanza_by_websocket() -> Result<()> {
    check("stanza", Way::WebSocket)
}

#[test]
fn stanza_by_bosh() -> Result<()> {
    check("stanza", Way::Bosh)
}

#[test]
fn strophe_by_websocket() -> Result<()> {
    check("strophe", Way::WebSocket)
}

#[test]
fn strophe_by_bosh() -> Result<()> {
    check("strophe", Way::Bosh)
}

/// Runs the story with `library`, the name of an adapter module in `web/`.
fn check(library: &str, way: Way) -> Result<()> {
    javascript::run(way, &[], "web/steps.mjs", &[library])
}
