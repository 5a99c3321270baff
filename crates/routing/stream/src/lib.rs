//! XMPP streams (RFC 6120 §4) over any connection, for clients and for other servers. This crate does not know what a
//! stanza means.
//!
//! | topic | module |
//! |---|---|
//! | what a stream needs from its connection: frames, output, limits, end | `connection` |
//! | sockets with `<stream:stream>` framing | `socket` |
//! | RFC 7395 framing over text messages, such as those of a WebSocket | `message_connection`, `message_transport` |
//! | text messages inside the process | `memory` |
//! | stream headers and features | `header`, `features` |
//! | STARTTLS, SASL challenges | `starttls`, `sasl` |
//! | acknowledgements (XEP-0198) | `outbox`, `stream_management` |
//! | timeouts and the byte rate of an open stream | `timers` |
//! | streams of servers and components: events, and stanzas that wait | `open_stream`, `stanza_queue` |
//! | unused memory of queues | `shrink` |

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
pub use message_connection::{MessageConnection, message_bytes};
pub use message_transport::MessageTransport;
pub use open_stream::{OpenStream, StreamEvent};
pub use outbox::{HandledCountTooHigh, Outbox};
pub use shrink::shrink_if_sparse;
pub use socket::SocketConnection;
pub use stanza_queue::{QueueFull, QueueLimits, StanzaQueue};
pub use timers::{StreamTimers, Timeouts, TimerEvent};

/// XEPs about streams of every kind.
pub const XEPS: &[Xep] = &[Xep(478, "0.2.0")];

/// A future on the heap.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Returns 128 random bits as text, for ids that nobody can guess.
///
/// # Panics
/// If the system has no random source.
#[must_use]
pub fn random_id() -> String {
    URL_SAFE_NO_PAD.encode(base::random::bytes::<16>())
}
