//! Session hibernation, which keeps a push-enabled (XEP-0357) session alive for days after it loses its connection.
//!
//! A hibernating session remains available and stays in its rooms, so that incoming stanzas can wake the device.
//! Initially it collects a backlog, and the client can resume the stream (XEP-0198 §5).
//!
//! The session becomes *unresumable* when the backlog fills up, when it has to rejoin a room, or when it changes nodes.
//! From then on it holds no stanzas in memory: the client must log in again and fetch its messages from the account's
//! message log and the room archives. Messages from rooms without an archive are *buffered* in the database.
//!
//! Invariant: every resumable session with push has a *record* in the database, even while connected, so that it can
//! outlive its node:
//!
//! - If the node is drained, the session moves to another node in the same way as a resumed stream.
//! - If the last node stops, the session ends silently and is *adopted*, that is, restored from its record, at the next
//!   start.
//! - If the node fails, the session is adopted by a peer, or by the same node when it restarts.
//!
//! # Modules
//!
//! - `task`: the task that drives a hibernating session
//! - `backlog`: stanzas held for resumption
//! - `rooms`: tracking and rejoining a session's rooms
//! - `room_viewers`: strangers who have seen the session's full JID in a room
//! - `room_buffer`: messages from rooms without an archive
//! - `record`: the record format and its writer
//! - `adoption`: handover and failover

mod adoption;
mod backlog;
mod record;
mod room_buffer;
mod room_viewers;
mod rooms;
mod task;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use base::limits::{Budget, Permit};
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::{Jid, Stanza};
use router::{
    Accounts, ClusterState, Core, Delivery, DeviceState, JoinedRoom, Router, Session, SessionDirectory, SessionTable,
    Tracer,
};
use serde::{Deserialize, Serialize};
use storage::{Clock, Storage, SystemClock};
use tokio::sync::{Notify, oneshot};

use crate::wake::UnackedStanzas;
pub(crate) use backlog::BACKLOG;
pub(crate) use record::PENDING_RECORD_WRITES;
pub use record::Records;
use room_buffer::Replay;
pub use room_buffer::mark_replayed;
pub(crate) use room_buffer::{BUFFERED_ROOM_MESSAGES, export_replay, import_replay, record_history, resume_replay};
pub(crate) use rooms::{JoinedRooms, RoomTracker, is_author_of, is_in_room};
pub(crate) use task::HibernationTask;

/// Per-session push and hibernation state.
#[derive(Debug, Default)]
struct Device {
    /// Stanzas that the client has not acked yet.
    unacked_stanzas: UnackedStanzas,
    hibernation: Mutex<HibernationState>,
}

impl DeviceState for Device {
    fn confirm(&self, delivery: &Delivery) {
        self.unacked_stanzas.on_acked(delivery);
    }

    fn has_pending_push(&self) -> bool {
        self.unacked_stanzas.has_unacked()
    }

    fn reconnected(&self) {
        self.unacked_stanzas.on_reconnected();
    }

    fn is_resumable(&self) -> bool {
        self.hibernation.lock().stream.is_some()
    }

    fn is_hibernating(&self) -> bool {
        self.hibernation.lock().is_hibernating()
    }

    fn joined_rooms(&self) -> Vec<JoinedRoom> {
        self.hibernation.lock().rooms.0.clone()
    }

    fn is_jid_revealed_to(&self, sender: &Jid) -> bool {
        let state = self.hibernation.lock();
        state.rooms.viewers().any(|viewer| viewer.as_str() == sender.bare_str())
    }

    fn room_viewers(&self) -> Vec<String> {
        self.hibernation.lock().rooms.viewers().map(Jid::to_string).collect()
    }
}

pub(crate) fn unacked_stanzas(session: &Session) -> &UnackedStanzas {
    &session.device_state::<Device>().unacked_stanzas
}

fn hibernation_state(session: &Session) -> &Mutex<HibernationState> {
    &session.device_state::<Device>().hibernation
}

#[derive(Debug, Default)]
struct HibernationState {
    /// Set if the stream is resumable and hibernation is enabled.
    stream: Option<Box<ResumableStream>>,
    rooms: JoinedRooms,
    /// During a transfer, the rooms in which only the old node has seen the session as an occupant. Each maps to its
    /// last forwarded self-presence, if that is a removal.
    transferred_rooms: BTreeMap<Jid, Option<Stanza>>,
    /// Progress of delivering the buffered room messages to this session.
    replay: Replay,
    /// Whether the session has a record, or one is about to be written.
    is_recorded: bool,
    /// Whether a write of the record is queued.
    is_write_queued: bool,
    end_reason: EndReason,
    /// Set to request that the hibernating session leave this node. Dropping the sender signals that it has left.
    handover_request: Option<oneshot::Sender<()>>,
}

/// The reason that a session ends on this node, which determines whether it lives on elsewhere.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum EndReason {
    /// The session ends permanently.
    #[default]
    Final,
    /// The node is stopping, and the session will be restored from its record.
    OutlivesNode,
    /// A peer adopted the session while this node was partitioned from the cluster.
    AdoptedElsewhere,
}

impl HibernationState {
    fn is_hibernating(&self) -> bool {
        self.stream
            .as_ref()
            .is_some_and(|stream| stream.disconnection.is_some())
    }
}

/// A session's resumable stream.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct ResumableStream {
    /// The stream management resumption ID.
    id: String,
    /// Maximum time that the session may hibernate, in seconds.
    hibernation_secs: u32,
    /// Set while the session is hibernating.
    disconnection: Option<Disconnection>,
}

/// The stream's state at the moment it lost its connection.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Disconnection {
    /// When the connection was lost.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    at: Timestamp,
    /// Number of stanzas received from the client and handled (the `h` counter of XEP-0198). `None` while the stream
    /// is resumable, if the node failed during that time, or if a bounce was in flight.
    handled: Option<u32>,
    /// Stored messages that were sent to the client but not acked. Each pair holds the stanza's stream management
    /// sequence number and its ID in the message log or the room buffer.
    unacked: Vec<(u32, i64)>,
}

/// Hibernates sessions, and adopts those of nodes that stop or fail.
pub struct Hibernator {
    storage: Storage,
    accounts: Arc<Accounts>,
    directory: Arc<SessionDirectory>,
    cluster_state: Arc<ClusterState>,
    session_table: Arc<SessionTable>,
    tracer: Arc<Tracer>,
    records: Arc<Records>,
    /// Memory budget shared by all backlogs on this node.
    backlog_budget: Budget<()>,
    /// Memory budget for buffered room messages that have yet to be written.
    write_budget: Budget<()>,
    /// Signaled when a cluster membership change may have orphaned sessions.
    nodes_changed: Notify,
    is_stopping: AtomicBool,
    /// When this node started.
    started_at: Timestamp,
}

impl Hibernator {
    pub(crate) fn new(core: &Core, records: &Arc<Records>) -> Self {
        Self {
            storage: core.storage.clone(),
            accounts: core.accounts.clone(),
            directory: core.directory.clone(),
            cluster_state: core.cluster_state.clone(),
            session_table: core.session_table.clone(),
            tracer: core.tracer.clone(),
            records: records.clone(),
            backlog_budget: Budget::new(&BACKLOG, backlog::MAX_NODE_BYTES, backlog::MAX_NODE_BYTES),
            write_budget: Budget::new(
                &BUFFERED_ROOM_MESSAGES,
                room_buffer::MAX_PENDING_WRITE_BYTES,
                room_buffer::MAX_PENDING_WRITE_BYTES,
            ),
            nodes_changed: Notify::new(),
            is_stopping: AtomicBool::new(false),
            started_at: SystemClock.now(),
        }
    }

    /// Exhausts the budget for unwritten room messages, as a long database outage would, until the permit is dropped.
    #[doc(hidden)]
    pub fn exhaust_write_budget_for_test(&self) -> Permit<()> {
        self.write_budget
            .force_acquire((), room_buffer::MAX_PENDING_WRITE_BYTES)
    }

    /// Marks the session's stream as resumable under `id`. If the device has push enabled, the session hibernates for
    /// up to `hibernation_secs` after a disconnect. Zero disables hibernation.
    pub(crate) fn set_resumable(&self, router: &Arc<Router>, session: &Arc<Session>, id: &str, hibernation_secs: u32) {
        let stream = ResumableStream {
            id: id.to_owned(),
            hibernation_secs,
            disconnection: None,
        };
        hibernation_state(session).lock().stream = (hibernation_secs > 0).then(|| Box::new(stream));
        self.records.update_record(router, session);
    }

    /// Updates the session after a possible change to [`Session::has_push`].
    pub(crate) fn on_push_changed(&self, router: &Arc<Router>, session: &Arc<Session>) {
        if session.can_hibernate() != hibernation_state(session).lock().is_recorded {
            self.records.update_record(router, session);
        }
        room_buffer::spawn_load(router, session);
        session.inbox.notify();
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Triggers a scan for orphaned sessions.
    pub(crate) fn on_nodes_changed(&self) {
        self.nodes_changed.notify_one();
    }
}

/// Restores the joined rooms of a session that moved here from another node.
pub(crate) fn restore_rooms(session: &Session, rooms: JoinedRooms) {
    hibernation_state(session).lock().rooms = rooms;
}
