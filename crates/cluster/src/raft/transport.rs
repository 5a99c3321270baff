//! Transport abstraction for Raft RPCs, backed by the links in production and by a simulated network in tests.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::link::{CallError, Links};
use crate::{NodeId, message_kind};

/// Sends one node's Raft requests to other nodes.
pub(crate) trait RaftTransport: Send + Sync + 'static {
    /// Returns the local node's ID.
    fn node(&self) -> NodeId;

    /// Sends a request to a peer and waits up to `timeout` for the response. The peer need not have joined the cluster
    /// yet.
    fn call(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'_, Result<Bytes, CallError>>;
}

impl RaftTransport for Links {
    fn node(&self) -> NodeId {
        Self::node(self)
    }

    fn call(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'_, Result<Bytes, CallError>> {
        let deadline = Instant::now() + timeout;
        self.call_any_group(to, message_kind::RAFT, body, deadline).boxed()
    }
}
