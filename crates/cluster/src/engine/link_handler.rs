//! Dispatches the requests, notifications and events that arrive on the links to peers.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::handler::ClusterServices;
use super::input::Input;
use super::proposer::propose_forwarded;
use crate::calls::Endpoint;
use crate::lease::Message;
use crate::link::{HandlerError, LinkEvent, Origin, Receiver, ServerKeys};
use crate::raft::{Consensus, LEADER_TIMEOUT, peek_group};
use crate::state::{Batch, Command};
use crate::{NodeId, message_kind};

/// Delay before removing a departing member, so that the response to its leave request is sent before its link is
/// closed.
const RESPONSE_DELAY: Duration = Duration::from_millis(20);
/// Maximum time to wait for a request's sender to become a member, since the request can overtake the log entry that
/// admits it.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Passes link traffic to the driver task, Raft and the RPC handlers. A new one is created for each node ID that this
/// process uses.
pub(super) struct LinkHandler {
    pub(super) me: NodeId,
    pub(super) consensus: Arc<ArcSwapOption<Consensus>>,
    pub(super) inbox: mpsc::Sender<Input>,
    pub(super) services: ClusterServices,
    pub(super) server_keys: Arc<ServerKeys>,
}

impl LinkHandler {
    /// Sends an input to the driver, dropping it if the inbox is full. The peer will retransmit.
    fn send_input(&self, input: Input) {
        if self.inbox.try_send(input).is_err() {
            base::metrics::CLUSTER_INPUTS_DROPPED.increment();
        }
    }

    async fn handle_request(
        consensus: Option<Arc<Consensus>>,
        services: ClusterServices,
        from: Origin,
        kind: u8,
        body: Bytes,
    ) -> Option<Bytes> {
        if kind == message_kind::RAFT {
            return consensus?.handle_request(&body).await;
        }
        // All other requests are accepted only from within this node's group.
        let consensus = consensus.filter(|consensus| from.group == Some(consensus.group()))?;
        if kind == message_kind::RPC && !wait_for_member(&consensus, from.node).await {
            return None;
        }
        match kind {
            message_kind::PROPOSE => propose_forwarded(&consensus, &body).await,
            message_kind::RPC => Some(Endpoint::new(&services).handle(from.node, body).await),
            message_kind::LEAVE => (consensus.leader() == Some(consensus.me())).then(|| {
                tokio::spawn(remove_member(consensus, from.node));
                Bytes::new()
            }),
            message_kind::ELECT => {
                tokio::spawn(stand_for_election(consensus));
                Some(Bytes::new())
            }
            _ => None,
        }
    }
}

/// Waits for `node` to appear as a member in the local state, and returns `false` on timeout. The group ID in a request
/// does not prove membership, because a node can learn that ID before it is admitted.
async fn wait_for_member(consensus: &Consensus, node: NodeId) -> bool {
    let deadline = Instant::now() + MEMBER_TIMEOUT;
    while !consensus.machine().members().contains_key(&node) {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

/// Removes a departing member. Removal closes its link, so the response is sent first. The member keeps voting until
/// then, which preserves the quorum when several leave concurrently.
async fn remove_member(consensus: Arc<Consensus>, node: NodeId) {
    tokio::time::sleep(RESPONSE_DELAY).await;
    consensus.remove_voter(node).await;
    let commands = vec![Command::RemoveMember(node)];
    if let Err(error) = consensus.propose(Batch { commands }).await {
        tracing::debug!(target: "cluster", %error, %node, "failed to remove departing member");
    }
}

/// Starts an election to replace a departing leader. Other voters reject candidates until `LEADER_TIMEOUT` after they
/// last heard from the leader, so this waits that long first unless this node is the only voter.
async fn stand_for_election(consensus: Arc<Consensus>) {
    if consensus.voters().len() > 1 {
        tokio::time::sleep(LEADER_TIMEOUT).await;
    }
    if consensus.leader() != Some(consensus.me()) {
        consensus.elect().await;
    }
}

impl Receiver for LinkHandler {
    fn on_call(&self, from: Origin, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, HandlerError>> {
        let consensus = self.consensus.load_full();
        if kind == message_kind::RAFT
            && let Some(group) = peek_group(&body)
            && consensus.as_ref().is_none_or(|consensus| consensus.group() != group)
        {
            // Let the driver decide whether to join the sender's group.
            self.send_input(Input::RaftRequest(self.me, group));
            return std::future::ready(Err(HandlerError(Bytes::new()))).boxed();
        }
        let services = self.services.clone();
        async move {
            let response = Self::handle_request(consensus, services, from, kind, body).await;
            response.ok_or_else(|| HandlerError(Bytes::new()))
        }
        .boxed()
    }

    fn on_notification(&self, from: Origin, kind: u8, body: Bytes) {
        if kind == message_kind::LEASE
            && let Ok(message) = postcard::from_bytes::<Message>(&body)
        {
            self.send_input(Input::LeaseMessage(self.me, from.node, message));
        }
        if kind == message_kind::DATABASE_WORKS {
            self.send_input(Input::PeerReachesDatabase(self.me));
        }
        if kind == message_kind::KEYS
            && let Ok(keys) = postcard::from_bytes(&body)
        {
            self.server_keys.add(keys);
        }
    }

    fn is_ready(&self, from: NodeId) -> bool {
        let Some(membership) = self.services.caches.membership() else {
            return false;
        };
        membership.me() == self.me && membership.others().contains(&from) && self.services.handler.is_ready(self.me)
    }

    fn on_data(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, ()> {
        self.services.handler.on_message(from, body)
    }

    fn runtime(&self) -> Option<Handle> {
        self.services.handler.runtime()
    }

    fn on_event(&self, event: LinkEvent) {
        self.send_input(Input::Link(self.me, event));
    }
}
