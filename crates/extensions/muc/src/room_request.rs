//! One request on its way through a room. The behaviours check it, change the state, and say who is told. Nothing here
//! waits for anything, so tests need neither a task nor a database.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use base::limits::Limit;
use protocol::{
    Condition, Element, ErrorType, Jid, Kind, PresenceType, Stanza, StanzaError, sasl::scram::Hash, xep::muc::Role,
};
use router::Context;
use storage::{LogId, ServerClock};

use crate::{
    behaviours::{self, Strangers},
    logged::{Logged, Origin},
    notification::{Announcement, Cause, Notification},
    occupants::Occupant,
    request::{Destruction, Request},
    rights::{Privileges, Right},
    service::Shared,
    settings::Settings,
    standing::Standing,
    state::RoomState,
    wire::ANSWER_MAX_BYTES,
};

/// Bytes of an occupant id before it is encoded.
const OCCUPANT_ID_BYTES: usize = 20;

/// Data from outside of the room, looked up before the request.
#[derive(Debug, Clone)]
pub(crate) struct Facts {
    pub(crate) settings: Arc<Settings>,
    /// Converts message IDs to times.
    pub(crate) clock: Arc<ServerClock>,
    /// Secret of the deployment, for occupant ids.
    pub(crate) key: Arc<[u8]>,
    /// Features of a room with an archive.
    pub(crate) archive_features: &'static [&'static str],
    /// Node that the sender is connected to.
    pub(crate) node: u64,
    pub(crate) origin: Option<Origin>,
    /// Whether this request has created the room.
    pub(crate) is_new_room: bool,
    /// Position of the sender in the limits of the room, if the request is a presence or an invitation.
    pub(crate) standing: Standing,
    /// Places of strangers, if the request is a presence.
    pub(crate) strangers: Strangers,
    /// Largest list that the sender's server takes, in bytes, if the request is for one.
    pub(crate) list_bytes_max: usize,
    /// The limit of which the sender has exceeded its own share, if any. It outlasts the failed request.
    pub(crate) exceeded: OnceLock<&'static Limit>,
    /// Data of invited users. Users of other servers are not in it.
    pub(crate) invitees: BTreeMap<Jid, Invitee>,
    /// Whether the recipient of a private message, or of an answer to an invitation, has blocked its sender.
    pub(crate) is_blocked: bool,
    /// The message that the request names, if it is no longer in memory.
    pub(crate) message: Option<Arc<Logged>>,
    /// vCard of the room, if the request asks for it.
    pub(crate) vcard: Option<Element>,
}

/// An invited user of this server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Invitee {
    Reachable,
    /// There is no such account.
    Unknown,
    /// The user has blocked the inviter or the room.
    Blocking,
}

/// A request, the state that it changes, and what comes of it.
pub(crate) struct RoomRequest<'a> {
    pub(crate) room: &'a mut RoomState,
    /// Real address of the sender.
    pub(crate) sender: &'a Jid,
    pub(crate) stanza: &'a Stanza,
    /// Unique, and greater than that of every earlier request. Also the time.
    pub(crate) now: LogId,
    pub(crate) facts: &'a Facts,
    pub(crate) output: Output,
}

/// Effects of a request outside of the room's state.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// Stanzas, in order.
    pub(crate) notifications: Vec<Notification>,
    /// Message to store before anybody gets a stanza.
    pub(crate) message: Option<Arc<Logged>>,
    /// Message that is not stored, but is worth an event.
    pub(crate) unstored: Option<Box<Logged>>,
    /// Set if everybody gets the message of the sender, stored or not. It must not be sent twice.
    pub(crate) public: Option<Origin>,
    /// Stored message to replace, because it was retracted.
    pub(crate) replaced: Option<Arc<Logged>>,
    /// vCard to store. An empty one removes the present one.
    pub(crate) vcard: Option<Element>,
    pub(crate) destroyed: Option<Destruction>,
}

/// Answer to a request.
#[derive(Debug)]
pub(crate) enum Answer {
    /// The request was accepted. An IQ gets an empty result.
    Done,
    Result(Element),
    /// Somebody else answers.
    Forwarded,
}

impl Facts {
    /// Facts for a request of the room itself.
    pub(crate) fn of_room(shared: &Shared, cx: &Context) -> Self {
        Self {
            settings: shared.settings.load_full(),
            key: Arc::clone(&shared.key),
            archive_features: shared
                .archive
                .get()
                .map(|archive| archive.features())
                .unwrap_or_default(),
            clock: Arc::clone(cx.storage().clock()),
            node: cx.node(),
            origin: None,
            is_new_room: false,
            standing: Standing::Moderator,
            strangers: Strangers::default(),
            list_bytes_max: usize::MAX,
            exceeded: OnceLock::new(),
            invitees: BTreeMap::new(),
            is_blocked: false,
            message: None,
            vcard: None,
        }
    }
}

impl<'a> RoomRequest<'a> {
    /// Handles a request: returns its effects, with the answer to the sender.
    ///
    /// # Errors
    /// The error for the sender. The room's state may have changed in part, so it must be thrown away.
    pub(crate) fn run(mut self, request: Request) -> Result<Output, StanzaError> {
        let answer = behaviours::handle(&mut self, request)?;
        let is_request = matches!(self.stanza.kind, Kind::Iq(kind) if kind.is_request());
        let payload = match answer {
            Answer::Done => None,
            Answer::Result(payload) => Some(payload),
            Answer::Forwarded => return Ok(self.output),
        };
        if is_request {
            let result = self.stanza.result(payload.as_ref());
            if result.size() > ANSWER_MAX_BYTES {
                let text = "the list is too long for one answer";
                return Err(StanzaError::with_text(Condition::ResourceConstraint, text).of_type(ErrorType::Cancel));
            }
            self.tell(self.sender, result);
        }
        Ok(self.output)
    }

    /// Begins a request of the room itself, in answer to no stanza.
    pub(crate) fn of_room(room: &'a mut RoomState, stanza: &'a Stanza, now: LogId, facts: &'a Facts) -> Self {
        Self {
            room,
            sender: stanza.from.as_ref().expect("the room's own stanza has a sender"),
            stanza,
            now,
            facts,
            output: Output::default(),
        }
    }

    /// Position of the sender.
    pub(crate) fn privileges(&self) -> Privileges {
        self.room.privileges(self.sender)
    }

    pub(crate) fn may(&self, right: Right) -> bool {
        self.privileges().may(right, &self.room.config)
    }

    /// Returns `forbidden` if the sender does not have the right.
    pub(crate) fn require(&self, right: Right) -> Result<(), StanzaError> {
        if self.may(right) {
            return Ok(());
        }
        Err(Condition::Forbidden.into())
    }

    /// The sender as an occupant.
    ///
    /// # Errors
    /// `not-acceptable` if the sender is not in the room.
    pub(crate) fn occupant(&self) -> Result<Arc<Occupant>, StanzaError> {
        let occupant = self.room.occupants.of(self.sender).cloned();
        occupant.ok_or_else(|| StanzaError::with_text(Condition::NotAcceptable, "you are not in this room"))
    }

    /// Nickname of the sender, if in the room.
    pub(crate) fn actor(&self) -> Option<String> {
        let occupant = self.room.occupants.of(self.sender);
        occupant.map(|occupant| occupant.nick.as_str().to_owned())
    }

    /// Sends a stanza to one address.
    pub(crate) fn tell(&mut self, to: &Jid, stanza: Stanza) {
        self.output
            .notifications
            .push(Notification::to_these(stanza, vec![to.clone()]));
    }

    /// Sends a stanza to all sessions of an occupant.
    pub(crate) fn tell_occupant(&mut self, occupant: &Occupant, stanza: Stanza) {
        self.output
            .notifications
            .push(Notification::to_these(stanza, occupant.jids()));
    }

    /// Passes a stanza of the sender on to recipients of the sender's choice. While it waits for another server, it counts
    /// for the sender's account.
    pub(crate) fn pass_on(&mut self, to: Vec<Jid>, stanza: Stanza) {
        self.output.notifications.push(Notification {
            initiator: Some(self.sender.clone()),
            ..Notification::to_these(stanza, to)
        });
    }

    /// Stores a changed or new occupant.
    pub(crate) fn put(&mut self, occupant: Occupant) -> Arc<Occupant> {
        let occupant = Occupant {
            version: self.now.raw(),
            ..occupant
        };
        let nick = occupant.nick.clone();
        let occupants = Arc::make_mut(&mut self.room.occupants);
        occupants.put(occupant);
        occupants.named(nick.as_str()).expect("it was just stored").clone()
    }

    /// Removes an occupant with all sessions.
    pub(crate) fn remove(&mut self, occupant: &Occupant) {
        Arc::make_mut(&mut self.room.occupants).remove(occupant.nick.as_str());
    }

    /// Sends the others the presence of an occupant, unless the role is not visible.
    pub(crate) fn tell_others(&mut self, occupant: &Occupant, kind: PresenceType, cause: &Cause) {
        if self.room.is_visible(occupant.role) {
            let announcement = Announcement { occupant, kind, cause };
            let mut notifications = announcement.to_others(self.room);
            for notification in &mut notifications {
                self.repeat_id(occupant, &mut notification.stanza);
            }
            self.output.notifications.extend(notifications);
        }
    }

    /// Tells the others that an occupant is gone, because the role is no longer visible.
    pub(crate) fn hide(&mut self, occupant: &Occupant, cause: &Cause) {
        let announcement = Announcement {
            occupant,
            kind: PresenceType::Unavailable,
            cause,
        };
        self.output.notifications.extend(announcement.to_others(self.room));
    }

    /// Sends an occupant its own presence, with more status codes.
    pub(crate) fn tell_self(&mut self, occupant: &Occupant, kind: PresenceType, cause: &Cause, codes: &[u16]) {
        let announcement = Announcement { occupant, kind, cause };
        let mut stanza = announcement.for_self(self.room, codes);
        self.repeat_id(occupant, &mut stanza);
        self.tell_occupant(occupant, stanza);
    }

    /// Gives a presence of an occupant the id of the presence with which that occupant has caused it (XEP-0045 §7.2.2).
    /// Libraries such as Smack wait for that id.
    pub(crate) fn repeat_id(&self, occupant: &Occupant, presence: &mut Stanza) {
        let is_presence = matches!(
            self.stanza.kind,
            Kind::Presence(PresenceType::Available | PresenceType::Unavailable)
        );
        if is_presence && occupant.sessions.iter().any(|session| session.jid == *self.sender) {
            presence.id.clone_from(&self.stanza.id);
        }
    }

    /// Gives an occupant another role, and shows it to everybody.
    pub(crate) fn set_role(&mut self, occupant: &Occupant, role: Role, cause: &Cause) {
        let was_visible = self.room.is_visible(occupant.role);
        let changed = self.put(Occupant {
            role,
            ..occupant.clone()
        });
        if was_visible && !self.room.is_visible(role) {
            self.hide(&changed, cause);
        }
        self.tell_others(&changed, PresenceType::Available, cause);
        self.tell_self(&changed, PresenceType::Available, cause, &[]);
    }

    /// XEP-0421: id of a user in this room. It does not tell the address, and is another one in other rooms.
    pub(crate) fn occupant_id(&self, user: &Jid) -> Arc<str> {
        occupant_id(&self.facts.key, &self.room.address, user)
    }
}

/// Id of a user in a room: see [`RoomRequest::occupant_id`].
pub(crate) fn occupant_id(key: &[u8], room: &Jid, user: &Jid) -> Arc<str> {
    let parts = [room.as_str().as_bytes(), b"\0", user.bare_str().as_bytes()];
    let hash = Hash::Sha256.hmac(key, &parts);
    data_encoding::HEXLOWER.encode(&hash[..OCCUPANT_ID_BYTES]).into()
}
