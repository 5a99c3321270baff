//! Sessions that sleep: their device has push (XEP-0357) and has lost its connection. They last for days.
//!
//! A sleeping session stays available and in its rooms, so that what arrives for it can wake the device. At first it
//! collects a backlog, and its client can resume the stream (XEP-0198 §5). It *gives up resumption* when the backlog is
//! full, when it has to enter a room again, or when its node changes. From then on it keeps nothing in memory. The client
//! logs in anew, and finds its messages in the account's log and in the archives of the rooms. Messages of rooms without
//! an archive are *kept* in the database for it.
//!
//! Each resumable session with push has a *record* in the database, also while it has a connection.
//!
//! | its node | the session |
//! |---|---|
//! | is drained | moves to another node, like a resumed stream |
//! | stops as the last one | ends here, and nobody is told. The server *adopts* it from the record at its next start |
//! | fails | is adopted from the record by another node, or by the server at its next start |
//!
//! | topic | file |
//! |---|---|
//! | the task of a sleeping session | `sleeper` |
//! | stanzas for a client that resumes its stream | `backlog` |
//! | rooms that a session is in, and how it stays in them | `rooms` |
//! | strangers to whom these rooms have shown its full JID | `room_viewers` |
//! | messages of rooms without an archive | `kept` |
//! | the record, and writing it | `record` |
//! | sessions of servers that stop or fail | `adoption` |

mod adoption;
mod backlog;
mod kept;
mod record;
mod room_viewers;
mod rooms;
mod sleeper;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use base::limits::Budget;
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::Jid;
use router::{
    Accounts, ClusterState, Core, Delivery, DeviceState, Directory, EnteredRoom, Router, Session, SessionTable, Tracer,
};
use serde::{Deserialize, Serialize};
use storage::{Clock, Storage, SystemClock};
use tokio::sync::{Notify, oneshot};

use crate::{Devices, wake::Unconfirmed};
pub(crate) use backlog::BACKLOG;
pub(crate) use kept::KEPT;
use kept::Shown;
pub use kept::note_replayed;
pub use record::Records;
pub(crate) use record::UNWRITTEN;
pub(crate) use rooms::{EnteredRooms, RoomTracker, is_author_of, is_in_room_of};
pub(crate) use sleeper::Sleeper;

/// This crate's state of one session.
#[derive(Debug, Default)]
struct Device {
    unconfirmed: Unconfirmed,
    sleep: Mutex<State>,
}

impl DeviceState for Device {
    fn confirm(&self, delivery: &Delivery) {
        self.unconfirmed.confirm(delivery);
    }

    fn has_unconfirmed(&self) -> bool {
        self.unconfirmed.has_unconfirmed()
    }

    fn reconnected(&self) {
        self.unconfirmed.reconnect();
    }

    fn is_resumable(&self) -> bool {
        self.sleep.lock().stream.is_some()
    }

    fn is_asleep(&self) -> bool {
        self.sleep.lock().is_asleep()
    }

    fn entered_rooms(&self) -> Vec<EnteredRoom> {
        self.sleep.lock().rooms.0.clone()
    }

    fn is_shown_to(&self, sender: &Jid) -> bool {
        let state = self.sleep.lock();
        state.rooms.viewers().any(|viewer| viewer.as_str() == sender.bare_str())
    }

    fn room_viewers(&self) -> Vec<String> {
        self.sleep.lock().rooms.viewers().map(Jid::to_string).collect()
    }
}

pub(crate) fn unconfirmed(session: &Session) -> &Unconfirmed {
    &session.device_state::<Device>().unconfirmed
}

fn sleep_state(session: &Session) -> &Mutex<State> {
    &session.device_state::<Device>().sleep
}

#[derive(Debug, Default)]
struct State {
    /// Present if the client can resume its stream, and sessions may sleep.
    stream: Option<Box<Stream>>,
    rooms: EnteredRooms,
    shown: Shown,
    /// Whether the session has a record, or gets one soon.
    is_recorded: bool,
    /// Whether the record waits for the database.
    is_queued: bool,
    ending: Ending,
    /// Asks the sleeping session to leave this node. It is dropped when the session has left.
    leave: Option<oneshot::Sender<()>>,
}

/// What becomes of a session when it ends on this node.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Ending {
    #[default]
    Final,
    /// The node stops, and the session goes on from its record.
    GoesOn,
    /// Another node has adopted the session while this one was cut off.
    AdoptedElsewhere,
}

impl State {
    fn is_asleep(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.lost.is_some())
    }
}

/// The resumable stream of a session.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Stream {
    /// ID with which the client resumes it.
    id: String,
    /// Time for which the session may sleep, in seconds.
    sleep_secs: u32,
    /// Present while the session sleeps.
    lost: Option<Lost>,
}

/// The end of a stream's last connection.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Lost {
    /// When the connection was lost.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    at: Timestamp,
    /// Number of the client's stanzas that were handled. Unknown if the node has failed before the connection, or
    /// if a bounce was in flight.
    handled: Option<u32>,
    /// Stored messages that the client may have got: the number of each in the stream, and its row or its ID as a kept
    /// message.
    unacked: Vec<(u32, i64)>,
}

/// Hibernates sessions, and adopts those of nodes that stop or fail.
pub struct Hibernator {
    storage: Storage,
    accounts: Arc<Accounts>,
    directory: Arc<Directory>,
    cluster_state: Arc<ClusterState>,
    session_table: Arc<SessionTable>,
    tracer: Arc<Tracer>,
    records: Arc<Records>,
    backlogs: Budget<()>,
    /// Bytes of kept messages that wait for the database.
    unwritten: Budget<()>,
    /// Notified when sessions may have lost their node.
    nodes_changed: Notify,
    is_stopping: AtomicBool,
    /// Start of this node.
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
            backlogs: Budget::new(&BACKLOG, backlog::NODE_BYTES_MAX, backlog::NODE_BYTES_MAX),
            unwritten: Budget::new(&KEPT, kept::UNWRITTEN_BYTES_MAX, kept::UNWRITTEN_BYTES_MAX),
            nodes_changed: Notify::new(),
            is_stopping: AtomicBool::new(false),
            started_at: SystemClock.now(),
        }
    }

    /// Notes that the client of a session can resume its stream with this ID. If its device has push, the session sleeps
    /// for `sleep_secs` seconds after it has lost its connection. With 0 it does not sleep.
    pub(crate) fn set_resumable(&self, router: &Arc<Router>, session: &Arc<Session>, id: &str, sleep_secs: u32) {
        let stream = Stream {
            id: id.to_owned(),
            sleep_secs,
            lost: None,
        };
        sleep_state(session).lock().stream = (sleep_secs > 0).then(|| Box::new(stream));
        self.records.update_record(router, session);
    }

    /// Handles that [`Session::has_push`] may have changed.
    pub(crate) fn on_push_changed(&self, router: &Arc<Router>, session: &Arc<Session>) {
        if session.can_sleep() != sleep_state(session).lock().is_recorded {
            self.records.update_record(router, session);
        }
        if session.has_push() && session.priority().is_some() {
            let (router, session) = (router.clone(), session.clone());
            self.cluster_state
                .spawn(async move { Devices::of(&router).rooms.read_kept(&router, &session).await });
        }
        session.inbox.notify();
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Looks for sessions that have lost their node.
    pub(crate) fn on_nodes_changed(&self) {
        self.nodes_changed.notify_one();
    }
}

/// Restores the rooms of a session from another node. That node has sent it the kept messages.
pub(crate) fn restore_rooms(session: &Session, rooms: EnteredRooms) {
    let mut state = sleep_state(session).lock();
    state.rooms = rooms;
    state.shown = Shown::after_kept();
}
