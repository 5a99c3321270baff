//! Reruns a *story*, a scenario test written for a single node, with every client on a different node. See
//! [`across_nodes!`](crate::across_nodes).
//!
//! The story's [`Harness`] is node 1 and serves the first client. Each additional full JID gets a new node, which is
//! reused on reconnect.
//!
//! Every client action *settles* the cluster before returning: it delivers all frames (messages between nodes) and
//! waits for the resulting work. Assertions therefore never have to wait.

pub(crate) mod sockets;

use std::{
    cell::RefCell,
    sync::{Arc, OnceLock, Weak},
};

use futures_util::future::BoxFuture;
use im::LiveSettings;
use parking_lot::Mutex;
use protocol::Jid;
use router::{Feature, Router};
use storage::Options;
use tokio::{sync::Mutex as AsyncMutex, task::JoinHandle, time::timeout};

use super::{ClusterHarness, database_url};
use crate::{
    fake_remote_servers::FakeRemoteServers,
    test_rooms::{RoomFeature, RoomSetup},
    test_router::Harness,
    wire::DEADLINE,
};

/// Generates an `across_nodes::NAME` test for each listed story in this module. The generated test calls the original
/// function, so the body is compiled only once.
#[macro_export]
macro_rules! across_nodes {
    ($($story:ident),+ $(,)?) => {
        mod across_nodes {
            $(
                #[test]
                fn $story() {
                    $crate::test_cluster::across_nodes::run(super::$story);
                }
            )+
        }
    };
}

/// Keeps a story that creates clients in a loop from exhausting threads and file descriptors.
const MAX_NODES: u16 = 16;

thread_local! {
    /// Set while this thread runs a story across nodes. `#[tokio::test]` polls the story on the calling thread.
    static RUN: RefCell<Option<Run>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Run {
    clusters: Vec<Weak<StoryCluster>>,
    sockets: Weak<sockets::SocketCluster>,
    has_remote_client: bool,
}

/// Runs a story with every client on a different node.
///
/// # Panics
/// If the story fails, or never has a client on a second node.
pub fn run(story: fn()) {
    RUN.set(Some(Run::default()));
    let outcome = std::panic::catch_unwind(story);
    let finished_run = RUN.take();

    if let Err(panic) = outcome {
        std::panic::resume_unwind(panic);
    }
    let has_remote_client = finished_run.is_some_and(|run| run.has_remote_client);
    assert!(
        has_remote_client,
        "the story used only one node; remove it from `across_nodes!`"
    );
}

/// Settles the cluster after a story has called its router directly. Does nothing unless the story runs across nodes.
pub async fn settle(router: &Router) {
    if let Some(cluster) = StoryCluster::containing(router) {
        cluster.settle().await;
    }
}

/// The nodes behind a story's [`Harness`].
pub(crate) struct StoryCluster {
    cluster: Arc<ClusterHarness>,
    settings: LiveSettings,
    router_settings: router::Settings,
    feature: Option<Arc<dyn Feature>>,
    rooms: OnceLock<RoomSetup>,
    remote_servers: Mutex<Option<FakeRemoteServers>>,
    nodes: Mutex<Vec<Arc<Harness>>>,
    /// The client assigned to each node, indexed like `nodes`. The lock is held while a node starts.
    clients: AsyncMutex<Vec<Jid>>,
    /// Held while delivering frames, to preserve per-link ordering.
    delivery_lock: Arc<AsyncMutex<()>>,
    /// Delivers frames while the story waits for work that depends on them.
    delivery_task: JoinHandle<()>,
}

impl StoryCluster {
    /// Returns whether the current story runs across nodes.
    pub(crate) fn is_requested() -> bool {
        RUN.with_borrow(Option::is_some)
    }

    /// Returns the current story's cluster that contains `router`, if any.
    pub(crate) fn containing(router: &Router) -> Option<Arc<Self>> {
        let is_same = |other: &Arc<Router>| std::ptr::eq(Arc::as_ptr(other), router);
        let clusters = RUN.with_borrow(|run| run.as_ref().map(|run| run.clusters.clone()))?;
        clusters
            .iter()
            .filter_map(Weak::upgrade)
            .find(|cluster| cluster.routers().iter().any(is_same))
    }

    /// Starts a single-node cluster and returns the story's harness.
    pub(crate) async fn open(
        settings: LiveSettings,
        router_settings: router::Settings,
        feature: Option<Arc<dyn Feature>>,
    ) -> Harness {
        let cluster = Arc::new(ClusterHarness::standalone(0).await);
        let file = cluster.dir.path().join("hearth.db");
        crate::databases::copy_sqlite_template(&file)
            .await
            .expect("failed to copy the database template");

        let delivery_lock = Arc::new(AsyncMutex::new(()));
        let delivery_task = tokio::spawn(deliver(cluster.clone(), delivery_lock.clone()));
        let this = Arc::new(Self {
            cluster,
            settings,
            router_settings,
            feature,
            rooms: OnceLock::new(),
            remote_servers: Mutex::default(),
            nodes: Mutex::default(),
            clients: AsyncMutex::default(),
            delivery_lock,
            delivery_task,
        });
        update_run(|run| run.clusters.push(Arc::downgrade(&this)));

        let first = this.start_node().await;
        first.in_cluster(this)
    }

    /// Returns the node reserved for this client, starting it if necessary.
    pub(crate) async fn node_for(&self, client: &Jid) -> Arc<Harness> {
        let mut clients = self.clients.lock().await;
        let index = clients
            .iter()
            .position(|assigned| assigned == client)
            .unwrap_or(clients.len());
        if index == clients.len() {
            clients.push(client.clone());
        }

        let running = self.nodes.lock().get(index).cloned();
        match running {
            Some(node) => node,
            None => Box::pin(self.start_node()).await,
        }
    }

    async fn start_node(&self) -> Arc<Harness> {
        let number = u16::try_from(self.nodes.lock().len() + 1).expect("node number should fit in u16");
        assert!(
            number <= MAX_NODES,
            "the story has too many clients for `across_nodes!`"
        );

        let options = Options {
            node: number,
            ..Options::new(database_url(self.cluster.dir.path()))
        };
        let room_feature = Arc::new(RoomFeature::default());
        let feature = match self.rooms.get() {
            Some(_) => Some(Arc::clone(&room_feature) as Arc<dyn Feature>),
            None => self.feature.clone(),
        };
        let node = Harness::assemble(
            options,
            self.settings.clone(),
            self.router_settings.clone(),
            None,
            feature,
        )
        .await;
        let node = Arc::new(node);

        let remote_servers = self.remote_servers.lock().clone();
        if let Some(remote_servers) = remote_servers {
            node.router.services().set_remote(Arc::new(remote_servers));
        }
        // The join delivers its own handshake.
        let delivering = self.delivery_lock.lock().await;
        self.cluster.join_router(u64::from(number), &node.router).await;
        drop(delivering);
        if let Some(rooms) = self.rooms.get() {
            rooms.serve(&node, &room_feature).await;
        }

        self.nodes.lock().push(node.clone());
        self.settle().await;
        node
    }

    /// Asserts that a new client has its node to itself, and that all nodes locate it there.
    pub(crate) fn verify_placement(&self, client: &Jid, home: &Arc<Router>) {
        let node = home.context().node();
        let sessions = home.directory().all();
        assert!(
            sessions.iter().all(|session| session.jid == *client),
            "{client} shares node {node}"
        );
        for router in self.routers() {
            assert_eq!(
                router.context().session_node(client),
                Some(node),
                "wrong node for {client}"
            );
        }
        update_run(|run| run.has_remote_client |= node > 1);
    }

    /// Enables the MUC service on nodes started after this call.
    pub(crate) fn set_rooms(&self, rooms: RoomSetup) {
        assert_eq!(self.nodes.lock().len(), 1, "rooms must start before the second client");
        assert!(self.rooms.set(rooms).is_ok(), "rooms were already started");
    }

    /// Connects all current and future nodes to the same fake remote servers.
    pub(crate) fn set_remote_servers(&self, remote_servers: &FakeRemoteServers) {
        *self.remote_servers.lock() = Some(remote_servers.clone());
        for router in self.routers() {
            router.services().set_remote(Arc::new(remote_servers.clone()));
        }
    }

    /// Waits until no frame is in flight, no node has work left, and all messages are stored.
    pub(crate) fn settle(&self) -> BoxFuture<'_, ()> {
        settle_nodes(&self.cluster, &self.delivery_lock, self.routers())
    }

    /// Returns `true` if no frame is queued or being handled.
    pub(crate) fn is_quiet(&self) -> bool {
        is_quiet(&self.cluster, &self.delivery_lock)
    }

    pub(crate) fn routers(&self) -> Vec<Arc<Router>> {
        self.nodes.lock().iter().map(|node| node.router.clone()).collect()
    }
}

impl Drop for StoryCluster {
    fn drop(&mut self) {
        self.delivery_task.abort();
    }
}

fn update_run(update: impl FnOnce(&mut Run)) {
    RUN.with_borrow_mut(|run| update(run.as_mut().expect("clients must connect on the story's thread")));
}

/// Runs delivery rounds until the cluster is idle. The future is boxed because every step of every story would
/// otherwise embed it.
fn settle_nodes<'a>(
    cluster: &'a ClusterHarness,
    delivery_lock: &'a AsyncMutex<()>,
    routers: Vec<Arc<Router>>,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let rounds = async { while !settle_once(cluster, delivery_lock, &routers).await {} };
        timeout(DEADLINE, rounds)
            .await
            .expect("timed out waiting for the cluster to settle");
    })
}

/// Delivers the queued frames and waits for the resulting work. Returns `true` if that caused no further frames or
/// work.
async fn settle_once(cluster: &ClusterHarness, delivery_lock: &AsyncMutex<()>, routers: &[Arc<Router>]) -> bool {
    let sent_before = cluster.frames_sent();
    deliver_queued(cluster, delivery_lock).await;

    for router in routers {
        router.settled().await;
        // Fails only if the story has made the database unavailable.
        let _ = router.storage().log().flush().await;
    }
    // Let untracked tasks run.
    tokio::task::yield_now().await;

    cluster.frames_sent() == sent_before
        && is_quiet(cluster, delivery_lock)
        && routers.iter().all(|router| router.is_settled())
}

fn is_quiet(cluster: &ClusterHarness, delivery_lock: &AsyncMutex<()>) -> bool {
    cluster.network.is_empty() && delivery_lock.try_lock().is_ok()
}

async fn deliver(cluster: Arc<ClusterHarness>, delivery_lock: Arc<AsyncMutex<()>>) {
    loop {
        cluster.network.frame_sent.notified().await;
        deliver_queued(&cluster, &delivery_lock).await;
    }
}

async fn deliver_queued(cluster: &ClusterHarness, delivery_lock: &AsyncMutex<()>) {
    let _delivering = delivery_lock.lock().await;
    cluster.deliver_frames().await;
}
