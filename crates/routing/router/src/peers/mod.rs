//! Cross-node delivery: sessions on peers, and the frames that nodes exchange.
//!
//! Each session is owned by exactly one node, and only that node sends its presence, fills its inbox and ends it. Peers
//! know the session's [`SessionEntry`] and reach it by sending *frames* (one-way messages) to the owner. Frames carry
//! the session's *generation*, an ID that is unique on its node, so a frame for an ended session never reaches a later
//! session with the same full JID.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | row | a message stored in the recipient's message log |
//! | in flight | sent to a session, but not yet acknowledged |
//! | waiting | stored in the log, but not in flight to any session |
//! | holder | a session or peer to which a row is in flight |
//! | origin | a node that forwarded a row here, and must be notified of its release |
//! | given back | returned undelivered, so that another session can receive it |
//! | released | no longer held by any session, after being acknowledged or given back |
//! | copy | a message kept by a disconnected session, which other sessions may also receive |
//! | lock | the right to deliver a row from the log, agreed on by all nodes |
//! | replay | reading an account's log and delivering the locked rows to a session |
//! | deferred | held back in a session's inbox until older messages have been queued |
//! | transfer | moving a session to the node on which its client resumes the stream |
//!
//! The row ownership protocol is described in `undelivered`.
//!
//! # Modules
//!
//! - Cluster view: `cluster_state`, `membership`, `entry`, `remote_sessions`, `departures`
//! - Wire format: `frame`
//! - Sending: `forwarder`, `broadcast`, `services`, `undelivered`
//! - Receiving: `receive`, `requests`, `deliver`
//! - Row locks and acks: `lock_message`, `in_flight_query`, `late_acks`
//! - Message ordering and archive completeness: `backlog`, `clock_steps`, `flush_status`, `log_barrier`
//! - Session transfer: `transfer`, with `transfer_out` and `transfer_backlog` on the old node and `transfer_in` on the
//!   new one
//! - Fetching rosters and blocklists from peers while the database is slow: `profile`

mod backlog;
mod broadcast;
mod clock_steps;
mod cluster_state;
mod database_probe;
mod deliver;
mod departures;
pub(crate) mod entry;
mod flush_status;
mod forwarder;
pub(crate) mod frame;
mod in_flight_query;
mod late_acks;
mod lock_message;
mod log_barrier;
mod membership;
mod notice_queue;
mod profile;
mod receive;
mod remote_sessions;
mod requests;
mod services;
mod transfer;
mod transfer_backlog;
mod transfer_in;
mod transfer_out;
mod undelivered;

use std::{sync::Arc, time::Duration};

use base::rpc::{Batching, Request, RpcError};
use bytes::Bytes;
use protocol::Jid;

use crate::BoxFuture;

pub(crate) use backlog::Backlog;
pub use backlog::Replay;
pub use cluster_state::{ClusterState, WorkGuard};
pub use entry::SessionEntry;
pub use flush_status::FlushStatus;
pub use forwarder::Forwarder;
pub use lock_message::{LockError, LogCursor};
pub use membership::Membership;
pub(crate) use receive::Inbound;
pub(crate) use remote_sessions::{Entries, RemoteSessions};
pub(crate) use requests::register_rpc;
pub use services::MAX_SERVICE_MESSAGE;
pub use transfer::{
    DetachResult, DetachedStream, SessionSnapshot, SessionTransfers, Streams, TransferError, TransferredSession,
};

/// The cluster operations that the router depends on. An instance covers a single membership: a node that rejoins gets
/// a new instance and a new ID.
pub trait Peers: Send + Sync + 'static {
    /// Returns this node's ID.
    fn me(&self) -> u64;

    /// Returns whether the node is standalone, in which case only [`Peers::me`], [`Peers::is_active`] and
    /// [`Peers::wait_until_active`] are used.
    fn is_standalone(&self) -> bool {
        false
    }

    /// Returns `false` while this node is fenced and after this membership has ended. Streams check this on every read
    /// and write, so it must cost no more than two atomic loads.
    fn is_active(&self) -> bool;

    /// Waits until this node is active again. Never completes if this membership has ended, in which case the router is
    /// given a new instance.
    fn wait_until_active(&self) -> BoxFuture<()>;

    /// Returns the IDs of all live peers.
    fn nodes(&self) -> Vec<u64>;

    /// Returns the node that performs writes for the service at this domain. The first node to claim the role keeps it
    /// until it leaves. Returns `None` if that is this node, or if the cluster cannot currently decide.
    fn writer_node(&self, _domain: &str) -> BoxFuture<Option<u64>> {
        Box::pin(std::future::ready(None))
    }

    /// Publishes a session cluster-wide if its full JID is free. Each node is notified through
    /// [`crate::Router::on_remote_session`], and treats the client as offline until then.
    fn publish(&self, entry: SessionEntry) -> BoxFuture<Result<(), PublishError>>;

    /// Atomically replaces a peer's published session with a local one, so that every node always sees exactly one of
    /// them. Fails with [`PublishError::Ended`] if `old_entry` is no longer published.
    fn replace(&self, old_entry: &SessionEntry, entry: SessionEntry) -> BoxFuture<Result<(), PublishError>>;

    /// Publishes a session's new priority and flags in the background. Updates to one session are applied in order.
    fn update(&self, entry: SessionEntry);

    /// Withdraws a published session, if it still has this generation.
    fn withdraw(&self, full_jid: Jid, generation: u64) -> BoxFuture<()>;

    /// Sends a frame to a peer. Frames between two nodes arrive in order and at most once. Returns how long the sender
    /// should pause before its next frame, as backpressure from a slow peer.
    ///
    /// # Errors
    /// Returns the frame if the peer is dead or too far behind. If delivery fails later, the frame is returned through
    /// [`crate::Router::on_undelivered`].
    fn send(&self, node: u64, frame: Bytes) -> Result<Duration, Bytes>;

    /// Like [`Peers::send`], but lets the frame or its ack wait for other traffic.
    ///
    /// # Errors
    /// See [`Peers::send`].
    fn send_batched(&self, node: u64, frame: Bytes, _batching: Batching) -> Result<Duration, Bytes> {
        self.send(node, frame)
    }

    /// Sends an encoded request to `nodes` and returns one result per node. This is the transport for [`base::rpc`].
    fn call_raw(
        &self,
        nodes: Vec<u64>,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Vec<(u64, Result<Bytes, RpcError>)>>;
}

/// The per-node results of a request.
type Responses<T> = Vec<(u64, Result<T, RpcError>)>;

impl dyn Peers {
    /// Sends a typed request to `nodes` and returns one result per node.
    pub(crate) fn call<R: Request>(
        &self,
        nodes: Vec<u64>,
        request: &R,
        timeout: Duration,
    ) -> BoxFuture<Responses<R::Response>> {
        let pending = self.call_raw(nodes, base::rpc::encode_request(request), timeout);
        Box::pin(async move {
            let responses = pending.await.into_iter();
            responses
                .map(|(node, response)| (node, base::rpc::decode_response::<R>(node, response)))
                .collect()
        })
    }
}

/// The reason a session could not be published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublishError {
    /// The full JID is already bound by another session, whose entry is included.
    Taken(Box<SessionEntry>),
    /// The session to replace has ended.
    Ended,
    /// The cluster did not reach a decision in time, or this node is fenced.
    Undecided,
}

/// Controls whether a standalone node is active. Used by a node that belongs in a cluster but has not joined yet.
pub trait StandaloneFence: Send + Sync + 'static {
    /// Returns whether the node is active. See [`Peers::is_active`].
    fn is_open(&self) -> bool;

    /// Waits until the node is active.
    fn opened(&self) -> BoxFuture<()>;
}

/// The `Peers` implementation for a standalone node. Always active, unless it has a [`StandaloneFence`].
#[derive(Default)]
pub struct Standalone(Option<Arc<dyn StandaloneFence>>);

impl Standalone {
    /// Creates an instance that is only active while `gate` is open.
    #[must_use]
    pub fn with_gate(gate: Arc<dyn StandaloneFence>) -> Self {
        Self(Some(gate))
    }
}

impl Peers for Standalone {
    fn me(&self) -> u64 {
        0
    }

    fn is_standalone(&self) -> bool {
        true
    }

    fn is_active(&self) -> bool {
        self.0.as_ref().is_none_or(|gate| gate.is_open())
    }

    fn wait_until_active(&self) -> BoxFuture<()> {
        match &self.0 {
            Some(gate) => gate.opened(),
            None => Box::pin(std::future::ready(())),
        }
    }

    fn nodes(&self) -> Vec<u64> {
        Vec::new()
    }

    fn publish(&self, _entry: SessionEntry) -> BoxFuture<Result<(), PublishError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn replace(&self, _old_entry: &SessionEntry, _entry: SessionEntry) -> BoxFuture<Result<(), PublishError>> {
        Box::pin(std::future::ready(Err(PublishError::Ended)))
    }

    fn update(&self, _entry: SessionEntry) {}

    fn withdraw(&self, _full_jid: Jid, _generation: u64) -> BoxFuture<()> {
        Box::pin(std::future::ready(()))
    }

    fn send(&self, _node: u64, frame: Bytes) -> Result<Duration, Bytes> {
        Err(frame)
    }

    fn call_raw(
        &self,
        nodes: Vec<u64>,
        _request: Bytes,
        _deadline: Duration,
    ) -> BoxFuture<Vec<(u64, Result<Bytes, RpcError>)>> {
        let responses = nodes.into_iter().map(|node| (node, Err(RpcError::Gone))).collect();
        Box::pin(std::future::ready(responses))
    }
}
