//! Implements the router's requests to other nodes with the cluster.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use cluster::{
    Fence, Membership, NodeId, Placement,
    state::{Command, Expect, Outcome, Put, Remove},
};
use protocol::Jid;
use router::{ActivityGate, BoxFuture, Peers, PublishError, SessionEntry};
use rpc::RpcError;
use tokio::runtime::Handle;

use super::{SESSIONS, entry, session_updates::SessionUpdates};

/// The cluster's fence as the router's [`ActivityGate`], for a server that is in no cluster or has not joined yet.
pub(super) struct FenceGate(pub(super) Arc<Fence>);

/// Implements [`Peers`] for a member of the cluster.
#[derive(Clone)]
pub(super) struct ClusterPeers {
    pub(super) membership: Arc<Membership>,
    /// Sequence number for the next entry of an own session; the highest wins.
    pub(super) next_seq: Arc<AtomicU64>,
    pub(super) updates: Arc<SessionUpdates<Command>>,
    pub(super) writers: Arc<Placement<String>>,
    pub(super) runtime: Handle,
}

/// Delay before the removal of a session entry is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl ClusterPeers {
    fn put(&self, entry: &SessionEntry, expect: Expect) -> Command {
        Command::Put(Put {
            cache: SESSIONS,
            key: entry::key(&entry.jid),
            entry: entry::write(entry, self.next_seq.fetch_add(1, Ordering::Relaxed)),
            expect,
        })
    }

    /// Removes the entry of an own session. Retries until the cluster has decided or this membership is over.
    pub(super) async fn remove(self, full: Jid, generation: u64) {
        let remove = Command::Remove(Remove {
            cache: SESSIONS,
            key: entry::key(&full),
            owner: Some(self.membership.me()),
            stamp: generation,
        });
        while !self.membership.is_over() {
            if self.membership.propose(remove.clone()).await.is_ok() {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Proposes a change of an own session, and then those that wait.
    async fn propose_updates(self, generation: u64, first: Command) {
        let mut next = Some(first);
        while let Some(put) = next {
            if let Err(error) = self.membership.propose(put).await {
                tracing::debug!(target: "cluster", %error, "could not update a session entry for other nodes");
            }
            next = self.updates.next(generation);
        }
    }

    /// Proposes an entry for an own session. After `Undecided` the entry may still appear, so the caller must withdraw
    /// it.
    async fn propose_entry(self, entry: SessionEntry, expect: Expect) -> Result<(), PublishError> {
        if entry.node != self.membership.me().0 {
            return Err(PublishError::Undecided);
        }
        let put = self.put(&entry, expect);
        match self.membership.propose(put).await {
            Ok(Outcome::Done) => Ok(()),
            Ok(Outcome::Taken(other)) => {
                let other = entry::read(entry.jid.as_str().as_bytes(), other.owner, other.stamp, &other.value);
                Err(other.map_or(PublishError::Undecided, |other| PublishError::Taken(Box::new(other))))
            }
            Ok(Outcome::Stale) => Err(PublishError::Ended),
            // The session table has no size limit and no locks, so these results do not occur.
            Ok(Outcome::Refused | Outcome::Full | Outcome::Locked(_)) | Err(_) => Err(PublishError::Undecided),
        }
    }
}

impl ActivityGate for FenceGate {
    fn is_open(&self) -> bool {
        self.0.is_open()
    }

    fn opened(&self) -> BoxFuture<()> {
        let fence = Arc::clone(&self.0);
        Box::pin(async move { fence.opened().await })
    }
}

impl Peers for ClusterPeers {
    fn me(&self) -> u64 {
        self.membership.me().0
    }

    fn is_active(&self) -> bool {
        // The fence opens for the next membership before the router has it. Stanzas sent through this one would be lost.
        self.membership.fence().is_open() && !self.membership.is_over()
    }

    fn until_active(&self) -> BoxFuture<()> {
        let membership = Arc::clone(&self.membership);
        Box::pin(async move {
            membership.fence().opened().await;
            if membership.is_over() {
                std::future::pending::<()>().await;
            }
        })
    }

    fn nodes(&self) -> Vec<u64> {
        self.membership.others().into_iter().map(|node| node.0).collect()
    }

    fn writer_of(&self, domain: &str) -> BoxFuture<Option<u64>> {
        let (writers, domain) = (Arc::clone(&self.writers), domain.to_owned());
        Box::pin(async move { Some(writers.owner_or_claim(&domain).await.ok()??.0) })
    }

    fn publish(&self, entry: SessionEntry) -> BoxFuture<Result<(), PublishError>> {
        Box::pin(self.clone().propose_entry(entry, Expect::Free))
    }

    fn replace(&self, before: &SessionEntry, entry: SessionEntry) -> BoxFuture<Result<(), PublishError>> {
        let expect = Expect::Of(NodeId(before.node), before.generation);
        Box::pin(self.clone().propose_entry(entry, expect))
    }

    fn update(&self, entry: SessionEntry) {
        let create = || self.put(&entry, Expect::Earlier);
        if let Some(put) = self.updates.begin(entry.generation, create) {
            self.runtime.spawn(self.clone().propose_updates(entry.generation, put));
        }
    }

    fn withdraw(&self, full: Jid, generation: u64) -> BoxFuture<()> {
        let removing = self.runtime.spawn(self.clone().remove(full, generation));
        Box::pin(async move {
            // Wait only a short time; the removal continues in the background.
            let _ = tokio::time::timeout(RETRY_DELAY, removing).await;
        })
    }

    fn send(&self, node: u64, frame: Bytes) -> Result<Duration, Bytes> {
        self.membership.send(NodeId(node), frame)
    }

    fn ask(&self, nodes: Vec<u64>, body: Bytes, timeout: Duration) -> BoxFuture<Vec<(u64, Result<Bytes, RpcError>)>> {
        let membership = Arc::clone(&self.membership);
        Box::pin(async move {
            let nodes = nodes.into_iter().map(NodeId).collect();
            let answers = membership.ask(nodes, body, timeout).await.into_iter();
            answers.map(|(node, answer)| (node.0, answer)).collect()
        })
    }
}
