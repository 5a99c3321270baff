//! Admission control for stanzas that rooms have not handled yet.
//!
//! On its way to a room, a stanza passes through the room's *relay* task on the sender's node, possibly a link between
//! nodes, and the room task's own queue. To bound all three, the stanza first reserves capacity from a node-wide budget
//! and a per-room budget, and holds it until the room has handled the stanza.
//!
//! A sender that has used up its quota waits instead of being rejected, so a client can still join all its rooms
//! concurrently. Waiting senders are served in turn. If remote servers flood a room, an owner's request to ban them is
//! queued behind at most a thousand of their stanzas.

use std::time::Duration;

use base::limits::{Bound, Budget, Limit, Permit, UNLIMITED, Unit};
use protocol::{Children, Condition, Jid, Kind, PresenceType, Stanza, StanzaError};
use router::{Context, ResponsePermit};
use tokio::time::timeout;

use crate::{trust_level::is_limited_by_domain, unloaded::is_join};

/// Fixed overhead charged per stanza, which also bounds the number of queued stanzas.
const STANZA_OVERHEAD_BYTES: usize = 4 << 10;
/// Memory used by a room's tasks, charged to the stanza that starts them.
const TASKS_BYTES: usize = 32 << 10;
/// Memory reserved for a large response, such as a list or the history, which stays buffered while a slow client reads.
const RESPONSE_BYTES: usize = 256 << 10;
/// Per-room capacity for all local users. Large enough for an entire company to join at the same time.
const ROOM_LOCAL_BYTES: usize = 16 << 20;
/// Per-room capacity for all remote servers.
const ROOM_REMOTE_BYTES: usize = 4 << 20;
/// Per-room quota for one account or remote domain.
const ROOM_SENDER_BYTES: usize = 1 << 20;
/// Node-wide capacity for all remote servers.
const NODE_REMOTE_BYTES: usize = 64 << 20;
/// Node-wide quota for one account or remote domain. It exceeds the per-room quota so that one stalled room does not
/// block the sender's other rooms.
const NODE_SENDER_BYTES: usize = 8 << 20;
/// Maximum time that a stanza waits for queue capacity.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const ROOM_QUEUE: Limit = Limit {
    name: "muc_room_queue",
    subject: "Stanzas queued for one room, per node",
    unit: Unit::Bytes,
    bounds: &[
        ("local users", Bound::Fixed(ROOM_LOCAL_BYTES)),
        ("remote servers", Bound::Fixed(ROOM_REMOTE_BYTES)),
        ("account or remote domain", Bound::Fixed(ROOM_SENDER_BYTES)),
    ],
    when_exceeded: "The sender waits for up to 10 seconds, after which the stanza is rejected.",
};
pub(crate) const NODE_QUEUE: Limit = Limit {
    name: "muc_node_queue",
    subject: "Stanzas queued for all rooms, including their responses",
    unit: Unit::Bytes,
    bounds: &[
        ("remote servers", Bound::Fixed(NODE_REMOTE_BYTES)),
        ("account or remote domain", Bound::Fixed(NODE_SENDER_BYTES)),
    ],
    when_exceeded: ROOM_QUEUE.when_exceeded,
};

/// Queue capacity, with a quota for each local account and each remote domain. Clones share the same budgets.
#[derive(Clone)]
pub(crate) struct QueueBudget {
    local: Budget<String>,
    remote: Budget<String>,
}

/// Capacity held by one stanza in the node and room queues, released on drop.
#[derive(Default)]
pub(crate) struct Reservation {
    _node_permit: Option<Permit<String>>,
    _room_permit: Option<Permit<String>>,
    /// Space in the server-to-server queue for the response to a remote user's join.
    _link_permit: Option<ResponsePermit>,
}

impl QueueBudget {
    /// Creates the queue shared by all rooms on a node.
    pub(crate) fn for_node() -> Self {
        Self {
            local: Budget::new(&NODE_QUEUE, UNLIMITED, NODE_SENDER_BYTES),
            remote: Budget::new(&NODE_QUEUE, NODE_REMOTE_BYTES, NODE_SENDER_BYTES),
        }
    }

    /// Creates the queue for one room.
    pub(crate) fn for_room() -> Self {
        Self {
            local: Budget::new(&ROOM_QUEUE, ROOM_LOCAL_BYTES, ROOM_SENDER_BYTES),
            remote: Budget::new(&ROOM_QUEUE, ROOM_REMOTE_BYTES, ROOM_SENDER_BYTES),
        }
    }

    fn budget(&self, is_remote: bool) -> &Budget<String> {
        if is_remote { &self.remote } else { &self.local }
    }
}

/// Reserves queue capacity for a stanza.
///
/// `room` is `None` if the room has no task on this node yet. `is_from_room` is set if the sender is itself a local
/// room.
///
/// # Errors
/// Returns `resource-constraint` if the queues stay full. Unavailable presence is never rejected, only stripped of its
/// payload.
pub(crate) async fn reserve(
    cx: &Context,
    (node, room): (&QueueBudget, Option<&QueueBudget>),
    stanza: &mut Stanza,
    is_from_room: bool,
) -> Result<Reservation, StanzaError> {
    let sender = stanza.from.clone().ok_or(Condition::BadRequest)?;
    let is_remote = is_limited_by_domain(cx, &sender);
    // The relay task itself sends errors and responses on behalf of local users. It also frees the capacity, so making
    // these stanzas wait could deadlock.
    let is_response = matches!(stanza.kind, Kind::Iq(kind) if !kind.is_request());
    let is_local_response = is_response && cx.hosts().contains(sender.domain());
    let may_wait = !is_from_room && !stanza.kind.is_error() && !is_local_response;

    // Each join yields one presence per occupant, so hundreds of concurrent joins would overflow the s2s queue.
    let link_permit = match &stanza.to {
        Some(room) if is_remote && is_join(stanza) => timeout(TIMEOUT, cx.reserve_response(room, &sender))
            .await
            .ok()
            .flatten(),
        _ => None,
    };
    let bytes = stanza.size() + STANZA_OVERHEAD_BYTES;
    let task_bytes = if room.is_none() { TASKS_BYTES } else { 0 };
    let response_bytes = if may_have_large_response(stanza) {
        RESPONSE_BYTES
    } else {
        0
    };
    let node_permit = acquire(
        cx,
        node.budget(is_remote),
        &sender,
        bytes + task_bytes + response_bytes,
        may_wait,
    )
    .await;
    // Local stanzas that cannot wait bypass the room queue, or they would be lost whenever the room is busy.
    let needs_room_permit = node_permit.is_some() && (may_wait || is_remote);
    let room = if needs_room_permit { room } else { None };
    let room_permit = match room {
        Some(room) => acquire(cx, room.budget(is_remote), &sender, bytes, may_wait).await,
        None => None,
    };
    if node_permit.is_some() && room_permit.is_some() == room.is_some() {
        return Ok(Reservation {
            _node_permit: node_permit,
            _room_permit: room_permit,
            _link_permit: link_permit,
        });
    }

    let (queue, quota, limit) = match room {
        Some(room) => (room, ROOM_SENDER_BYTES, &ROOM_QUEUE),
        None => (node, NODE_SENDER_BYTES, &NODE_QUEUE),
    };
    // Record an abuse signal only if the sender uses more than half its quota, since others may have filled the queue.
    // Stanzas that cannot wait never count, because a well-behaved server sends a burst of errors when it restarts.
    if may_wait
        && queue
            .budget(is_remote)
            .used_by(&cx.trust_policy().origin(&sender).to_owned())
            > quota / 2
    {
        cx.record_limit_hit(&sender, limit);
    }
    if stanza.kind != Kind::Presence(PresenceType::Unavailable) {
        let text = "this room is too busy; try again later";
        return Err(StanzaError::with_text(Condition::ResourceConstraint, text));
    }
    // Clients do not retry a leave, so rejecting it would strand the occupant in the room.
    stanza.children = Children::new();
    Ok(Reservation::default())
}

async fn acquire(
    cx: &Context,
    budget: &Budget<String>,
    sender: &Jid,
    bytes: usize,
    may_wait: bool,
) -> Option<Permit<String>> {
    let origin = cx.trust_policy().origin(sender);
    let permit = budget.try_acquire(origin.to_owned(), bytes).ok();
    if permit.is_some() || !may_wait {
        return permit;
    }
    // Avoid a deadlock: rooms may be waiting for this client to read their responses.
    if let Some(session) = cx.local_sessions(sender).iter().find(|session| session.jid == *sender) {
        session.continue_in_background();
    }
    timeout(TIMEOUT, budget.acquire(origin.to_owned(), bytes)).await.ok()
}

/// Returns whether `stanza` is a join or an IQ request to the room itself.
fn may_have_large_response(stanza: &Stanza) -> bool {
    match stanza.kind {
        Kind::Iq(kind) => kind.is_request() && stanza.to.as_ref().is_some_and(Jid::is_bare),
        _ => is_join(stanza),
    }
}
