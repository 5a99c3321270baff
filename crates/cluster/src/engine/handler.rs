//! The interface between the cluster and the rest of the server: [`ClusterHandler`].
//!
//! A *membership* is the time in which this node belongs to a cluster under one node id. Its callbacks come in this order:
//!
//! 1. `on_joined`, then `publish`.
//! 2. Any number of `on_state_changed`, `on_node_lost`, `on_message`, `on_fenced` and `on_left_out`.
//! 3. `on_left` if the node leaves. If the others have declared it dead, it joins again with a new node id instead.
//!
//! A node is *fenced* while it cannot be sure that it is still a member. It must not serve clients then. Each node has an
//! *ordered stream* of messages to each other node. The README of this crate has the rules behind all this.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use super::{Fence, Membership};
use crate::NodeId;
use crate::cache::ClusteredCache;
use crate::state::{Change, Machine};

/// Services that the rest of the server provides. The caches are always updated before the callbacks are called.
#[derive(Clone)]
pub struct ClusterServices {
    /// Callbacks.
    pub handler: Arc<dyn ClusterHandler>,
    /// The clustered cache.
    pub caches: ClusteredCache,
    /// Handlers for requests from other nodes.
    pub rpc: base::rpc::Handlers,
}

/// Callbacks of the cluster. All callbacks for one membership end before those for the next begin.
pub trait ClusterHandler: Send + Sync + 'static {
    /// This node has become a member, with a new node id. `machine` is the replicated state at this time; later changes
    /// come through [`ClusterHandler::on_state_changed`]. Must return at once: the Raft log waits.
    fn on_joined(&self, membership: &Arc<Membership>, machine: &Machine);

    /// Called after [`ClusterHandler::on_joined`]. Publishes what this node owns, and resends by another way what it
    /// could not deliver under an earlier node id (see [`ClusterHandler::on_undelivered`]). If the node was cut off
    /// before, its fence opens only after this, so that nothing overtakes these messages.
    fn publish(&self, membership: Arc<Membership>, undelivered: Vec<(NodeId, Vec<Bytes>)>) -> BoxFuture<'static, ()>;

    /// The replicated state has changed. Changes come in order. Must return at once: the Raft log waits.
    fn on_state_changed(&self, membership: &Arc<Membership>, machine: &Machine, changes: &[Change]);

    /// Another member is gone; [`ClusterHandler::on_state_changed`] has reported it. The member has not handled these messages
    /// of the ordered stream, or it is not known whether it has. Must return at once: the Raft log waits.
    fn on_node_lost(&self, node: NodeId, undelivered: Vec<Bytes>);

    /// Undelivered messages to a member that is still alive, as far as is known. This node sent them under an earlier
    /// node id and is not a member any more.
    fn on_undelivered(&self, node: NodeId, messages: Vec<Bytes>);

    /// This node is fenced. It must not serve clients until its [`Fence`] opens again.
    fn on_fenced(&self);

    /// This node is fenced, the cluster goes on without it, and it cannot join because it does not reach all members.
    fn on_left_out(&self) {}

    /// This node has left the cluster. It may act as a standalone server while the fence is open. The fence may be
    /// closed if the node is to join a cluster again.
    fn on_left(&self, fence: Arc<Fence>) -> BoxFuture<'static, ()>;

    /// Handles the next message of another member's ordered stream. The following one comes when this future is done.
    fn on_message(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, ()>;

    /// Runtime for [`ClusterHandler::on_message`], its connections and RPC handlers; `None`: the cluster's own runtime.
    fn runtime(&self) -> Option<Handle> {
        None
    }
}
