//! Notifies local sessions that the room has dropped from this node's record, or kept out of it, without telling them.
//!
//! The room does this to a *rival* (see `room::rivals`), and normally notifies it once the resource conflict is resolved.
//! That notice can be lost along with the owner, so the relay sends status 333 itself after a timeout.

use std::{collections::BTreeMap, time::Duration};

use protocol::{Jid, Kind, PresenceType, Stanza};
use router::Context;
use tokio::time::Instant;

use crate::{
    merge,
    notification::status,
    record::Record,
    session_id::{SessionId, are_distinct},
    wire::Update,
};

/// Time for the room to restore or notify a dropped session.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);

/// One room's dropped sessions on this node, keyed by full JID.
#[derive(Default)]
pub(crate) struct DroppedSessions(BTreeMap<Jid, DroppedSession>);

struct DroppedSession {
    occupant: Jid,
    deadline: Instant,
}

impl DroppedSessions {
    /// Tracks the sessions that `update` drops, restores or notifies. Call this before applying it to `record`.
    pub(crate) fn observe(&mut self, cx: &Context, room: &Jid, record: &Record, update: &Update) {
        if update.resets_record {
            for session in record.sessions.values() {
                self.track(cx, room, &session.jid, session.id, &session.nick);
            }
        }
        for session in &update.displaced {
            self.track(cx, room, &session.jid, session.id, &session.nick);
        }

        for session in &update.delta.sessions {
            if self.0.contains_key(&session.jid) && !are_distinct(session.id, SessionId::local(cx, &session.jid)) {
                self.forget(&session.jid);
            }
        }
        self.0.retain(|session, dropped| {
            !update.deliveries.iter().any(|delivery| {
                delivery.stanza.kind == Kind::Presence(PresenceType::Unavailable)
                    && delivery.stanza.from.as_ref() == Some(&dropped.occupant)
                    && delivery.to.contains(session)
            })
        });
    }

    /// Starts the timeout if the session is on this node and believes that it is in the room.
    fn track(&mut self, cx: &Context, room: &Jid, session: &Jid, id: Option<SessionId>, nick: &str) {
        if let Ok(occupant) = room.with_resource(nick)
            && has_joined(cx, session, &occupant)
            && !are_distinct(id, SessionId::local(cx, session))
        {
            let deadline = Instant::now() + NOTICE_TIMEOUT;
            self.0.insert(session.clone(), DroppedSession { occupant, deadline });
        }
    }

    /// Returns the nickname that the sender of `stanza` had, if it is a dropped session.
    pub(crate) fn sender_nick(&self, stanza: &Stanza) -> Option<String> {
        let dropped = self.0.get(stanza.from.as_ref()?)?;
        dropped.occupant.resource().map(str::to_owned)
    }

    pub(crate) fn forget(&mut self, session: &Jid) {
        self.0.remove(session);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.0.values().map(|dropped| dropped.deadline).min()
    }

    /// Stops tracking overdue sessions, and returns a removal notice for each one that still needs it.
    pub(crate) fn take_overdue(&mut self, cx: &Context) -> Vec<Stanza> {
        let codes = [status::SELF, status::TECHNICAL_PROBLEM];
        self.0
            .extract_if(.., |_, dropped| dropped.deadline <= Instant::now())
            .filter(|(session, dropped)| has_joined(cx, session, &dropped.occupant))
            .map(|(session, dropped)| merge::unavailable_from(dropped.occupant, &codes).to(session))
            .collect()
    }
}

/// Returns whether `session` is on this node, and has joined the room of `occupant` without leaving it.
pub(crate) fn has_joined(cx: &Context, session: &Jid, occupant: &Jid) -> bool {
    let clients = cx.local_sessions(session);
    let Some(client) = clients.iter().find(|client| client.jid == *session) else {
        return false;
    };
    // The room may have assigned a different nickname than the client requested.
    client.has_directed(occupant)
        || client
            .directed_recipients()
            .iter()
            .any(|to| to.bare_str() == occupant.bare_str())
}
