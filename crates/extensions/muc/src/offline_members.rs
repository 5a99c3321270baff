//! Offline delivery of room messages to *absent* members, that is, members who are not currently in the room.
//!
//! Members opt in when they register with the room, using a protocol extension from Tigase. The iOS clients Siskin and
//! Snikket close their session while in the background and rely on these messages to trigger push notifications.
//!
//! A room may have thousands of such members, and each local one may require a database query, so delivery runs in a
//! separate task that does not delay the occupants.

use std::sync::Arc;

use base::limits::{Bound, Budget, Limit, Permit, Unit};
use parking_lot::Mutex;
use protocol::{
    Jid, Kind, MessageType, Stanza,
    xep::{hints::Hint, retraction},
};
use router::{Context, needs_attention};

use crate::{
    notification::{Notification, Recipients},
    permissions::Permission,
    state::RoomState,
};

/// Maximum total size of the messages queued for absent members on one node.
const MAX_QUEUED_BYTES: usize = 32 << 20;
/// Maximum size of the messages queued by a single room.
const MAX_ROOM_BYTES: usize = 1 << 20;

pub(crate) const ABSENT_MEMBER_QUEUE: Limit = Limit {
    name: "muc_absent_members",
    subject: "Room messages queued for absent members",
    unit: Unit::Bytes,
    bounds: &[
        ("node", Bound::Fixed(MAX_QUEUED_BYTES)),
        ("room", Bound::Fixed(MAX_ROOM_BYTES)),
    ],
    when_exceeded: "The message is not sent to absent members. They can retrieve it from the room's archive.",
};

/// Creates the node-wide memory budget for queued messages, keyed by room JID.
pub(crate) fn budget() -> Budget<String> {
    Budget::new(&ABSENT_MEMBER_QUEUE, MAX_QUEUED_BYTES, MAX_ROOM_BYTES)
}

/// A room's queue of messages for absent members. Holds `None` while no delivery task is running.
#[derive(Default)]
pub(crate) struct AbsentMemberQueue(Arc<Mutex<Option<Batch>>>);

struct Batch {
    /// Room state as of the most recently queued message.
    room: RoomState,
    messages: Vec<QueuedMessage>,
}

struct QueuedMessage {
    stanza: Stanza,
    /// The sender's real bare JID, or the room's for a moderation notice.
    author: Jid,
    _permit: Permit<String>,
}

impl AbsentMemberQueue {
    /// Queues any occupant groupchat messages among `notifications` for delivery to absent members.
    pub(crate) fn send(&self, cx: &Context, budget: &Budget<String>, room: &RoomState, notifications: &[Notification]) {
        let broadcasts = notifications
            .iter()
            .filter(|notification| matches!(notification.to, Recipients::All));
        for Notification { stanza, .. } in broadcasts {
            // Without an archive, the member's server stores each message, so its retraction must follow it there.
            let is_needed_retraction = !room.config.is_archived && retraction::find(stanza).is_some();
            let should_deliver = stanza.kind == Kind::Message(MessageType::Groupchat)
                && room.affiliations.offline_subscribers().next().is_some()
                && (needs_attention(stanza) || is_needed_retraction)
                && !Hint::NoStore.is_in(stanza);
            if !should_deliver {
                continue;
            }

            let author = match stanza.from.as_ref().and_then(Jid::resource) {
                Some(nick) => room.occupants.by_nick(nick).map(|occupant| &occupant.user),
                None => is_needed_retraction.then_some(&room.jid),
            };
            let Some(author) = author else { continue };
            let Ok(permit) = budget.try_acquire(room.jid.to_string(), stanza.size()) else {
                continue;
            };
            let mut stanza = stanza.clone();
            // Without an archive, the member cannot fetch the message later. This hint signals that to the member's
            // server, which then puts the message in the offline queue.
            if !room.config.is_archived && !Hint::NoPermanentStore.is_in(&stanza) {
                stanza = stanza.child(&Hint::NoPermanentStore.to_element());
            }
            let queued = QueuedMessage {
                stanza,
                author: author.to_bare(),
                _permit: permit,
            };
            self.enqueue(cx, room, queued);
        }
    }

    fn enqueue(&self, cx: &Context, room: &RoomState, message: QueuedMessage) {
        let mut queue = self.0.lock();
        let current_batch = queue.take();
        if current_batch.is_none() {
            cx.spawn(send_batches(cx.clone(), Arc::clone(&self.0)));
        }
        let mut messages = current_batch.map_or_default(|batch| batch.messages);
        messages.push(message);
        let room = room.clone();
        *queue = Some(Batch { room, messages });
    }
}

async fn send_batches(cx: Context, queue: Arc<Mutex<Option<Batch>>>) {
    while let Some(batch) = next_batch(&queue) {
        for member in batch.room.affiliations.offline_subscribers() {
            let may_read = batch
                .room
                .privileges(member)
                .may(Permission::ReadWhileAbsent, &batch.room.config);
            if may_read && !cx.blocklist().blocks(member) {
                send_to_member(&cx, &batch, member).await;
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Takes the queued messages. If there are none, marks the delivery task as finished and returns `None`.
fn next_batch(queue: &Mutex<Option<Batch>>) -> Option<Batch> {
    let mut queue = queue.lock();
    queue.take_if(|batch| batch.messages.is_empty());
    queue.as_mut().map(|batch| Batch {
        room: batch.room.clone(),
        messages: std::mem::take(&mut batch.messages),
    })
}

async fn send_to_member(cx: &Context, batch: &Batch, member: &Jid) {
    let occupants = batch.room.occupants.by_user(member);
    let joined_sessions: Vec<Jid> = occupants.iter().flat_map(|occupant| occupant.jids()).collect();
    for message in batch.messages.iter().filter(|message| message.author != *member) {
        let stanza = message.stanza.clone().to(member.clone());
        if cx.hosts().contains(member.domain()) {
            cx.send_to_absent(stanza, &joined_sessions).await;
        } else if joined_sessions.is_empty() {
            // Skipped if the member has joined, because the remote server might deliver a duplicate to those sessions.
            cx.send(stanza).await;
        }
    }
}

/// Returns whether `stanza` is the bounce of a message sent to an absent member.
///
/// Most servers bounce every such message, even if they also send a push notification (RFC 6121 §8.5.2.1.1). These
/// bounces must not count against the limits for that server's occupants.
pub(crate) fn is_bounce(stanza: &Stanza) -> bool {
    let is_from_account = (stanza.from.as_ref()).is_some_and(|from| from.is_bare() && from.local().is_some());
    stanza.kind == Kind::Message(MessageType::Error)
        && is_from_account
        && stanza.to.as_ref().is_some_and(|to| !to.is_bare())
}
