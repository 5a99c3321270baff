//! State shared by all tasks of a node's links.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use foldhash::fast::RandomState;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use transport::{ListenSocket, Socket};

use super::connection;
use super::control::Control;
use super::dial::keep_connected;
use super::frame::Header;
use super::handshake::{HandshakeDone, HandshakeError, answer};
use super::hello::{Hello, Purpose, Refusal, send_frame};
use super::identity::Identity;
use super::listener::{PendingConnections, PendingSlot};
use super::peer::{ActiveConnection, Arrived, Peer};
use super::receiver::Receiver;
use super::settings::LinkSettings;
use crate::{Group, NodeId};

/// Limit for the number of peers. A cluster with one Raft group has about twenty.
const MAX_PEERS: usize = 256;
/// Limit for remembered dead node ids. Ids are never reused, and connections of much older ids have timed out long ago.
const MAX_REMEMBERED_DEAD: usize = 4096;
/// Number of handled messages after which an acknowledgement is sent, and the longest delay before it. An
/// acknowledgement also goes along with any other frame. The peer needs it only to forget messages, so one for each
/// message would cost too much. But messages without an acknowledgement are delivered again another way if this process
/// dies, so the delay is short.
const ACK_MESSAGES: u64 = 64;
const ACK_DELAY: Duration = Duration::from_millis(10);

/// Source of random numbers, so that retries of different nodes do not coincide.
pub type Random = Arc<dyn Fn() -> u64 + Send + Sync>;

pub(crate) struct Core {
    pub(crate) identity: Identity,
    pub(crate) settings: LinkSettings,
    pub(crate) receiver: Arc<dyn Receiver>,
    pub(crate) runtime: Handle,
    pub(crate) random: Random,
    pub(crate) stop: CancellationToken,
    pub(crate) began: Instant,
    pub(crate) strangers: AtomicU64,
    pub(crate) group: Mutex<Option<Group>>,
    peers: Mutex<HashMap<NodeId, Arc<Peer>, RandomState>>,
    dead: Mutex<BTreeSet<NodeId>>,
    connections: AtomicU64,
    pending: Arc<PendingConnections>,
}

/// A connection that its peer has accepted, ready to run.
pub(crate) struct Admitted {
    pub(crate) peer: Arc<Peer>,
    pub(crate) connection: u64,
    pub(crate) close: CancellationToken,
    pub(crate) group: Option<Group>,
    pub(crate) purpose: Purpose,
    pub(crate) control: Option<(Arc<Control>, mpsc::Receiver<super::control::Queued>)>,
}

impl Admitted {
    /// Removes the connection again, because it broke before it ran.
    pub(crate) fn abandon(self) {
        if let Some((control, queued)) = self.control {
            drop(queued);
            control.close();
        }
        self.peer.remove_connection(self.purpose, self.connection);
    }
}

impl Core {
    pub(crate) fn new(
        identity: Identity,
        settings: LinkSettings,
        receiver: Arc<dyn Receiver>,
        runtime: Handle,
        random: Random,
    ) -> Self {
        Self {
            identity,
            settings,
            receiver,
            runtime,
            random,
            stop: CancellationToken::new(),
            began: Instant::now(),
            strangers: AtomicU64::new(0),
            group: Mutex::new(None),
            peers: Mutex::default(),
            dead: Mutex::default(),
            connections: AtomicU64::new(0),
            pending: Arc::default(),
        }
    }

    pub(crate) fn node(&self) -> NodeId {
        self.identity.node()
    }

    pub(crate) fn group(&self) -> Option<Group> {
        *self.group.lock()
    }

    pub(crate) fn peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peers.lock().get(&node).cloned()
    }

    pub(crate) fn peers(&self) -> Vec<Arc<Peer>> {
        self.peers.lock().values().cloned().collect()
    }

    /// Builds our `Hello` for a node, or for any node at an address.
    pub(crate) fn hello(&self, purpose: Purpose, to: Option<NodeId>) -> Hello {
        let known = to.and_then(|to| self.peer(to));
        let hello = Hello {
            protocol: self.settings.protocol,
            node: self.node(),
            group: self.group(),
            address: self.settings.address,
            name: self.settings.name.clone(),
            version: self.settings.version.clone(),
            purpose,
            to,
            received: known.map_or(0, |peer| peer.received()),
        };
        hello.trimmed()
    }

    /// Builds our `Hello` in answer to another one.
    pub(crate) fn hello_to(&self, caller: &Hello) -> Hello {
        self.hello(caller.purpose, Some(caller.node))
    }

    /// Returns the peer, and creates it if it is new.
    pub(crate) fn get_or_add_peer(self: &Arc<Self>, node: NodeId) -> Result<Arc<Peer>, Refusal> {
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.get(&node) {
            return Ok(Arc::clone(peer));
        }
        if self.dead.lock().contains(&node) {
            return Err(Refusal::Dead);
        }
        if peers.len() >= MAX_PEERS {
            return Err(Refusal::Full);
        }
        let (peer, arrivals) = Peer::new(node);
        peers.insert(node, Arc::clone(&peer));
        drop(peers);
        self.data_runtime()
            .spawn(handle_arrivals(Arc::clone(self), Arc::clone(&peer), arrivals));
        for purpose in [Purpose::Control, Purpose::Data] {
            self.runtime
                .spawn(keep_connected(Arc::clone(self), Arc::clone(&peer), purpose));
        }
        Ok(peer)
    }

    /// Runtime in which data connections are read, written and handled.
    pub(crate) fn data_runtime(&self) -> Handle {
        self.receiver.runtime().unwrap_or_else(|| self.runtime.clone())
    }

    /// Removes a dead node. It is never linked to again.
    pub(crate) fn remove_dead_peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        let mut peers = self.peers.lock();
        let mut dead = self.dead.lock();
        dead.insert(node);
        if dead.len() > MAX_REMEMBERED_DEAD {
            dead.pop_first();
        }
        peers.remove(&node)
    }

    /// Accepts a connection after its handshake, and assigns it to its peer.
    pub(crate) fn admit(
        self: &Arc<Self>,
        hello: &Hello,
        purpose: Purpose,
        we_called: bool,
    ) -> Result<Admitted, Refusal> {
        let group = self.group();
        if purpose == Purpose::Data && (group.is_none() || group != hello.group) {
            return Err(Refusal::OtherGroup);
        }
        let peer = self.get_or_add_peer(hello.node)?;
        let connection = self.connections.fetch_add(1, Ordering::Relaxed) + 1;
        let control = (purpose == Purpose::Control).then(Control::new);
        let control = control.map(|(control, queued)| (Arc::new(control), queued));
        let close = peer.gone.child_token();
        let active = ActiveConnection {
            connection,
            preferred: we_called == (self.node() < hello.node),
            close: close.clone(),
            group,
            control: control.as_ref().map(|(control, _)| Arc::clone(control)),
            hello: hello.clone(),
        };
        if !peer.admit(purpose, active, hello.received) {
            return Err(Refusal::Superfluous);
        }
        peer.mark_heard(Instant::now());
        Ok(Admitted {
            peer,
            connection,
            close,
            group,
            purpose,
            control,
        })
    }

    fn count_stranger(&self, reason: &'static str) {
        self.strangers.fetch_add(1, Ordering::Relaxed);
        base::metrics::CLUSTER_STRANGERS.with(reason).increment();
    }
}

/// Accepts connections until the links stop. Each handshake runs in a task of its own, so that no node waits for a
/// stranger.
pub(crate) async fn accept(core: Arc<Core>, listener: ListenSocket) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = core.stop.cancelled() => return,
        };
        match accepted {
            Ok((stream, address)) => match core.pending.enter(address.ip()) {
                Some(slot) => {
                    let handling = handle_incoming(Arc::clone(&core), stream, address.ip(), slot);
                    drop(core.runtime.spawn(handling));
                }
                None => core.count_stranger("full"),
            },
            // No file descriptors or memory left: other connections must end first.
            Err(error) if is_shortage(&error) => tokio::time::sleep(core.settings.ping_interval).await,
            Err(_) => {}
        }
    }
}

fn is_shortage(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(nix::libc::EMFILE | nix::libc::ENFILE | nix::libc::ENOMEM | nix::libc::ENOBUFS)
    )
}

async fn handle_incoming(core: Arc<Core>, stream: Socket, address: IpAddr, slot: PendingSlot) {
    let handshake = tokio::select! {
        handshake = answer(&core, stream) => handshake,
        () = core.stop.cancelled() => return,
    };
    drop(slot);
    match handshake {
        Ok(handshake) => welcome(core, handshake).await,
        Err(HandshakeError::Refused(Refusal::NotRegistered)) => {
            core.count_stranger("not-registered");
            if let Some(servers) = core.identity.servers() {
                servers.on_refused(address);
            }
        }
        Err(HandshakeError::Refused(refusal)) => {
            tracing::debug!(target: "cluster", %address, "refused a connection of a node: {refusal}");
        }
        Err(error) => {
            core.count_stranger("stranger");
            tracing::debug!(target: "cluster", %address, "closed a connection from outside the cluster: {error}");
        }
    }
}

async fn welcome(core: Arc<Core>, mut handshake: HandshakeDone) {
    let purpose = handshake.hello.purpose;
    if purpose == Purpose::Probe {
        let _ = send_frame(&mut handshake.writer, &Header::Welcome).await;
        return;
    }
    match core.admit(&handshake.hello, purpose, false) {
        Ok(admitted) => {
            let sent = tokio::time::timeout(
                core.settings.silence,
                send_frame(&mut handshake.writer, &Header::Welcome),
            )
            .await;
            if matches!(sent, Ok(Ok(()))) {
                connection::start(&core, admitted, handshake);
            } else {
                admitted.abandon();
            }
        }
        Err(refusal) => {
            let _ = send_frame(&mut handshake.writer, &Header::Refused(refusal)).await;
        }
    }
}

/// Passes a peer's messages to the handler, one after another, independent of its connections. Messages that arrived
/// before the peer died are handled too.
async fn handle_arrivals(core: Arc<Core>, peer: Arc<Peer>, mut arrivals: mpsc::Receiver<Arrived>) {
    let ack_timer = tokio::time::sleep(ACK_DELAY);
    tokio::pin!(ack_timer);
    let mut is_armed = false;
    loop {
        let arrival = tokio::select! {
            biased;
            arrival = arrivals.recv() => arrival,
            () = peer.gone.cancelled() => return,
            () = core.stop.cancelled() => return,
            () = &mut ack_timer, if is_armed => {
                is_armed = false;
                if peer.unacked() > 0 {
                    peer.writable.notify_one();
                }
                continue;
            }
        };
        let Some((number, body)) = arrival else { return };
        core.receiver.on_data(peer.node, body).await;
        peer.handled.store(number, Ordering::Release);
        if !is_armed {
            is_armed = true;
            ack_timer.as_mut().reset(Instant::now() + ACK_DELAY);
        }
        if peer.unacked() >= ACK_MESSAGES {
            peer.writable.notify_one();
        }
    }
}
