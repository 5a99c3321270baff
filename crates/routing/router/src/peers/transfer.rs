//! Session transfer: a client resumes its stream at another node (XEP-0198 §5), and its session moves there.
//!
//! 1. The *new* node asks all others for the session ([`TakeSession`](super::frame::TakeSession)). The stream ID
//!    that the client sends does not name the node.
//! 2. The *old* node answers with the state of the session. From then on the session does nothing there, and its
//!    stanzas wait.
//! 3. The new node replaces the old entry in the cluster's session table by its own, with one compare-and-set
//!    ([`super::Peers::replace`]). This is the moment at which the session moves. Contacts see it available all the
//!    time.
//!
//! **Order.** A node that sees the new entry sends stanzas to the new node. It also tells the old node that nothing
//! more follows ([`Frame::Flushed`](super::frame::Frame)). The old node forwards in order: stanzas that the client has
//! not acknowledged, stanzas that waited, and stanzas that still arrive. When all nodes have flushed, it sends
//! [`Frame::TransferComplete`](super::frame::Frame). Until then the new node defers the stanzas that it gets directly. If
//! the session has not got all stored messages yet, it gets the others from the new node, before newer ones.
//!
//! **Rows.** A row of the message log that is forwarded stays in flight on the old node too. When the new node reports
//! its release, the old node notifies the node that sent the row.
//!
//! **Failures.**
//!
//! | failure | result |
//! |---|---|
//! | the old node fails or does not answer before step 2 | `item-not-found`; the session ends with its node, or keeps waiting for its client there |
//! | the new node fails or is late before step 3 | the old node withdraws its entry, so that a late compare-and-set fails. It ends the session; its rows go to other sessions or wait in the log |
//! | the old node fails after step 3 | stanzas that it has not forwarded are lost, except rows: these are sent again from the log |
//! | the new node fails after step 3 | the session is lost like all others of that node, and forwarded stanzas come back |
//!
//! So a message is never lost after the server has acknowledged it to its sender. A client may get a message *twice*:
//! it had the message, had not acknowledged it, and the server's copy was lost with a node. The copy from the log has
//! no number that the client's `h` could refer to. XEP-0198 §5 allows that. Likewise a client's stanza is processed
//! twice if the old node fails after processing it, and before acknowledging it.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::Jid;
use serde::{Deserialize, Serialize};
use storage::Storage;

use super::{SessionEntry, transfer_in::IncomingTransfers, transfer_out::OutgoingTransfers};
use crate::{
    BoxFuture, ClusterState, Core, Delivery, DeviceHooks, Directory, EnteredRoom, Features, Forwarder, Replayer,
    Resync, Session, SessionTable,
};

/// Client streams of this node that can be resumed. Implemented by the crate that owns the streams.
pub trait Streams: Send + Sync + 'static {
    /// Detaches the stream that another node asks for. `request` was encoded by the same implementation on that node.
    fn detach(&self, request: Bytes) -> BoxFuture<DetachResult>;
}

/// Result of a request for a stream.
pub enum DetachResult {
    /// This node does not have the stream.
    Unknown,
    /// The stream cannot be moved. The bytes are an encoded reason for the asking node.
    Refused(Vec<u8>),
    /// The stream is detached: its task has ended.
    Stream(DetachedStream),
}

/// Stream without a connection.
pub struct DetachedStream {
    /// Session of the stream. It has not ended.
    pub session: Arc<Session>,
    /// Stanzas that the client has not acknowledged, oldest first.
    pub undelivered: VecDeque<Delivery>,
    /// Encoded state that the next stream of the session needs.
    pub state: Vec<u8>,
}

/// Reason why a stream of another node cannot be resumed here.
#[derive(Debug)]
pub enum TransferError {
    /// No node has the stream, or it could not be moved.
    Unknown,
    /// Its node refused. The bytes are the encoded reason.
    Refused(Vec<u8>),
}

/// Answer to [`TakeSession`](super::frame::TakeSession).
#[derive(Serialize, Deserialize)]
pub(crate) enum TransferReply {
    Unknown,
    Refused(Vec<u8>),
    Session(Box<TransferredSession>),
}

/// Session that moves to another node.
#[derive(Serialize, Deserialize)]
pub struct TransferredSession {
    /// Published entry of the session on its old node.
    pub(crate) entry: SessionEntry,
    pub(crate) snapshot: SessionSnapshot,
    /// Whether the session does not have all stored messages yet.
    pub(crate) is_replay_due: bool,
    /// Encoded state that the next stream of the session needs.
    pub state: Vec<u8>,
    /// Rooms of the session.
    pub(crate) rooms: Vec<EnteredRoom>,
}

/// State of a session that only its own node has.
#[derive(Serialize, Deserialize)]
pub struct SessionSnapshot {
    pub(crate) presence: Option<Vec<u8>>,
    /// Recipients of directed presence, each with the bytes by which its presence exceeds the usual size.
    pub(crate) directed: Vec<(String, usize)>,
    /// Bare JIDs that know the session's full JID.
    pub recipients: Vec<String>,
    pub(crate) flags: Vec<String>,
}

/// Moves sessions between nodes.
pub struct Transfers {
    pub(super) storage: Storage,
    pub(super) directory: Arc<Directory>,
    pub(super) cluster_state: Arc<ClusterState>,
    pub(super) session_table: Arc<SessionTable>,
    pub(super) resync: Arc<Resync>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) replayer: Arc<Replayer>,
    pub(super) features: Arc<Features>,
    pub(super) device_hooks: Arc<dyn DeviceHooks>,
    /// Sessions that move from this node to another.
    pub(super) outgoing: OutgoingTransfers,
    /// Sessions that have moved here, while the old node still forwards stanzas.
    pub(super) incoming: IncomingTransfers,
    /// Streams of this node's clients.
    streams: Mutex<Option<std::sync::Weak<dyn Streams>>>,
    pub(super) inbox_stanzas: usize,
}

impl Transfers {
    pub(crate) fn new(
        core: &Core,
        replayer: &Arc<Replayer>,
        features: &Arc<Features>,
        device_hooks: &Arc<dyn DeviceHooks>,
    ) -> Self {
        Self {
            storage: core.storage.clone(),
            directory: core.directory.clone(),
            cluster_state: core.cluster_state.clone(),
            session_table: core.session_table.clone(),
            resync: core.resync.clone(),
            forwarder: core.forwarder.clone(),
            replayer: replayer.clone(),
            features: features.clone(),
            device_hooks: device_hooks.clone(),
            outgoing: OutgoingTransfers::default(),
            incoming: IncomingTransfers::default(),
            streams: Mutex::default(),
            inbox_stanzas: core.settings.inbox_stanzas,
        }
    }

    /// Sets the implementation that detaches streams for other nodes. It is asked as long as it exists.
    pub fn set_streams(&self, streams: std::sync::Weak<dyn Streams>) {
        *self.streams.lock() = Some(streams);
    }

    pub(super) fn streams(&self) -> Option<Arc<dyn Streams>> {
        self.streams.lock().as_ref()?.upgrade()
    }

    /// Session with this generation. Also finds one that has moved, while stanzas for it still arrive.
    pub(super) fn session_of(&self, generation: u64, full: &Jid) -> Option<Arc<Session>> {
        let here = self.directory.find(full);
        here.filter(|session| session.generation == generation)
            .or_else(|| self.outgoing.session(full, generation))
    }
}
