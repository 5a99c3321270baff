//! Streams that other servers open.
//!
//! | step | module |
//! |---|---|
//! | headers, TLS, and authentication by certificate | `negotiation` |
//! | dialback, stanzas, acknowledgements | `open` |
//! | domains that a peer has proved | `peers` |
//! | limits on streams and bytes | `budget` |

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
pub(crate) use peers::Peers;

/// A stream whose peer may send dialback requests, or stanzas if it has authenticated.
struct NegotiatedStream {
    connection: Box<dyn Connection>,
    /// Id of the stream.
    id: String,
    address: SocketAddr,
    is_encrypted: bool,
    /// The peer's domain, if a certificate has proved it.
    domain: Option<String>,
    /// The first element that does not belong to the negotiation.
    next: Option<Element>,
}

/// Serves one connection.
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

/// Error for streams that end with the server.
fn shutting_down() -> StreamError {
    StreamError::with_text(StreamCondition::SystemShutdown, "the server is shutting down")
}
