//! This node's membership in the cluster's Raft group, which lasts until the node leaves or is declared dead.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use std::time::Duration;

use base::rpc::{Batching, RpcError};
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ProposeError;
use super::fence::Fence;
use super::proposer::Proposer;
use crate::link::{CallError, Links, PeerStats};
use crate::raft::Consensus;
use crate::state::{Command, Outcome, StateMachine};
use crate::{Group, NodeId, message_kind};

/// Raft progress and link statistics, for the admin console.
#[derive(Debug, Clone)]
pub struct LinkStats {
    /// Current Raft term.
    pub term: u64,
    /// Index of the last local log entry, or `None` if there is none yet.
    pub log_index: Option<u64>,
    /// Index of the last log entry applied to the state.
    pub applied_index: Option<u64>,
    /// Link statistics for each known peer.
    pub links: Vec<PeerStats>,
}

/// Handle for reading replicated state, proposing commands and messaging peers, under one node ID in one group.
pub struct Membership {
    pub(super) links: Arc<Links>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) proposer: Arc<Proposer>,
    fence: Arc<Fence>,
    ended: CancellationToken,
    /// Mirrors the cancellation token, but is cheaper to check on hot paths.
    has_ended: AtomicBool,
}

impl Membership {
    pub(super) fn new(
        links: Arc<Links>,
        consensus: Arc<Consensus>,
        proposer: Arc<Proposer>,
        fence: Arc<Fence>,
    ) -> Self {
        Self {
            links,
            consensus,
            proposer,
            fence,
            ended: CancellationToken::new(),
            has_ended: AtomicBool::new(false),
        }
    }

    /// Returns this node's ID, which is fixed for the duration of the membership.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.links.node()
    }

    /// Returns the group that this node has joined.
    #[must_use]
    pub fn group(&self) -> Group {
        self.consensus.group()
    }

    /// Returns the fence, which is open while this node may serve clients. It outlives the membership.
    #[must_use]
    pub fn fence(&self) -> &Arc<Fence> {
        &self.fence
    }

    /// Returns `true` if this membership has ended and the handle is no longer usable.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.ended.cancel();
        self.links.stop_delivery();
    }

    /// Waits until the last message from a lost member has been handled, which takes at most a second.
    #[crate::boxed]
    pub async fn drained(&self, node: NodeId) {
        self.links.drained(Some(node)).await;
    }

    /// Waits until the last message of an ended membership has been handled, which takes at most a second.
    #[crate::boxed]
    pub async fn all_drained(&self) {
        self.links.drained(None).await;
    }

    /// Returns the runtime that runs the cluster's own tasks.
    pub(crate) fn runtime(&self) -> &Handle {
        self.links.runtime()
    }

    /// Runs `read` on the local replica of the state. Raft cannot apply entries until it returns.
    pub fn with_state<T>(&self, read: impl FnOnce(&StateMachine) -> T) -> T {
        read(&self.consensus.machine())
    }

    /// Returns the last applied log index and a cheap copy of the replicated state. All members have the same state at
    /// the same index.
    #[must_use]
    pub fn snapshot(&self) -> (u64, StateMachine) {
        self.consensus.snapshot()
    }

    /// Returns Raft progress and link statistics.
    #[must_use]
    pub fn stats(&self) -> LinkStats {
        let (term, log_index, applied_index) = self.consensus.progress();
        LinkStats {
            term,
            log_index,
            applied_index,
            links: self.links.stats(),
        }
    }

    /// Returns the other members.
    #[must_use]
    pub fn others(&self) -> Vec<NodeId> {
        let me = self.me();
        self.with_state(|machine| machine.members().keys().copied().filter(|node| *node != me).collect())
    }

    /// Proposes a command and waits until it has been applied on this node.
    ///
    /// # Errors
    /// Fails on timeout or if the membership has ended. The command may still be applied.
    #[crate::boxed]
    pub async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        tokio::select! {
            biased;
            () = self.ended.cancelled() => Err(ProposeError::Undecided),
            outcome = self.proposer.propose(command) => outcome,
        }
    }

    /// Appends a message to a member's ordered stream without waiting. Returns how long the sender should pause, as
    /// backpressure.
    ///
    /// # Errors
    /// Hands the message back if it is too long, or if either node's incarnation has ended or is about to end because
    /// the stream has overflowed.
    pub fn send(&self, node: NodeId, message: Bytes) -> Result<Duration, Bytes> {
        self.send_batched(node, message, Batching::None)
    }

    /// Like [`Self::send`], but lets the message or its ack wait for other traffic.
    ///
    /// # Errors
    /// See [`Self::send`].
    pub fn send_batched(&self, node: NodeId, message: Bytes, batching: Batching) -> Result<Duration, Bytes> {
        use crate::link::SendError::{Full, TooLong, UnknownPeer};
        if self.has_ended() {
            return Err(message);
        }
        match self.links.send_batched(node, message, batching) {
            Ok(pause) => Ok(pause),
            Err(Full(message)) => {
                base::metrics::CLUSTER_MESSAGES_REJECTED.increment();
                Err(message)
            }
            Err(TooLong(message)) => {
                tracing::error!(target: "cluster", %node, bytes = message.len(), "message is too long for the link");
                Err(message)
            }
            Err(UnknownPeer(message)) => Err(message),
        }
    }

    /// Sends an encoded [`base::rpc`] request to the given members and returns one result for each.
    #[crate::boxed]
    pub async fn call(
        &self,
        nodes: Vec<NodeId>,
        request: Bytes,
        timeout: Duration,
    ) -> Vec<(NodeId, Result<Bytes, RpcError>)> {
        let deadline = Instant::now() + timeout;
        join_all(nodes.into_iter().map(|node| {
            let request = request.clone();
            async move { (node, self.call_node(node, request, deadline).await) }
        }))
        .await
    }

    async fn call_node(&self, node: NodeId, request: Bytes, deadline: Instant) -> Result<Bytes, RpcError> {
        loop {
            if self.has_ended() {
                // Not `Gone`: our membership has ended, but the target may still be a member.
                return Err(RpcError::Timeout);
            }
            if !self.with_state(|machine| machine.members().contains_key(&node)) {
                return Err(RpcError::Gone);
            }
            match self
                .links
                .call(node, message_kind::RPC, request.clone(), deadline)
                .await
            {
                Ok(response) => return Ok(response),
                Err(CallError::Unreachable | CallError::Busy) if Instant::now() < deadline => {}
                // The target's membership has ended, which the log should soon reflect.
                Err(CallError::OtherGroup) if Instant::now() < deadline => {}
                Err(_) => return Err(RpcError::Timeout),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Delay before retrying an unreachable member, which may meanwhile reconnect or be declared dead.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The membership for which callbacks are currently delivered, if any.
#[derive(Default)]
pub(super) struct ActiveMembership(Mutex<Option<Arc<Membership>>>);

impl ActiveMembership {
    pub(super) fn set(&self, membership: &Arc<Membership>) {
        *self.0.lock() = Some(Arc::clone(membership));
    }

    pub(super) fn clear(&self) -> Option<Arc<Membership>> {
        self.0.lock().take()
    }

    pub(super) fn get(&self) -> Option<Arc<Membership>> {
        self.0.lock().clone()
    }
}
