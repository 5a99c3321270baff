//! Buffers messages from rooms that have no archive (MAM), on behalf of devices that are disconnected.
//!
//! A hibernating session stays in its rooms while its device is disconnected. If the client then cannot resume its
//! stream, it normally fetches what it missed from each room's archive. A room without an archive offers only its last
//! few messages, as the history that it sends on join. The hibernating session therefore writes such a room's messages
//! to the database, and the device's next session receives them when it joins the room.
//!
//! A temporary room is treated as having no archive, because its archive is deleted when the last occupant leaves, and
//! that occupant may be the hibernating session.
//!
//! The new session may itself hibernate or move to another node before it has joined all of its rooms. Its replay is
//! then *suspended*: it remembers only which messages are due, and reloads them when the stream is resumed.

use std::{
    collections::{HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    mem,
    sync::Arc,
};

use base::limits::{Bound, Limit, Unit};
use protocol::{Child, Element, IqType, Jid, Kind, MessageType, Stanza, ns, xep::stanza_id::StanzaId};
use router::{Delivery, RoomReplay, RoomReplayScope, Router, Session, frame, needs_attention};
use storage::{HibernationChange, HibernationStore, LogId};

use super::{hibernation_state, rooms::RoomTracker};
use crate::Devices;

const MAX_SESSION_BYTES: usize = 2 << 20;
/// Maximum number of bytes that a session buffers from one local room, or from all rooms on one remote domain.
const MAX_SOURCE_BYTES: usize = MAX_SESSION_BYTES / 2;
const MAX_ACCOUNT_BYTES: usize = 4 * MAX_SESSION_BYTES;
/// Minimum size charged per message. This bounds the message count, so that a login can read them all in one query.
const MIN_MESSAGE_BYTES: usize = MAX_SESSION_BYTES / HibernationStore::MAX_BUFFERED_PER_QUERY as usize;
pub(super) const MAX_PENDING_WRITE_BYTES: usize = 32 << 20;
/// Maximum number of messages held while waiting to learn whether their rooms have an archive. Any more are buffered
/// unconditionally.
const MAX_UNDECIDED_MESSAGES: usize = 20;
/// Maximum number of message fingerprints that a new session remembers for deduplication.
const MAX_FINGERPRINTS: usize = 10_000;
/// IQ ID for the disco#info queries sent to rooms. The client gets a response only if it has resumed by then.
pub(super) const DISCO_ID: &str = "sleep-disco";

pub(crate) const BUFFERED_ROOM_MESSAGES: Limit = Limit {
    name: "sleep_room_messages",
    subject: "Messages from temporary or unarchived rooms that are stored for a hibernating session",
    unit: Unit::Bytes,
    bounds: &[
        (
            "server, awaiting a database write",
            Bound::Fixed(MAX_PENDING_WRITE_BYTES),
        ),
        ("account", Bound::Fixed(MAX_ACCOUNT_BYTES)),
        ("session", Bound::Fixed(MAX_SESSION_BYTES)),
        ("local room or remote domain", Bound::Fixed(MAX_SOURCE_BYTES)),
    ],
    when_exceeded: "The device is still woken, but can retrieve further messages only from the room's history. Each message \
         counts as at least 1 KiB.",
};

/// Buffers room messages in the database for one hibernating session.
pub(super) struct RoomBuffer {
    router: Arc<Router>,
    session: Arc<Session>,
    /// IDs of the messages buffered so far.
    ids: Vec<LogId>,
    /// Buffered bytes per local room or remote domain.
    bytes_by_source: HashMap<String, usize>,
    /// Bytes that were already buffered for the account. Loaded when the first message arrives.
    earlier_bytes: Option<usize>,
    /// Messages from rooms that have not yet reported whether they have an archive.
    undecided: Vec<(LogId, Stanza)>,
}

/// Returns whether `stanza` is part of a room's conversation: either a user-visible message or one that modifies an
/// earlier message.
fn is_conversation(stanza: &Stanza) -> bool {
    let is_change = |child: &Child| [ns::RETRACT, ns::FASTEN, ns::REACTIONS].contains(&child.ns());
    stanza.kind == Kind::Message(MessageType::Groupchat)
        && (needs_attention(stanza) || stanza.children.iter().any(is_change))
}

impl RoomBuffer {
    pub(super) fn new(router: &Arc<Router>, session: &Arc<Session>) -> Self {
        Self {
            router: router.clone(),
            session: session.clone(),
            ids: Vec::new(),
            bytes_by_source: HashMap::new(),
            earlier_bytes: None,
            undecided: Vec::new(),
        }
    }

    /// Buffers a message from one of the session's rooms, unless the room archives it. Returns its ID if it may end up
    /// in the buffer.
    pub(super) async fn buffer_if_needed(&mut self, delivery: &Delivery) -> Option<LogId> {
        if !is_conversation(&delivery.stanza) {
            return None;
        }
        let room = delivery.stanza.from.as_ref()?.to_bare();
        let has_archive = hibernation_state(&self.session).lock().rooms.find(&room)?.has_archive;
        // A message without a stanza ID has not been archived. The converse holds on most servers, but Hearth's rooms
        // assign an ID to every message, so the room must also be known to have an archive.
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
        if !has_id || has_archive.is_some() || self.undecided.len() >= MAX_UNDECIDED_MESSAGES {
            self.load_earlier_usage().await;
            self.store(id, &message.stanza);
            return Some(id);
        }

        let is_query_pending = self.undecided.iter().any(|(_, other)| is_from(other, &room));
        self.undecided.push((id, *message.stanza));
        if !is_query_pending {
            let request = Stanza::iq(IqType::Get).id(DISCO_ID).from(self.session.jid.clone());
            let query = Element::new("query", ns::DISCO_INFO);
            self.router.route(request.to(room).child(&query)).await;
        }
        Some(id)
    }

    /// Handles a room's disco#info response. On an error, the undecided messages are buffered and the next message
    /// triggers another query.
    pub(super) async fn on_disco_response(&mut self, response: &Stanza) {
        let Some(room) = response.from.as_ref().filter(|from| from.is_bare()) else {
            return;
        };
        let features = if response.kind.is_error() {
            None
        } else {
            response.find("query", ns::DISCO_INFO)
        };
        let has_archive = features.map(Child::to_element).map(|features| {
            let has_feature = |prefix| {
                (features.elements().filter_map(|feature| feature.get("var"))).any(|var| var.starts_with(prefix))
            };
            has_feature(ns::MAM_PREFIX) && !has_feature("muc_temporary")
        });
        if let Some(room) = hibernation_state(&self.session).lock().rooms.find(room) {
            room.has_archive = has_archive;
        }

        let undecided = mem::take(&mut self.undecided).into_iter();
        let decided: Vec<_>;
        (decided, self.undecided) = undecided.partition(|(_, message)| is_from(message, room));
        if has_archive == Some(true) {
            return;
        }
        for (id, message) in &decided {
            self.load_earlier_usage().await;
            self.store(*id, message);
        }
    }

    async fn load_earlier_usage(&mut self) {
        if self.earlier_bytes.is_none() {
            let usage = self.router.storage().hibernation().usage(self.session.account.id);
            let (count, bytes) = Devices::from_router(&self.router)
                .records
                .flush_and_read(&self.router, usage)
                .await
                .unwrap_or_default();
            self.earlier_bytes = Some(bytes.max(count * MIN_MESSAGE_BYTES));
        }
    }

    fn store(&mut self, id: LogId, message: &Stanza) {
        let router = &self.router;
        let session = &self.session;
        let Some(from) = &message.from else { return };
        let source = match router.trust_policy().is_relay(from) {
            true => from.bare_str(),
            false => from.registrable_domain(),
        };
        let size = message.size().max(MIN_MESSAGE_BYTES);
        let source_bytes = self.bytes_by_source.get(source).unwrap_or(&0) + size;
        let session_bytes = self.bytes_by_source.values().sum::<usize>() + size;
        let account_bytes = self.earlier_bytes.unwrap_or(0) + session_bytes;
        if source_bytes > MAX_SOURCE_BYTES || session_bytes > MAX_SESSION_BYTES || account_bytes > MAX_ACCOUNT_BYTES {
            router.tracer().trace_session(session, message, router::Step::QuotaFull);
            return BUFFERED_ROOM_MESSAGES.count_rejection();
        }

        if let Ok(memory) = Devices::from_router(router)
            .hibernator
            .write_budget
            .try_acquire((), message.size())
        {
            router.tracer().trace_session(session, message, router::Step::Stored);
            self.bytes_by_source.insert(source.to_owned(), source_bytes);
            self.ids.push(id);
            let resource = session.resource().to_owned();
            let change = HibernationChange::Buffer(session.account.id, resource, id, frame::encode_stanza(message));
            Devices::from_router(router)
                .records
                .write_change(router, change, Some(memory));
        } else {
            router.tracer().trace_session(session, message, router::Step::QuotaFull);
        }
    }

    /// Buffers the messages from rooms that have not responded. Called when the session ends on this node.
    pub(super) fn finish(&mut self) {
        for (id, message) in mem::take(&mut self.undecided) {
            self.store(id, &message);
        }
    }

    /// Deletes the buffered messages. Called on resumption, when the client receives them from the backlog instead.
    pub(super) fn discard(&mut self) {
        self.undecided.clear();
        if !self.ids.is_empty() {
            let change = HibernationChange::Discard(self.session.account.id, mem::take(&mut self.ids));
            Devices::from_router(&self.router)
                .records
                .write_change(&self.router, change, None);
        }
    }
}

/// Returns a message's position in its room's order, if the room is local.
fn local_stanza_id(router: &Router, message: &Stanza) -> Option<LogId> {
    let from = message
        .from
        .as_ref()
        .filter(|from| router.trust_policy().is_relay(from))?;
    StanzaId::find(message, &from.to_bare())?.id.parse().ok()
}

fn is_from(message: &Stanza, room: &Jid) -> bool {
    (message.from.as_ref()).is_some_and(|from| from.bare_str() == room.bare_str())
}

/// Tracks the replay of buffered messages to a new session. Ensures that a message in both the buffer and the room's
/// history is delivered only once, whichever copy comes first.
#[derive(Debug, Default)]
pub(super) struct Replay {
    load_state: LoadState,
    /// The messages to load. Unused once they are loaded.
    scope: RoomReplayScope,
    /// Buffered messages from rooms that the client has not joined yet.
    pending_messages: Vec<(LogId, Stanza)>,
    /// Fingerprints of the room history delivered before the buffer was loaded.
    history: HashSet<u64>,
    /// Fingerprints of the messages replayed from the database.
    replayed: HashSet<u64>,
}

/// Progress in loading a session's buffered messages.
#[derive(Debug, Default, PartialEq, Eq)]
enum LoadState {
    #[default]
    NotStarted,
    Loading,
    /// The session is hibernating or being transferred.
    Suspended,
    Done,
}

impl Replay {
    /// Returns the state for a session that will receive no more buffered messages. Undelivered ones stay in the
    /// database.
    pub(super) fn finished() -> Self {
        Self {
            load_state: LoadState::Done,
            ..Self::default()
        }
    }

    /// Suspends the replay. `next_id` returns a lower bound for the IDs that the session will buffer itself.
    pub(super) fn hibernate(&mut self, next_id: impl FnOnce() -> LogId) {
        let scope = match self.take_scope() {
            RoomReplayScope::All => RoomReplayScope::Before(next_id()),
            scope => scope,
        };
        *self = Self::suspended(scope, mem::take(&mut self.history));
    }

    /// Ends the replay and returns the messages that are still due.
    fn take_scope(&mut self) -> RoomReplayScope {
        if mem::replace(&mut self.load_state, LoadState::Done) != LoadState::Done {
            return mem::take(&mut self.scope);
        }
        let mut ids: Vec<LogId> = self.pending_messages.iter().map(|(id, _)| *id).collect();
        ids.sort_unstable();
        self.pending_messages = Vec::new();
        RoomReplayScope::Only(ids)
    }

    fn suspended(scope: RoomReplayScope, history: HashSet<u64>) -> Self {
        if matches!(&scope, RoomReplayScope::Only(ids) if ids.is_empty()) {
            return Self::finished();
        }
        Self {
            load_state: LoadState::Suspended,
            scope,
            history,
            ..Self::default()
        }
    }
}

/// Ends the replay on this node and returns its remainder for the session's new node.
pub(crate) fn export_replay(session: &Session) -> RoomReplay {
    let replay = &mut hibernation_state(session).lock().replay;
    let scope = replay.take_scope();
    let mut history: Vec<u64> = replay.history.drain().collect();
    history.sort_unstable();
    RoomReplay { scope, history }
}

/// Takes over a replay from the session's old node. It stays suspended while that node may forward room history.
pub(crate) fn import_replay(session: &Session, replay: RoomReplay) {
    hibernation_state(session).lock().replay = Replay::suspended(replay.scope, replay.history.into_iter().collect());
}

/// Continues a suspended replay.
pub(crate) fn resume_replay(router: &Arc<Router>, session: &Arc<Session>) {
    if session.inbox.is_closed() {
        return;
    }
    {
        let replay = &mut hibernation_state(session).lock().replay;
        if replay.load_state != LoadState::Suspended {
            return;
        }
        replay.load_state = LoadState::NotStarted;
    }
    spawn_load(router, session);
}

/// Loads the buffered messages in the background if the session is available and has push enabled.
pub(super) fn spawn_load(router: &Arc<Router>, session: &Arc<Session>) {
    if !may_have_push(session) || session.priority().is_none() {
        return;
    }
    let task_router = router.clone();
    let session = session.clone();
    router.cluster_state().spawn(async move {
        let is_loaded = session.account.profile(task_router.storage()).await.is_ok();
        if is_loaded && session.has_push() {
            let devices = Devices::from_router(&task_router);
            devices.rooms.load_buffered(&task_router, &session).await;
        }
    });
}

/// A transfer can complete before the new node has loaded the account's push registrations.
fn may_have_push(session: &Session) -> bool {
    session.account.loaded_profile().is_none() || session.has_push()
}

/// Hashes a room message's sender, ID and body, consistently across nodes. Returns `None` if the message has no ID.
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
    /// Loads the messages buffered for a new session's device. Called once the session is available and has push
    /// enabled.
    pub(crate) async fn load_buffered(&self, router: &Arc<Router>, session: &Arc<Session>) {
        {
            let replay = &mut hibernation_state(session).lock().replay;
            if replay.load_state != LoadState::NotStarted {
                return;
            }
            replay.load_state = LoadState::Loading;
        }

        let buffered = self
            .storage
            .hibernation()
            .buffered_messages(session.account.id, session.resource());
        // On failure, the messages stay buffered until the next login.
        let buffered = self
            .records
            .flush_and_read(router, buffered)
            .await
            .unwrap_or_default()
            .into_iter();
        let waiting = buffered.filter_map(|(id, bytes)| Some((id, Stanza::parse(&bytes).ok()?)));
        let mut waiting: Vec<_> = waiting.collect();
        // An expelled node may have buffered its messages after the node that adopted the session.
        waiting.sort_by_cached_key(|(id, message)| local_stanza_id(router, message).unwrap_or(*id));
        {
            let replay = &mut hibernation_state(session).lock().replay;
            if replay.load_state != LoadState::Loading {
                // The session hibernated or moved during the read.
                return;
            }
            let scope = mem::take(&mut replay.scope);
            waiting.retain(|(id, _)| scope.contains(*id));
            (replay.load_state, replay.pending_messages) = (LoadState::Done, waiting);
        }
        self.send_buffered(router, session);
    }

    /// Delivers the buffered messages for the rooms that the session has joined, since clients ignore messages from
    /// other rooms. They are buffered again if the session hibernates before acking them.
    pub(crate) fn send_buffered(&self, router: &Arc<Router>, session: &Session) {
        let (due, history): (Vec<_>, _) = {
            let state = &mut *hibernation_state(session).lock();
            if state.replay.load_state != LoadState::Done {
                return;
            }
            let rooms = &state.rooms;
            let is_due =
                |(_, message): &mut (LogId, Stanza)| message.from.as_ref().is_some_and(|from| rooms.is_occupant(from));
            let due = state.replay.pending_messages.extract_if(.., is_due).collect();
            state.replay.pending_messages.shrink_to_fit();
            (due, mem::take(&mut state.replay.history))
        };

        // The user may have blocked the sender since the message was buffered. The server-wide blocklist is checked
        // later, by the client's stream.
        let is_blocked = |from: &Jid| {
            session
                .account
                .loaded_profile()
                .is_some_and(|profile| profile.blocked().matches(from))
        };
        let mut seen: HashSet<u64> = history;
        let mut sent = Vec::new();
        for (id, message) in due {
            let is_new = fingerprint(&message).is_none_or(|message| seen.insert(message));
            if is_new && !message.from.as_ref().is_some_and(is_blocked) {
                mark_replayed(session, &message);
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
                .write_change(router, HibernationChange::Discard(session.account.id, sent), None);
        }
    }
}

/// Deduplicates room history, returning `false` for a message that was already replayed from the database. Each message
/// is suppressed only once, so a client that rejoins later gets the full history.
pub(crate) fn admit_history(session: &Session, stanza: &Stanza) -> bool {
    record_history(session, stanza).is_none_or(|hash| !hibernation_state(session).lock().replay.replayed.remove(&hash))
}

/// If `stanza` is room history, keeps a later load from repeating it, and returns its fingerprint.
pub(crate) fn record_history(session: &Session, stanza: &Stanza) -> Option<u64> {
    if stanza.kind != Kind::Message(MessageType::Groupchat) || !stanza.has("delay", ns::DELAY) {
        return None;
    }
    let hash = fingerprint(stanza)?;
    let is_replay_possible = may_have_push(session);
    let replay = &mut hibernation_state(session).lock().replay;
    if is_replay_possible && replay.load_state != LoadState::Done && replay.history.len() < MAX_FINGERPRINTS {
        replay.history.insert(hash);
    }
    Some(hash)
}

/// Records that a stored room message is being replayed, so that its copy in the room's history is suppressed. Other
/// messages are ignored.
pub fn mark_replayed(session: &Session, message: &Stanza) {
    if message.kind == Kind::Message(MessageType::Groupchat) {
        let replayed = &mut hibernation_state(session).lock().replay.replayed;
        if replayed.len() < MAX_FINGERPRINTS {
            replayed.extend(fingerprint(message));
        }
    }
}
