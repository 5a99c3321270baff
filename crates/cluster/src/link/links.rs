//! The links of a node, as used by the rest of this crate.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::time::Instant;
use transport::ListenSocket;

use super::control::{CallError, Control};
use super::core::{Core, Random, accept};
use super::frame::MAX_BODY_BYTES;
use super::handshake::{HandshakeError, call};
use super::hello::{Hello, Purpose};
use super::identity::Identity;
use super::listener::Port;
use super::peer::Peer;
use super::receiver::Receiver;
use super::settings::LinkSettings;
use crate::{Group, NodeId};

/// Error when a message is sent. The message is returned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The limit for unhandled messages is reached: see [`super::UNHANDLED_MESSAGES`] and [`super::UNHANDLED_BYTES`].
    #[error("the peer does not keep up")]
    Full(Bytes),
    /// The peer is unknown, or was removed.
    #[error("no such peer")]
    Unknown(Bytes),
    /// Longer than [`MAX_BODY_BYTES`].
    #[error("longer than {MAX_BODY_BYTES} bytes")]
    TooLong(Bytes),
}

/// Result of an attempt to reach a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// Its address refuses connections, so the process is gone.
    Refused,
    /// Another process answers at its address, so the process is gone.
    AnotherProcess(NodeId),
    /// No proof: the process is alive or silent, or the network is interrupted.
    Nothing,
}

/// Statistics of the links to one peer, for the console.
#[derive(Debug, Clone)]
pub struct PeerStats {
    /// Id of the peer.
    pub node: NodeId,
    /// `Hello` of the peer on the current control connection.
    pub hello: Option<Hello>,
    /// `true` if the control connection is up.
    pub control_is_up: bool,
    /// `true` if the data connection is up.
    pub data_is_up: bool,
    /// Time at which the peer was last heard, on either connection.
    pub heard: Option<Instant>,
    /// Round-trip time of the last ping.
    pub round_trip: Option<Duration>,
    /// Bytes received from the peer in frames, since it was added.
    pub bytes_in: u64,
    /// Bytes sent to the peer in frames.
    pub bytes_out: u64,
    /// Messages that the peer has not handled yet.
    pub unhandled_messages: usize,
    /// Bytes of these messages.
    pub unhandled_bytes: usize,
}

/// The links of one node id. Dropping them closes all connections.
pub struct Links {
    core: Arc<Core>,
    addresses: Vec<SocketAddr>,
}

impl Links {
    /// Starts accepting connections on the cluster port. All tasks run on `runtime`.
    ///
    /// # Errors
    /// The operating system refuses to share a socket of the port.
    pub fn open(
        port: &Port,
        identity: Identity,
        settings: LinkSettings,
        receiver: Arc<dyn Receiver>,
        runtime: &Handle,
        random: Random,
    ) -> io::Result<Self> {
        let _inside = runtime.enter();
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

    /// Returns the addresses that this node listens on.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the runtime of the links' tasks.
    pub fn runtime(&self) -> &Handle {
        &self.core.runtime
    }

    /// Ends all connections permanently, even if other owners still hold these links.
    pub fn end(&self) {
        self.core.stop.cancel();
    }

    /// Id of this node.
    pub fn node(&self) -> NodeId {
        self.core.node()
    }

    /// Sets the group of this node. Data connections of another group end, and their messages wait.
    pub fn set_group(&self, group: Option<Group>) {
        if std::mem::replace(&mut *self.core.group.lock(), group) == group {
            return;
        }
        for peer in self.core.peers() {
            peer.close_data_of_other_group(group);
            peer.recheck();
        }
    }

    /// Sets the nodes to keep links to, and their addresses. Peers that are left out are not called any more. They keep
    /// their connections until they are removed.
    pub fn set_peers<S: BuildHasher>(&self, peers: &HashMap<NodeId, Vec<SocketAddr>, S>) {
        for node in peers.keys().filter(|node| **node != self.node()) {
            if let Err(refusal) = self.core.get_or_add_peer(*node) {
                tracing::warn!(target: "cluster", server = storage::server_name(node.0), %node, "could not add a peer: {refusal}");
            }
        }
        for peer in self.core.peers() {
            let addresses = peers.get(&peer.node).cloned().unwrap_or_default();
            if std::mem::replace(&mut *peer.addresses.lock(), addresses.clone()) != addresses {
                peer.recheck();
            }
        }
    }

    /// Finds out which node is at an address.
    ///
    /// # Errors
    /// Nothing listens there, or the handshake fails: see [`HandshakeError`].
    #[crate::boxed]
    pub async fn probe(&self, address: SocketAddr) -> Result<Hello, HandshakeError> {
        Ok(call(&self.core, address, Purpose::Probe, None).await?.hello)
    }

    /// Tries to prove that the process `node`, last reached at `address`, is gone. The attempt starts now. It proves
    /// nothing if the node is heard in the meantime.
    #[crate::boxed]
    pub async fn prove_dead(&self, address: SocketAddr, node: NodeId) -> Proof {
        let began = Instant::now();
        let proof = match call(&self.core, address, Purpose::Probe, Some(node)).await {
            Err(HandshakeError::ConnectionRefused) if self.core.settings.trust_refused => Proof::Refused,
            Err(HandshakeError::OtherNode(hello)) => Proof::AnotherProcess(hello.node),
            _ => Proof::Nothing,
        };
        match self.heard(node) {
            Some(heard) if heard >= began => Proof::Nothing,
            _ => proof,
        }
    }

    /// Sends a request to a node of this node's group, and waits for the answer until `deadline`.
    ///
    /// # Errors
    /// Each [`CallError`] says whether the request may have been handled.
    #[crate::boxed]
    pub async fn call(&self, to: NodeId, kind: u8, body: Bytes, deadline: Instant) -> Result<Bytes, CallError> {
        let group = self.core.group();
        self.control(to)?.call(kind, group, body, deadline).await
    }

    /// Sends a request to a node of any group. For nodes that want to join or need information.
    ///
    /// # Errors
    /// Those of [`Self::call`], except [`CallError::OtherGroup`].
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

    /// Sends a notification to a node of this node's group, if there is a link. It may get lost.
    ///
    /// # Errors
    /// There is no link, the link is busy, or the body is too long. Nothing was sent.
    pub fn notify(&self, to: NodeId, kind: u8, body: Bytes) -> Result<(), CallError> {
        self.control(to)?.notify(kind, self.core.group(), body)
    }

    /// Sends a notification to a node of any group.
    ///
    /// # Errors
    /// Those of [`Self::notify`].
    pub fn notify_any_group(&self, to: NodeId, kind: u8, body: Bytes) -> Result<(), CallError> {
        self.control(to)?.notify(kind, None, body)
    }

    fn control(&self, to: NodeId) -> Result<Arc<Control>, CallError> {
        let peer = self.core.peer(to).ok_or(CallError::Unreachable)?;
        peer.control().ok_or(CallError::Unreachable)
    }

    /// Appends a message to the ordered stream to a peer, whether it is linked or not. Never waits. Returns how long
    /// the sender should pause if the peer does not keep up.
    ///
    /// # Errors
    /// The peer is unknown, too much waits for it, or the message is too long. [`SendError`] gives the message back.
    pub fn send(&self, to: NodeId, message: Bytes) -> Result<Duration, SendError> {
        if message.len() > MAX_BODY_BYTES {
            return Err(SendError::TooLong(message));
        }
        let Some(peer) = self.core.peer(to) else {
            return Err(SendError::Unknown(message));
        };
        let pushed = peer.window.lock().push(message);
        let pause = pushed.map_err(|message| {
            if peer.gone.is_cancelled() {
                SendError::Unknown(message)
            } else {
                SendError::Full(message)
            }
        })?;
        peer.writable.notify_one();
        Ok(pause)
    }

    /// Removes a peer that was declared dead. Its connections end, and it is never linked to again. Returns the
    /// messages that it has not handled, in order. It may have handled the last of them without an acknowledgement.
    pub fn forget(&self, node: NodeId) -> Vec<Bytes> {
        let Some(peer) = self.core.remove_dead_peer(node) else {
            return Vec::new();
        };
        peer.gone.cancel();
        peer.window.lock().take_unhandled()
    }

    /// Returns all messages that peers have not handled, by peer and in order. Call it after [`Links::end`]. A peer may
    /// have handled the last of them without an acknowledgement.
    pub fn take_unhandled(&self) -> Vec<(NodeId, Vec<Bytes>)> {
        let peers = self.core.peers().into_iter();
        let unhandled = peers.map(|peer| (peer.node, peer.window.lock().take_unhandled()));
        unhandled.filter(|(_, messages)| !messages.is_empty()).collect()
    }

    /// Returns when a peer was last heard, on either connection.
    pub fn heard(&self, node: NodeId) -> Option<Instant> {
        self.core.peer(node)?.heard()
    }

    /// Returns `true` if a connection for this purpose to a peer is up.
    pub fn is_up(&self, node: NodeId, purpose: Purpose) -> bool {
        self.core.peer(node).is_some_and(|peer| peer.is_up(purpose))
    }

    /// Ends a connection to a peer. A new one is made if the peer is still wanted.
    pub fn close(&self, node: NodeId, purpose: Purpose) {
        if let Some(peer) = self.core.peer(node) {
            peer.close(purpose);
        }
    }

    /// Number of connections to the cluster port that were not from nodes of this cluster.
    pub fn strangers(&self) -> u64 {
        self.core.strangers.load(Ordering::Relaxed)
    }

    /// Returns the statistics of all peers.
    pub fn stats(&self) -> Vec<PeerStats> {
        self.core.peers().iter().map(|peer| stats(peer)).collect()
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.core.stop.cancel();
    }
}

fn stats(peer: &Peer) -> PeerStats {
    let (unhandled_messages, unhandled_bytes) = peer.window.lock().unhandled();
    PeerStats {
        node: peer.node,
        hello: peer.hello(),
        control_is_up: peer.is_up(Purpose::Control),
        data_is_up: peer.is_up(Purpose::Data),
        heard: peer.heard(),
        round_trip: peer.round_trip(),
        bytes_in: peer.bytes_in.load(Ordering::Relaxed),
        bytes_out: peer.bytes_out.load(Ordering::Relaxed),
        unhandled_messages,
        unhandled_bytes,
    }
}
