//! Requests for BOSH sessions of other nodes. A client may wait for its response for a minute, and the links between
//! nodes allow only a few RPCs at a time. So one RPC passes on the request, and another one brings the response.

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
use cluster::{Cluster, ClusterStatus, MemberStatus, NodeId, Targets};
use http_server::{Bosh, BoshCondition, BoshNodes, BoshResponse, BoxFuture};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

/// Timeout for each of the two RPCs.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response that fits into an RPC.
const RESPONSE_BYTES_MAX: usize = 1_000_000;

/// Passes a request on. The answer means that it has arrived.
#[derive(Serialize, Deserialize)]
struct Request {
    /// Number that the response will have.
    id: u64,
    body: Bytes,
}

/// Brings the response.
#[derive(Serialize, Deserialize)]
struct Response {
    id: u64,
    response: BoshResponse,
}

base::rpc::requests! {
    "hearth.bosh-request": Request => ();
    "hearth.bosh-response": Response => ();
}

/// The way between the BOSH sessions of this node and those of the others.
pub(crate) struct BoshForwarding {
    bosh: Weak<Bosh>,
    cluster: OnceLock<Weak<Cluster>>,
    next_id: AtomicU64,
    /// Clients of this node that wait for another one.
    waiting: Mutex<HashMap<u64, oneshot::Sender<BoshResponse>>>,
    /// Requests of other nodes that wait for their response. One may come twice after the loss of a link.
    handling: Mutex<HashSet<(NodeId, u64)>>,
}

/// Removes a client that no longer waits.
struct Waiting<'a> {
    forwarding: &'a BoshForwarding,
    id: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.forwarding.waiting.lock().remove(&self.id);
    }
}

impl BoshForwarding {
    /// Registers the handlers. [`BoshForwarding::join`] must follow.
    pub(crate) fn register(handlers: &Handlers, bosh: &Arc<Bosh>) -> Arc<Self> {
        let forwarding = Arc::new(Self {
            bosh: Arc::downgrade(bosh),
            cluster: OnceLock::new(),
            next_id: AtomicU64::new(1),
            waiting: Mutex::default(),
            handling: Mutex::default(),
        });
        let here = Arc::clone(&forwarding);
        handlers.register(move |from, request: Request| {
            let from = NodeId(from);
            if here.handling.lock().insert((from, request.id)) {
                tokio::spawn(Arc::clone(&here).handle(from, request));
            }
            std::future::ready(Ok(()))
        });
        let here = Arc::clone(&forwarding);
        handlers.register(move |_, Response { id, response }| {
            if let Some(client) = here.waiting.lock().remove(&id) {
                // If the client has gone, it asks again.
                let _ = client.send(response);
            }
            std::future::ready(Ok(()))
        });
        forwarding
    }

    /// From now on, sessions of other nodes can be reached.
    pub(crate) fn join(self: Arc<Self>, cluster: &Arc<Cluster>) {
        // Only the first call counts.
        let _ = self.cluster.set(Arc::downgrade(cluster));
        if let Some(bosh) = self.bosh.upgrade() {
            bosh.set_nodes(self);
        }
    }

    fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.get()?.upgrade()
    }

    /// Answers a request of another node.
    async fn handle(self: Arc<Self>, from: NodeId, request: Request) {
        let Request { id, body } = request;
        if let Some(bosh) = self.bosh.upgrade() {
            let mut response = bosh.answer_here(body).await;
            if response.body.len() > RESPONSE_BYTES_MAX {
                tracing::warn!(target: "bosh", bytes = response.body.len(), "response too large for another node");
                response = BoshResponse::terminated(BoshCondition::UndefinedCondition);
            }
            if let Some(cluster) = self.cluster() {
                let to = Targets::These(vec![from]);
                // If it does not arrive, the client asks again, and gets it from the session.
                cluster.call(to, &Response { id, response }, Some(TIMEOUT)).await;
            }
        }
        self.handling.lock().remove(&(from, id));
    }

    async fn ask(&self, node: NodeId, body: Bytes) -> Option<BoshResponse> {
        let Some(cluster) = self.cluster() else {
            return Some(BoshResponse::try_again());
        };
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (client, response) = oneshot::channel();
        self.waiting.lock().insert(id, client);
        let _waiting = Waiting { forwarding: self, id };
        let to = Targets::These(vec![node]);
        let asked = cluster.call(to, &Request { id, body }, Some(TIMEOUT)).await;
        if matches!(asked.first(), Some((_, Ok(())))) {
            let mut status = cluster.watch();
            let lost = async move {
                // An error means that this server stops.
                let _ = status.wait_for(|status| !is_member(status, node)).await;
            };
            tokio::select! {
                Ok(response) = response => return Some(response),
                () = lost => {}
            }
        }
        (!is_gone(&cluster.status(), node)).then(BoshResponse::try_again)
    }
}

/// Whether this node and another one are members of the cluster.
fn is_member(status: &ClusterStatus, node: NodeId) -> bool {
    status.member_status == MemberStatus::Member && status.members.iter().any(|member| member.node == node)
}

/// Whether a node is gone, and its sessions with it. A node that joins, leaves or is cut off cannot know that.
fn is_gone(status: &ClusterStatus, node: NodeId) -> bool {
    matches!(status.member_status, MemberStatus::Member | MemberStatus::Alone) && !is_member(status, node)
}

impl BoshNodes for BoshForwarding {
    fn me(&self) -> u64 {
        self.cluster().map_or(0, |cluster| cluster.status().node.0)
    }

    fn forward(&self, node: u64, body: Bytes) -> BoxFuture<'_, Option<BoshResponse>> {
        Box::pin(self.ask(NodeId(node), body))
    }
}
