//! Messages of rooms without an archive. A client that cannot resume its stream would find only the last ones, in the
//! room's history. So a sleeping session writes them to the database, and the next session of its device gets them.

use std::{
    collections::{HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    mem,
    sync::Arc,
};

use limits::{Bound, Limit, Unit};
use protocol::{Child, Element, IqType, Jid, Kind, MessageType, Stanza, ns, xep::stanza_id::StanzaId};
use storage::{LogId, SleepChange, Sleeping};

use crate::{Delivery, Router, Session, peers::frame};

const SESSION_BYTES_MAX: usize = 2 << 20;
const ROOM_BYTES_MAX: usize = SESSION_BYTES_MAX / 2;
/// Size with which the smallest message counts, in bytes. So a login can read all messages at once.
const MESSAGE_BYTES_MIN: usize = SESSION_BYTES_MAX / Sleeping::KEPT_MAX as usize;
pub(super) const UNWRITTEN_BYTES_MAX: usize = 32 << 20;
/// Messages that may wait until their rooms have said whether they have an archive.
const UNDECIDED_MAX: usize = 100;
/// Messages of the rooms' histories that a new session remembers.
const SHOWN_MAX: usize = 10_000;
/// ID of the requests for the features of a room. Their answers are not for the client.
pub(super) const DISCO_ID: &str = "sleep-disco";

pub(crate) const KEPT: Limit = Limit {
    name: "sleep_room_messages",
    subject: "Messages of rooms without an archive that are stored for a sleeping phone",
    unit: Unit::Bytes,
    bounds: &[
        (
            "server, while they wait for the database",
            Bound::Fixed(UNWRITTEN_BYTES_MAX),
        ),
        ("session", Bound::Fixed(SESSION_BYTES_MAX)),
        ("room", Bound::Fixed(ROOM_BYTES_MAX)),
    ],
    excess: "The phone is still woken. Of the further messages it finds only those in the history of the room. A message \
             counts as 1 KiB at least.",
};

/// Keeps the messages for one sleeping session.
#[derive(Default)]
pub(super) struct Keeper {
    /// Size of the kept messages, by room.
    bytes: HashMap<Jid, usize>,
    /// Messages of rooms that have not said yet whether they have an archive.
    undecided: Vec<(LogId, Stanza)>,
}

impl Keeper {
    /// Keeps a room's message, unless an archive has it. `id` is a new ID of the message log. Returns a request for the
    /// room if that is not known yet.
    pub(super) fn offer(
        &mut self,
        router: &Arc<Router>,
        session: &Session,
        id: LogId,
        message: &Delivery,
    ) -> Option<Stanza> {
        let room = message.stanza.from.as_ref()?.to_bare();
        let known = session.sleep.0.lock().rooms.find(&room).map(|room| room.has_archive);
        if known.is_none() && router.trust(&session.account, &room).is_stranger() {
            return None;
        }
        // Most rooms give IDs only to messages that they archive. Those of Hearth give one to each message.
        let has_id = StanzaId::find(&message.stanza, &room).is_some();
        if has_id && matches!(known, None | Some(Some(true))) {
            return None;
        }
        let mut message = Delivery::storable((*message.stanza).clone(), message.sent_id);
        if !message.stanza.has("delay", ns::DELAY) {
            message.add_delay();
        }
        if !has_id || known == Some(Some(false)) {
            self.keep(router, session, id, &message.stanza);
            return None;
        }
        let is_asked = self.undecided.iter().any(|(_, other)| is_from(other, &room));
        if self.undecided.len() < UNDECIDED_MAX {
            self.undecided.push((id, *message.stanza));
        }
        let request = Stanza::iq(IqType::Get).id(DISCO_ID).to(room);
        (!is_asked && self.undecided.len() < UNDECIDED_MAX)
            .then(|| request.child(&Element::new("query", ns::DISCO_INFO)))
    }

    /// Handles the answer of a room about its features. After an error the IDs of its messages are believed.
    pub(super) fn decide(&mut self, router: &Arc<Router>, session: &Session, answer: &Stanza) {
        let Some(room) = answer.from.as_ref().filter(|from| from.is_bare()) else {
            return;
        };
        let is_archive = |feature: &Element| feature.get("var").is_some_and(|var| var.starts_with(ns::MAM_PREFIX));
        let features = answer.find("query", ns::DISCO_INFO).filter(|_| !answer.kind.is_error());
        let has_archive = features.is_none_or(|features| features.to_element().elements().any(is_archive));
        if let Some(room) = session.sleep.0.lock().rooms.find(room) {
            room.has_archive = Some(has_archive);
        }
        let undecided = mem::take(&mut self.undecided).into_iter();
        let decided: Vec<_>;
        (decided, self.undecided) = undecided.partition(|(_, message)| is_from(message, room));
        for (id, message) in decided.iter().filter(|_| !has_archive) {
            self.keep(router, session, *id, message);
        }
    }

    fn keep(&mut self, router: &Arc<Router>, session: &Session, id: LogId, message: &Stanza) {
        let Some(room) = message.from.as_ref().map(Jid::to_bare) else {
            return;
        };
        let size = message.size().max(MESSAGE_BYTES_MIN);
        let of_all: usize = self.bytes.values().sum();
        let of_room = self.bytes.get(&room).copied().unwrap_or(0);
        if of_all + size > SESSION_BYTES_MAX || of_room + size > ROOM_BYTES_MAX {
            router.trace_session(session, message, crate::Step::QuotaFull);
            return KEPT.count_refusal();
        }
        if let Ok(memory) = router.sleep.unwritten.try_take((), message.size()) {
            router.trace_session(session, message, crate::Step::Stored);
            self.bytes.insert(room, of_room + size);
            let resource = session.resource().to_owned();
            let change = SleepChange::Keep(session.account.id, resource, id, frame::bytes(message));
            router.write_change(change, Some(memory));
        }
    }

    /// Deletes the kept messages, because the client gets them from the backlog.
    pub(super) fn discard(&mut self, router: &Arc<Router>, session: &Session) {
        if !mem::take(&mut self.bytes).is_empty() {
            let resource = session.resource().to_owned();
            router.write_change(SleepChange::DiscardAll(session.account.id, resource), None);
        }
    }
}

fn is_from(message: &Stanza, room: &Jid) -> bool {
    message
        .from
        .as_ref()
        .is_some_and(|from| from.bare_str() == room.as_str())
}

/// Delayed room messages that a new session has got. It must not get one both as a kept message and from the history of
/// its room, whichever comes first.
#[derive(Debug, Default)]
pub(super) struct Shown {
    step: Step,
    /// Hashes of the senders and IDs.
    messages: HashSet<u64>,
    /// The same for messages that were stored for the account as an absent member.
    replayed: HashSet<u64>,
}

/// How far a session is with getting its kept messages.
#[derive(Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Before,
    Sending,
    After,
}

impl Shown {
    pub(super) fn after_kept() -> Self {
        Self {
            step: Step::After,
            ..Self::default()
        }
    }

    /// Notes a message. Returns false if the session has got it already.
    fn add(&mut self, message: u64) -> bool {
        match self.step {
            // A client that enters the room again later gets the whole history.
            Step::After => !self.messages.remove(&message),
            _ => self.messages.len() >= SHOWN_MAX || self.messages.insert(message),
        }
    }
}

impl Session {
    /// Notes that the session is about to get a stanza. Returns false for a room's message that it has got already, as a
    /// kept message or from the room's history.
    pub(crate) fn note_history(&self, stanza: &Stanza) -> bool {
        if stanza.kind != Kind::Message(MessageType::Groupchat) || !stanza.has("delay", ns::DELAY) {
            return true;
        }
        let Some(message) = fingerprint(stanza) else {
            return true;
        };
        let has_push = self.has_push();
        let shown = &mut self.sleep.0.lock().shown;
        !shown.replayed.remove(&message) && (!has_push || shown.add(message))
    }

    /// Notes that the session gets a message from the log. If it is one of a room, the room's history does not repeat it.
    pub fn note_replayed(&self, message: &Stanza) {
        if message.kind == Kind::Message(MessageType::Groupchat) {
            let replayed = &mut self.sleep.0.lock().shown.replayed;
            if replayed.len() < SHOWN_MAX {
                replayed.extend(fingerprint(message));
            }
        }
    }
}

/// Hash of the sender, the ID and the text of a room's message; `None` if it has no ID.
pub(super) fn fingerprint(message: &Stanza) -> Option<u64> {
    let room = message.from.as_ref()?.to_bare();
    let id = message.id.as_deref().map(str::to_owned);
    let id = id.or_else(|| Some(StanzaId::find(message, &room)?.id))?;
    let mut hasher = DefaultHasher::new();
    let text = message.find("body", ns::CLIENT).map(Child::text);
    (&message.from, id, text).hash(&mut hasher);
    Some(hasher.finish())
}

impl Router {
    /// Sends a new session the messages that were kept for its device, once it is available and has push.
    pub(crate) async fn send_kept(self: &Arc<Self>, session: &Arc<Session>) {
        {
            let shown = &mut session.sleep.0.lock().shown;
            if shown.step != Step::Before {
                return;
            }
            shown.step = Step::Sending;
        }
        let account = session.account.id;
        let kept = self.read_for_login(self.storage().sleeping().kept(account, session.resource()));
        // After a failure they wait for the next login.
        let kept = kept.await.unwrap_or_default();
        let mut sent = Vec::new();
        for (id, bytes) in kept {
            session.inbox.until_half_empty().await;
            // The sender may be blocked by now. The stream checks the block list of the server.
            let is_blocked = |from: &Jid| session.account.loaded().is_some_and(|it| it.blocked().matches(from));
            if let Ok(message) = Stanza::parse(&bytes)
                && !message.from.as_ref().is_some_and(is_blocked)
                && session.note_history(&message)
                && session
                    .inbox
                    .push(Delivery::new(message.to(session.jid.clone())))
                    .is_err()
            {
                break;
            }
            sent.push(id);
        }
        if sent.is_empty() {
            let shown = &mut session.sleep.0.lock().shown;
            (shown.step, shown.messages) = (Step::After, HashSet::new());
        } else {
            session.sleep.0.lock().shown.step = Step::After;
            self.write_change(SleepChange::Discard(account, sent), None);
        }
    }
}
