//! Incoming s2s streams.
//!
//! A stanza is accepted only if its sender's domain has been authenticated on the stream that carries it.
//!
//! - `negotiation`: stream headers, TLS and certificate authentication
//! - `open`: dialback, stanzas and acks
//! - `peers`: the open streams and their authenticated domains
//! - `budget`: stream quotas and rate limits

pub(crate) mod budget;
mod negotiation;
mod open;
mod peers;

use std::{net::SocketAddr, sync::Arc};

use protocol::{Element, StreamCondition, StreamError};
use stream::Connection;

use crate::Server;
pub(crate) use budget::{IncomingLimits, StreamBudget};
use negotiation::Negotiation;
use open::IncomingStream;
pub(crate) use peers::RemotePeers;

/// A stream that is ready for dialback requests or, if already authenticated, for stanzas.
struct NegotiatedStream {
    connection: Box<dyn Connection>,
    /// The stream ID, to which dialback keys are bound.
    id: String,
    address: SocketAddr,
    is_encrypted: bool,
    /// The remote domain, if it was authenticated by certificate.
    domain: Option<String>,
    /// An element that was read during negotiation and has yet to be handled.
    pending_element: Option<Element>,
}

/// Negotiates an incoming stream and serves it until it closes.
pub(crate) async fn run(
    server: Arc<Server>,
    connection: Box<dyn Connection>,
    address: SocketAddr,
    is_direct_tls: bool,
    budget: StreamBudget,
) {
    let negotiation = Negotiation::new(server.clone(), connection, address);
    if let Some(stream) = Box::pin(negotiation.run(is_direct_tls)).await {
        IncomingStream::serve(server, stream, budget).await;
    }
}

/// Returns the stream error sent at shutdown.
fn shutdown_error() -> StreamError {
    StreamError::with_text(StreamCondition::SystemShutdown, "the server is shutting down")
}
