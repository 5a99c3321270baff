//! Implements the router's `Peers` interface on top of the cluster engine.

use std::{sync::Arc, time::Duration};

use base::rpc::{Batching, RpcError};
use bytes::Bytes;
use cluster::{Claims, DirectoryWriter, Fence, InsertError, Membership, NodeId};
use protocol::Jid;
use router::{BoxFuture, Peers, PublishError, SessionEntry, StandaloneFence};
use tokio::runtime::Handle;

use super::entry::{self, EntryValue};

/// Adapts the cluster fence to the router's [`StandaloneFence`] while a node is standalone or has not joined yet.
pub(super) struct FenceGate(pub(super) Arc<Fence>);

/// Implements [`Peers`] for a member of the cluster.
pub(super) struct ClusterPeers {
    pub(super) membership: Arc<Membership>,
    pub(super) sessions: Arc<DirectoryWriter<EntryValue>>,
    pub(super) pubsub_writers: Arc<Claims<String>>,
    pub(super) runtime: Handle,
}

/// Maximum time a closing session waits for its directory entry to be removed.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);

impl StandaloneFence for FenceGate {
    fn is_open(&self) -> bool {
        self.0.is_open()
    }

    fn opened(&self) -> BoxFuture<()> {
        let fence = Arc::clone(&self.0);
        Box::pin(async move { fence.wait_until_active().await })
    }
}

impl Peers for ClusterPeers {
    fn me(&self) -> u64 {
        self.membership.me().0
    }

    fn is_active(&self) -> bool {
        // When this node rejoins the cluster, it gets a new `Membership`, and the fence reopens shortly before the
        // router switches over to it. Stanzas sent through the old membership in that window would be lost, so an open
        // fence alone is not enough.
        self.membership.fence().is_open() && !self.membership.has_ended()
    }

    fn wait_until_active(&self) -> BoxFuture<()> {
        let membership = Arc::clone(&self.membership);
        Box::pin(async move {
            membership.fence().wait_until_active().await;
            if membership.has_ended() {
                std::future::pending::<()>().await;
            }
        })
    }

    fn nodes(&self) -> Vec<u64> {
        self.membership.others().into_iter().map(|node| node.0).collect()
    }

    fn writer_node(&self, domain: &str) -> BoxFuture<Option<u64>> {
        let writers = Arc::clone(&self.pubsub_writers);
        let domain = domain.to_owned();
        Box::pin(async move { Some(writers.owner_or_claim(&domain).await.ok()??.0) })
    }

    fn publish(&self, entry: SessionEntry) -> BoxFuture<Result<(), PublishError>> {
        let sessions = Arc::clone(&self.sessions);
        let entry = entry::encode(&entry);
        Box::pin(async move { sessions.insert(entry).await.map_err(|error| publish_error(&error)) })
    }

    fn replace(&self, old_entry: &SessionEntry, entry: SessionEntry) -> BoxFuture<Result<(), PublishError>> {
        let sessions = Arc::clone(&self.sessions);
        let node = NodeId(old_entry.node);
        let generation = old_entry.generation;
        let entry = entry::encode(&entry);
        Box::pin(async move {
            sessions
                .replace(node, generation, entry)
                .await
                .map_err(|error| publish_error(&error))
        })
    }

    fn update(&self, entry: SessionEntry) {
        self.sessions.update(&entry::encode(&entry), &self.runtime);
    }

    fn withdraw(&self, full_jid: Jid, generation: u64) -> BoxFuture<()> {
        let sessions = Arc::clone(&self.sessions);
        let key = entry::encode_key(&full_jid);
        let removing = self
            .runtime
            .spawn(async move { sessions.remove(key, generation).await });
        Box::pin(async move {
            // On timeout, the removal continues in the background.
            let _ = tokio::time::timeout(WITHDRAW_TIMEOUT, removing).await;
        })
    }

    fn send(&self, node: u64, frame: Bytes) -> Result<Duration, Bytes> {
        self.membership.send(NodeId(node), frame)
    }

    fn send_batched(&self, node: u64, frame: Bytes, batching: Batching) -> Result<Duration, Bytes> {
        self.membership.send_batched(NodeId(node), frame, batching)
    }

    fn call_raw(
        &self,
        nodes: Vec<u64>,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Vec<(u64, Result<Bytes, RpcError>)>> {
        let membership = Arc::clone(&self.membership);
        Box::pin(async move {
            let nodes = nodes.into_iter().map(NodeId).collect();
            let responses = membership.call(nodes, body, timeout).await.into_iter();
            responses.map(|(node, response)| (node.0, response)).collect()
        })
    }
}

fn publish_error(error: &InsertError<EntryValue>) -> PublishError {
    match error {
        InsertError::Taken(other) => {
            entry::decode(other).map_or(PublishError::Undecided, |other| PublishError::Taken(Box::new(other)))
        }
        InsertError::Stale => PublishError::Ended,
        InsertError::Undecided => PublishError::Undecided,
    }
}
