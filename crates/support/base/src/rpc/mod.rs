//! Typed RPC between the nodes of a cluster.
//!
//! 1. Declare a request, its name and its response with [`requests!`].
//! 2. Register its handler in the node's [`Handlers`].
//! 3. Call it with `Context::call` in routing code, or with `Cluster::call` elsewhere.
//!
//! Requests are handled concurrently. A request that times out may still run, and a request may run twice after a
//! reconnect. Use a one-way [`Message`] for traffic that needs ordering rather than a response.
//!
//! This module has no transport, so that the router does not depend on Raft and tests can substitute the network.

mod codec;
mod handlers;

use i18n::{Text, Translatable, text};
use serde::{Serialize, de::DeserializeOwned};

pub use codec::{decode, decode_response, encode, encode_failure, encode_request, to_vec};
pub use handlers::Handlers;

pub use crate::{message, requests};

/// A request to another node. Implement it with [`requests!`].
pub trait Request: Serialize + DeserializeOwned + Send + 'static {
    /// Identifies the request on the wire. Must never be reused for a different request.
    const NAME: &'static str;
    /// The type returned by the handler.
    type Response: Serialize + DeserializeOwned + Send + 'static;
}

/// A one-way message to a service on another node, delivered at most once and in order with the stanzas for that node.
/// Implement it with [`message!`].
pub trait Message: Serialize {
    /// Name of the receiving service.
    const SERVICE: &'static str;
}

/// What a message in the ordered stream between two nodes may postpone, in order to share a packet with other traffic.
///
/// Batching never reorders messages. A message's ack also covers all earlier ones, and so does its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Batching {
    /// The message is written at once, and acknowledged within milliseconds.
    None,
    /// The ack waits for the receiver's next write, which is a keepalive at the latest. If the receiver dies meanwhile,
    /// the message is returned as undelivered, so use this only if the sender would then discard it.
    Ack,
    /// In addition, the message waits up to 20 ms for another one.
    WriteAndAck,
}

/// Declares all of a module's requests, each as `"name": RequestType => ResponseType;`.
///
/// Also generates a snapshot test of their wire format, so the calling crate needs `testkit` as a dev-dependency.
#[macro_export]
macro_rules! requests {
    ($($name:literal: $request:ty => $response:ty;)+) => {
        $(impl $crate::rpc::Request for $request {
            const NAME: &'static str = $name;
            type Response = $response;
        })+

        #[test]
        fn requests_match_their_wire_snapshots() {
            $(::testkit::node_wire::check_request::<$request>();)+
        }
    };
}

/// Declares the message type of a service, as `service_name, MessageType`, and generates its snapshot test.
#[macro_export]
macro_rules! message {
    ($service:expr, $message:ty) => {
        impl $crate::rpc::Message for $message {
            const SERVICE: &'static str = $service;
        }

        #[test]
        fn messages_match_their_wire_snapshot() {
            ::testkit::node_wire::check_message::<$message>();
        }
    };
}

/// An error from a request to another node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The node did not respond in time. It may still handle the request.
    Timeout,
    /// The node is not, or is no longer, a cluster member.
    Gone,
    /// The node has no handler for the request, or cannot decode it.
    UnsupportedRequest,
    /// The handler failed, or its response is malformed.
    Failed(Text),
}

impl Translatable for RpcError {
    fn text(&self) -> Text {
        match self {
            Self::Timeout => text!("the request timed out"),
            Self::Gone => text!("the node is not a cluster member"),
            Self::UnsupportedRequest => text!("the node's version does not support this request"),
            Self::Failed(reason) => reason.clone(),
        }
    }
}

i18n::impl_display!(RpcError);
