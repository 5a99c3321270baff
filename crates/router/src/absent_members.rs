//! Messages of rooms for members who are absent. They wake the devices that are not in the room.
//!
//! No session gets such a message: clients do not expect one of a room that they have not entered. A woken app enters
//! the room, and reads it there. Only a message that the room's archive lacks is stored for the next login.
//!
//! Rooms of this server know who has asked. Any other room is believed only if the user has registered with it, in the
//! way that Tigase has defined. Everybody else gets the error of RFC 6121 §8.5.2.1.1 for a groupchat message to a bare
//! JID.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use protocol::{
    Child, Condition, Element, IqType, Jid, Kind, MessageType, Stanza, StanzaError, ns,
    xep::{
        data_forms::Form,
        hints::Hint,
        muc::{REGISTER_FORM, REGISTER_NICKNAME, REGISTER_OFFLINE},
        stanza_id::StanzaId,
    },
};
use storage::StorageError;

use crate::{
    Account, Context, Flow, Router, Session, Step, UndeliveredMessage, Verdict, must_see, push::is_history,
    recent_recipients::RecentRecipients, unavailable,
};

/// Rooms of other servers and of components with which an account has registered.
#[derive(Debug, Default)]
pub(crate) struct RegisteredRooms {
    /// The user's nickname, by the bare JID of the room.
    nicks: ArcSwap<HashMap<String, String>>,
    /// Rooms whose registration form a client on this node waits for.
    asked: Mutex<RecentRecipients>,
    /// Hash of the last message for an occupant that has woken devices. Each device in the room gets the message.
    last_message: AtomicU64,
    hasher: RandomState,
}

impl RegisteredRooms {
    pub(crate) fn set(&self, rooms: Vec<(String, String)>) {
        self.nicks.store(Arc::new(rooms.into_iter().collect()));
    }

    /// All rooms, each with the user's nickname.
    pub(crate) fn list(&self) -> Vec<(String, String)> {
        HashMap::clone(&self.nicks.load()).into_iter().collect()
    }

    pub(crate) fn contains(&self, room: &str) -> bool {
        self.nicks.load().contains_key(room)
    }

    /// Notes a message for an occupant. Returns false if another device has just got it.
    fn note_message(&self, message: &Stanza, room: &Jid) -> bool {
        let body = message.find("body", ns::CLIENT).map(Child::text);
        let stanza_id = StanzaId::find(message, room).map(|id| id.id);
        let hash = self
            .hasher
            .hash_one((&message.from, message.id.as_deref(), stanza_id, body));
        self.last_message.swap(hash, Ordering::Relaxed) != hash
    }
}

/// Whether a member wants the messages of a room while absent.
enum Registration {
    WithMessages { nick: String },
    WithoutMessages,
}

impl Registration {
    fn nick(&self) -> Option<&str> {
        match self {
            Self::WithMessages { nick } => Some(nick),
            Self::WithoutMessages => None,
        }
    }
}

/// Registrations.
impl Router {
    /// Stage: tracks a client's registration with a remote room.
    pub fn track_registration<'a>(self: &'a Arc<Self>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
        let is_request = matches!(flow.stanza.kind, Kind::Iq(IqType::Get | IqType::Set));
        if !is_request || !flow.stanza.has("query", ns::REGISTER) {
            return Verdict::Continue;
        }
        Verdict::wait(async move { self.note_room_registration(flow).await.map(|()| true) })
    }

    /// Notes that a client asks a room for its messages while absent, or takes that back, or asks for the form.
    async fn note_room_registration(&self, flow: &Flow<'_>) -> Result<(), StanzaError> {
        let (Some(sender), Some(room)) = (flow.sender, &flow.stanza.to) else {
            return Ok(());
        };
        let asked = &sender.account.registered_rooms.asked;
        if flow.stanza.kind == Kind::Iq(IqType::Get) {
            if sender.is_in_room_of(room) {
                asked.lock().add(room);
            }
            return Ok(());
        }
        // A late form must not undo this request.
        asked.lock().remove(room);
        let Some(registration) = self.registration_in(&flow.stanza, room) else {
            return Ok(());
        };
        let stored = self.set_registration(&sender.account, room, registration.nick()).await;
        stored.map_err(|error| match error {
            StorageError::TooLarge { .. } => StanzaError::with_text(Condition::NotAcceptable, error.to_string()),
            error => unavailable("storing a registration with a room", &error),
        })
    }

    /// Stage: reads a remote room's registration form on its way to a client on this node.
    pub fn track_form<'a>(self: &'a Arc<Self>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
        if !is_registration_form(&flow.stanza) {
            return Verdict::Continue;
        }
        let Some(session) = flow.stanza.to.as_ref().and_then(|to| self.directory.find(to)) else {
            return Verdict::Continue;
        };
        Verdict::wait(async move {
            self.note_registration_form(&session, &flow.stanza).await;
            Ok(true)
        })
    }

    /// Notes a room's answer that the user gets its messages already. Snikket's rooms send them without a request, so
    /// the app makes none. The session must be in the room, and must have asked for the form.
    pub(crate) async fn note_registration_form(&self, session: &Session, answer: &Stanza) {
        let (account, asked) = (&session.account, &session.account.registered_rooms.asked);
        let Some(room) = &answer.from else { return };
        if !session.is_in_room_of(room) || !session.has_asked_for(answer) || !asked.lock().contains(room) {
            return;
        }
        asked.lock().remove(room);
        if let Some(Registration::WithMessages { nick }) = self.registration_in(answer, room)
            && !account.registered_rooms.contains(room.as_str())
            && let Err(error) = self.set_registration(account, room, Some(&nick)).await
        {
            tracing::debug!(target: "router", %error, "could not store a registration with a room");
        }
    }

    /// What an IQ says about a registration with a room that is not of this server.
    fn registration_in(&self, iq: &Stanza, room: &Jid) -> Option<Registration> {
        let query = iq.find("query", ns::REGISTER)?;
        if !room.is_bare()
            || room.local().is_none()
            || self.hosts().contains(room.domain())
            || self.trust_policy.is_relay(room)
        {
            return None;
        }
        let query = query.to_element();
        if query.find("remove", ns::REGISTER).is_some() {
            return Some(Registration::WithoutMessages);
        }
        let form = Form::find_in(&query).filter(|form| form.form_type().is_none_or(|name| name == REGISTER_FORM))?;
        let registered = query.find("username", ns::REGISTER).map(Element::own_text);
        let nick = form.get(REGISTER_NICKNAME).map(str::to_owned).or(registered);
        let nick = nick.unwrap_or_default();
        Some(match form.get_bool(REGISTER_OFFLINE)? {
            true => Registration::WithMessages { nick },
            false => Registration::WithoutMessages,
        })
    }

    async fn set_registration(&self, account: &Account, room: &Jid, nick: Option<&str>) -> Result<(), StorageError> {
        let rooms = &account.registered_rooms;
        let is_known = rooms.nicks.load().get(room.as_str()).map(String::as_str) == nick;
        if is_known || account.is_anonymous {
            return Ok(());
        }
        account
            .change_profile(async {
                let storage = self.storage();
                storage
                    .rooms()
                    .set_registration(account.id, room.as_str(), nick)
                    .await?;
                rooms.set(storage.rooms().registrations(account.id).await?);
                Ok(())
            })
            .await
    }
}

/// Messages.
impl Router {
    /// Stage: wakes absent devices for a groupchat message from a registered room. Consumes one for the bare JID.
    pub fn take_room_message<'a>(self: &'a Arc<Self>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
        let message = &flow.stanza;
        let (Kind::Message(MessageType::Groupchat), 0, Some(account)) = (message.kind, flow.hops, &flow.recipient)
        else {
            return Verdict::Continue;
        };
        let (Some(from), Some(to)) = (&message.from, &message.to) else {
            return Verdict::Continue;
        };
        let Some(nick) = account.registered_rooms.nicks.load().get(from.bare_str()).cloned() else {
            return Verdict::Continue;
        };
        if to.is_bare() {
            if is_archived(message) {
                self.tracer.trace(message, Step::StoredInRoom);
            }
            return Verdict::wait(async move { self.deliver_to_absent(account, message, &[]).await.map(|()| false) });
        }
        // While one device is in the room, the room sends nothing to the bare JID. The others need the message anyway.
        let sessions = self.directory().sessions(to.bare_str());
        let is_own = from.resource() == Some(&nick) || sessions.iter().any(|session| session.has_directed(from));
        let is_new = !is_own && !is_history(message) && must_see(message);
        if is_new && account.registered_rooms.note_message(message, &from.to_bare()) {
            // The rooms of a session on another node are not known here.
            let elsewhere = self.session_table.remote_sessions(&account.jid);
            let here = sessions.iter().filter(|session| session.is_in_room_of(from));
            let present = here
                .map(|session| &session.jid)
                .chain(elsewhere.iter().map(|entry| &entry.jid));
            let present: Vec<&str> = present.filter_map(Jid::resource).collect();
            self.wake_devices(account, message, |resource| present.contains(&resource));
        }
        Verdict::Continue
    }

    /// `present` has the full JIDs of the account that are in the room.
    async fn deliver_to_absent(
        self: &Arc<Self>,
        account: &Arc<Account>,
        message: &Stanza,
        present: &[Jid],
    ) -> Result<(), StanzaError> {
        let is_present = |resource: &str| present.iter().any(|jid| jid.resource() == Some(resource));
        self.wake_devices(account, message, is_present);
        let must_store =
            present.is_empty() && must_see(message) && !Hint::NoStore.is_in(message) && !is_archived(message);
        let Some(feature) = self.features().ports().message_store.as_deref().filter(|_| must_store) else {
            return Ok(());
        };
        let message = UndeliveredMessage {
            stanza: message.clone(),
            ack_guard: None,
            is_counted: false,
            is_new: false,
        };
        feature.store_message(&self.context(), Some(account), message).await?;
        Ok(())
    }
}

/// Whether a stanza may be the registration form of a room.
pub(crate) fn is_registration_form(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Iq(IqType::Result) && stanza.has("query", ns::REGISTER)
}

/// Whether the archive of its room is known to have a message. Prosody may send it before it has given it an ID.
fn is_archived(message: &Stanza) -> bool {
    let room = message.from.as_ref().map(Jid::to_bare);
    !Hint::NoPermanentStore.is_in(message) && room.is_some_and(|room| StanzaId::find(message, &room).is_some())
}

impl Context {
    /// Passes a message of a local room to a local member who has asked for it. Its recipient is the bare JID.
    /// `present` has the member's full JIDs that are in the room. The room gets no error.
    pub async fn send_to_absent(&self, message: Stanza, present: &[Jid]) {
        let router = &self.router;
        let Some(to) = &message.to else { return };
        let found = router.accounts().find(to).await;
        let found = found.map_err(|error| unavailable("looking up an account", &error));
        let Some(account) = found.ok().flatten().filter(|account| !account.is_anonymous) else {
            return;
        };
        let mut flow = Flow::new(message, None);
        if router.filter_received(&mut flow, &account).await == Ok(true) {
            // A full quota has its own metric.
            let _ = router.deliver_to_absent(&account, &flow.stanza, present).await;
        }
    }
}
