//! Interop tests with @xmpp/client (xmpp.js), a JavaScript library for web clients and bots.

use anyhow::Result;

use crate::javascript::{self, Transport};

/// COMPAT(@xmpp/client, 0.14): every SCRAM iteration is dispatched to a thread pool, which is slow on a busy machine,
/// so the login timeout is raised.
const SETTINGS: &[(&str, &str)] = &[("HEARTH_PROPERTIES__C2S__NEGOTIATION_SECS", "300")];

#[test]
fn over_starttls() -> Result<()> {
    javascript::run(Transport::StartTls, SETTINGS, "xmppjs/steps.mjs", &[])
}

#[test]
fn over_direct_tls() -> Result<()> {
    javascript::run(Transport::DirectTls, SETTINGS, "xmppjs/steps.mjs", &[])
}

#[test]
fn over_websocket() -> Result<()> {
    javascript::run(Transport::WebSocket, SETTINGS, "xmppjs/steps.mjs", &[])
}

#[test]
fn resumes_broken_stream() -> Result<()> {
    javascript::run(Transport::DirectTls, SETTINGS, "xmppjs/resume.mjs", &[])
}

#[test]
fn resumes_broken_websocket_stream() -> Result<()> {
    javascript::run(Transport::WebSocket, SETTINGS, "xmppjs/resume.mjs", &[])
}
