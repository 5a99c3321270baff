//! Limits the number of rooms that a local account can be in, since each costs memory and a task. Joined rooms are
//! derived from the sessions' directed presence.

use std::collections::BTreeSet;

use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, Jid, Stanza, StanzaError};
use router::{Context, Session};

use crate::Rooms;

/// Maximum number of rooms per account, across all its sessions on this node.
const MAX_ROOMS: usize = 1000;

pub(crate) const JOINED_ROOMS: Limit = Limit {
    name: "muc_entered",
    subject: "Rooms joined by an account, per node",
    unit: Unit::Count,
    bounds: &[("account", Bound::Fixed(MAX_ROOMS))],
    when_exceeded: "The join is rejected.",
};

impl Rooms {
    /// Returns the local rooms that `session` has joined.
    pub(crate) fn joined_rooms(&self, session: &Session) -> BTreeSet<Jid> {
        let directed = session.directed_recipients().into_iter();
        directed
            .filter(|to| to.local().is_some() && self.has_domain(to.domain()))
            .map(|occupant| occupant.to_bare())
            .collect()
    }

    /// Checks that the stanza's sender may join another room.
    ///
    /// # Errors
    /// Returns `resource-constraint` if the account is in too many rooms.
    pub(crate) fn check_room_limit(&self, cx: &Context, stanza: &Stanza) -> Result<(), StanzaError> {
        let (Some(sender), Some(occupant)) = (&stanza.from, &stanza.to) else {
            return Ok(());
        };
        let sessions = cx.local_sessions(sender);
        let mut joined: BTreeSet<Jid> = sessions.iter().flat_map(|session| self.joined_rooms(session)).collect();
        // The session has already recorded the directed presence for this join.
        joined.remove(&occupant.to_bare());
        if joined.len() < MAX_ROOMS {
            return Ok(());
        }

        for session in sessions.iter().filter(|session| session.jid == *sender) {
            session.remove_directed_presence(occupant);
        }
        JOINED_ROOMS.count_rejection();
        cx.record_limit_hit(sender, &JOINED_ROOMS);
        Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "you are in too many rooms; leave one before joining another",
        ))
    }
}
