//! Support for `across_nodes!` in scenario tests (*stories*) whose clients connect over real sockets.
//!
//! [`Server::client`] assigns each full JID its own node, which the client also uses for resumption. The story's
//! [`Server`] is node 1 and handles only the connections that the story opens manually.
//!
//! The cluster is *settled*, meaning that all traffic between nodes is delivered and processed, before each
//! `Server::client` call and resumption, and whenever a client synchronizes with its server (`Client::receive_all`,
//! `SmClient::settle`).

use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use protocol::Jid;
use router::Router;
use tokio::{sync::Mutex as AsyncMutex, task::JoinHandle};

use super::{RUN, deliver, settle_nodes, update_run};
use crate::{
    databases::TestDatabase,
    server::{Server, Setup},
    test_cluster::ClusterHarness,
};

/// Number of nodes available to clients. They all start before the story does, because a membership change in the
/// middle of it would make the routers redeliver stored messages.
const CLIENT_NODES: u16 = 4;

/// The nodes behind a story's [`Server`].
pub(crate) struct SocketCluster {
    cluster: Arc<ClusterHarness>,
    routers: Vec<Arc<Router>>,
    client_nodes: Vec<Server>,
    /// The client assigned to each node, indexed like `client_nodes`.
    clients: Mutex<Vec<Jid>>,
    /// Held while delivering frames, to preserve per-link ordering.
    delivery_lock: Arc<AsyncMutex<()>>,
    delivery_task: JoinHandle<()>,
}

impl SocketCluster {
    /// Forms a cluster of `first` and the clients' nodes.
    pub(crate) async fn open(first: &Arc<Router>, database: &Arc<TestDatabase>, setup: &Setup) -> Arc<Self> {
        let cluster = Arc::new(ClusterHarness::standalone(0).await);
        let delivery_lock = Arc::new(AsyncMutex::new(()));
        let delivery_task = tokio::spawn(deliver(cluster.clone(), delivery_lock.clone()));
        cluster.join_router(1, first).await;

        let mut routers = vec![first.clone()];
        let mut client_nodes = Vec::new();
        for node in 2..2 + CLIENT_NODES {
            let server = Server::with_shared_database(database, node, setup.clone()).await;
            cluster.join_router(u64::from(node), &server.router).await;
            routers.push(server.router.clone());
            client_nodes.push(server);
        }

        let this = Arc::new(Self {
            cluster,
            routers,
            client_nodes,
            clients: Mutex::default(),
            delivery_lock,
            delivery_task,
        });
        update_run(|run| run.sockets = Arc::downgrade(&this));
        this
    }

    /// Returns the direct TLS socket address of the node reserved for this client.
    pub(crate) fn address_for(&self, client: &Jid) -> SocketAddr {
        let mut clients = self.clients.lock();
        let index = clients
            .iter()
            .position(|assigned| assigned == client)
            .unwrap_or(clients.len());
        if index == clients.len() {
            clients.push(client.clone());
        }
        update_run(|run| run.has_remote_client = true);

        let node = self.client_nodes.get(index);
        node.expect("the story has more than CLIENT_NODES clients").direct_tls
    }
}

impl Drop for SocketCluster {
    fn drop(&mut self) {
        self.delivery_task.abort();
    }
}

/// Waits until the current story's cluster is idle. Does nothing if the story is running against a single node.
pub(crate) async fn settle_cluster() {
    let current = RUN.with_borrow(|run| Weak::upgrade(&run.as_ref()?.sockets));
    if let Some(nodes) = current {
        settle_nodes(&nodes.cluster, &nodes.delivery_lock, nodes.routers.clone()).await;
    }
}
