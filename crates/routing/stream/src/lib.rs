//! Transport-independent XMPP streams (RFC 6120 §4), shared by clients, remote servers and components. This crate does
//! not interpret stanzas.
//!
//! - `connection`: the `Connection` trait, which abstracts over framing
//! - `socket`: `<stream:stream>` framing over sockets
//! - `message_connection`, `message_transport`, `memory`: RFC 7395 framing over WebSocket or in-process messages
//! - `header`, `features`, `starttls`, `sasl`: building blocks for negotiation
//! - `outbox`, `stream_management`: acks (XEP-0198)
//! - `timers`: timeouts and rate limiting
//! - `open_stream`, `stanza_queue`: the event loop and send queue for s2s and component streams
//!
//! Throughout this crate, "peer" means the other end of a stream rather than a cluster node.

mod connection;
pub mod features;
pub mod header;
mod memory;
mod message_connection;
mod message_transport;
mod open_stream;
mod outbox;
pub mod sasl;
mod shrink;
mod socket;
mod stanza_queue;
pub mod starttls;
pub mod stream_management;
mod timers;

use std::pin::Pin;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use protocol::xep::Xep;

pub use connection::{Connection, ConnectionError};
pub use memory::{MemoryTransport, memory_pair};
pub use message_connection::{MessageConnection, max_message_bytes};
pub use message_transport::MessageTransport;
pub use open_stream::{OpenStream, StreamEvent};
pub use outbox::{HandledCountTooHigh, Outbox};
pub use shrink::shrink_if_sparse;
pub use socket::SocketConnection;
pub use stanza_queue::{QueueFull, QueueLimits, StanzaQueue};
pub use timers::{StreamTimers, Timeouts, TimerEvent};

/// XEPs that this crate implements for all stream types.
pub const XEPS: &[Xep] = &[Xep(478, "0.2.0")];

/// A boxed `Send` future, for use in trait objects.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Returns an unguessable ID: 128 random bits, encoded as URL-safe Base64.
///
/// # Panics
///
/// Panics if the system's random number generator is unavailable.
#[must_use]
pub fn random_id() -> String {
    URL_SAFE_NO_PAD.encode(base::random::bytes::<16>())
}
