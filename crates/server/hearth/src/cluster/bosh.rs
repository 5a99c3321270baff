//! Forwards BOSH requests to the node that owns the session.
//!
//! A long poll can last a minute, and cluster links allow only a few concurrent RPCs, so no RPC stays open for the
//! duration of a poll. One RPC delivers the request, and a second one in the opposite direction delivers the response.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use base::rpc::Handlers;
use bytes::Bytes;
use c2s::Protection;
use cluster::{Cluster, ClusterStatus, MemberStatus, NodeId, Targets};
use http_server::{Bosh, BoshCondition, BoshForwarder, BoshResponse, BoxFuture};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// Timeout for each of the two RPCs.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for a session's owner to rejoin. The survivors of a zone loss do not all return at once.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response that fits into an RPC.
const MAX_RESPONSE_BYTES: usize = 1_000_000;

/// A forwarded BOSH request. The RPC reply only acknowledges receipt.
#[derive(Serialize, Deserialize)]
struct Request {
    /// Correlation ID, echoed in the response.
    id: u64,
    body: Bytes,
    /// Protection of the client's connection to the forwarding node.
    protection: Protection,
}

/// The response to the forwarded request with the same `id`.
#[derive(Serialize, Deserialize)]
struct Response {
    id: u64,
    response: BoshResponse,
}

base::rpc::requests! {
    "hearth.bosh-request": Request => ();
    "hearth.bosh-response": Response => ();
}

/// Forwards BOSH requests to peers and handles the requests they forward here.
pub(crate) struct BoshForwarding {
    bosh: Weak<Bosh>,
    cluster: OnceLock<Weak<Cluster>>,
    next_id: AtomicU64,
    /// Local clients waiting for a peer's response, by request ID.
    pending_responses: Mutex<HashMap<u64, oneshot::Sender<BoshResponse>>>,
    /// In-flight requests from peers. Used to drop duplicates, which can arrive after a link failure.
    in_flight: Mutex<HashSet<(NodeId, u64)>>,
}

/// Removes a request from the map of pending responses when dropped.
struct WaitGuard<'a> {
    forwarding: &'a BoshForwarding,
    id: u64,
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.forwarding.pending_responses.lock().remove(&self.id);
    }
}

impl BoshForwarding {
    /// Registers the RPC handlers. Call [`BoshForwarding::set_cluster`] once the cluster engine has started.
    pub(crate) fn register(handlers: &Handlers, bosh: &Arc<Bosh>) -> Arc<Self> {
        let forwarding = Arc::new(Self {
            bosh: Arc::downgrade(bosh),
            cluster: OnceLock::new(),
            next_id: AtomicU64::new(1),
            pending_responses: Mutex::default(),
            in_flight: Mutex::default(),
        });
        let this = Arc::clone(&forwarding);
        handlers.register(move |from, request: Request| {
            let from = NodeId(from);
            if this.in_flight.lock().insert((from, request.id)) {
                tokio::spawn(Arc::clone(&this).handle(from, request));
            }
            std::future::ready(Ok(()))
        });
        let this = Arc::clone(&forwarding);
        handlers.register(move |_, Response { id, response }| {
            if let Some(client) = this.pending_responses.lock().remove(&id) {
                // A client that has disconnected will retry the request.
                let _ = client.send(response);
            }
            std::future::ready(Ok(()))
        });
        forwarding
    }

    /// Enables forwarding to sessions on other nodes.
    pub(crate) fn set_cluster(self: Arc<Self>, cluster: &Arc<Cluster>) {
        // Only the first call sets the cluster.
        let _ = self.cluster.set(Arc::downgrade(cluster));
        if let Some(bosh) = self.bosh.upgrade() {
            bosh.set_forwarder(self);
        }
    }

    fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.get()?.upgrade()
    }

    /// Handles a request forwarded by a peer and sends the response back.
    async fn handle(self: Arc<Self>, from: NodeId, request: Request) {
        let Request { id, body, protection } = request;
        if let Some(bosh) = self.bosh.upgrade() {
            let mut response = bosh.handle_forwarded(body, protection).await;
            if response.body.len() > MAX_RESPONSE_BYTES {
                tracing::warn!(target: "bosh", bytes = response.body.len(), "response is too large to forward to a peer");
                response = BoshResponse::terminated(BoshCondition::UndefinedCondition);
            }
            if let Some(cluster) = self.cluster() {
                let to = Targets::Nodes(vec![from]);
                // If the response is lost, the client retries and the session resends it.
                cluster.call(to, &Response { id, response }, Some(TIMEOUT)).await;
            }
        }
        self.in_flight.lock().remove(&(from, id));
    }

    /// Forwards a request to `server` and waits for the response. Returns `None` if the server is presumed to be gone.
    async fn forward_to(&self, server: u64, body: Bytes, protection: Protection) -> Option<BoshResponse> {
        let Some(cluster) = self.cluster() else {
            return Some(BoshResponse::try_again());
        };
        if is_gone(&cluster, server).await {
            return None;
        }
        let Some(node) = current_node(&cluster.status(), server) else {
            return Some(BoshResponse::try_again());
        };
        let me = cluster.status().node;

        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (client, response) = oneshot::channel();
        self.pending_responses.lock().insert(id, client);
        let _guard = WaitGuard { forwarding: self, id };

        let to = Targets::Nodes(vec![node]);
        let acks = cluster.call(to, &Request { id, body, protection }, Some(TIMEOUT)).await;
        if matches!(acks.first(), Some((_, Ok(())))) {
            let mut status = cluster.watch();
            let lost = async move {
                // An error means that this node is shutting down.
                let _ = status
                    .wait_for(|status| status.node != me || !is_member(status, node))
                    .await;
            };
            tokio::select! {
                Ok(response) = response => return Some(response),
                () = lost => {}
            }
        }
        Some(BoshResponse::try_again())
    }
}

/// Returns whether both this node and `node` are cluster members.
fn is_member(status: &ClusterStatus, node: NodeId) -> bool {
    status.member_status == MemberStatus::Member && status.members.iter().any(|member| member.node == node)
}

/// Returns whether `server` and its sessions are gone, after giving it time to rejoin. This cannot be determined while
/// the local node is joining, leaving or fenced.
async fn is_gone(cluster: &Cluster, server: u64) -> bool {
    let mut updates = cluster.watch();
    let may_be_alive = updates
        .wait_for(|status| status.member_status != MemberStatus::Member || current_node(status, server).is_some());
    let has_timed_out = tokio::time::timeout(REJOIN_TIMEOUT, may_be_alive).await.is_err();
    has_timed_out || updates.borrow().member_status == MemberStatus::Standalone
}

/// Returns the newest node ID under which `server` is a member.
fn current_node(status: &ClusterStatus, server: u64) -> Option<NodeId> {
    let incarnations = status.members.iter().filter(|member| member.server_id == server);
    incarnations.map(|member| member.node).max()
}

impl BoshForwarder for BoshForwarding {
    fn local_server_id(&self) -> u64 {
        self.cluster().map_or(0, |cluster| cluster.server_id())
    }

    fn forward(&self, server: u64, body: Bytes, protection: Protection) -> BoxFuture<'_, Option<BoshResponse>> {
        Box::pin(self.forward_to(server, body, protection))
    }
}
