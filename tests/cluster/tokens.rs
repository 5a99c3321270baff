//! Token login as modern clients perform it: SASL2 (XEP-0388) with Bind 2 (XEP-0386) and FAST (XEP-0484).

use std::net::SocketAddr;

use anyhow::Result;
use testkit::tokens;

use crate::user::{PASSWORD, TestUser};

/// Logs in with the password, and returns a new token.
pub(crate) async fn request(address: SocketAddr, name: &str) -> Result<String> {
    tokens::request_token(address, name, PASSWORD).await
}

/// Logs in with a token, binds a resource with carbons, requests the roster and sends presence.
pub(crate) async fn go_online(address: SocketAddr, name: &str, token: &str) -> Result<TestUser> {
    let (jid, wire) = tokens::log_in(address, name, token).await?;
    TestUser::from_wire(jid, wire).become_available().await
}
