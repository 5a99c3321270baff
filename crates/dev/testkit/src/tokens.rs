//! Token login as used by modern clients: SASL2 (XEP-0388) with Bind 2 (XEP-0386) and FAST (XEP-0484).

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use protocol::{
    Element, Jid, ns,
    sasl::{hashed_token, payload},
};

use crate::wire::Wire;

const DOMAIN: &str = "localhost";
const MECHANISM: &str = "HT-SHA-256-NONE";

/// Logs in with the password, and returns a new token.
///
/// # Errors
/// If the login fails, or the server issues no token.
pub async fn request_token(address: SocketAddr, name: &str, password: &str) -> Result<String> {
    let request = format!("<request-token xmlns='{}' mechanism='{MECHANISM}'/>", ns::FAST);
    let (_, success) = authenticate(address, "PLAIN", format!("\0{name}\0{password}").as_bytes(), &request).await?;
    let token = success.find("token", ns::FAST).and_then(|token| token.get("token"));
    Ok(token.with_context(|| success.to_xml())?.to_owned())
}

/// Logs in with a token, binds a resource and enables carbons. Returns the full JID and the connection.
///
/// # Errors
/// If the login fails.
pub async fn log_in(address: SocketAddr, name: &str, token: &str) -> Result<(Jid, Wire)> {
    let requests = format!(
        "<fast xmlns='{}'/><bind xmlns='{}'><tag>Phone</tag><enable xmlns='{}'/></bind>",
        ns::FAST,
        ns::BIND2,
        ns::CARBONS
    );
    let (wire, success) = authenticate(
        address,
        MECHANISM,
        &hashed_token::initiator_message(name, token, &[]),
        &requests,
    )
    .await?;
    let jid = success
        .find("authorization-identifier", ns::SASL2)
        .context("missing authorization identifier")?;
    Ok((jid.own_text().parse()?, wire))
}

/// Logs in with a token and invalidates it (XEP-0484 §3.6).
///
/// # Errors
/// If the login fails.
pub async fn invalidate(address: SocketAddr, name: &str, token: &str) -> Result<()> {
    let request = format!("<fast xmlns='{}' invalidate='true'/>", ns::FAST);
    let initial = hashed_token::initiator_message(name, token, &[]);
    authenticate(address, MECHANISM, &initial, &request).await.map(drop)
}

async fn authenticate(address: SocketAddr, mechanism: &str, initial: &[u8], requests: &str) -> Result<(Wire, Element)> {
    let mut wire = Wire::tls(address, DOMAIN).await?;
    wire.open(DOMAIN).await;
    wire.send(format!(
        "<authenticate xmlns='{}' mechanism='{mechanism}'><initial-response>{}</initial-response>\
         <user-agent id='d4565fa7-4d72-4749-b3d3-740edbf87770'/>{requests}</authenticate>",
        ns::SASL2,
        payload::encode_initial(initial)
    ))
    .await;
    let response = wire.element().await;
    ensure!(response.is("success", ns::SASL2), "{}", response.to_xml());
    Ok((wire, response))
}
