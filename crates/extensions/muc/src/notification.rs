//! Builds the stanzas that a room sends to its occupants.

use std::sync::Arc;

use protocol::{
    Child, Children, Element, Jid, MessageType, PresenceType, Stanza, ns,
    xep::muc::{Item, Role, user_element},
};

use crate::{affiliation_versions, nickname::Nickname, occupants::Occupant, state::RoomState};

/// MUC status codes (XEP-0045 §16.6.2).
pub(crate) mod status {
    pub(crate) const NON_ANONYMOUS: u16 = 100;
    pub(crate) const CONFIGURATION_CHANGED: u16 = 104;
    pub(crate) const SELF: u16 = 110;
    pub(crate) const NOW_NON_ANONYMOUS: u16 = 172;
    pub(crate) const NOW_SEMI_ANONYMOUS: u16 = 173;
    pub(crate) const CREATED: u16 = 201;
    pub(crate) const NICKNAME_ASSIGNED: u16 = 210;
    pub(crate) const BANNED: u16 = 301;
    pub(crate) const NICKNAME_CHANGED: u16 = 303;
    pub(crate) const KICKED: u16 = 307;
    pub(crate) const NO_LONGER_AFFILIATED: u16 = 321;
    pub(crate) const NOW_MEMBERS_ONLY: u16 = 322;
    pub(crate) const SHUTDOWN: u16 = 332;
    pub(crate) const TECHNICAL_PROBLEM: u16 = 333;
}

/// An outgoing stanza and its recipients. The `to` attribute is filled in on delivery.
#[derive(Debug, Clone)]
pub(crate) struct Notification {
    pub(crate) stanza: Stanza,
    pub(crate) to: Recipients,
    /// User on whose behalf the room is forwarding the stanza, if any.
    pub(crate) initiator: Option<Jid>,
}

#[derive(Debug, Clone)]
pub(crate) enum Recipients {
    /// All sessions that are in the room once the request has been applied.
    All,
    /// The listed JIDs, which need not be in the room.
    Only(Vec<Jid>),
}

impl Notification {
    pub(crate) fn broadcast(stanza: Stanza) -> Self {
        Self {
            stanza,
            to: Recipients::All,
            initiator: None,
        }
    }

    pub(crate) fn directed(stanza: Stanza, to: Vec<Jid>) -> Self {
        Self {
            stanza,
            to: Recipients::Only(to),
            initiator: None,
        }
    }
}

/// The reason for a change to an occupant, as reported in the resulting presence.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cause {
    /// Status codes sent to all recipients.
    pub(crate) codes: Vec<u16>,
    pub(crate) reason: Option<String>,
    /// Nickname of the moderator who made the change.
    pub(crate) actor: Option<String>,
    pub(crate) new_nick: Option<Nickname>,
}

impl Cause {
    pub(crate) fn with_code(code: u16) -> Self {
        Self {
            codes: vec![code],
            ..Self::default()
        }
    }
}

/// Builds the presence stanzas that announce an occupant's new state.
pub(crate) struct PresenceAnnouncement<'a> {
    pub(crate) occupant: &'a Occupant,
    pub(crate) kind: PresenceType,
    pub(crate) cause: &'a Cause,
}

impl PresenceAnnouncement<'_> {
    fn for_others(&self, room: &RoomState, shows_real_jid: bool) -> Stanza {
        self.stanza(room, shows_real_jid, &self.cause.codes)
    }

    /// Builds the self-presence for the occupant's own sessions, adding status 110 and `codes` (§7.2.2).
    pub(crate) fn for_self(&self, room: &RoomState, codes: &[u16]) -> Stanza {
        let codes = [&[status::SELF][..], codes, &self.cause.codes].concat();
        self.stanza(room, true, &codes)
    }

    fn stanza(&self, room: &RoomState, shows_real_jid: bool, codes: &[u16]) -> Stanza {
        let Self { occupant, kind, cause } = self;
        let session = occupant.primary_session();
        let is_leaving = *kind == PresenceType::Unavailable && cause.new_nick.is_none();
        let item = Item {
            affiliation: Some(room.affiliations.effective(&occupant.user)),
            role: Some(if is_leaving { Role::None } else { occupant.role }),
            jid: shows_real_jid.then(|| session.jid.clone()),
            nick: cause.new_nick.as_ref().map(|nick| nick.as_str().to_owned()),
            reason: cause.reason.clone(),
            actor: cause.actor.clone(),
        };
        let mut stanza = Stanza::presence(*kind).from(occupant.occupant_jid.clone());
        stanza.children.clone_from(&session.presence);
        affiliation_versions::set_subscribed(&mut stanza.children, false);
        let stanza = stanza
            .child(&user_element(Some(&item), codes))
            .child(&occupant_id(&occupant.id));
        match room.config.hats.element_for(&occupant.user) {
            Some(hats) => stanza.child(&hats),
            None => stanza,
        }
    }

    /// Builds the presence for all other occupants, including the real JID only for those allowed to see it.
    pub(crate) fn to_others(&self, room: &RoomState) -> Vec<Notification> {
        let others = room.occupants.iter().filter(|other| other.nick != self.occupant.nick);
        let (privileged, others): (Vec<_>, Vec<_>) = others.partition(|other| room.sees_real_jids(other));
        let notification = |viewers: Vec<&Arc<Occupant>>, shows_real_jid| {
            let to: Vec<Jid> = viewers.into_iter().flat_map(|viewer| viewer.jids()).collect();
            (!to.is_empty()).then(|| Notification::directed(self.for_others(room, shows_real_jid), to))
        };
        [notification(privileged, true), notification(others, false)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Builds the presence for a single session of `viewer`, such as one that has just joined. Returns `None` if the
    /// occupant's role is hidden.
    pub(crate) fn to_one(&self, room: &RoomState, viewer: &Occupant, session: &Jid) -> Option<Notification> {
        room.is_visible(self.occupant.role).then(|| {
            let presence = self.for_others(room, room.sees_real_jids(viewer));
            Notification::directed(presence, vec![session.clone()])
        })
    }
}

/// Builds an `<occupant-id/>` element (XEP-0421).
pub(crate) fn occupant_id(id: &str) -> Element {
    Element::new("occupant-id", ns::OCCUPANT_ID).attr("id", id)
}

/// Builds the broadcast that announces a configuration change (§10.2.1).
pub(crate) fn configuration_message(room: &RoomState, codes: &[u16]) -> Notification {
    let message = Stanza::message(MessageType::Groupchat).from(room.jid.clone());
    Notification::broadcast(message.child(&user_element(None, codes)))
}

/// Removes payloads that only the room may add or that would reveal the sender's identity.
pub(crate) fn strip_reserved(children: &mut Children) {
    children.retain(|child| !is_reserved(child));
}

/// Namespaces reserved for rooms and servers. Matched by prefix to cover all versions.
const RESERVED_NAMESPACES: [&str; 12] = [
    ns::MUC,
    ns::DELAY,
    "jabber:x:delay",
    "urn:xmpp:occupant-id:",
    ns::ADDRESSES,
    "urn:xmpp:hats:",
    "xmpp:prosody.im/protocol/hats:",
    MODERATION,
    ns::MAM_PREFIX,
    "urn:xmpp:carbons:",
    "urn:xmpp:mix:",
    "urn:hearth:",
];
/// Namespace prefix for all versions of XEP-0425.
const MODERATION: &str = "urn:xmpp:message-moderate:";

fn is_reserved(child: &Child) -> bool {
    let is_moderation = |element: &Element| element.ns.starts_with(MODERATION);
    let is_reserved_name = match child.name() {
        "stanza-id" => child.is_in(ns::STANZA_IDS),
        // The tombstone that replaces a retracted message in the archive (XEP-0424 §4).
        "retracted" => true,
        "retract" | "apply-to" => child.to_element().elements().any(is_moderation),
        _ => false,
    };
    is_reserved_name || RESERVED_NAMESPACES.iter().any(|prefix| child.ns().starts_with(prefix))
}
