//! Clients that read more slowly than a room writes. A full inbox would end their sessions, so they leave the room
//! before that. They can enter again, and find what they have missed in the archive.

use std::collections::BTreeMap;

use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, Jid, Kind, PresenceType, Stanza, StanzaError};
use router::{Context, INBOX_BYTES_MAX};

use crate::wire::Update;

/// The inboxes are looked at once in so many stanzas. Each stanza may have thousands of recipients.
const CHECK_STANZAS: usize = 32;
/// The same for their size in bytes.
const CHECK_BYTES: usize = 64 << 10;
const UNREAD_BYTES_MAX: usize = INBOX_BYTES_MAX / 4 * 3;

pub(crate) const UNREAD: Limit = Limit {
    name: "muc_unread",
    subject: "Stanzas that wait for a client in a room",
    unit: Unit::Bytes,
    bounds: &[("session", Bound::Fixed(UNREAD_BYTES_MAX))],
    excess: "The client leaves the room, and keeps its session. The same happens at 7/8 of the stanzas of its inbox.",
};

/// Slow readers of one room on this node.
#[derive(Default)]
pub(crate) struct SlowReaders {
    /// Clients that get nothing until the room has removed them, with the number of the request for that.
    leaving: BTreeMap<Jid, i64>,
    /// Stanzas since the last check.
    stanzas: usize,
    bytes: usize,
}

impl SlowReaders {
    /// Counts a stanza. Returns true if its recipients have to be checked.
    pub(crate) fn count(&mut self, stanza: &Stanza) -> bool {
        self.stanzas += 1;
        self.bytes += stanza.size();
        let is_due = self.stanzas >= CHECK_STANZAS || self.bytes >= CHECK_BYTES;
        if is_due {
            (self.stanzas, self.bytes) = (0, 0);
        }
        is_due
    }

    /// Notes that the request with this number removes a client.
    pub(crate) fn add(&mut self, client: Jid, request: i64) {
        UNREAD.count_refusal();
        self.leaving.insert(client, request);
    }

    pub(crate) fn contains(&self, client: &Jid) -> bool {
        self.leaving.contains_key(client)
    }

    /// Forgets the clients that an update removes. They get its stanzas, which tell them so.
    pub(crate) fn update(&mut self, update: &Update) {
        let is_leaving = |client: &Jid, request| !update.knowledge.left.contains(client) && Some(request) > update.done;
        self.leaving.retain(|client, request| is_leaving(client, *request));
    }
}

/// Whether the inbox of a client on this node is nearly full.
pub(crate) fn is_slow(cx: &Context, client: &Jid) -> bool {
    let sessions = cx.local_sessions(client);
    let mut sessions = sessions.iter().filter(|session| session.jid == *client);
    sessions.any(|session| {
        let inbox = &session.inbox;
        inbox.waiting_bytes() >= UNREAD_BYTES_MAX || inbox.has_too_many()
    })
}

/// The stanza with which a relay asks the room to remove a local client, such as a slow reader.
pub(crate) fn removal(client: &Jid, room: &Jid) -> Stanza {
    let error = StanzaError::from(Condition::ResourceConstraint).to_element();
    let presence = Stanza::presence(PresenceType::Error).from(client.clone());
    presence.to(room.clone()).child(&error)
}

/// Whether a stanza of a local client is a [`removal`].
pub(crate) fn is_removal(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Presence(PresenceType::Error)
        && StanzaError::of(stanza).is_some_and(|error| error.condition == Condition::ResourceConstraint)
}
