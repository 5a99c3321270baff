//! `Links`, the public interface of the link layer, which connects this node to its peers.
//!
//! Each peer has two connections. The *control* connection carries requests and notifications, and the *data*
//! connection carries an ordered message stream that survives reconnects.
//!
//! Most traffic is restricted to peers in the same *group*, which is one instance of the cluster with its own Raft log.
//! A `Links` value lasts for one *incarnation*, the period during which a process keeps the same node ID.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::rpc::Batching;
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::time::Instant;
use transport::ListenSocket;

use super::control::{CallError, Control};
use super::core::{Core, Random, accept};
use super::frame::MAX_BODY_BYTES;
use super::handshake::{HandshakeError, initiate};
use super::hello::{Hello, Purpose, Rejection};
use super::identity::Identity;
use super::listener::Port;
use super::peer::Peer;
use super::receiver::Receiver;
use super::settings::LinkSettings;
use crate::{Group, NodeId};

/// Reasons why a message cannot be queued. Each variant hands the message back.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The stream has exceeded its hard memory limit and accepts no more messages. See [`Links::stalled_nodes`].
    #[error("peer is not keeping up")]
    Full(Bytes),
    /// The peer is unknown, or was removed.
    #[error("unknown peer")]
    UnknownPeer(Bytes),
    /// The message exceeds [`MAX_BODY_BYTES`].
    #[error("message exceeds {MAX_BODY_BYTES} bytes")]
    TooLong(Bytes),
}

/// Result of an attempt to prove that a process has exited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExitProof {
    /// The connection was refused, so the process is gone.
    Refused,
    /// A different node is listening on the port, so the process is gone.
    AnotherProcess(NodeId),
    /// The process may be alive, unresponsive or unreachable.
    Inconclusive,
}

/// Link statistics for one peer, shown in the admin console.
#[derive(Debug, Clone)]
pub struct PeerStats {
    /// The peer that these statistics describe.
    pub node: NodeId,
    /// The peer's `Hello` from the current control connection.
    pub hello: Option<Hello>,
    /// `true` if the control connection is up.
    pub control_is_up: bool,
    /// `true` if the data connection is up.
    pub data_is_up: bool,
    /// Time of the last frame received on either connection.
    pub last_heard: Option<Instant>,
    /// Round-trip time of the last ping.
    pub round_trip: Option<Duration>,
    /// Frame bytes received since the peer was added.
    pub bytes_in: u64,
    /// Frame bytes sent since the peer was added.
    pub bytes_out: u64,
    /// Number of messages that the peer has not yet acknowledged.
    pub unacked_messages: usize,
    /// Total size of the unacknowledged messages.
    pub unacked_bytes: usize,
}

/// One incarnation's links to its peers. Dropping this closes all connections.
pub struct Links {
    core: Arc<Core>,
    addresses: Vec<SocketAddr>,
}

impl Links {
    /// Starts accepting connections on the cluster port. All tasks run on `runtime`.
    ///
    /// # Errors
    /// Fails if a listening socket cannot be duplicated.
    pub fn open(
        port: &Port,
        identity: Identity,
        settings: LinkSettings,
        receiver: Arc<dyn Receiver>,
        runtime: &Handle,
        random: Random,
    ) -> io::Result<Self> {
        let _guard = runtime.enter();
        let listeners = port.listeners()?;
        let addresses = listeners
            .iter()
            .map(ListenSocket::local_addr)
            .collect::<io::Result<_>>()?;
        let core = Arc::new(Core::new(identity, settings, receiver, runtime.clone(), random));
        for listener in listeners {
            runtime.spawn(accept(Arc::clone(&core), listener));
        }
        Ok(Self { core, addresses })
    }

    /// Returns the socket addresses that this node listens on.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the runtime that the link tasks run on.
    pub fn runtime(&self) -> &Handle {
        &self.core.runtime
    }

    /// Closes all connections permanently, even if other references to these links remain.
    pub fn shutdown(&self) {
        self.core.stop.cancel();
    }

    /// Permanently stops handling inbound streams. Their remaining messages stay unacknowledged.
    pub fn stop_delivery(&self) {
        self.core.stop_delivery.cancel();
    }

    /// Waits until the handler is done with the stream from `node`, or with all streams if `None`. This takes at most a
    /// second after [`Self::remove_peer`], [`Self::stop_delivery`] or [`Self::shutdown`].
    #[crate::boxed]
    pub async fn drained(&self, node: Option<NodeId>) {
        let mut delivering = self.core.delivering.subscribe();
        // Cannot fail: the sender lives as long as `self`.
        let _ = delivering
            .wait_for(|nodes| match node {
                Some(node) => !nodes.contains(&node),
                None => nodes.is_empty(),
            })
            .await;
    }

    /// Returns the local node's ID.
    pub fn node(&self) -> NodeId {
        self.core.node()
    }

    /// Sets this node's group. Data connections for any other group are closed, and their messages stay queued.
    pub fn set_group(&self, group: Option<Group>) {
        if std::mem::replace(&mut *self.core.group.lock(), group) == group {
            return;
        }
        for peer in self.core.peers() {
            peer.close_data_unless_in_group(group);
            peer.wake_dialers();
        }
    }

    /// Sets the peers to dial and their socket addresses. Omitted peers are no longer dialed, but keep their existing
    /// connections until they are removed.
    pub fn set_peers<S: BuildHasher>(&self, peers: &HashMap<NodeId, Vec<SocketAddr>, S>) {
        for node in peers.keys().filter(|node| **node != self.node()) {
            self.add_peer(*node);
        }
        for peer in self.core.peers() {
            let addresses = peers.get(&peer.node).cloned().unwrap_or_default();
            if std::mem::replace(&mut *peer.addresses.lock(), addresses.clone()) != addresses {
                peer.wake_dialers();
            }
        }
    }

    /// Registers a peer, so that messages can be queued for it before it has been discovered.
    pub fn add_peer(&self, node: NodeId) {
        match self.core.get_or_add_peer(node) {
            // Discovery keeps reporting a node for a moment after it has left.
            Ok(_) | Err(Rejection::Dead) => {}
            Err(rejection) => {
                tracing::warn!(
                    target: "cluster", server = storage::node_name(node.0), %node,
                    "failed to add peer: {rejection}"
                );
            }
        }
    }

    /// Identifies the node listening at `address`.
    ///
    /// # Errors
    /// Returns a [`HandshakeError`] if nothing is listening or the handshake fails.
    #[crate::boxed]
    pub async fn probe(&self, address: SocketAddr) -> Result<Hello, HandshakeError> {
        Ok(initiate(&self.core, address, Purpose::Probe, None).await?.hello)
    }

    /// Tries to prove that `node`, last reached at `address`, has exited. The result is inconclusive if the node is
    /// heard from during the attempt.
    #[crate::boxed]
    pub async fn prove_dead(&self, address: SocketAddr, node: NodeId) -> ExitProof {
        let started_at = Instant::now();
        let proof = match initiate(&self.core, address, Purpose::Probe, Some(node)).await {
            Err(HandshakeError::ConnectionRefused) if self.core.settings.trust_refused => ExitProof::Refused,
            Err(HandshakeError::UnexpectedNode(hello)) => ExitProof::AnotherProcess(hello.node),
            _ => ExitProof::Inconclusive,
        };
        match self.last_heard(node) {
            Some(heard) if heard >= started_at => ExitProof::Inconclusive,
            _ => proof,
        }
    }

    /// Sends a request to a peer in this node's group and waits until `deadline` for the response.
    ///
    /// # Errors
    /// See [`CallError`], whose variants indicate whether the request may have been handled.
    #[crate::boxed]
    pub async fn call(&self, to: NodeId, kind: u8, body: Bytes, deadline: Instant) -> Result<Bytes, CallError> {
        let group = self.core.group();
        self.control(to)?.call(kind, group, body, deadline).await
    }

    /// Sends a request to a peer regardless of its group, for example in order to join.
    ///
    /// # Errors
    /// Fails like [`Self::call`], but never with [`CallError::OtherGroup`].
    #[crate::boxed]
    pub async fn call_any_group(
        &self,
        to: NodeId,
        kind: u8,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        self.control(to)?.call(kind, None, body, deadline).await
    }

    /// Sends a best-effort notification to a peer in this node's group.
    ///
    /// # Errors
    /// Fails without sending if the link is down or busy, or the body is too long.
    pub fn notify(&self, to: NodeId, kind: u8, body: Bytes) -> Result<(), CallError> {
        self.control(to)?.notify(kind, self.core.group(), body)
    }

    /// Sends a best-effort notification to a peer regardless of its group.
    ///
    /// # Errors
    /// See [`Self::notify`].
    pub fn notify_any_group(&self, to: NodeId, kind: u8, body: Bytes) -> Result<(), CallError> {
        self.control(to)?.notify(kind, None, body)
    }

    fn control(&self, to: NodeId) -> Result<Arc<Control>, CallError> {
        let peer = self.core.peer(to).ok_or(CallError::Unreachable)?;
        peer.control().ok_or(CallError::Unreachable)
    }

    /// Appends a message to a peer's ordered stream without waiting, even if the link is down. Returns how long the
    /// sender should pause, as backpressure.
    ///
    /// # Errors
    /// Hands the message back in a [`SendError`] if the peer is unknown, its stream has overflowed or the message is
    /// too long.
    pub fn send(&self, to: NodeId, message: Bytes) -> Result<Duration, SendError> {
        self.send_batched(to, message, Batching::None)
    }

    /// Like [`Self::send`], but lets the message or its ack wait for other traffic.
    ///
    /// # Errors
    /// See [`Self::send`].
    pub fn send_batched(&self, to: NodeId, message: Bytes, batching: Batching) -> Result<Duration, SendError> {
        if message.len() > MAX_BODY_BYTES {
            return Err(SendError::TooLong(message));
        }
        let Some(peer) = self.core.peer(to) else {
            return Err(SendError::UnknownPeer(message));
        };

        let mut window = peer.window.lock();
        let had_overflowed = window.has_overflowed();
        let result = window.push(message);
        if batching == Batching::None {
            window.request_ack();
        }
        if window.has_overflowed() && !had_overflowed {
            tracing::error!(target: "cluster", node = %to, "send queue overflowed; the stalled node will rejoin the cluster");
        }
        drop(window);

        let pause = result.map_err(|message| {
            if peer.removed.is_cancelled() {
                SendError::UnknownPeer(message)
            } else {
                SendError::Full(message)
            }
        })?;
        match batching {
            Batching::None | Batching::Ack => peer.writable.notify_one(),
            Batching::WriteAndAck => peer.writable_soon.notify_one(),
        }
        Ok(pause)
    }

    /// Returns the node at fault for each stream that has overflowed. That is the peer, unless this node is too far
    /// behind to read the peer's acks. Only a new incarnation can repair the stream.
    ///
    /// A verdict never changes. The end with the higher ID withholds its own for a moment, so that two nodes that blame
    /// each other do not both restart.
    pub fn stalled_nodes(&self) -> Vec<NodeId> {
        const TIE_BREAK_DELAY: Duration = Duration::from_secs(2);
        let peers = self.core.peers().into_iter();
        peers
            .filter_map(|peer| {
                let suspect = if peer.is_inbound_full() { self.node() } else { peer.node };
                let delay = if self.node() < peer.node {
                    Duration::ZERO
                } else {
                    TIE_BREAK_DELAY
                };
                peer.window.lock().blame(suspect, delay)
            })
            .collect()
    }

    /// Permanently disconnects a peer that has been declared dead, and returns its unacknowledged messages in order.
    /// The peer may already have handled some of them.
    pub fn remove_peer(&self, node: NodeId) -> Vec<Bytes> {
        let Some(peer) = self.core.remove_dead_peer(node) else {
            return Vec::new();
        };
        peer.removed.cancel();
        peer.window.lock().take_unacked()
    }

    /// Drains each peer's unacknowledged messages, in order, after [`Links::shutdown`]. A peer may already have handled some
    /// of them.
    pub fn take_unacked(&self) -> Vec<(NodeId, Vec<Bytes>)> {
        let peers = self.core.peers().into_iter();
        let unacked = peers.map(|peer| (peer.node, peer.window.lock().take_unacked()));
        unacked.filter(|(_, messages)| !messages.is_empty()).collect()
    }

    /// Returns when a frame was last received from the peer on either connection.
    pub fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.core.peer(node)?.last_heard()
    }

    /// Returns `true` if the peer has an open connection for `purpose`.
    pub fn is_up(&self, node: NodeId, purpose: Purpose) -> bool {
        self.core.peer(node).is_some_and(|peer| peer.is_up(purpose))
    }

    /// Closes a connection. It is reestablished if the peer is still being dialed.
    pub fn close(&self, node: NodeId, purpose: Purpose) {
        if let Some(peer) = self.core.peer(node) {
            peer.close(purpose);
        }
    }

    /// Returns the number of incoming connections that were dropped without being authenticated as a peer.
    pub fn unauthenticated_connections(&self) -> u64 {
        self.core.unauthenticated.load(Ordering::Relaxed)
    }

    /// Returns the statistics of all peers.
    pub fn stats(&self) -> Vec<PeerStats> {
        self.core.peers().iter().map(|peer| peer_stats(peer)).collect()
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.core.stop.cancel();
    }
}

fn peer_stats(peer: &Peer) -> PeerStats {
    let (unacked_messages, unacked_bytes) = peer.window.lock().usage();
    PeerStats {
        node: peer.node,
        hello: peer.hello(),
        control_is_up: peer.is_up(Purpose::Control),
        data_is_up: peer.is_up(Purpose::Data),
        last_heard: peer.last_heard(),
        round_trip: peer.round_trip(),
        bytes_in: peer.bytes_in.load(Ordering::Relaxed),
        bytes_out: peer.bytes_out.load(Ordering::Relaxed),
        unacked_messages,
        unacked_bytes,
    }
}
