//! Keeps an ended session's room traffic from a new session with the same full JID, which would mistake it for its own
//! join or removal.
//!
//! **Invariant:** the relay withholds that traffic from the moment the session's departure is queued until the room acks
//! it. A successor's join on this node is queued after the departure, so the response to it is not affected.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use protocol::{Jid, Kind, MessageType, PresenceType, Stanza};
use router::Context;

use crate::{durable_occupancy::is_remote, session_id::SessionId};

/// Counts one relay's unacked departures of ended sessions by full JID. Clones share the counts.
#[derive(Clone, Default)]
pub(crate) struct EndedSessions(Arc<Mutex<BTreeMap<Jid, usize>>>);

/// Withholds a session's room traffic until dropped.
pub(crate) struct DepartureGuard {
    sessions: EndedSessions,
    session: Jid,
}

impl EndedSessions {
    pub(crate) fn add(&self, session: &Jid) -> DepartureGuard {
        *self.0.lock().entry(session.clone()).or_default() += 1;
        DepartureGuard {
            sessions: self.clone(),
            session: session.clone(),
        }
    }

    pub(crate) fn withholds(&self, recipient: &Jid, stanza: &Stanza) -> bool {
        is_room_traffic(stanza) && self.contains(recipient)
    }

    pub(crate) fn contains(&self, session: &Jid) -> bool {
        self.0.lock().contains_key(session)
    }
}

impl Drop for DepartureGuard {
    fn drop(&mut self) {
        let mut counts = self.sessions.0.lock();
        match counts.get_mut(&self.session) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = counts.remove(&self.session),
        }
    }
}

/// Returns the sender of `stanza` if it is the departure of a local session that is ending or gone.
pub(crate) fn ended_sender<'a>(cx: &Context, stanza: &'a Stanza) -> Option<&'a Jid> {
    let sender = stanza.from.as_ref()?;
    if stanza.kind != Kind::Presence(PresenceType::Unavailable) || is_remote(cx, sender) {
        return None;
    }

    // Teardown closes the inbox, then sends the departure, and only then unbinds the session.
    let sessions = cx.local_sessions(sender);
    let is_live = sessions
        .iter()
        .any(|session| session.jid == *sender && !session.inbox.is_closed());
    (!is_live).then_some(sender)
}

/// Returns whether the session with this full JID and ID is now on another node.
pub(crate) fn has_moved_away(cx: &Context, session: &Jid, id: Option<SessionId>) -> bool {
    cx.session_node(session).is_some_and(|node| node != cx.node()) && SessionId::current(cx, session) == id
}

/// Returns whether `stanza` is only of use to the session that joined. Private messages and IQs must instead be
/// delivered or bounced.
pub(crate) fn is_room_traffic(stanza: &Stanza) -> bool {
    matches!(stanza.kind, Kind::Presence(_) | Kind::Message(MessageType::Groupchat))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_traffic_is_withheld_until_last_departure_is_acked() {
        let carol: Jid = "carol@localhost/a".parse().expect("valid JID");
        let groupchat = Stanza::message(MessageType::Groupchat);
        let sessions = EndedSessions::default();
        for guard in [sessions.add(&carol), sessions.add(&carol)] {
            assert!(sessions.withholds(&carol, &groupchat));
            assert!(!sessions.withholds(&carol, &Stanza::message(MessageType::Chat)));
            drop(guard);
        }
        assert!(!sessions.withholds(&carol, &groupchat));
    }
}
