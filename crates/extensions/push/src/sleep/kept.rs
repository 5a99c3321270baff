//! Messages of rooms without an archive. A client that cannot resume its stream would find only the last ones, in the
//! room's history. So a sleeping session writes them to the database, and the next session of its device gets them when
//! it enters the room.
//!
//! The archive of a temporary room does not count. It ends with the last occupant, which may be the sleeping session.

use std::{
    collections::{HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    mem,
    sync::Arc,
};

use base::limits::{Bound, Limit, Unit};
use protocol::{Child, Element, IqType, Jid, Kind, MessageType, Stanza, ns, xep::stanza_id::StanzaId};
use router::{Delivery, Router, Session, frame, must_see};
use storage::{LogId, SleepChange, Sleeping};

use super::{rooms::RoomTracker, sleep_state};
use crate::Devices;

const SESSION_BYTES_MAX: usize = 2 << 20;
const SOURCE_BYTES_MAX: usize = SESSION_BYTES_MAX / 2;
const ACCOUNT_BYTES_MAX: usize = 4 * SESSION_BYTES_MAX;
/// Size with which the smallest message counts, in bytes. So a login can read all messages at once.
const MESSAGE_BYTES_MIN: usize = SESSION_BYTES_MAX / Sleeping::KEPT_MAX as usize;
pub(super) const UNWRITTEN_BYTES_MAX: usize = 32 << 20;
/// Messages that may wait until their rooms have said whether they have an archive. Further ones are kept.
const UNDECIDED_MAX: usize = 20;
/// Messages of the rooms' histories that a new session remembers.
const SHOWN_MAX: usize = 10_000;
/// ID of the requests for the features of a room. Their answers are not for the client.
pub(super) const DISCO_ID: &str = "sleep-disco";

pub(crate) const KEPT: Limit = Limit {
    name: "sleep_room_messages",
    subject: "Messages of temporary rooms, and of rooms without an archive, that are stored for a sleeping phone",
    unit: Unit::Bytes,
    bounds: &[
        (
            "server, while they wait for the database",
            Bound::Fixed(UNWRITTEN_BYTES_MAX),
        ),
        ("account", Bound::Fixed(ACCOUNT_BYTES_MAX)),
        ("session", Bound::Fixed(SESSION_BYTES_MAX)),
        ("local room or remote domain", Bound::Fixed(SOURCE_BYTES_MAX)),
    ],
    excess: "The phone is still woken. Of the further messages it finds only those in the history of the room. A message \
             counts as 1 KiB at least.",
};

/// Keeps the messages for one sleeping session.
pub(super) struct Keeper {
    router: Arc<Router>,
    session: Arc<Session>,
    ids: Vec<LogId>,
    /// Size of the kept messages, by local room or remote domain.
    bytes: HashMap<String, usize>,
    /// Size of the messages that the account had before. It is read when the first message arrives.
    earlier_bytes: Option<usize>,
    /// Messages of rooms that have not said yet whether they have an archive.
    undecided: Vec<(LogId, Stanza)>,
}

/// Whether a stanza is a part of a room's conversation: a message for the user, or one that changes an earlier one.
fn is_conversation(stanza: &Stanza) -> bool {
    let is_change = |child: &Child| [ns::RETRACT, ns::FASTEN, ns::REACTIONS].contains(&child.ns());
    stanza.kind == Kind::Message(MessageType::Groupchat) && (must_see(stanza) || stanza.children.iter().any(is_change))
}

impl Keeper {
    pub(super) fn new(router: &Arc<Router>, session: &Arc<Session>) -> Self {
        Self {
            router: router.clone(),
            session: session.clone(),
            ids: Vec::new(),
            bytes: HashMap::new(),
            earlier_bytes: None,
            undecided: Vec::new(),
        }
    }

    /// Keeps a message of one of the session's rooms, unless an archive has it. Returns its ID if it may be kept.
    pub(super) async fn offer(&mut self, delivery: &Delivery) -> Option<LogId> {
        let from = delivery.stanza.from.as_ref();
        let room = from.filter(|_| is_conversation(&delivery.stanza))?.to_bare();
        let has_archive = sleep_state(&self.session).lock().rooms.find(&room)?.has_archive;
        // Most rooms give IDs only to messages that they archive. Those of Hearth give one to each message.
        let has_id = StanzaId::find(&delivery.stanza, &room).is_some();
        if has_id && has_archive == Some(true) {
            return None;
        }
        let clock = self.router.storage().clock();
        let mut message = Delivery::storable((*delivery.stanza).clone(), delivery.storable_id(clock));
        if !message.stanza.has("delay", ns::DELAY) {
            message.add_delay(clock);
        }
        let id = self.router.storage().log().next_id();
        if !has_id || has_archive.is_some() || self.undecided.len() >= UNDECIDED_MAX {
            self.read_earlier().await;
            self.keep(id, &message.stanza);
            return Some(id);
        }
        let is_asked = self.undecided.iter().any(|(_, other)| is_from(other, &room));
        self.undecided.push((id, *message.stanza));
        if !is_asked {
            let request = Stanza::iq(IqType::Get).id(DISCO_ID).from(self.session.jid.clone());
            let query = Element::new("query", ns::DISCO_INFO);
            self.router.route(request.to(room).child(&query)).await;
        }
        Some(id)
    }

    /// Handles the answer of a room about its features. After an error its messages are kept, and it is asked again.
    pub(super) async fn decide(&mut self, answer: &Stanza) {
        let Some(room) = answer.from.as_ref().filter(|from| from.is_bare()) else {
            return;
        };
        let features = answer.find("query", ns::DISCO_INFO).filter(|_| !answer.kind.is_error());
        let has_archive = features.map(Child::to_element).map(|features| {
            let has = |prefix| (features.elements().filter_map(|it| it.get("var"))).any(|var| var.starts_with(prefix));
            has(ns::MAM_PREFIX) && !has("muc_temporary")
        });
        if let Some(room) = sleep_state(&self.session).lock().rooms.find(room) {
            room.has_archive = has_archive;
        }
        let undecided = mem::take(&mut self.undecided).into_iter();
        let decided: Vec<_>;
        (decided, self.undecided) = undecided.partition(|(_, message)| is_from(message, room));
        for (id, message) in decided.iter().filter(|_| has_archive != Some(true)) {
            self.read_earlier().await;
            self.keep(*id, message);
        }
    }

    async fn read_earlier(&mut self) {
        if self.earlier_bytes.is_none() {
            let usage = self.router.storage().sleeping().usage(self.session.account.id);
            let (count, bytes) = Devices::of(&self.router)
                .records
                .read_in_time(&self.router, usage)
                .await
                .unwrap_or_default();
            self.earlier_bytes = Some(bytes.max(count * MESSAGE_BYTES_MIN));
        }
    }

    fn keep(&mut self, id: LogId, message: &Stanza) {
        let (router, session) = (&self.router, &self.session);
        let Some(from) = &message.from else { return };
        let source = match router.trust_policy().is_relay(from) {
            true => from.bare_str(),
            false => from.registrable_domain(),
        };
        let size = message.size().max(MESSAGE_BYTES_MIN);
        let of_source = self.bytes.get(source).unwrap_or(&0) + size;
        let of_session = self.bytes.values().sum::<usize>() + size;
        let of_account = self.earlier_bytes.unwrap_or(0) + of_session;
        if of_source > SOURCE_BYTES_MAX || of_session > SESSION_BYTES_MAX || of_account > ACCOUNT_BYTES_MAX {
            router.tracer().trace_session(session, message, router::Step::QuotaFull);
            return KEPT.count_refusal();
        }
        if let Ok(memory) = Devices::of(router).hibernator.unwritten.try_take((), message.size()) {
            router.tracer().trace_session(session, message, router::Step::Stored);
            self.bytes.insert(source.to_owned(), of_source);
            self.ids.push(id);
            let resource = session.resource().to_owned();
            let change = SleepChange::Keep(session.account.id, resource, id, frame::bytes(message));
            Devices::of(router).records.write_change(router, change, Some(memory));
        }
    }

    /// Keeps the messages of rooms that have not answered, because the session ends here.
    pub(super) fn finish(&mut self) {
        for (id, message) in mem::take(&mut self.undecided) {
            self.keep(id, &message);
        }
    }

    /// Deletes the kept messages, because the client gets them from the backlog.
    pub(super) fn discard(&mut self) {
        self.undecided.clear();
        if !self.ids.is_empty() {
            let change = SleepChange::Discard(self.session.account.id, mem::take(&mut self.ids));
            Devices::of(&self.router)
                .records
                .write_change(&self.router, change, None);
        }
    }
}

fn is_from(message: &Stanza, room: &Jid) -> bool {
    (message.from.as_ref()).is_some_and(|from| from.bare_str() == room.bare_str())
}

/// The kept messages of a new session. It must not get a message both as a kept one and from the history of its room,
/// whichever comes first.
#[derive(Debug, Default)]
pub(super) struct Shown {
    step: Step,
    /// Kept messages of rooms that the client has not entered yet.
    waiting: Vec<(LogId, Stanza)>,
    /// Fingerprints of the messages from histories that the session has got while the kept ones were not read yet.
    history: HashSet<u64>,
    /// Fingerprints of the messages that it has got from the database.
    replayed: HashSet<u64>,
}

/// How far a session is with reading its kept messages.
#[derive(Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Before,
    Reading,
    After,
}

impl Shown {
    /// For a session that gets no more kept messages. Those that it has not got stay in the database.
    pub(super) fn after_kept() -> Self {
        Self {
            step: Step::After,
            ..Self::default()
        }
    }
}

/// Hash of the sender, the ID and the text of a room's message; `None` if it has no ID. It is the same on all nodes.
pub(super) fn fingerprint(message: &Stanza) -> Option<u64> {
    let room = message.from.as_ref()?.to_bare();
    let id = message.id.as_deref().map(str::to_owned);
    let id = id.or_else(|| Some(StanzaId::find(message, &room)?.id))?;
    let mut hasher = DefaultHasher::new();
    let text = message.find("body", ns::CLIENT).map(Child::text);
    (&message.from, id, text).hash(&mut hasher);
    Some(hasher.finish())
}

impl RoomTracker {
    /// Reads the messages that were kept for the device of a new session, once it is available and has push.
    pub(crate) async fn read_kept(&self, router: &Arc<Router>, session: &Arc<Session>) {
        {
            let shown = &mut sleep_state(session).lock().shown;
            if shown.step != Step::Before {
                return;
            }
            shown.step = Step::Reading;
        }
        let kept = self.storage.sleeping().kept(session.account.id, session.resource());
        // After a failure they wait for the next login.
        let kept = self
            .records
            .read_in_time(router, kept)
            .await
            .unwrap_or_default()
            .into_iter();
        let waiting = kept.filter_map(|(id, bytes)| Some((id, Stanza::parse(&bytes).ok()?)));
        let waiting = waiting.collect();
        {
            let shown = &mut sleep_state(session).lock().shown;
            (shown.step, shown.waiting) = (Step::After, waiting);
        }
        self.send_kept(router, session);
    }

    /// Sends a session the kept messages of the rooms that it has entered. Clients ignore those of other rooms. If it
    /// falls asleep before it has acknowledged them, they are kept again.
    pub(crate) fn send_kept(&self, router: &Arc<Router>, session: &Session) {
        let (due, history): (Vec<_>, _) = {
            let state = &mut *sleep_state(session).lock();
            if state.shown.step != Step::After {
                return;
            }
            let rooms = &state.rooms;
            let is_due =
                |(_, message): &mut (LogId, Stanza)| message.from.as_ref().is_some_and(|it| rooms.is_occupant(it));
            let due = state.shown.waiting.extract_if(.., is_due).collect();
            state.shown.waiting.shrink_to_fit();
            (due, mem::take(&mut state.shown.history))
        };
        // The sender may be blocked by now. The stream checks the block list of the server.
        let is_blocked = |from: &Jid| session.account.loaded().is_some_and(|it| it.blocked().matches(from));
        let (mut seen, mut sent): (HashSet<u64>, _) = (history, Vec::new());
        for (id, message) in due {
            let is_new = fingerprint(&message).is_none_or(|message| seen.insert(message));
            if is_new && !message.from.as_ref().is_some_and(is_blocked) {
                note_replayed(session, &message);
                let delivery = Delivery::new(message.to(session.jid.clone()));
                if !router.admission().admit(session, &delivery.stanza).is_continue()
                    || session.inbox.push(delivery).is_err()
                {
                    break;
                }
            }
            sent.push(id);
        }
        if !sent.is_empty() {
            self.records
                .write_change(router, SleepChange::Discard(session.account.id, sent), None);
        }
    }
}

/// Notes that the session is about to get a stanza. Returns false for a message from a room's history that it has got
/// from the database. A client that enters the room again later gets the whole history.
pub(crate) fn note_history(session: &Session, stanza: &Stanza) -> bool {
    if stanza.kind != Kind::Message(MessageType::Groupchat) || !stanza.has("delay", ns::DELAY) {
        return true;
    }
    let Some(message) = fingerprint(stanza) else {
        return true;
    };
    let has_push = session.has_push();
    let shown = &mut sleep_state(session).lock().shown;
    if has_push && shown.step != Step::After && shown.history.len() < SHOWN_MAX {
        shown.history.insert(message);
    }
    !shown.replayed.remove(&message)
}

/// Notes that the session gets a message from the log. If it is one of a room, the room's history does not repeat it.
pub fn note_replayed(session: &Session, message: &Stanza) {
    if message.kind == Kind::Message(MessageType::Groupchat) {
        let replayed = &mut sleep_state(session).lock().shown.replayed;
        if replayed.len() < SHOWN_MAX {
            replayed.extend(fingerprint(message));
        }
    }
}
