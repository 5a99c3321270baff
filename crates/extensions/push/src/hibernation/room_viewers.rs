//! Tracks the strangers (non-contacts) who have seen a session's full JID in a room. These *viewers* may send IQs to
//! the session, which strangers normally cannot (see `router::iq`).
//!
//! A room does not report who has seen a JID, so this is inferred. In a non-anonymous room, visibility is mutual: any
//! occupant whose real JID the client receives has also received the client's. Other rooms are not counted, because a
//! moderator there can see JIDs without being seen.

use std::mem;

use protocol::{Element, Jid, Kind, MessageType, PresenceType, Stanza, ns};
use router::{Session, is_cross_domain_stranger};

use super::{JoinedRooms, hibernation_state, rooms::RoomTracker};

/// Maximum number of strangers tracked per room. The oldest are evicted first.
const MAX_VIEWERS_PER_ROOM: usize = 250;
/// Maximum number of strangers tracked across all of a session's rooms.
const MAX_VIEWERS_PER_SESSION: usize = 1000;
/// JIDs longer than this are not tracked.
const MAX_JID_BYTES: usize = 200;

impl RoomTracker {
    /// Records the real JIDs and anonymity status that a room reports in `stanza` (XEP-0045 §7.2.3, §10.2.1).
    pub(crate) fn track_room_viewers(&self, session: &Session, stanza: &Stanza) {
        let Some(from) = &stanza.from else { return };
        let is_from_room = match stanza.kind {
            Kind::Presence(kind) => kind == PresenceType::Available,
            Kind::Message(MessageType::Groupchat) => from.is_bare(),
            _ => false,
        };
        let x = is_from_room.then(|| stanza.find("x", ns::MUC_USER)).flatten();
        // Fast path: most presence in a large room has neither a JID nor a status code, so scan the raw XML for `jid=`
        // and the last four bytes of `code=` before parsing it.
        let Some(x) = x.filter(|x| x.bytes().windows(4).any(|text| matches!(text, b"jid=" | b"ode="))) else {
            return;
        };

        let x = x.to_element();
        let stranger = if from.is_bare() {
            None
        } else {
            self.disclosed_stranger(&x, session)
        };
        let rooms = &mut hibernation_state(session).lock().rooms;
        if let Some(stranger) = stranger {
            rooms.add_stranger(from, stranger);
        }
        let has_status = |code| x.elements().any(|status| status.get("code") == Some(code));
        if let Some(room) = rooms.find(from) {
            // Status codes 100 and 172 mean that the room is non-anonymous, and 173 that it has become semi-anonymous.
            room.is_non_anonymous =
                (room.is_non_anonymous || has_status("100") || has_status("172")) && !has_status("173");
        }
    }

    /// Returns the real JID disclosed in `x`, unless that user is already allowed to send IQs.
    fn disclosed_stranger(&self, x: &Element, session: &Session) -> Option<Jid> {
        let real_jid = x.find("item", ns::MUC_USER)?.get("jid");
        let user: Jid = real_jid.filter(|jid| jid.len() <= MAX_JID_BYTES)?.parse().ok()?;
        is_cross_domain_stranger(self.trust_policy.trust(&session.account, &user), &user, &session.jid)
            .then(|| user.to_bare())
    }
}

impl JoinedRooms {
    pub(super) fn viewers(&self) -> impl Iterator<Item = &Jid> {
        let non_anonymous = self.0.iter().filter(|room| room.is_non_anonymous);
        non_anonymous.flat_map(|room| &room.strangers)
    }

    fn add_stranger(&mut self, occupant: &Jid, stranger: Jid) {
        let is_full = self.0.iter().map(|room| room.strangers.len()).sum::<usize>() >= MAX_VIEWERS_PER_SESSION;
        let Some(room) = self.find(occupant).filter(|room| !room.strangers.contains(&stranger)) else {
            return;
        };
        let mut strangers = mem::take(&mut room.strangers).into_vec();
        strangers.push(stranger);
        if is_full || strangers.len() > MAX_VIEWERS_PER_ROOM {
            strangers.remove(0);
        }
        room.strangers = strangers.into();
    }
}
