//! Detects joins whose response was lost.
//!
//! A relay resends a join until the room acks it, and the response normally precedes the ack. That does not hold if the
//! room responds through another relay, or if the session has moved away from the relay that holds its join. The
//! session's current relay then waits for a limited time, however the response is routed and whoever owns the room.

use std::{collections::BTreeMap, time::Duration};

use protocol::{Condition, Jid, Kind, PresenceType, Stanza, StanzaError};
use router::{Context, JoinState};
use tokio::time::Instant;

use crate::{
    dropped_sessions::has_joined, record::Record, session_transfer::is_joining, unloaded::is_join, wire::Delivery,
};

/// Time for a response to arrive through another node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Response deadlines for one room, with at most one per local session.
#[derive(Default)]
pub(crate) struct UnansweredJoins(BTreeMap<Jid, Instant>);

impl UnansweredJoins {
    /// Cancels the timeout if `request` is a new join, which the relay itself resends.
    pub(crate) fn on_request(&mut self, request: &Stanza) {
        if is_join(request)
            && let Some(session) = &request.from
        {
            self.0.remove(session);
        }
    }

    /// Starts the timeout if the update that acked `request` leaves its sender waiting for a join response.
    pub(crate) fn on_ack(&mut self, cx: &Context, request: &Stanza, record: &Record, deliveries: &[Delivery]) {
        let (Some(session), Some(to)) = (&request.from, &request.to) else {
            return;
        };
        let is_rejection = |delivery: &Delivery| {
            delivery.stanza.kind == Kind::Presence(PresenceType::Error) && delivery.to.contains(session)
        };
        if is_join(request) && (record.sessions.contains_key(session) || deliveries.iter().any(is_rejection)) {
            self.0.remove(session);
        } else if (is_join(request) || is_joining(request)) && has_joined(cx, session, to) {
            self.0.insert(session.clone(), Instant::now() + RESPONSE_TIMEOUT);
        }
    }

    /// Cancels the timeout for the recipient of `removal`, which prompts it to join again.
    pub(crate) fn on_removal(&mut self, removal: &Stanza) {
        if let Some(session) = &removal.to {
            self.0.remove(session);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.0.values().min().copied()
    }

    /// Stops tracking overdue sessions, and returns those that are still waiting, each with an error for its join.
    pub(crate) fn take_overdue(&mut self, cx: &Context, room: &Jid) -> Vec<(Jid, Stanza)> {
        self.0
            .extract_if(.., |_, deadline| *deadline <= Instant::now())
            .filter_map(|(session, _)| {
                let occupant = requested_occupant(cx, &session, room)?;
                Some((session, timeout_error(occupant)))
            })
            .collect()
    }
}

/// Returns the occupant JID that `session` has requested, if it is on this node and still joining `room`.
fn requested_occupant(cx: &Context, session: &Jid, room: &Jid) -> Option<Jid> {
    let clients = cx.local_sessions(session);
    let rooms = clients.iter().find(|client| client.jid == *session)?.joined_rooms();
    rooms
        .into_iter()
        .find(|joined| joined.standing == JoinState::Entering && joined.occupant.bare_str() == room.as_str())
        .map(|joined| joined.occupant)
}

fn timeout_error(occupant: Jid) -> Stanza {
    let error = StanzaError::with_text(
        Condition::RemoteServerTimeout,
        "the room did not respond; join it again",
    )
    .generated_by(occupant.to_bare());
    Stanza::presence(PresenceType::Error)
        .from(occupant)
        .child(&error.to_element())
}
