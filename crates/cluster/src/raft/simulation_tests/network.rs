//! A simulated network with latency, message loss and partitions, including asymmetric ones.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{self, sleep};

use super::random::Random;
use crate::NodeId;
use crate::link::CallError;
use crate::raft::Consensus;
use crate::raft::transport::RaftTransport;

/// The network connecting all live nodes.
pub(super) struct Network(Mutex<State>);

struct State {
    random: Random,
    nodes: BTreeMap<NodeId, Arc<Consensus>>,
    /// Blocked (sender, recipient) pairs.
    blocked_pairs: BTreeSet<(NodeId, NodeId)>,
    loss_percent: u64,
    /// Minimum and maximum one-way latency.
    delay_millis: (u64, u64),
}

/// One node's access to the network.
struct Endpoint {
    me: NodeId,
    network: Arc<Network>,
}

impl Network {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            random: Random::new(seed),
            nodes: BTreeMap::new(),
            blocked_pairs: BTreeSet::new(),
            loss_percent: 0,
            delay_millis: (0, 3),
        })))
    }

    pub(super) fn endpoint(self: &Arc<Self>, me: NodeId) -> Arc<dyn RaftTransport> {
        let network = Arc::clone(self);
        Arc::new(Endpoint { me, network })
    }

    pub(super) fn add(&self, node: Arc<Consensus>) {
        self.0.lock().nodes.insert(node.me(), node);
    }

    /// Detaches a dead node from the network.
    pub(super) fn remove(&self, node: NodeId) -> Option<Arc<Consensus>> {
        self.0.lock().nodes.remove(&node)
    }

    pub(super) fn node(&self, node: NodeId) -> Option<Arc<Consensus>> {
        self.0.lock().nodes.get(&node).cloned()
    }

    pub(super) fn nodes(&self) -> Vec<Arc<Consensus>> {
        self.0.lock().nodes.values().cloned().collect()
    }

    /// Partitions the nodes into two random sides, blocking traffic in one or both directions.
    pub(super) fn partition(&self, is_one_way: bool) {
        let mut state = self.0.lock();
        let all: Vec<_> = state.nodes.keys().copied().collect();
        if all.len() < 2 {
            return;
        }
        let side: Vec<_> = state
            .random
            .side(all.len())
            .into_iter()
            .map(|index| all[index])
            .collect();
        for one in &side {
            for other in all.iter().filter(|other| !side.contains(other)) {
                state.blocked_pairs.insert((*one, *other));
                if !is_one_way {
                    state.blocked_pairs.insert((*other, *one));
                }
            }
        }
    }

    pub(super) fn degrade(&self) {
        let mut state = self.0.lock();
        state.loss_percent = state.random.between(5, 30);
        state.delay_millis = (0, state.random.between(10, 400));
    }

    /// Delays every message by the same one-way latency.
    pub(super) fn set_latency(&self, millis: u64) {
        self.0.lock().delay_millis = (millis, millis + 1);
    }

    pub(super) fn heal(&self) {
        let mut state = self.0.lock();
        state.blocked_pairs.clear();
        (state.loss_percent, state.delay_millis) = (0, (0, 3));
    }

    /// Picks a delay for a message, or returns `None` to drop it.
    fn delay(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        let mut state = self.0.lock();
        let is_lost = state.blocked_pairs.contains(&(from, to)) || state.random.below(100) < state.loss_percent;
        let (min, max) = state.delay_millis;
        let delay = Duration::from_millis(state.random.between(min, max));
        (!is_lost).then_some(delay)
    }

    async fn transfer(&self, from: NodeId, to: NodeId) {
        match self.delay(from, to) {
            Some(delay) => sleep(delay).await,
            None => std::future::pending().await,
        }
    }

    /// Simulates an RPC that runs `handler` on node `to`. Once started, it runs to completion even if the caller times out.
    pub(super) async fn run_at<T, F>(
        &self,
        from: NodeId,
        to: NodeId,
        timeout: Duration,
        handler: impl FnOnce(Arc<Consensus>) -> F,
    ) -> Result<T, CallError>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let round_trip = async {
            if from != to {
                self.transfer(from, to).await;
            }
            let node = self.node(to).ok_or(CallError::Unreachable)?;
            let response = tokio::spawn(handler(node)).await.map_err(|_| CallError::Unreachable)?;
            if from != to {
                self.transfer(to, from).await;
            }
            Ok(response)
        };
        time::timeout(timeout, round_trip)
            .await
            .unwrap_or(Err(CallError::Timeout))
    }
}

impl RaftTransport for Endpoint {
    fn node(&self) -> NodeId {
        self.me
    }

    fn call(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'_, Result<Bytes, CallError>> {
        let handle = |node: Arc<Consensus>| async move { node.handle_request(&body).await };
        async move {
            let reply = self.network.run_at(self.me, to, timeout, handle).await?;
            reply.ok_or(CallError::Failed(Bytes::new()))
        }
        .boxed()
    }
}
