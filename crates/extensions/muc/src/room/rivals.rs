//! Handles sessions on different nodes that joined the room with the same full JID, for example while clustering was
//! disabled.
//!
//! **Invariant:** the session that survives the resource conflict either keeps its own place in the room, or receives
//! status 333 so that it rejoins.
//!
//! The room adopts one of the sessions. The others are *rivals*, which believe that they are in the room but have not
//! been caught up. The router then ends all sessions but one, in any order. A copy that was restored from the database
//! shares the original's [`SessionId`], so rivals are tracked by node. Whichever of the two ends only *yields*, without
//! leaving the room.
//!
//! Only the current owner knows the rivals, so their relays mark their requests for the next one, and keep a
//! [timeout](crate::dropped_sessions) as a fallback.

use protocol::Jid;

use super::{Room, gaps::RECOVERY_TIMEOUT};
use crate::{
    durable_occupancy::is_remote,
    merge,
    notification::status,
    session_id::SessionId,
    session_transfer::{is_arrival, marks_persisted},
    unloaded::is_join,
    wire::{Delivery, Request, SessionRecord, Update},
};

impl Room {
    /// Records a session reported by `node` as a rival if the room serves its full JID through another node.
    pub(super) fn check_for_rival(&mut self, node: u64, session: &SessionRecord) {
        let recorded_node = self.state.occupants.session_node(&session.jid);
        if session.is_present && recorded_node.is_some_and(|recorded_node| recorded_node != node) {
            let rivals = self.rival_sessions.entry(session.jid.clone()).or_default();
            rivals.insert(node, session.nick.clone());
        }
    }

    /// Records a session that joins through `node` as a rival if the room keeps serving its full JID through another
    /// node. This node's session directory may be behind, so either session may be the one that is about to end.
    pub(super) fn check_for_joining_rival(&mut self, session: &Jid, node: u64) {
        if !is_remote(&self.cx, session) && !self.durable_occupants.is_detached(session) {
            self.add_rival(session, node);
        }
    }

    /// Records the session on `node` as a rival if the room serves its full JID through another node.
    pub(super) fn add_rival(&mut self, session: &Jid, node: u64) {
        if let Some(occupant) = self.state.occupants.by_session(session)
            && self.state.occupants.session_node(session) != Some(node)
        {
            self.rival_sessions
                .retain(|contested, _| self.state.occupants.by_session(contested).is_some());
            let rivals = self.rival_sessions.entry(session.clone()).or_default();
            rivals.insert(node, occupant.nick.as_str().to_owned());
        }
    }

    /// Makes the adopted session a rival if a rival on `node` is about to take its place by sending `request`.
    pub(super) fn yield_to_rival(&mut self, session: &Jid, node: u64, request: &Request) {
        // A join catches the rival up, and the previous relay verifies a move. An arrival that only marks the session
        // as stored announces no move, so it comes from the rival itself.
        let is_move = is_arrival(&request.stanza) && !marks_persisted(&request.stanza);
        let has_gap = !is_join(&request.stanza) && !is_move;
        if has_gap && let Some(nick) = &request.dropped_nick {
            let rivals = self.rival_sessions.entry(session.clone()).or_default();
            rivals.insert(node, nick.clone());
        }

        if let Some(rivals) = self.rival_sessions.get_mut(session)
            && rivals.contains_key(&node)
            && let Some(recorded_node) = self.state.occupants.session_node(session)
            && let Some(occupant) = self.state.occupants.by_session(session)
        {
            rivals.insert(recorded_node, occupant.nick.as_str().to_owned());
            if has_gap {
                self.durable_occupants.detach(session, RECOVERY_TIMEOUT);
            }
        }
    }

    /// Forgets a rival that has taken the occupant's place and joins again, which catches it up.
    pub(super) fn forget_rejoining_rival(&mut self, session: &Jid, node: u64) {
        if let Some(rivals) = self.rival_sessions.get_mut(session)
            && self
                .state
                .occupants
                .session_node(session)
                .is_none_or(|recorded_node| recorded_node == node)
        {
            rivals.remove(&node);
        }
    }

    /// Handles a session on `node` that has given way to a copy elsewhere. If the room was serving it, the copy has a gap.
    pub(super) async fn on_session_yielded(&mut self, session: &Jid, node: u64, id: Option<SessionId>) {
        if self.state.occupants.session_node(session) != Some(node) || self.is_held_by_other(session, id) {
            return;
        }
        if !self.end_contested_session(session, node, id).await {
            // The copy's node has yet to report its position, or the copy has yet to join.
            self.durable_occupants.detach(session, RECOVERY_TIMEOUT);
        }
    }

    /// Handles the end of the session on `node` if its full JID is contested. Returns `false` if it is not.
    pub(super) async fn end_contested_session(&mut self, session: &Jid, node: u64, id: Option<SessionId>) -> bool {
        let Some(mut rivals) = self.rival_sessions.remove(session) else {
            return false;
        };
        rivals.remove(&node);
        let recorded_node = self.state.occupants.session_node(session);
        if rivals.is_empty() && recorded_node == Some(node) {
            return false;
        }

        if let Some(recorded_node) = recorded_node {
            let is_caught_up = !rivals.contains_key(&recorded_node);
            let survives = self.is_held_by_other(session, id) || self.cx.session_node(session) == Some(recorded_node);
            if is_caught_up && recorded_node != node && survives {
                if !rivals.is_empty() {
                    self.rival_sessions.insert(session.clone(), rivals);
                }
                return true;
            }
            rivals.remove(&recorded_node);
            self.remove_sessions(std::slice::from_ref(session)).await;
        }

        // Any rival may be the survivor, and only its own node can reach it until it has been published.
        let codes = [status::SELF, status::TECHNICAL_PROBLEM];
        for (rival_node, nick) in rivals {
            if self.is_alive(rival_node)
                && let Some(removal) = merge::unavailable(&self.state, &nick, &codes, vec![session.clone()])
            {
                let delivery = Delivery {
                    stanza: removal.stanza,
                    to: vec![session.clone()],
                    initiator: None,
                };
                let update = Update {
                    deliveries: vec![delivery],
                    ..Update::default()
                };
                self.send_updates(rival_node, vec![update]);
            }
        }
        true
    }
}
