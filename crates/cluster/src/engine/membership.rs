//! Membership of this node: one node id in one group, until the node leaves or is declared dead.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use std::time::Duration;

use base::rpc::RpcError;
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
use crate::state::{Command, Machine, Outcome};
use crate::{Group, NodeId, message_kind};

/// Progress of this node's Raft log, and statistics of its links. For the console.
#[derive(Debug, Clone)]
pub struct LinkStats {
    /// Current Raft term.
    pub term: u64,
    /// Index of the last log entry on this node; `None` before the first.
    pub log_index: Option<u64>,
    /// Index of the last log entry applied to the state.
    pub applied_index: Option<u64>,
    /// Links to all known nodes.
    pub links: Vec<PeerStats>,
}

/// Membership of this node.
pub struct Membership {
    pub(super) links: Arc<Links>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) proposer: Arc<Proposer>,
    fence: Arc<Fence>,
    over: CancellationToken,
    /// The same as `over`, for callers that ask often.
    is_over: AtomicBool,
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
            over: CancellationToken::new(),
            is_over: AtomicBool::new(false),
        }
    }

    /// Id of this node.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.links.node()
    }

    /// Group of the membership.
    #[must_use]
    pub fn group(&self) -> Group {
        self.consensus.group()
    }

    /// Fence of this process, shared by all its incarnations.
    #[must_use]
    pub fn fence(&self) -> &Arc<Fence> {
        &self.fence
    }

    /// Returns `true` if this membership has ended. Nothing can be done through it any more.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::Release);
        self.over.cancel();
    }

    /// Runtime of the cluster's own tasks.
    pub(crate) fn runtime(&self) -> &Handle {
        self.links.runtime()
    }

    /// Reads the replicated state, as known to this node. The Raft log waits while the closure runs.
    pub fn with_state<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        read(&self.consensus.machine())
    }

    /// Returns a copy of the replicated state, and the index of the last log entry applied to it. At the same index the
    /// state is the same on all members. The copy is cheap.
    #[must_use]
    pub fn snapshot(&self) -> (u64, Machine) {
        self.consensus.snapshot()
    }

    /// Returns the progress of the Raft log and the statistics of the links.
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

    /// Proposes a command, and waits until its result is known on this node.
    ///
    /// # Errors
    /// If the cluster did not decide in time, or if this membership has ended. The command may still be carried out.
    #[crate::boxed]
    pub async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        tokio::select! {
            biased;
            () = self.over.cancelled() => Err(ProposeError::Undecided),
            outcome = self.proposer.propose(command) => outcome,
        }
    }

    /// Appends a message to the ordered stream to a member. Never waits. Returns how long the sender should pause.
    ///
    /// # Errors
    /// Returns the message if the member is gone or does not keep up.
    pub fn send(&self, node: NodeId, message: Bytes) -> Result<Duration, Bytes> {
        use crate::link::SendError::{Full, TooLong, Unknown};
        if self.is_over() {
            return Err(message);
        }
        match self.links.send(node, message) {
            Ok(pause) => Ok(pause),
            Err(Full(message)) => {
                base::metrics::CLUSTER_MESSAGES_REFUSED.increment();
                Err(message)
            }
            Err(Unknown(message) | TooLong(message)) => Err(message),
        }
    }

    /// The transport of [`base::rpc`]: sends an encoded request to members, and returns one result for each.
    #[crate::boxed]
    pub async fn ask(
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
            if self.is_over() {
                // This node has lost its membership. The other one may still be a member.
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
                Ok(answer) => return Ok(answer),
                Err(CallError::Unreachable | CallError::Busy) if Instant::now() < deadline => {}
                // Its membership has ended, or is about to be declared ended.
                Err(CallError::OtherGroup) if Instant::now() < deadline => {}
                Err(_) => return Err(RpcError::Timeout),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Delay before an unreachable member is tried again. The link may come back, or the member may be declared dead.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The membership that gets the callbacks; empty while there is none.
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
