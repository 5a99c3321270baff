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
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use limits::{Batcher, Budget};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{Clock, SystemClock};
use tokio::sync::{Notify, oneshot};

use crate::{Router, Session};
pub(crate) use backlog::{BACKLOG, is_of_no_use_later};
pub(crate) use kept::KEPT;
use kept::Shown;
pub use record::SleepingStream;
pub(crate) use record::UNWRITTEN;
use record::Write;
pub(crate) use rooms::EnteredRooms;
pub use sleeper::{LostStream, SleepEvent, Sleeper};

/// What a node needs for all its sleeping sessions.
pub(crate) struct Sleep {
    /// Key of this server in the registry. Without it, records belong to a server without a name.
    server: OnceLock<String>,
    writes: Batcher<Write>,
    backlogs: Budget<()>,
    /// Bytes of kept messages that wait for the database.
    unwritten: Budget<()>,
    /// Notified when sessions may have lost their node.
    nodes_changed: Notify,
    progress: Mutex<record::Progress>,
    is_stopping: AtomicBool,
    /// Start of this node, in microseconds since 1970.
    started_at: i64,
}

impl Default for Sleep {
    fn default() -> Self {
        Self {
            server: OnceLock::new(),
            writes: Batcher::new(&UNWRITTEN, record::UNWRITTEN_MAX),
            backlogs: Budget::new(&BACKLOG, backlog::NODE_BYTES_MAX, backlog::NODE_BYTES_MAX),
            unwritten: Budget::new(&KEPT, kept::UNWRITTEN_BYTES_MAX, kept::UNWRITTEN_BYTES_MAX),
            nodes_changed: Notify::new(),
            progress: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            started_at: SystemClock.now_micros(),
        }
    }
}

impl Sleep {
    fn server(&self) -> &str {
        self.server.get().map_or("", String::as_str)
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Looks for sessions that have lost their node.
    pub(crate) fn on_nodes_changed(&self) {
        self.nodes_changed.notify_one();
    }
}

/// The part of a session that is about sleep.
#[derive(Debug, Default)]
pub(crate) struct SleepState(Mutex<State>);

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
    /// Time in microseconds since 1970.
    at: i64,
    /// Number of the client's stanzas that were handled. Unknown if the node has failed before the connection.
    handled: Option<u32>,
    /// Stored messages that the client may have got: the number of each in the stream, and its row or its ID as a kept
    /// message.
    unacked: Vec<(u32, i64)>,
}

impl Session {
    /// Whether the session sleeps if it loses its connection.
    #[must_use]
    pub fn can_sleep(&self) -> bool {
        self.has_push() && self.sleep.0.lock().stream.is_some()
    }

    /// Whether the session sleeps now.
    #[must_use]
    pub fn is_asleep(&self) -> bool {
        self.sleep.0.lock().is_asleep()
    }

    /// Rooms of the session, for the node that takes it over.
    pub(crate) fn entered_rooms(&self) -> EnteredRooms {
        self.sleep.0.lock().rooms.clone()
    }

    /// Restores the rooms of a session from another node. That node has sent it the kept messages.
    pub(crate) fn restore_rooms(&self, rooms: EnteredRooms) {
        let mut state = self.sleep.0.lock();
        state.rooms = rooms;
        state.shown = Shown::after_kept();
    }
}

impl Router {
    /// Notes that the client of a session can resume its stream with this ID. If its device has push, the session sleeps
    /// for `sleep_secs` seconds after it has lost its connection. With 0 it does not sleep.
    pub fn set_resumable(self: &Arc<Self>, session: &Arc<Session>, id: &str, sleep_secs: u32) {
        let stream = Stream {
            id: id.to_owned(),
            sleep_secs,
            lost: None,
        };
        session.sleep.0.lock().stream = (sleep_secs > 0).then(|| Box::new(stream));
        self.update_record(session);
    }

    /// Handles that [`Session::has_push`] may have changed.
    pub(crate) fn on_push_changed(self: &Arc<Self>, session: &Arc<Session>) {
        if session.can_sleep() != session.sleep.0.lock().is_recorded {
            self.update_record(session);
        }
        if session.has_push() && session.priority().is_some() {
            let (router, session) = (self.clone(), session.clone());
            (self.cluster_state()).spawn(async move { router.read_kept(&session).await });
        }
        session.inbox.notify();
    }
}
