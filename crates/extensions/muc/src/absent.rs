//! Messages for members who are not in the room, if they have asked for them (`behaviours/registration`). Siskin and
//! Snikket for iOS end their session in the background, and rely on this to be woken. The protocol is that of Tigase.
//!
//! A room may have thousands of such members, and each local one may need the database. So a task of its own sends the
//! messages, and the occupants do not wait for it.

use std::sync::Arc;

use base::limits::{Bound, Budget, Limit, Permit, Unit};
use parking_lot::Mutex;
use protocol::{Jid, Kind, MessageType, Stanza, xep::hints::Hint};
use router::{Context, must_see};

use crate::{
    notification::{Notification, Recipients},
    rights::Right,
    state::RoomState,
};

/// Maximum size of the messages that wait for absent members on one node, in bytes.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// Those of one room.
const ROOM_BYTES_MAX: usize = 1 << 20;

pub(crate) const WAITING: Limit = Limit {
    name: "muc_absent_members",
    subject: "Messages of rooms that wait to be sent to absent members",
    unit: Unit::Bytes,
    bounds: &[
        ("node", Bound::Fixed(WAITING_BYTES_MAX)),
        ("room", Bound::Fixed(ROOM_BYTES_MAX)),
    ],
    excess: "Absent members do not get the message. They find it in the archive of the room.",
};

/// Memory for the waiting messages of all rooms, by room.
pub(crate) fn budget() -> Budget<String> {
    Budget::new(&WAITING, WAITING_BYTES_MAX, ROOM_BYTES_MAX)
}

/// Messages of one room that wait for its absent members. `None` while no task sends any.
#[derive(Default)]
pub(crate) struct AbsentMembers(Arc<Mutex<Option<Batch>>>);

struct Batch {
    /// State of the room after the last message.
    room: RoomState,
    messages: Vec<Waiting>,
}

struct Waiting {
    stanza: Stanza,
    /// Bare JID of the real sender.
    author: Jid,
    _permit: Permit<String>,
}

impl AbsentMembers {
    /// Sends the absent members what an occupant has said to everybody, if that is among these stanzas.
    pub(crate) fn send(&self, cx: &Context, budget: &Budget<String>, room: &RoomState, notifications: &[Notification]) {
        let public = notifications
            .iter()
            .filter(|notification| matches!(notification.to, Recipients::Everybody));
        for Notification { stanza, .. } in public {
            let is_wanted = stanza.kind == Kind::Message(MessageType::Groupchat)
                && room.affiliations.receivers().next().is_some()
                && must_see(stanza)
                && !Hint::NoStore.is_in(stanza);
            let nick = stanza.from.as_ref().filter(|_| is_wanted).and_then(Jid::resource);
            let Some(author) = nick.and_then(|nick| room.occupants.named(nick)) else {
                continue;
            };
            let Ok(permit) = budget.try_take(room.address.to_string(), stanza.size()) else {
                continue;
            };
            let mut stanza = stanza.clone();
            // The hint makes the member's server keep the message, because no archive does.
            if !room.config.is_archived && !Hint::NoPermanentStore.is_in(&stanza) {
                stanza = stanza.child(&Hint::NoPermanentStore.to_element());
            }
            let waiting = Waiting {
                stanza,
                author: author.user.to_bare(),
                _permit: permit,
            };
            self.add(cx, room, waiting);
        }
    }

    fn add(&self, cx: &Context, room: &RoomState, message: Waiting) {
        let mut queue = self.0.lock();
        let before = queue.take();
        if before.is_none() {
            cx.spawn(send_batches(cx.clone(), Arc::clone(&self.0)));
        }
        let mut messages = before.map(|batch| batch.messages).unwrap_or_default();
        messages.push(message);
        let room = room.clone();
        *queue = Some(Batch { room, messages });
    }
}

async fn send_batches(cx: Context, queue: Arc<Mutex<Option<Batch>>>) {
    while let Some(batch) = next_batch(&queue) {
        for member in batch.room.affiliations.receivers() {
            let may_read = batch
                .room
                .privileges(member)
                .may(Right::ReadWhileAbsent, &batch.room.config);
            if may_read && !cx.blocklist().blocks(member) {
                send_to_member(&cx, &batch, member).await;
                tokio::task::yield_now().await;
            }
        }
    }
}

fn next_batch(queue: &Mutex<Option<Batch>>) -> Option<Batch> {
    let mut queue = queue.lock();
    queue.take_if(|batch| batch.messages.is_empty());
    queue.as_mut().map(|batch| Batch {
        room: batch.room.clone(),
        messages: std::mem::take(&mut batch.messages),
    })
}

async fn send_to_member(cx: &Context, batch: &Batch, member: &Jid) {
    let occupants = batch.room.occupants.of_user(member);
    let present: Vec<Jid> = occupants.iter().flat_map(|occupant| occupant.jids()).collect();
    for message in batch.messages.iter().filter(|message| message.author != *member) {
        let stanza = message.stanza.clone().to(member.clone());
        if cx.hosts().contains(member.domain()) {
            cx.send_to_absent(stanza, &present).await;
        } else if present.is_empty() {
            // Another server might pass it on to the sessions that have it already.
            cx.send(stanza).await;
        }
    }
}

/// Whether a stanza is an error for such a message. Most servers return one for each, even if they wake a phone (RFC
/// 6121 §8.5.2.1.1). These errors must not use up what the occupants from that server may send.
pub(crate) fn is_bounce(stanza: &Stanza) -> bool {
    let is_from_account = (stanza.from.as_ref()).is_some_and(|from| from.is_bare() && from.local().is_some());
    stanza.kind == Kind::Message(MessageType::Error)
        && is_from_account
        && stanza.to.as_ref().is_some_and(|to| !to.is_bare())
}
