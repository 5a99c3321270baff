//! Callbacks through which the link layer delivers messages and events.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use super::hello::{Hello, Purpose};
use crate::{Group, NodeId};

/// The sender of a request or notification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The node ID, as verified against the sender's certificate.
    pub node: NodeId,
    /// The group (cluster instance) that the message is addressed to, which is always the recipient's own. `None` if
    /// the sender specified no group, for example because it has yet to join one.
    pub group: Option<Group>,
}

/// An encoded handler error, returned to the caller as is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandlerError(pub Bytes);

/// Handles incoming messages and link events.
pub trait Receiver: Send + Sync + 'static {
    /// Handles a request. Requests run concurrently, up to a per-peer limit.
    fn on_call(&self, from: Origin, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, HandlerError>>;
    /// Handles a notification. Blocks the control connection, so it must return promptly.
    fn on_notification(&self, from: Origin, kind: u8, body: Bytes);
    /// Returns whether a peer's ordered stream may start. Its messages wait until then.
    fn is_ready(&self, _from: NodeId) -> bool {
        true
    }
    /// Handles a message from a peer's ordered stream. The message is acknowledged, and the next one delivered, once
    /// the future completes. A slow handler applies backpressure to this stream only.
    fn on_data(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, ()>;
    /// Returns the runtime on which to read, write and handle ordered streams, avoiding a thread handoff per message.
    /// `None` selects the links' own runtime.
    fn runtime(&self) -> Option<Handle> {
        None
    }
    /// Handles a change in link state. Must return promptly.
    fn on_event(&self, event: LinkEvent);
}

/// A change in link state. A replacement connection may be reported up before the old one is reported down, so match
/// events by connection ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkEvent {
    /// A connection has been established.
    Up {
        /// Locally unique connection ID.
        connection: u64,
        /// Whether this is the control or the data connection.
        purpose: Purpose,
        /// The peer's `Hello`.
        peer: Hello,
        /// The negotiated protocol version.
        version: u16,
    },
    /// A connection has closed.
    Down {
        /// The ID reported when the connection came up.
        connection: u64,
        /// Whether this was the control or the data connection.
        purpose: Purpose,
        /// The peer at the other end.
        node: NodeId,
    },
    /// A peer rejected a connection because this node has been declared dead.
    RejectedAsDead {
        /// The peer that rejected the connection.
        node: NodeId,
    },
}
