//! The context in which a request is handled. Handlers use it to check permissions, modify the room state and queue
//! notifications.
//!
//! Nothing here performs I/O, so tests need neither a task nor a database.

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
    handlers::{self, StrangerSlots},
    message_log::{LoggedMessage, RequestId},
    notification::{Cause, Notification, PresenceAnnouncement},
    occupants::Occupant,
    permissions::{Permission, Privileges},
    request::{DestroyRequest, Request},
    service::Shared,
    session_id::SessionId,
    settings::Settings,
    state::RoomState,
    trust_level::TrustLevel,
    wire::MAX_RESPONSE_BYTES,
};

/// Length of an occupant ID before hex encoding.
const OCCUPANT_ID_BYTES: usize = 20;

/// External data fetched before a request is handled.
#[derive(Debug, Clone)]
pub(crate) struct RequestInputs {
    pub(crate) settings: Arc<Settings>,
    /// Converts message IDs to timestamps.
    pub(crate) clock: Arc<ServerClock>,
    /// Deployment-wide secret for deriving occupant IDs.
    pub(crate) hmac_key: Arc<[u8]>,
    /// Disco features advertised by rooms that have an archive.
    pub(crate) archive_features: &'static [&'static str],
    /// Node that the sender is connected to.
    pub(crate) node: u64,
    /// The sender's session, if it is known.
    pub(crate) session_id: Option<SessionId>,
    /// Identifies the stanza for deduplication. `None` if no node forwarded it, as with changes that the room
    /// initiates.
    pub(crate) request_id: Option<RequestId>,
    /// Whether this request created the room.
    pub(crate) is_new_room: bool,
    /// The sender's trust level. Set only for presence and invitations.
    pub(crate) trust_level: TrustLevel,
    /// How much of the room's capacity is used by remote users and guests who are not members. Set only for presence.
    pub(crate) stranger_slots: StrangerSlots,
    /// Size of the largest list that the sender's server accepts. Set only for list requests.
    pub(crate) max_list_bytes: usize,
    /// The limit that the sender exceeded, set by a handler so that the caller can record the violation. It is kept
    /// here because `Output` is discarded when a request fails.
    pub(crate) exceeded_limit: OnceLock<&'static Limit>,
    /// Status of each local invitee. Remote invitees are omitted.
    pub(crate) invitees: BTreeMap<Jid, InviteeStatus>,
    /// Whether the recipient of a private message or decline has blocked the sender.
    pub(crate) is_blocked: bool,
    /// Messages older than the history cache, oldest first: the target of a retraction and its possible versions.
    pub(crate) uncached_messages: Vec<Arc<LoggedMessage>>,
    /// Whether the room's host has Openfire compatibility enabled. Set only when reading the configuration.
    pub(crate) is_openfire_compatible: bool,
    /// The room's vCard, if requested.
    pub(crate) vcard: Option<Element>,
}

/// The result of looking up a local invitee.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InviteeStatus {
    Reachable,
    /// There is no such account.
    NotFound,
    /// The user has blocked the inviter or the room.
    Blocking,
}

/// A request being handled, with the state it modifies and the output it has produced so far.
pub(crate) struct RoomRequest<'a> {
    pub(crate) room: &'a mut RoomState,
    /// The sender's real JID.
    pub(crate) sender: &'a Jid,
    pub(crate) stanza: &'a Stanza,
    /// The request's strictly increasing sequence number, which doubles as its timestamp.
    pub(crate) sequence: LogId,
    pub(crate) inputs: &'a RequestInputs,
    pub(crate) output: Output,
}

/// A request's effects other than changes to the room state.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// Bare JIDs whose affiliation an administrator has set. These are written even if they look unchanged, because a
    /// failover may just have lost the stored row.
    pub(crate) assigned_affiliations: Vec<Jid>,
    /// Sessions that a moderator has kicked or demoted.
    pub(crate) demoted_sessions: Vec<Jid>,
    /// Stanzas to send, in order.
    pub(crate) notifications: Vec<Notification>,
    /// Message to store before any notification is sent.
    pub(crate) message: Option<Arc<LoggedMessage>>,
    /// Identifies `message` across resends. `None` if no node forwarded it.
    pub(crate) provenance: Option<storage::Provenance>,
    /// Message that is not stored but still produces an event for integrations.
    pub(crate) ephemeral_message: Option<Box<LoggedMessage>>,
    /// Set if the sender's message is broadcast, whether or not it is stored. Used for deduplication.
    pub(crate) broadcast_request_id: Option<RequestId>,
    /// Tombstones that replace the versions of a retracted message in the log.
    pub(crate) tombstones: Vec<Arc<LoggedMessage>>,
    /// Messages that complete a retraction: the retractions of other versions, and the reset of a retracted subject.
    /// Each needs its own stanza ID, so they are committed afterwards.
    pub(crate) follow_ups: Vec<Stanza>,
    /// vCard to store.
    pub(crate) vcard: Option<Element>,
    /// Set if the request destroyed the room.
    pub(crate) destruction: Option<DestroyRequest>,
}

/// A handler's reply to a successful request.
#[derive(Debug)]
pub(crate) enum Reply {
    /// The request was accepted. An IQ gets an empty result.
    Done,
    Result(Element),
    /// The stanza was forwarded, so the room itself does not reply.
    Forwarded,
}

impl RequestInputs {
    /// Creates inputs with no request-specific data, which is enough for changes that the room initiates.
    pub(crate) fn new(shared: &Shared, cx: &Context) -> Self {
        Self {
            settings: shared.settings.load_full(),
            hmac_key: Arc::clone(&shared.hmac_key),
            archive_features: shared.archive.get().map_or_default(|archive| archive.features()),
            clock: Arc::clone(cx.storage().clock()),
            node: cx.node(),
            session_id: None,
            request_id: None,
            is_new_room: false,
            trust_level: TrustLevel::Moderator,
            stranger_slots: StrangerSlots::default(),
            max_list_bytes: usize::MAX,
            exceeded_limit: OnceLock::new(),
            invitees: BTreeMap::new(),
            is_blocked: false,
            uncached_messages: Vec::new(),
            is_openfire_compatible: false,
            vcard: None,
        }
    }
}

impl<'a> RoomRequest<'a> {
    /// Handles a request and returns its effects, including the reply to the sender.
    ///
    /// # Errors
    /// Returns the stanza error to bounce. The room state may be partially modified and must be discarded.
    pub(crate) fn run(mut self, request: Request) -> Result<Output, StanzaError> {
        let response = handlers::handle(&mut self, request)?;
        let is_request = matches!(self.stanza.kind, Kind::Iq(kind) if kind.is_request());
        let payload = match response {
            Reply::Done => None,
            Reply::Result(payload) => Some(payload),
            Reply::Forwarded => return Ok(self.output),
        };
        if is_request {
            let result = self.stanza.result(payload.as_ref());
            if result.size() > MAX_RESPONSE_BYTES {
                let text = "the list is too long for a single response";
                return Err(StanzaError::with_text(Condition::ResourceConstraint, text).with_type(ErrorType::Cancel));
            }
            self.send_to(self.sender, result);
        }
        Ok(self.output)
    }

    /// Creates the context for a change that the room initiates. `stanza` is synthetic and must have a `from`.
    pub(crate) fn internal(
        room: &'a mut RoomState,
        stanza: &'a Stanza,
        sequence: LogId,
        inputs: &'a RequestInputs,
    ) -> Self {
        Self {
            room,
            sender: stanza.from.as_ref().expect("internal stanza has a sender"),
            stanza,
            sequence,
            inputs,
            output: Output::default(),
        }
    }

    /// Returns the sender's role and affiliation.
    pub(crate) fn privileges(&self) -> Privileges {
        self.room.privileges(self.sender)
    }

    pub(crate) fn may(&self, permission: Permission) -> bool {
        self.privileges().may(permission, &self.room.config)
    }

    /// Returns `forbidden` if the sender does not have the permission.
    pub(crate) fn require(&self, permission: Permission) -> Result<(), StanzaError> {
        if self.may(permission) {
            return Ok(());
        }
        Err(Condition::Forbidden.into())
    }

    /// Returns the sender's occupant.
    ///
    /// # Errors
    /// Returns `not-acceptable` if the sender is not in the room.
    pub(crate) fn occupant(&self) -> Result<Arc<Occupant>, StanzaError> {
        let occupant = self.room.occupants.by_session(self.sender).cloned();
        occupant.ok_or_else(|| StanzaError::with_text(Condition::NotAcceptable, "you are not in this room"))
    }

    /// Returns the sender's nickname, or `None` if the sender is not in the room.
    pub(crate) fn sender_nick(&self) -> Option<String> {
        let occupant = self.room.occupants.by_session(self.sender);
        occupant.map(|occupant| occupant.nick.as_str().to_owned())
    }

    /// Sends a stanza to a single JID.
    pub(crate) fn send_to(&mut self, to: &Jid, stanza: Stanza) {
        self.output
            .notifications
            .push(Notification::directed(stanza, vec![to.clone()]));
    }

    /// Sends a stanza to all sessions of an occupant.
    pub(crate) fn send_to_occupant(&mut self, occupant: &Occupant, stanza: Stanza) {
        self.output
            .notifications
            .push(Notification::directed(stanza, occupant.jids()));
    }

    /// Forwards a stanza to recipients that the sender chose. While queued for a remote server, it counts against the
    /// sender's quota.
    pub(crate) fn forward(&mut self, to: Vec<Jid>, stanza: Stanza) {
        self.output.notifications.push(Notification {
            initiator: Some(self.sender.clone()),
            ..Notification::directed(stanza, to)
        });
    }

    /// Inserts or updates an occupant and bumps its presence version.
    pub(crate) fn upsert_occupant(&mut self, occupant: Occupant) -> Arc<Occupant> {
        let occupant = Occupant {
            version: self.sequence.raw(),
            ..occupant
        };
        let nick = occupant.nick.clone();
        let occupants = Arc::make_mut(&mut self.room.occupants);
        occupants.upsert(occupant);
        occupants
            .by_nick(nick.as_str())
            .expect("occupant was just inserted")
            .clone()
    }

    /// Removes an occupant and all its sessions without sending any presence.
    pub(crate) fn remove_occupant(&mut self, occupant: &Occupant) {
        Arc::make_mut(&mut self.room.occupants).remove(occupant.nick.as_str());
    }

    /// Broadcasts an occupant's presence to the other occupants, unless its role is hidden.
    pub(crate) fn notify_others(&mut self, occupant: &Occupant, kind: PresenceType, cause: &Cause) {
        if self.room.is_visible(occupant.role) {
            let announcement = PresenceAnnouncement { occupant, kind, cause };
            let mut notifications = announcement.to_others(self.room);
            for notification in &mut notifications {
                self.reflect_id(occupant, &mut notification.stanza);
            }
            self.output.notifications.extend(notifications);
        }
    }

    /// Broadcasts unavailable presence for an occupant whose role has become hidden.
    pub(crate) fn hide(&mut self, occupant: &Occupant, cause: &Cause) {
        let announcement = PresenceAnnouncement {
            occupant,
            kind: PresenceType::Unavailable,
            cause,
        };
        self.output.notifications.extend(announcement.to_others(self.room));
    }

    /// Sends an occupant its self-presence with the additional status `codes`.
    pub(crate) fn notify_self(&mut self, occupant: &Occupant, kind: PresenceType, cause: &Cause, codes: &[u16]) {
        let announcement = PresenceAnnouncement { occupant, kind, cause };
        let mut stanza = announcement.for_self(self.room, codes);
        self.reflect_id(occupant, &mut stanza);
        self.send_to_occupant(occupant, stanza);
    }

    /// Copies the request's ID to `presence` if the request is a presence from `occupant` (XEP-0045 §7.2.2). Libraries
    /// such as Smack wait for that ID.
    pub(crate) fn reflect_id(&self, occupant: &Occupant, presence: &mut Stanza) {
        let is_presence = matches!(
            self.stanza.kind,
            Kind::Presence(PresenceType::Available | PresenceType::Unavailable)
        );
        if is_presence && occupant.sessions.iter().any(|session| session.jid == *self.sender) {
            presence.id.clone_from(&self.stanza.id);
        }
    }

    /// Changes an occupant's role and broadcasts the change.
    pub(crate) fn set_role(&mut self, occupant: &Occupant, role: Role, cause: &Cause) {
        let was_visible = self.room.is_visible(occupant.role);
        let changed = self.upsert_occupant(Occupant {
            role,
            ..occupant.clone()
        });
        if was_visible && !self.room.is_visible(role) {
            self.hide(&changed, cause);
        }
        self.notify_others(&changed, PresenceType::Available, cause);
        self.notify_self(&changed, PresenceType::Available, cause, &[]);
    }

    /// Returns the user's occupant ID (XEP-0421), which differs between rooms and does not reveal the real JID.
    pub(crate) fn occupant_id(&self, user: &Jid) -> Arc<str> {
        occupant_id(&self.inputs.hmac_key, &self.room.jid, user)
    }
}

/// Derives an occupant ID; see [`RoomRequest::occupant_id`].
pub(crate) fn occupant_id(hmac_key: &[u8], room: &Jid, user: &Jid) -> Arc<str> {
    let parts = [room.as_str().as_bytes(), b"\0", user.bare_str().as_bytes()];
    let hash = Hash::Sha256.hmac(hmac_key, &parts);
    data_encoding::HEXLOWER.encode(&hash[..OCCUPANT_ID_BYTES]).into()
}
