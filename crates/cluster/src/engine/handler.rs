//! The interface between the cluster and the rest of the server: [`ClusterHandler`].
//!
//! A *membership* is the period during which this node belongs to a cluster under one node ID. Its callbacks arrive in
//! this order:
//!
//! 1. `on_joined`, then `publish`.
//! 2. Any number of `on_state_changed`, `on_node_lost`, `on_message`, `on_fenced` and `on_excluded`.
//! 3. `on_left`, if the node leaves. A node that was declared dead rejoins with a new ID instead.
//!
//! A node is *fenced*, and must not serve clients, while it cannot be sure that it is still a member. Each node has an
//! *ordered stream* of messages to each peer. See the crate's README for the underlying rules.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use super::{Fence, Membership};
use crate::NodeId;
use crate::cache::ClusteredCache;
use crate::state::{Change, StateMachine};

/// Services provided by the rest of the server. The cache is always updated before the handler is called.
#[derive(Clone)]
pub struct ClusterServices {
    /// Receives membership changes and messages from peers.
    pub handler: Arc<dyn ClusterHandler>,
    /// The cache to replicate while this node is a member.
    pub caches: ClusteredCache,
    /// Handlers for requests from other nodes.
    pub rpc: base::rpc::Handlers,
}

/// Callbacks from the cluster engine. All callbacks for one membership complete before those for the next begin.
pub trait ClusterHandler: Send + Sync + 'static {
    /// Called when this node becomes a member under a new node ID. `machine` is the current replicated state, and later
    /// changes arrive through [`ClusterHandler::on_state_changed`]. Blocks Raft, so it must return promptly.
    fn on_joined(&self, membership: &Arc<Membership>, machine: &StateMachine);

    /// Called after [`ClusterHandler::on_joined`]. The handler must publish this node's cache entries, and reroute the
    /// messages in `undelivered`, which this node failed to deliver under an earlier node ID (see
    /// [`ClusterHandler::on_undelivered`]).
    ///
    /// If the node is rejoining after being cut off, it stays fenced until the future completes, so that newer messages
    /// cannot overtake the rerouted ones.
    fn publish(&self, membership: Arc<Membership>, undelivered: Vec<(NodeId, Vec<Bytes>)>) -> BoxFuture<'static, ()>;

    /// Called, in log order, when the replicated state changes. Blocks Raft, so it must return promptly.
    fn on_state_changed(&self, membership: &Arc<Membership>, machine: &StateMachine, changes: &[Change]);

    /// Called after [`ClusterHandler::on_state_changed`] has reported the loss of a member. `undelivered` holds the
    /// stream messages that the member is not known to have handled. `loss_window` is how far back its own messages
    /// may have been lost: the time since it was last heard from, but no less than the lease timeout if it was expelled.
    /// Blocks Raft, so it must return promptly.
    fn on_node_lost(&self, node: NodeId, undelivered: Vec<Bytes>, loss_window: std::time::Duration);

    /// Called after this node has left, with the messages it failed to deliver under an earlier node ID. The recipient
    /// is presumed to be alive.
    fn on_undelivered(&self, node: NodeId, messages: Vec<Bytes>);

    /// Called when this node is fenced. It must not serve clients until its [`Fence`] reopens.
    fn on_fenced(&self);

    /// Called when the cluster has continued without this fenced node, which cannot rejoin because some members or
    /// the database are unreachable.
    fn on_excluded(&self) {}

    /// Called when this node leaves the cluster. It may then run standalone while `fence` is open. The fence may close
    /// if the node is due to join again.
    fn on_left(&self, fence: Arc<Fence>) -> BoxFuture<'static, ()>;

    /// Returns whether the handler can take messages addressed to the node ID `me`. They wait until it can, and until
    /// both ends are members in this node's replica.
    fn is_ready(&self, _me: NodeId) -> bool {
        true
    }

    /// Handles a message from a peer's ordered stream. The next one is not delivered until the returned future
    /// completes. The future is dropped if it is still pending a second after either node's membership has ended.
    fn on_message(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, ()>;

    /// Returns the runtime for [`ClusterHandler::on_message`], data connections and RPC handlers, or `None` to use the
    /// cluster's own.
    fn runtime(&self) -> Option<Handle> {
        None
    }
}
