//! Test nodes that record what they receive, and helpers that wait for it without sleeping.

use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::link::{
    Clock, ClusterCa, HandlerError, Identity, LinkEvent, LinkSettings, Links, MAX_BODY_BYTES, Origin, Port, Protocol,
    Purpose, Receiver,
};
use cluster::{Group, NodeId};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

pub(crate) const GROUP: Group = Group { epoch: 1, id: 7 };
/// Message kind: the request is echoed.
pub(crate) const ECHO: u8 = 1;
/// Message kind: the handler never responds.
pub(crate) const NEVER: u8 = 2;
/// Message kind: the request fails.
pub(crate) const FAIL: u8 = 3;
/// Message kind: the response exceeds the size limit.
pub(crate) const OVERSIZED_RESPONSE: u8 = 4;

/// Everything that a node has received.
pub(crate) struct Received {
    pub(crate) data: Mutex<Vec<(NodeId, Bytes)>>,
    pub(crate) notifications: Mutex<Vec<Bytes>>,
    pub(crate) events: Mutex<Vec<LinkEvent>>,
    /// Data is handled only while there are permits.
    pub(crate) data_permits: Arc<Semaphore>,
    /// Streams start only while this is set.
    pub(crate) is_ready: AtomicBool,
    /// Names of the threads that ran data connections and handled data.
    pub(crate) threads: Mutex<BTreeSet<String>>,
    data_runtime: Option<Handle>,
    changed: watch::Sender<u64>,
}

struct RecordingReceiver(Arc<Received>);

impl Receiver for RecordingReceiver {
    fn on_call(&self, _from: Origin, kind: u8, body: Bytes) -> BoxFuture<'static, Result<Bytes, HandlerError>> {
        match kind {
            ECHO => async move { Ok(body) }.boxed(),
            FAIL => async move { Err(HandlerError(body)) }.boxed(),
            OVERSIZED_RESPONSE => async move { Ok(vec![0; MAX_BODY_BYTES + 1].into()) }.boxed(),
            _ => std::future::pending().boxed(),
        }
    }

    fn on_notification(&self, _from: Origin, _kind: u8, body: Bytes) {
        self.0.notifications.lock().push(body);
        self.0.notify();
    }

    fn is_ready(&self, _from: NodeId) -> bool {
        self.0.is_ready.load(Ordering::Acquire)
    }

    fn on_data(&self, from: NodeId, body: Bytes) -> BoxFuture<'static, ()> {
        let received = Arc::clone(&self.0);
        async move {
            received.data_permits.acquire().await.unwrap().forget();
            received.record_thread();
            received.data.lock().push((from, body));
            received.notify();
        }
        .boxed()
    }

    fn runtime(&self) -> Option<Handle> {
        self.0.data_runtime.clone()
    }

    fn on_event(&self, event: LinkEvent) {
        if matches!(
            event,
            LinkEvent::Up {
                purpose: Purpose::Data,
                ..
            }
        ) {
            self.0.record_thread();
        }
        self.0.events.lock().push(event);
        self.0.notify();
    }
}

impl Received {
    fn notify(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    fn record_thread(&self) {
        let name = std::thread::current().name().unwrap_or_default().to_owned();
        self.threads.lock().insert(name);
    }

    /// Waits until the received data meets a condition.
    pub(crate) async fn until(&self, mut satisfied: impl FnMut(&Self) -> bool) {
        let mut changed = self.changed.subscribe();
        with_timeout(changed.wait_for(|_| satisfied(self))).await.unwrap();
    }

    pub(crate) fn data_count(&self) -> usize {
        self.data.lock().len()
    }

    /// Returns how many connections have opened and how many have closed.
    pub(crate) fn count_ups_and_downs(&self, purpose: Purpose) -> (usize, usize) {
        let events = self.events.lock();
        let ups = events
            .iter()
            .filter(|event| matches!(event, LinkEvent::Up { purpose: p, .. } if *p == purpose));
        let downs = events
            .iter()
            .filter(|event| matches!(event, LinkEvent::Down { purpose: p, .. } if *p == purpose));
        (ups.count(), downs.count())
    }
}

/// A node's links, with a record of what they have received.
pub(crate) struct Node {
    pub(crate) links: Arc<Links>,
    pub(crate) received: Arc<Received>,
}

impl Node {
    pub(crate) fn address(&self) -> SocketAddr {
        self.links.addresses()[0]
    }

    pub(crate) fn set_peers(&self, peers: &[(u64, SocketAddr)]) {
        let peers: HashMap<_, _> = peers
            .iter()
            .map(|(node, address)| (NodeId(*node), vec![*address]))
            .collect();
        self.links.set_peers(&peers);
    }

    pub(crate) async fn wait_for_link(&self, node: u64, purpose: Purpose) {
        self.received.until(|_| self.links.is_up(NodeId(node), purpose)).await;
    }
}

/// Factory for test nodes that share a CA.
pub(crate) struct TestGroup {
    ca: Vec<u8>,
}

impl TestGroup {
    pub(crate) fn new() -> Self {
        testkit::descriptors::raise_limit();
        let ca = ClusterCa::generate().unwrap().to_bytes(None).unwrap();
        Self { ca }
    }

    pub(crate) fn identity(&self, node: u64) -> Identity {
        Identity::new(ClusterCa::from_bytes(&self.ca, None).unwrap(), NodeId(node)).unwrap()
    }

    pub(crate) fn identity_with_clock(&self, node: u64, clock: Clock) -> Identity {
        Identity::with_clock(ClusterCa::from_bytes(&self.ca, None).unwrap(), NodeId(node), clock).unwrap()
    }

    pub(crate) fn node(&self, node: u64) -> Node {
        self.node_with(self.identity(node), settings())
    }

    pub(crate) fn node_with_protocol(&self, node: u64, lowest: u16, highest: u16) -> Node {
        let protocol = Protocol { lowest, highest };
        self.node_with(self.identity(node), LinkSettings { protocol, ..settings() })
    }

    /// Starts a node that handles data on a separate runtime.
    pub(crate) fn node_with_data_runtime(&self, node: u64, data_runtime: &Handle) -> Node {
        Self::open(self.identity(node), settings(), Some(data_runtime.clone()))
    }

    pub(crate) fn node_with(&self, identity: Identity, settings: LinkSettings) -> Node {
        Self::open(identity, settings, None)
    }

    fn open(identity: Identity, settings: LinkSettings, data_runtime: Option<Handle>) -> Node {
        let received = Arc::new(Received {
            data: Mutex::default(),
            notifications: Mutex::default(),
            events: Mutex::default(),
            data_permits: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)),
            is_ready: AtomicBool::new(true),
            threads: Mutex::default(),
            data_runtime,
            changed: watch::Sender::new(0),
        });
        let receiver = Arc::new(RecordingReceiver(Arc::clone(&received)));
        let count = AtomicU64::new(identity.node().0);
        let random = Arc::new(move || count.fetch_add(0x9e37_79b9, Ordering::Relaxed));
        let runtime = Handle::current();
        let links = Arc::new(
            Links::open(
                &Port::open(&settings).unwrap(),
                identity,
                settings,
                receiver,
                &runtime,
                random,
            )
            .unwrap(),
        );
        links.set_group(Some(GROUP));
        Node { links, received }
    }
}

pub(crate) fn settings() -> LinkSettings {
    LinkSettings {
        ports: 0..=0,
        interfaces: vec!["127.0.0.1".to_owned()],
        ..LinkSettings::default()
    }
}

/// Starts two nodes and waits until both connections are up.
pub(crate) async fn pair(group: &TestGroup) -> (Node, Node) {
    let one = group.node(1);
    let two = group.node(2);
    introduce(&one, &two);
    for purpose in [Purpose::Control, Purpose::Data] {
        one.wait_for_link(2, purpose).await;
        two.wait_for_link(1, purpose).await;
    }
    (one, two)
}

/// Configures two nodes as each other's peers.
pub(crate) fn introduce(one: &Node, two: &Node) {
    one.set_peers(&[(two.links.node().0, two.address())]);
    two.set_peers(&[(one.links.node().0, one.address())]);
}

/// Awaits `future`, panicking after a timeout that is generous enough for slow machines.
pub(crate) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future)
        .await
        .expect("timed out")
}

pub(crate) fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

pub(crate) fn number(count: u32) -> Bytes {
    Bytes::copy_from_slice(&count.to_be_bytes())
}
