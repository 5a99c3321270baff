//! Session transfer: moves a session to the node on which its client resumes the stream (XEP-0198 §5).
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.
//!
//! **Invariant:** the session has exactly one published owner at any time, and a message that the server has
//! acknowledged to its sender is never lost. A resumed stream never continues over a gap.
//!
//! 1. The *new* node requests the session from all peers ([`TakeSession`](super::frame::TakeSession)), since the
//!    client's stream ID does not identify a node.
//! 2. The *old* node responds with the session's state. From then on the session is frozen there, and incoming stanzas
//!    are queued.
//! 3. The new node swaps its own entry into the cluster's session table with a compare-and-set
//!    ([`super::Peers::replace`]). This is the commit point. Contacts see the session as available throughout.
//!
//! **Ordering.** A node that sees the new entry starts sending to the new node, and notifies the old node that nothing
//! more will follow ([`Frame::Flushed`](super::frame::Frame)). The old node forwards the unacknowledged stanzas, then
//! the queued ones, then any late arrivals. Once all nodes have flushed, it sends
//! [`Frame::TransferComplete`](super::frame::Frame). Until then, the new node defers the stanzas that it receives
//! directly. If a replay was in progress or becomes due, the new node runs it after the transfer, before delivering
//! newer messages.
//!
//! The old node waits for its own threads that have looked up the session, and for each flush notice until it arrives or
//! its node is gone. The client receives `<resumed/>` only once the transfer is complete, so that any failure can still be
//! reported as `<failed/>`.
//!
//! **Rows.** A forwarded message log row also stays in flight on the old node. When the new node reports its release,
//! the old node relays that to the row's origin.
//!
//! **Failures.**
//!
//! | failure | result |
//! |---|---|
//! | the old node fails or times out before step 2 | `item-not-found`; the session dies with its node, or keeps waiting there for its client |
//! | the old node has rejoined, but has yet to republish the session | `item-not-found`; the compare-and-set finds no entry, and the session ends as in the next row |
//! | the new node fails or stalls before step 3 | the old node withdraws its entry, so that a late compare-and-set fails, and ends the session; its rows go to other sessions or stay in the log |
//! | step 3 commits, but the new node times out waiting for it | the new node ends the session; once its entry is removed, the old node ends its copy without announcing it again |
//! | the old node fails after step 3 | `item-not-found`, unless it had forwarded everything; the session ends, and its rows go to other sessions or stay in the log |
//! | the old node's inbox overflows, or forwarding times out | `item-not-found`; the session ends likewise |
//! | the new node fails after step 3 | the session is lost like any other on that node, and forwarded stanzas are returned |
//!
//! Failures can cause *duplicates*, which XEP-0198 §5 permits. If a node fails while a client has received but not
//! acknowledged a message, the message is replayed from the log, where it has no sequence number that the client's `h`
//! could cover. Likewise, a client's stanza is processed twice if the old node fails between processing and
//! acknowledging it.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::Jid;
use serde::{Deserialize, Serialize};
use storage::Storage;

use super::{SessionEntry, transfer_in::IncomingTransfers, transfer_out::OutgoingTransfers};
use crate::{
    BoxFuture, ClusterState, Core, Delivery, DeviceHooks, Features, Forwarder, JoinedRoom, Replayer, Resync, Session,
    SessionDirectory, SessionTable,
};

/// This node's resumable client streams. Implemented by the crate that owns the streams.
pub trait Streams: Send + Sync + 'static {
    /// Detaches the stream that a peer has requested. `request` was encoded by the same implementation on that peer.
    fn detach(&self, request: Bytes) -> BoxFuture<DetachResult>;

    /// Returns whether [`Self::detach`] would take the stream from a connection.
    fn is_connected(&self, _request: &[u8]) -> bool {
        false
    }

    /// Returns how long a local client has been waiting for a request that this node has sent, or `None` if it gave up.
    fn awaited_for(&self, _request: &[u8]) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    /// Updates a peer's request to reflect that it was encoded at least `delay` ago.
    fn add_delay(&self, request: Bytes, _delay: Duration) -> Bytes {
        request
    }
}

/// The outcome of a request to detach a stream.
pub enum DetachResult {
    /// This node does not have the stream.
    Unknown,
    /// The stream cannot be moved. Contains an encoded reason for the requesting node.
    Rejected(Vec<u8>),
    /// The stream was detached, and its task has ended.
    Stream(DetachedStream),
}

/// A stream that has been detached from its connection and task.
pub struct DetachedStream {
    /// The stream's session, which is still live.
    pub session: Arc<Session>,
    /// Stanzas that the client has not acknowledged, oldest first.
    pub undelivered: VecDeque<Delivery>,
    /// Encoded state needed to resume the stream.
    pub state: Vec<u8>,
}

/// The reason a stream from a peer cannot be resumed on this node.
#[derive(Debug)]
pub enum TransferError {
    /// No node has the stream, or it could not be moved.
    Unknown,
    /// The owning node rejected the transfer. Contains the encoded reason.
    Rejected(Vec<u8>),
}

/// The response to [`TakeSession`](super::frame::TakeSession).
#[derive(Serialize, Deserialize)]
pub(crate) enum TransferReply {
    Unknown,
    Rejected(Vec<u8>),
    Session(Box<TransferredSession>),
}

/// A session in transit to another node.
#[derive(Serialize, Deserialize)]
pub struct TransferredSession {
    /// The entry that the old node published for the session.
    pub(crate) entry: SessionEntry,
    pub(crate) snapshot: SessionSnapshot,
    /// The session's [`Viewers`](crate::Viewers).
    pub(crate) viewers: Vec<u64>,
    /// The old node's [versions](crate::Account::list_versions) of the roster and blocklist.
    pub(crate) list_versions: Vec<crate::Gap>,
    /// The roster and blocklist entries that have changed recently.
    pub(crate) recent_changes: Vec<crate::Gap>,
    /// Whether the old node may still have had to repair the session's state.
    pub(crate) has_recent_fault: bool,
    /// Whether stored messages remain to be replayed.
    pub(crate) is_replay_due: bool,
    pub(crate) position: crate::sequencer::TransferredPosition,
    /// Encoded state needed to resume the stream.
    pub state: Vec<u8>,
    /// The rooms that the session has joined.
    pub(crate) rooms: Vec<JoinedRoom>,
    pub(crate) room_replay: crate::RoomReplay,
}

/// The session state that is not published to the cluster, and so is known only to the owning node.
#[derive(Serialize, Deserialize)]
pub struct SessionSnapshot {
    pub(crate) presence: Option<Vec<u8>>,
    /// Recipients of directed presence, each with the number of bytes by which its presence exceeds the typical size.
    pub(crate) directed: Vec<(String, usize)>,
    /// Bare JIDs that know the session's full JID.
    pub recipients: Vec<String>,
    pub(crate) flags: Vec<String>,
}

/// Moves sessions between nodes.
pub struct SessionTransfers {
    pub(super) storage: Storage,
    pub(super) directory: Arc<SessionDirectory>,
    pub(super) cluster_state: Arc<ClusterState>,
    pub(super) session_table: Arc<SessionTable>,
    pub(super) resync: Arc<Resync>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) replayer: Arc<Replayer>,
    pub(super) features: Arc<Features>,
    pub(super) device_hooks: Arc<dyn DeviceHooks>,
    /// Sessions that are moving away from this node.
    pub(super) outgoing: OutgoingTransfers,
    /// Sessions that have moved here, but whose old node is still forwarding stanzas.
    pub(super) incoming: IncomingTransfers,
    /// This node's client streams.
    streams: Mutex<Option<std::sync::Weak<dyn Streams>>>,
    pub(super) inbox_stanzas: usize,
}

impl SessionTransfers {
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

    /// Sets the implementation that detaches streams for peers. It is used until its last strong reference is dropped.
    pub fn set_streams(&self, streams: std::sync::Weak<dyn Streams>) {
        *self.streams.lock() = Some(streams);
    }

    pub(super) fn streams(&self) -> Option<Arc<dyn Streams>> {
        self.streams.lock().as_ref()?.upgrade()
    }

    /// Looks up a local session by generation, including one that has moved away but is still receiving stanzas here.
    pub(super) fn find_session(&self, generation: u64, full_jid: &Jid) -> Option<Arc<Session>> {
        let local = self.directory.find(full_jid);
        local
            .filter(|session| session.generation == generation)
            .or_else(|| self.outgoing.session(full_jid, generation))
    }
}
