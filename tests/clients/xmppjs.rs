//! Interop tests with @xmpp/client (xmpp.js), a JavaScript library for web clients and bots.

use anyhow::Result;

use crate::javascript::{self, Way};

/// COMPAT(@xmpp/client, 0.14): every SCRAM iteration is dispatched to a thread pool, which is slow on a busy machine,
/// so the login timeout is raised.
const SETTINGS: &[(&str, &str)] = &[("HEARTH_PROPERTIES__C2S__NEGOTIATION_SECS", "300")];

#[test]
fn by_starttls() -> Result<()> {
    javascript::run(Way::StartTls, SETTINGS, "xmppjs/steps.mjs", &[])
}

#[test]
fn by_direct_tls() -> Result<()> {
    javascript::run(Way::DirectTls, SETTINGS, "xmppjs/steps.mjs", &[])
}

#[test]
fn by_websocket() -> Result<()> {
    javascript::run(Way::WebSocket, SETTINGS, "xmppjs/steps.mjs", &[])
}

#[test]
fn a_broken_stream_is_resumed() -> Result<()> {
    javascript::run(Way::DirectTls, SETTINGS, "xmppjs/resume.mjs", &[])
}

#[test]
fn a_broken_websocket_stream_is_resumed() -> Result<()> {
    javascript::run(Way::WebSocket, SETTINGS, "xmppjs/resume.mjs", &[])
}
