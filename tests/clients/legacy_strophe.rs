//! Interop tests with the Strophe.js versions that older web apps embed. Each runs over TLS with default settings, and
//! without TLS and with Openfire compatibility.

use anyhow::Result;

use crate::javascript::{self, Transport};
use crate::test_server::{TestServer, TlsMode};

const STORY: &str = "web/legacy_steps.mjs";
/// The browser builds, each starting with its npm alias.
const STROPHE_1_2: &str = "strophe-1.2/strophe.js";
const STROPHE_1_6: &str = "strophe-1.6/dist/strophe.umd.js";

#[test]
fn version_1_2_over_bosh() -> Result<()> {
    javascript::run(Transport::Bosh, &[], STORY, &[STROPHE_1_2])
}

#[test]
fn version_1_2_over_websocket() -> Result<()> {
    javascript::run(Transport::WebSocket, &[], STORY, &[STROPHE_1_2])
}

#[test]
fn version_1_2_over_bosh_without_tls() -> Result<()> {
    run_like_openfire(Transport::Bosh, STROPHE_1_2)
}

#[test]
fn version_1_6_over_bosh() -> Result<()> {
    javascript::run(Transport::Bosh, &[], STORY, &[STROPHE_1_6])
}

#[test]
fn version_1_6_over_websocket() -> Result<()> {
    javascript::run(Transport::WebSocket, &[], STORY, &[STROPHE_1_6])
}

#[test]
fn version_1_6_over_websocket_without_tls() -> Result<()> {
    run_like_openfire(Transport::WebSocket, STROPHE_1_6)
}

fn run_like_openfire(transport: Transport, library: &str) -> Result<()> {
    let server = TestServer::start(TlsMode::Plaintext)?.with_openfire_compatibility()?;
    javascript::run_against(&server, transport, STORY, &[library])
}
