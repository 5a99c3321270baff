//! The login of today's apps: XEP-0388 (SASL2) with XEP-0386 (Bind 2) and a token of XEP-0484 (FAST).

use std::net::SocketAddr;

use anyhow::Result;
use testkit::tokens;

use crate::person::{PASSWORD, Person};

/// Logs in with the password, and returns a new token.
pub(crate) async fn request(address: SocketAddr, name: &str) -> Result<String> {
    tokens::request(address, name, PASSWORD).await
}

/// Logs in with a token, binds a resource with carbons, requests the roster and sends presence.
pub(crate) async fn go_online(address: SocketAddr, name: &str, token: &str) -> Result<Person> {
    let (jid, wire) = tokens::log_in(address, name, token).await?;
    Person::over(jid, wire).become_available().await
}
