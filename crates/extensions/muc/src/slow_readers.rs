//! Removes clients from a room when they cannot keep up with its traffic.
//!
//! Stanzas wait in a session's *inbox* until the client reads them, and an overflowing inbox closes the whole session.
//! Removing the client from the room first prevents this. The client can rejoin and catch up from the archive.

use std::collections::BTreeMap;

use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, Jid, Kind, PresenceType, Stanza, StanzaError};
use router::{Context, MAX_INBOX_BYTES};

use crate::{
    session_id::{SessionId, are_distinct},
    wire::Update,
};

/// Number of stanzas between inbox checks. Checks are sampled because each stanza may have thousands of recipients.
/// A client whose inbox rejects a stanza between two checks is removed too.
const CHECK_STANZAS: usize = 32;
/// Amount of data that also triggers an inbox check.
const CHECK_BYTES: usize = 64 << 10;
/// Inbox size at which a client counts as slow.
const MAX_UNREAD_BYTES: usize = MAX_INBOX_BYTES / 4 * 3;

pub(crate) const UNREAD_STANZAS: Limit = Limit {
    name: "muc_unread",
    subject: "Unread stanzas queued for a room occupant",
    unit: Unit::Bytes,
    bounds: &[("session", Bound::Fixed(MAX_UNREAD_BYTES))],
    when_exceeded: "The client is removed from the room but keeps its session. This also happens when its inbox reaches 7/8 \
         of the stanza limit.",
};

/// Tracks one room's slow readers on this node.
#[derive(Default)]
pub(crate) struct SlowReaders {
    /// Clients whose removal the room has not acked yet.
    pending_removals: BTreeMap<Jid, PendingRemoval>,
    /// Stanzas since the last check.
    stanzas: usize,
    /// Total size of those stanzas.
    bytes: usize,
}

struct PendingRemoval {
    session_id: Option<SessionId>,
    /// Number of the removal request.
    request: i64,
    /// Cleared when the client leaves this node's record, because the room has either removed or moved it.
    is_suspended: bool,
}

impl SlowReaders {
    /// Counts a stanza and returns whether its recipients' inboxes are due for a check.
    pub(crate) fn record_stanza(&mut self, stanza: &Stanza) -> bool {
        self.stanzas += 1;
        self.bytes += stanza.size();
        let is_due = self.stanzas >= CHECK_STANZAS || self.bytes >= CHECK_BYTES;
        if is_due {
            (self.stanzas, self.bytes) = (0, 0);
        }
        is_due
    }

    /// Suspends delivery to `client` until the removal `request` has been handled.
    pub(crate) fn add(&mut self, client: Jid, session_id: Option<SessionId>, request: i64) {
        let removal = PendingRemoval {
            session_id,
            request,
            is_suspended: true,
        };
        self.pending_removals.insert(client, removal);
    }

    /// Returns whether no room traffic may be delivered to `client`.
    pub(crate) fn is_suspended(&self, client: &Jid) -> bool {
        self.pending_removals
            .get(client)
            .is_some_and(|removal| removal.is_suspended)
    }

    /// Returns whether `client` may have missed stanzas and still be in the room, possibly through another node.
    pub(crate) fn is_awaiting_removal(&self, client: &Jid) -> bool {
        self.pending_removals.contains_key(client)
    }

    /// Resumes delivery to the clients that `update` removes, so that they receive their unavailable presence.
    pub(crate) fn update(&mut self, update: &Update) {
        // The room ignores a request to remove a session that has been replaced.
        for session in &update.delta.sessions {
            let pending = self.pending_removals.get(&session.jid);
            if pending.is_some_and(|removal| are_distinct(removal.session_id, session.id)) {
                self.pending_removals.remove(&session.jid);
            }
        }

        for client in &update.delta.removed_sessions {
            if let Some(removal) = self.pending_removals.get_mut(client) {
                removal.is_suspended = false;
            }
        }
        self.pending_removals
            .retain(|_, removal| Some(removal.request) > update.acked_up_to);
    }
}

/// Returns whether `client` has a nearly full inbox on this node.
pub(crate) fn is_slow(cx: &Context, client: &Jid) -> bool {
    let sessions = cx.local_sessions(client);
    let mut sessions = sessions.iter().filter(|session| session.jid == *client);
    sessions.any(|session| {
        let inbox = &session.inbox;
        inbox.queued_bytes() >= MAX_UNREAD_BYTES || inbox.is_nearly_full()
    })
}

/// Builds the internal error presence that asks a room to remove a local client, such as a slow reader.
pub(crate) fn removal_request(client: &Jid, room: &Jid) -> Stanza {
    let error = StanzaError::from(Condition::ResourceConstraint).to_element();
    let presence = Stanza::presence(PresenceType::Error).from(client.clone());
    presence.to(room.clone()).child(&error)
}

/// Returns whether a stanza from a local client is a [`removal_request`].
pub(crate) fn is_removal_request(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Presence(PresenceType::Error)
        && StanzaError::from_stanza(stanza).is_some_and(|error| error.condition == Condition::ResourceConstraint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_client_awaits_removal_until_the_request_is_acked() {
        let carol: Jid = "carol@localhost/a".parse().expect("the JID is valid");
        let mut readers = SlowReaders::default();
        readers.add(carol.clone(), None, 2);
        assert!(readers.is_suspended(&carol));

        let mut update = Update {
            acked_up_to: Some(1),
            ..Update::default()
        };
        update.delta.removed_sessions.push(carol.clone());
        readers.update(&update);
        assert!(!readers.is_suspended(&carol));
        assert!(readers.is_awaiting_removal(&carol));

        readers.update(&Update {
            acked_up_to: Some(2),
            ..Update::default()
        });
        assert!(!readers.is_awaiting_removal(&carol));
    }
}
