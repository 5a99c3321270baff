//! Handles requests from a session whose full JID is in the room under another [`SessionId`].
//!
//! **Invariant:** a session never inherits another's position, and is not moved or removed on another's behalf.
//!
//! The sender replaces the occupant's session if the session directory lists it. The directory may be behind, so a later
//! login also does so by joining or arriving. It is then [detached](super::gaps) until it joins. Whichever session is
//! left without a place becomes a [rival](super::rivals) if it might still be the survivor.
//!
//! A stale directory or clock skew can make the room pick the wrong session. The loser's relay is therefore always told,
//! and [sends status 333](crate::dropped_sessions) if that session lives on, even if the room's owner changes.

use std::sync::Arc;

use protocol::{Jid, Kind, PresenceType, Stanza};

use super::{Room, gaps::RECOVERY_TIMEOUT};
use crate::{
    session_id::{SessionId, are_distinct},
    session_transfer::{expected_nick, is_arrival, marks_persisted},
    unloaded::is_join,
    wire::{DisplacedSession, MoveCause, Request, Update},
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

        let holder_id = self.state.occupants.session_id(sender);
        let holder_node = self.state.occupants.session_node(sender);
        let is_listed = SessionId::current(&self.cx, sender) == request.session_id;
        let is_later_login = request.session_id > holder_id;
        // A relay's requests are ordered, whatever the clocks say. Only the notice of a stored session can be late.
        let follows_holder = holder_node == Some(node) && !marks_persisted(stanza);
        let claims_place = is_join(stanza) || is_arrival(stanza);
        let replaces = is_listed || claims_place && (is_later_login || follows_holder);
        if !replaces {
            if claims_place {
                self.add_rival(sender, node);
                self.report_displaced(sender, request.session_id, node, claimed_nick(stanza));
            }
            return matches!(stanza.kind, Kind::Presence(_));
        }

        self.flush_pending().await;
        if !is_join(stanza) && !self.durable_occupants.is_detached(sender) {
            self.durable_occupants.detach(sender, RECOVERY_TIMEOUT);
        }
        if let Some(from) = holder_node
            && from != node
        {
            self.report_displaced(sender, holder_id, from, None);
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

    /// Tells the relay on `node` that a session has no place in the room. `nick` defaults to the occupant's nickname.
    fn report_displaced(&mut self, session: &Jid, id: Option<SessionId>, node: u64, nick: Option<String>) {
        if self.is_alive(node)
            && let Some(occupant) = self.state.occupants.by_session(session)
        {
            let displaced = DisplacedSession {
                jid: session.clone(),
                id,
                nick: nick.unwrap_or_else(|| occupant.nick.as_str().to_owned()),
            };
            let update = Update {
                displaced: vec![displaced],
                ..Update::default()
            };
            self.send_updates(node, vec![update]);
        }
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

/// Returns the nickname that a join requests, or that an arrival expects.
fn claimed_nick(stanza: &Stanza) -> Option<String> {
    expected_nick(stanza).or_else(|| stanza.to.as_ref()?.resource().map(str::to_owned))
}
