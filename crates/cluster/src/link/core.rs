//! State shared by all link tasks, along with the accept loop.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::hash::RandomState;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use transport::{ListenSocket, Socket};

use super::connection;
use super::control::Control;
use super::delivery::Delivery;
use super::dial::keep_connected;
use super::frame::Header;
use super::handshake::{CompletedHandshake, HandshakeError, respond};
use super::hello::{Hello, Purpose, Rejection, send_frame};
use super::identity::Identity;
use super::listener::{PendingConnections, PendingSlot};
use super::peer::{ActiveConnection, Peer};
use super::receiver::Receiver;
use super::settings::LinkSettings;
use crate::{Group, NodeId};

/// Maximum number of peers, well above the twenty or so expected in a single Raft group.
const MAX_PEERS: usize = 256;
/// Maximum number of dead node IDs to remember. Evicting the oldest is safe, because IDs are never reused and those
/// nodes' connections timed out long ago.
const MAX_REMEMBERED_DEAD: usize = 4096;

/// Random number source for retry jitter.
pub type Random = Arc<dyn Fn() -> u64 + Send + Sync>;

pub(crate) struct Core {
    pub(crate) identity: Identity,
    pub(crate) settings: LinkSettings,
    pub(crate) receiver: Arc<dyn Receiver>,
    pub(crate) runtime: Handle,
    pub(crate) random: Random,
    pub(crate) stop: CancellationToken,
    /// Stops the delivery of inbound messages. A child of `stop`.
    pub(crate) stop_delivery: CancellationToken,
    /// The peers whose messages may still reach the handler.
    pub(crate) delivering: watch::Sender<BTreeSet<NodeId>>,
    /// Origin for ping timestamps.
    pub(crate) started_at: Instant,
    /// Number of connections dropped without being authenticated as a peer.
    pub(crate) unauthenticated: AtomicU64,
    pub(crate) group: Mutex<Option<Group>>,
    peers: Mutex<HashMap<NodeId, Arc<Peer>, RandomState>>,
    dead_nodes: Mutex<BTreeSet<NodeId>>,
    last_connection_id: AtomicU64,
    /// Limits the number of incoming connections that have not completed the handshake.
    pending: Arc<PendingConnections>,
}

/// A connection that has been registered with its `Peer` and is ready to run.
pub(crate) struct AdmittedConnection {
    pub(crate) peer: Arc<Peer>,
    /// Connection ID, which distinguishes this connection from earlier and later ones to the same peer.
    pub(crate) connection: u64,
    pub(crate) close: CancellationToken,
    pub(crate) group: Option<Group>,
    pub(crate) purpose: Purpose,
    pub(crate) control: Option<(Arc<Control>, mpsc::Receiver<super::control::QueuedFrame>)>,
}

impl AdmittedConnection {
    /// Unregisters a connection that failed before it started running.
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
        let stop = CancellationToken::new();
        Self {
            identity,
            settings,
            receiver,
            runtime,
            random,
            stop_delivery: stop.child_token(),
            stop,
            delivering: watch::Sender::new(BTreeSet::new()),
            started_at: Instant::now(),
            unauthenticated: AtomicU64::new(0),
            group: Mutex::new(None),
            peers: Mutex::default(),
            dead_nodes: Mutex::default(),
            last_connection_id: AtomicU64::new(0),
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

    /// Builds a `Hello` addressed to `to`, or to whichever node is listening if `None`.
    pub(crate) fn hello(&self, purpose: Purpose, to: Option<NodeId>) -> Hello {
        let recipient = to.and_then(|to| self.peer(to));
        let hello = Hello {
            protocol: self.settings.protocol,
            node: self.node(),
            group: self.group(),
            address: self.settings.address,
            name: self.settings.name.clone(),
            version: self.settings.version.clone(),
            purpose,
            to,
            received: recipient.map_or(0, |peer| peer.last_received()),
        };
        hello.truncated()
    }

    /// Builds the reply to an initiator's `Hello`.
    pub(crate) fn reply_hello(&self, caller: &Hello) -> Hello {
        self.hello(caller.purpose, Some(caller.node))
    }

    /// Returns the peer for `node`, creating it and spawning its tasks if necessary.
    pub(crate) fn get_or_add_peer(self: &Arc<Self>, node: NodeId) -> Result<Arc<Peer>, Rejection> {
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.get(&node) {
            return Ok(Arc::clone(peer));
        }
        if self.dead_nodes.lock().contains(&node) {
            return Err(Rejection::Dead);
        }
        if peers.len() >= MAX_PEERS {
            return Err(Rejection::Full);
        }
        let (peer, inbound) = Peer::new(node);
        peers.insert(node, Arc::clone(&peer));
        let delivery = Delivery::new(Arc::clone(self), Arc::clone(&peer));
        drop(peers);

        self.data_runtime().spawn(delivery.run(inbound));
        for purpose in [Purpose::Control, Purpose::Data] {
            self.runtime
                .spawn(keep_connected(Arc::clone(self), Arc::clone(&peer), purpose));
        }
        Ok(peer)
    }

    /// Returns the runtime for data connections and their message handlers.
    pub(crate) fn data_runtime(&self) -> Handle {
        self.receiver.runtime().unwrap_or_else(|| self.runtime.clone())
    }

    /// Removes a dead peer and bars it from reconnecting.
    pub(crate) fn remove_dead_peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        let mut peers = self.peers.lock();
        let mut dead = self.dead_nodes.lock();
        dead.insert(node);
        if dead.len() > MAX_REMEMBERED_DEAD {
            dead.pop_first();
        }
        peers.remove(&node)
    }

    /// Registers a connection with its peer after a successful handshake.
    pub(crate) fn admit(
        self: &Arc<Self>,
        hello: &Hello,
        purpose: Purpose,
        is_initiator: bool,
    ) -> Result<AdmittedConnection, Rejection> {
        let group = self.group();
        if purpose == Purpose::Data && (group.is_none() || group != hello.group) {
            return Err(Rejection::OtherGroup);
        }

        let peer = self.get_or_add_peer(hello.node)?;
        let id = self.last_connection_id.fetch_add(1, Ordering::Relaxed) + 1;
        let control = (purpose == Purpose::Control).then(Control::new);
        let control = control.map(|(control, queued)| (Arc::new(control), queued));
        let close = peer.removed.child_token();
        let active = ActiveConnection {
            id,
            // If both nodes dial simultaneously, the connection initiated by the lower node ID wins.
            preferred: is_initiator == (self.node() < hello.node),
            close: close.clone(),
            group,
            control: control.as_ref().map(|(control, _)| Arc::clone(control)),
            hello: hello.clone(),
        };
        if !peer.install_connection(purpose, active, hello.received) {
            return Err(Rejection::Duplicate);
        }
        peer.mark_heard(Instant::now());
        Ok(AdmittedConnection {
            peer,
            connection: id,
            close,
            group,
            purpose,
            control,
        })
    }

    fn count_unauthenticated(&self, reason: &'static str) {
        self.unauthenticated.fetch_add(1, Ordering::Relaxed);
        base::metrics::CLUSTER_CONNECTIONS_REJECTED.with(reason).increment();
    }
}

/// Accepts connections until shutdown. Each handshake runs in a separate task, so a slow or hostile client cannot delay
/// peers.
pub(crate) async fn accept(core: Arc<Core>, listener: ListenSocket) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = core.stop.cancelled() => return,
        };
        match accepted {
            Ok((stream, address)) => match core.pending.try_acquire(address.ip()) {
                Some(slot) => {
                    let handling = handle_incoming(Arc::clone(&core), stream, address.ip(), slot);
                    drop(core.runtime.spawn(handling));
                }
                None => core.count_unauthenticated("full"),
            },
            // Out of file descriptors or memory. Back off to let other connections close.
            Err(error) if is_resource_exhaustion(&error) => tokio::time::sleep(core.settings.ping_interval).await,
            Err(_) => {}
        }
    }
}

fn is_resource_exhaustion(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(nix::libc::EMFILE | nix::libc::ENFILE | nix::libc::ENOMEM | nix::libc::ENOBUFS)
    )
}

async fn handle_incoming(core: Arc<Core>, stream: Socket, address: IpAddr, slot: PendingSlot) {
    let handshake = tokio::select! {
        handshake = respond(&core, stream) => handshake,
        () = core.stop.cancelled() => return,
    };
    drop(slot);
    match handshake {
        Ok(handshake) => finish_handshake(core, handshake).await,
        Err(HandshakeError::Rejected(Rejection::NotRegistered)) => {
            core.count_unauthenticated("not-registered");
            if let Some(keys) = core.identity.registered_keys() {
                keys.on_rejected(address);
            }
        }
        Err(HandshakeError::Rejected(rejection)) => {
            tracing::debug!(target: "cluster", %address, "rejected peer connection: {rejection}");
        }
        Err(error) => {
            core.count_unauthenticated("stranger");
            tracing::debug!(target: "cluster", %address, "closed unauthenticated connection: {error}");
        }
    }
}

/// Completes an incoming handshake by accepting or rejecting the connection.
async fn finish_handshake(core: Arc<Core>, mut handshake: CompletedHandshake) {
    let purpose = handshake.hello.purpose;
    if purpose == Purpose::Probe {
        let _ = send_frame(&mut handshake.writer, &Header::Welcome).await;
        return;
    }
    match core.admit(&handshake.hello, purpose, false) {
        Ok(admitted) => {
            let sent = tokio::time::timeout(
                core.settings.idle_timeout,
                send_frame(&mut handshake.writer, &Header::Welcome),
            )
            .await;
            if matches!(sent, Ok(Ok(()))) {
                connection::start(&core, admitted, handshake);
            } else {
                admitted.abandon();
            }
        }
        Err(rejection) => {
            let _ = send_frame(&mut handshake.writer, &Header::Rejected(rejection)).await;
        }
    }
}
