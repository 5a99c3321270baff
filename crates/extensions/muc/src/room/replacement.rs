//! Handles requests from a session whose full JID is in the room under another [`SessionId`].
//!
//! **Invariant:** a session never inherits another's position, and is not moved or removed on another's behalf.
//!
//! The sender replaces the occupant's session if the session directory lists it. The directory may be behind, so a later
//! login also does so by joining or arriving. It is then [detached](super::gaps) until it joins. Whichever session is
//! left without a place becomes a [rival](super::rivals) if it might still be the survivor.

use std::sync::Arc;

use protocol::{Jid, Kind, PresenceType};

use super::{Room, gaps::RECOVERY_TIMEOUT};
use crate::{
    session_id::{SessionId, are_distinct},
    session_transfer::{expected_nick, is_arrival},
    unloaded::is_join,
    wire::{MoveCause, Request},
};

impl Room {
    /// Returns whether `session` is in the room under an ID other than `id`.
    pub(super) fn is_held_by_other(&self, session: &Jid, id: Option<SessionId>) -> bool {
        are_distinct(self.state.occupants.session_id(session), id)
    }

    /// Decides whether the sender replaces the session that holds its full JID. Returns `true` if `request` needs no
    /// further handling.
    pub(super) async fn contest_place(&mut self, sender: &Jid, node: u64, request: &Request) -> bool {
        let stanza = &request.stanza;
        if stanza.kind == Kind::Presence(PresenceType::Error) {
            return true;
        }

        let is_listed = SessionId::current(&self.cx, sender) == request.session_id;
        let is_later_login = request.session_id > self.state.occupants.session_id(sender);
        let replaces = is_listed || is_later_login && (is_join(stanza) || is_arrival(stanza));
        if !replaces {
            if is_arrival(stanza) {
                self.add_rival(sender, node);
            }
            return matches!(stanza.kind, Kind::Presence(_)) && !is_join(stanza);
        }

        self.flush_pending().await;
        if !is_join(stanza) && !self.durable_occupants.is_detached(sender) {
            self.durable_occupants.detach(sender, RECOVERY_TIMEOUT);
        }
        if let Some(from) = self.state.occupants.session_node(sender)
            && from != node
        {
            self.yield_to_rival(sender, node, request);
            Arc::make_mut(&mut self.state.occupants).set_session_id(sender, request.session_id);
            self.move_session(sender, node, MoveCause::NewVisit);
            if !is_listed || !is_later_login {
                self.add_rival(sender, from);
            }
        } else {
            self.identify_session(sender, request.session_id);
        }

        // A client that believes it is in the room will not join unless it is told to.
        let must_rejoin = expected_nick(stanza).is_some();
        if must_rejoin {
            self.remove_sessions(std::slice::from_ref(sender)).await;
        }
        must_rejoin
    }

    /// Sets the ID of a session in the room, and updates its relay's record.
    pub(super) fn identify_session(&mut self, session: &Jid, id: Option<SessionId>) {
        if self.state.occupants.session_id(session) == id {
            return;
        }
        let before = self.state.clone();
        Arc::make_mut(&mut self.state.occupants).set_session_id(session, id);
        self.publish(&before, self.cx.storage().log().next_id(), Vec::new(), &[], &[]);
    }
}
