//! Stanzas that rooms have not handled yet. They bound the queues of relays and rooms, and of the links between nodes.
//!
//! A sender whose share is used up waits, and senders take turns. So a flood from other servers delays an owner's ban
//! by a thousand stanzas at most, and a client can enter all its rooms at once.

use std::time::Duration;

use base::limits::{Bound, Budget, Limit, Permit, UNLIMITED, Unit};
use protocol::{Children, Condition, Jid, Kind, PresenceType, Stanza, StanzaError};
use router::{AnswerPermit, Context};
use tokio::time::timeout;

use crate::{standing::counts_by_domain, unloaded::is_join};

/// Memory of a stanza in the queues, without its content. That limits their number, too.
const QUEUED_BYTES: usize = 4 << 10;
/// Memory of the tasks for a room. It counts for the stanza that starts them.
const TASKS_BYTES: usize = 32 << 10;
/// Memory for a long answer, such as a list or the old messages. It waits while its client reads slowly.
const ANSWER_BYTES: usize = 256 << 10;
/// Enough for a whole company that enters at once.
const ROOM_LOCAL_BYTES: usize = 16 << 20;
const ROOM_REMOTE_BYTES: usize = 4 << 20;
const ROOM_SHARE_BYTES: usize = 1 << 20;
const NODE_REMOTE_BYTES: usize = 64 << 20;
/// Stanzas for one room cannot use it up, so a room that hangs does not block others.
const NODE_SHARE_BYTES: usize = 8 << 20;
/// Timeout for a stanza that waits for its place in the queues.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const ROOM_QUEUE: Limit = Limit {
    name: "muc_room_queue",
    subject: "Stanzas that wait for one room, on each node",
    unit: Unit::Bytes,
    bounds: &[
        ("local users", Bound::Fixed(ROOM_LOCAL_BYTES)),
        ("other servers", Bound::Fixed(ROOM_REMOTE_BYTES)),
        ("account or remote domain", Bound::Fixed(ROOM_SHARE_BYTES)),
    ],
    excess: "The sender waits. After 10 seconds the stanza is refused.",
};
pub(crate) const NODE_QUEUE: Limit = Limit {
    name: "muc_node_queue",
    subject: "Stanzas that wait for all rooms, with their answers",
    unit: Unit::Bytes,
    bounds: &[
        ("other servers", Bound::Fixed(NODE_REMOTE_BYTES)),
        ("account or remote domain", Bound::Fixed(NODE_SHARE_BYTES)),
    ],
    excess: ROOM_QUEUE.excess,
};

/// Places in a queue, by the origins of the senders. Clones share them.
#[derive(Clone)]
pub(crate) struct Queue {
    local: Budget<String>,
    remote: Budget<String>,
}

/// Place of one stanza in the queues of the node and of its room. Dropping it gives it back.
#[derive(Default)]
pub(crate) struct Reserved {
    _of_node: Option<Permit<String>>,
    _of_room: Option<Permit<String>>,
    _of_link: Option<AnswerPermit>,
}

impl Queue {
    /// Creates the queue for all rooms of a node.
    pub(crate) fn of_node() -> Self {
        Self {
            local: Budget::new(&NODE_QUEUE, UNLIMITED, NODE_SHARE_BYTES),
            remote: Budget::new(&NODE_QUEUE, NODE_REMOTE_BYTES, NODE_SHARE_BYTES),
        }
    }

    /// Creates the queue for one room.
    pub(crate) fn of_room() -> Self {
        Self {
            local: Budget::new(&ROOM_QUEUE, ROOM_LOCAL_BYTES, ROOM_SHARE_BYTES),
            remote: Budget::new(&ROOM_QUEUE, ROOM_REMOTE_BYTES, ROOM_SHARE_BYTES),
        }
    }

    fn budget(&self, is_remote: bool) -> &Budget<String> {
        if is_remote { &self.remote } else { &self.local }
    }
}

/// Reserves a place for a stanza. `room` is `None` if no task of the room runs on this node. `is_from_room`: a room of
/// this server sends it.
///
/// # Errors
/// `resource-constraint` if the queues stay full. A client that leaves a room only loses its last words.
pub(crate) async fn reserve(
    cx: &Context,
    (node, room): (&Queue, Option<&Queue>),
    stanza: &mut Stanza,
    is_from_room: bool,
) -> Result<Reserved, StanzaError> {
    let sender = stanza.from.clone().ok_or(Condition::BadRequest)?;
    let is_remote = counts_by_domain(cx, &sender);
    // This server sends errors, and answers for its users, in the task of a relay. That task must not wait for itself.
    let is_answer = matches!(stanza.kind, Kind::Iq(kind) if !kind.is_request());
    let is_local_answer = is_answer && cx.hosts().contains(sender.domain());
    let may_wait = !is_from_room && !stanza.kind.is_error() && !is_local_answer;
    // Whoever enters gets a presence of each occupant. Hundreds at once would overflow the queue for their server.
    let of_link = match stanza.to.as_ref().filter(|_| is_remote && is_join(stanza)) {
        Some(room) => timeout(TIMEOUT, cx.reserve_answer(room, &sender)).await.ok().flatten(),
        None => None,
    };
    let bytes = stanza.size() + QUEUED_BYTES;
    let tasks = if room.is_none() { TASKS_BYTES } else { 0 };
    let answer = if may_have_long_answer(stanza) { ANSWER_BYTES } else { 0 };
    let of_node = take(cx, node.budget(is_remote), &sender, bytes + tasks + answer, may_wait).await;
    // Local stanzas that cannot wait would be lost whenever the room is busy.
    let room = room.filter(|_| of_node.is_some() && (may_wait || is_remote));
    let of_room = match room {
        Some(room) => take(cx, room.budget(is_remote), &sender, bytes, may_wait).await,
        None => None,
    };
    if of_node.is_some() && of_room.is_some() == room.is_some() {
        return Ok(Reserved {
            _of_node: of_node,
            _of_room: of_room,
            _of_link: of_link,
        });
    }
    let (queue, share, limit) = match room {
        Some(room) => (room, ROOM_SHARE_BYTES, &ROOM_QUEUE),
        None => (node, NODE_SHARE_BYTES, &NODE_QUEUE),
    };
    // Errors of an honest server come in bursts when it restarts. And others may have filled the queue.
    if may_wait
        && queue
            .budget(is_remote)
            .used_by(&cx.trust_policy().origin(&sender).to_owned())
            > share / 2
    {
        cx.note_excess(&sender, limit);
    }
    if stanza.kind != Kind::Presence(PresenceType::Unavailable) {
        let text = "too many stanzas wait for this room; try again later";
        return Err(StanzaError::with_text(Condition::ResourceConstraint, text));
    }
    // A client that leaves does not try again, and would stay in the room.
    stanza.children = Children::new();
    Ok(Reserved::default())
}

async fn take(
    cx: &Context,
    budget: &Budget<String>,
    sender: &Jid,
    bytes: usize,
    may_wait: bool,
) -> Option<Permit<String>> {
    let origin = cx.trust_policy().origin(sender);
    let permit = budget.try_take(origin.to_owned(), bytes).ok();
    if permit.is_some() || !may_wait {
        return permit;
    }
    // Rooms may be waiting for this client to read their answers.
    if let Some(session) = cx.local_sessions(sender).iter().find(|session| session.jid == *sender) {
        session.continue_in_background();
    }
    timeout(TIMEOUT, budget.take(origin.to_owned(), bytes)).await.ok()
}

/// Whether a stanza enters a room, or is a request to the room itself.
fn may_have_long_answer(stanza: &Stanza) -> bool {
    match stanza.kind {
        Kind::Iq(kind) => kind.is_request() && stanza.to.as_ref().is_some_and(Jid::is_bare),
        _ => is_join(stanza),
    }
}
