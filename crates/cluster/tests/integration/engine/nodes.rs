//! Harness for in-process clusters, with polling helpers.

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::link::LinkSettings;
use cluster::state::{Change, SizeLimits, StateMachine};
use cluster::{
    CacheDescription, CachedValue, Claims, Cluster, ClusterHandler, ClusterServices, ClusteredCache, Definition,
    Entries, Event, Fence, MemberStatus, Membership, NodeId, Options, Settings, Table, TableKind, Ttl,
};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use storage::{RegisteredNode, Storage};
use testkit::databases::{Kind, TestDatabase, fresh};
use tokio::sync::watch;

/// Timeout for polled conditions, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A database and the nodes that share it.
pub(crate) struct World {
    storage: Storage,
    settings: watch::Sender<Settings>,
    pub(crate) nodes: Vec<Node>,
    database: TestDatabase,
}

/// A node with a cache of each kind.
pub(crate) struct Node {
    pub(crate) caches: ClusteredCache,
    pub(crate) rpc: base::rpc::Handlers,
    /// Cache whose entries are owned by nodes.
    pub(crate) own: Entries<String, u32>,
    /// Cache with up to ten shared entries.
    pub(crate) shared: Entries<String, u32>,
    pub(crate) tickets: Claims<String>,
    /// Number of calls to `ClusterHandler::on_fenced`.
    pub(crate) fenced: Arc<AtomicUsize>,
    cluster: Option<Cluster>,
}

pub(crate) const MAX_SHARED: u64 = 10;

impl World {
    /// Starts standalone nodes.
    pub(crate) async fn standalone(count: usize) -> Self {
        let database = fresh(Kind::Sqlite).await.unwrap();
        let storage = Storage::open(&storage::Options::new(database.url())).await.unwrap();
        let mut world = Self {
            storage,
            settings: watch::Sender::new(Settings::default()),
            nodes: Vec::new(),
            database,
        };
        for _ in 0..count {
            world.add().await;
        }
        world
    }

    /// Starts a node with the same settings on a copy of the current database.
    pub(crate) async fn copied(&self) -> Self {
        let database = fresh(Kind::Sqlite).await.unwrap();
        let [from, to] = [&self.database, &database].map(|database| database.url().trim_start_matches("sqlite:"));
        std::fs::create_dir_all(Path::new(to).parent().unwrap()).unwrap();
        // Recent changes are in the write-ahead log, which is too short to be checkpointed between the two copies.
        for suffix in ["", "-wal"] {
            std::fs::copy(format!("{from}{suffix}"), format!("{to}{suffix}")).unwrap();
        }
        let storage = Storage::open(&storage::Options::new(database.url())).await.unwrap();
        let mut copy = Self {
            storage,
            settings: watch::Sender::new(self.settings.borrow().clone()),
            nodes: Vec::new(),
            database,
        };
        copy.add().await;
        copy
    }

    /// Starts nodes that form a cluster.
    pub(crate) async fn clustered(count: usize) -> Self {
        let world = Self::standalone(count).await;
        world.set_clustering(true).await;
        world
    }

    /// Starts another node with the shared settings.
    pub(crate) async fn add(&mut self) {
        self.add_with(|_| {}).await;
    }

    /// Like [`World::add`], but lets `configure` change the node's options.
    pub(crate) async fn add_with(&mut self, configure: fn(&mut Options)) {
        let number = self.nodes.len();
        let caches = ClusteredCache::new();
        let node = Node {
            own: caches.entries(definition(1, "own", TableKind::Directory, None)),
            shared: caches.entries(definition(2, "shared", TableKind::Shared, Some(MAX_SHARED))),
            tickets: caches.claims(Table::new(4, "tickets", TableKind::Claims)),
            rpc: base::rpc::Handlers::default(),
            caches,
            fenced: Arc::default(),
            cluster: None,
        };
        self.nodes.push(node);
        self.start(number, configure).await;
    }

    async fn start(&mut self, number: usize, configure: fn(&mut Options)) {
        let node = &mut self.nodes[number];
        let services = ClusterServices {
            handler: Arc::new(IdleHandler(Arc::clone(&node.fenced))),
            caches: node.caches.clone(),
            rpc: node.rpc.clone(),
        };
        let mut options = Options {
            node_key: format!("server {number}"),
            name: format!("n{number}"),
            version: "1".to_owned(),
            links: LinkSettings {
                ports: 0..=0,
                interfaces: vec!["127.0.0.1".to_owned()],
                ..LinkSettings::default()
            },
            local_address: [127, 0, 0, 1].into(),
            advertise: None,
            secret: None,
        };
        configure(&mut options);
        let registry = self.storage.cluster().clone();
        let cluster = Cluster::start(options, self.settings.subscribe(), registry, services).await;
        node.cluster = Some(cluster.unwrap());
    }

    /// Changes a setting without waiting for the effect.
    pub(crate) fn set(&self, set: impl FnOnce(&mut Settings)) {
        self.settings.send_modify(set);
    }

    /// Enables or disables clustering and waits for it to take effect on all live nodes.
    pub(crate) async fn set_clustering(&self, is_enabled: bool) {
        self.settings.send_modify(|settings| settings.is_enabled = is_enabled);
        let live: Vec<&Cluster> = self.nodes.iter().filter_map(|node| node.cluster.as_ref()).collect();
        until(|| {
            live.iter().all(|cluster| {
                let status = cluster.status();
                if is_enabled {
                    status.member_status == MemberStatus::Member
                        && status.members.len() == live.len()
                        && cluster.fence().is_open()
                } else {
                    status.member_status == MemberStatus::Standalone
                }
            })
        })
        .await;
    }

    /// Waits until every live node sees `count` members.
    pub(crate) async fn wait_for_members(&self, count: usize) {
        let live = || self.nodes.iter().filter_map(|node| node.cluster.as_ref());
        until(|| live().all(|cluster| cluster.status().members.len() == count)).await;
    }

    /// Returns the servers in the registry.
    pub(crate) async fn registered(&self) -> Vec<RegisteredNode> {
        self.storage.cluster().nodes().await.unwrap()
    }

    /// Stops a node as if its process had died.
    pub(crate) fn kill(&mut self, number: usize) {
        self.nodes[number].cluster = None;
    }

    /// Simulates a paused process by having two peers each block one of the node's two cluster threads.
    pub(crate) fn freeze(&self, number: usize, time: Duration) {
        let frozen = self.nodes[number].id();
        let others = self.nodes.iter().filter(|node| node.id() != frozen);
        for other in others.take(2) {
            let membership = other.cluster().membership().unwrap();
            membership.send(frozen, time.as_millis().to_string().into()).unwrap();
        }
    }

    /// Returns the index of the leader.
    pub(crate) fn leader(&self) -> usize {
        let is_leader = |node: &Node| {
            let status = node.cluster.as_ref()?.status();
            (status.leader == Some(status.node)).then_some(())
        };
        self.nodes.iter().position(|node| is_leader(node).is_some()).unwrap()
    }
}

impl Node {
    pub(crate) fn cluster(&self) -> &Cluster {
        self.cluster.as_ref().unwrap()
    }

    pub(crate) fn id(&self) -> NodeId {
        self.cluster().status().node
    }

    /// Subscribes to all events. The first ones describe the current state.
    pub(crate) fn events(&self) -> tokio::sync::mpsc::UnboundedReceiver<Event> {
        let (sender, receiver) = tokio::sync::mpsc::unbounded_channel();
        self.cluster().subscribe("test", move |event| {
            let result = sender.send(event).map_err(|_| "receiver dropped".to_owned());
            std::future::ready(result)
        });
        receiver
    }

    /// Returns the entries of both caches, sorted.
    pub(crate) fn entries(&self) -> Vec<(String, u32)> {
        let mut all: Vec<(String, CachedValue<u32>)> = self.own.entries();
        all.extend(self.shared.entries());
        let mut all: Vec<_> = all.into_iter().map(|(key, cached)| (key, cached.value)).collect();
        all.sort();
        all
    }

    pub(crate) async fn put_own(&self, key: &str, value: u32) {
        self.own.put(&key.to_owned(), &value, Ttl::Forever).await.unwrap();
    }

    pub(crate) async fn put_shared(&self, key: &str, value: u32) {
        self.shared.put(&key.to_owned(), &value, Ttl::Forever).await.unwrap();
    }
}

pub(crate) fn pairs(expected: &[(&str, u32)]) -> Vec<(String, u32)> {
    let pairs = expected.iter().map(|(key, value)| ((*key).to_owned(), *value));
    pairs.collect()
}

fn definition(id: u8, name: &'static str, kind: TableKind, entries: Option<u64>) -> Definition {
    Definition {
        table: Table::new(id, name, kind),
        limits: SizeLimits { entries, bytes: None },
        description: CacheDescription::UNKNOWN,
    }
}

/// Waits until a condition holds.
#[track_caller]
pub(crate) fn until(condition: impl Fn() -> bool) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        let began = Instant::now();
        while !condition() {
            assert!(began.elapsed() < TIMEOUT, "timeout at {caller}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Waits until a value equals the expected one.
#[track_caller]
pub(crate) fn until_eq<T: PartialEq + Debug>(actual: impl Fn() -> T, expected: T) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        let began = Instant::now();
        while actual() != expected {
            assert!(
                began.elapsed() < TIMEOUT,
                "timeout at {caller} while waiting for {expected:?}; the value is {:?}",
                actual()
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// A `ClusterHandler` that counts `on_fenced` calls and stalls on request.
struct IdleHandler(Arc<AtomicUsize>);

impl ClusterHandler for IdleHandler {
    fn on_joined(&self, _: &Arc<Membership>, _: &StateMachine) {}

    fn publish(&self, _: Arc<Membership>, _: Vec<(NodeId, Vec<Bytes>)>) -> BoxFuture<'static, ()> {
        std::future::ready(()).boxed()
    }

    fn on_state_changed(&self, _: &Arc<Membership>, _: &StateMachine, _: &[Change]) {}

    fn on_node_lost(&self, _: NodeId, _: Vec<Bytes>, _: Duration) {}

    fn on_undelivered(&self, _: NodeId, _: Vec<Bytes>) {}

    fn on_fenced(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn on_left(&self, _fence: Arc<Fence>) -> BoxFuture<'static, ()> {
        std::future::ready(()).boxed()
    }

    /// Blocks a cluster thread for the number of milliseconds given in the message.
    fn on_message(&self, _: NodeId, body: Bytes) -> BoxFuture<'static, ()> {
        async move {
            let millis = std::str::from_utf8(&body).unwrap().parse().unwrap();
            std::thread::sleep(Duration::from_millis(millis));
        }
        .boxed()
    }
}
