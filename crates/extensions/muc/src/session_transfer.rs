//! Preserves stanza order when a session moves to another node through stream resumption (XEP-0198 §5).
//!
//! A room delivers its stanzas through a *relay* task on each occupant's node. When a session moves, its new node
//! immediately sends each of its rooms an *arrival*, an internal presence that makes the room switch to the new relay.
//! If the rooms waited for the client's next stanza instead, they would keep routing through the previous node, and the
//! client would miss messages if that node stopped.
//!
//! Room stanzas may still be in flight through the previous node at that point. To keep them from being overtaken, the
//! new node's relay buffers later stanzas until the previous node's relay confirms that it has delivered everything.
//! Without that confirmation the session may have a gap, so it is removed from the room with status 333.
//!
//! A session can leave and return before the first confirmation arrives. Each stay then has its own buffer, because the
//! stanzas in between are on another node.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use protocol::{Element, Jid, Kind, PresenceType, Stanza};
use router::{Context, JoinState, Session};
use tokio::time::Instant;

use crate::Rooms;

/// Time to wait for the previous node to finish delivering.
pub(crate) const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of stanzas buffered per session. An overflow has the same effect as a timeout.
const MAX_STANZAS: usize = 1000;
/// Maximum size of the stanzas buffered per session.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of confirmations kept for moves that this node has not heard of yet.
const MAX_EARLY_CONFIRMATIONS: usize = 1000;
/// Namespace of the markers that an arrival can carry.
const NS: &str = "urn:hearth:room";
const PERSISTED_MARKER: &str = "recorded";
const OCCUPANT_MARKER: &str = "occupant";
const DEPARTURE_MARKER: &str = "departing";

impl Rooms {
    /// Notifies a session's rooms that it has been stored in the database and now [survives its node](crate::durable_occupancy).
    pub(crate) async fn announce_persisted(&self, cx: &Context, session: &Session) {
        let payload = Element::new(PERSISTED_MARKER, NS);
        for room in self.joined_rooms(session) {
            cx.send(arrival(&session.jid, room).child(&payload)).await;
        }
    }

    /// Notifies a session's rooms that it has moved to this node.
    pub(crate) async fn announce_arrival(&self, cx: &Context, session: &Session) {
        let mut confirmed = session.joined_rooms();
        // A session that was restored from the database rejoins its rooms by itself.
        confirmed.retain(|joined| joined.standing == JoinState::Occupant && !session.is_hibernating());
        for room in self.joined_rooms(session) {
            let joined = confirmed
                .iter()
                .find(|joined| joined.occupant.bare_str() == room.as_str());
            let mut stanza = arrival(&session.jid, room);
            if let Some(nick) = joined.and_then(|joined| joined.occupant.resource()) {
                stanza = stanza.child(&Element::new(OCCUPANT_MARKER, NS).attr("nick", nick));
            }
            cx.send(stanza).await;
        }
    }
}

/// Builds an arrival: an internal stanza whose only effect is to update the sender's node in the room.
fn arrival(session: &Jid, room: Jid) -> Stanza {
    Stanza::presence(PresenceType::Probe).from(session.clone()).to(room)
}

/// Returns whether `stanza` only announces which node its sender is on.
pub(crate) fn is_arrival(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Presence(PresenceType::Probe)
}

/// Returns the nickname under which the sender of an [arrival](is_arrival) believes it is in the room.
pub(crate) fn expected_nick(stanza: &Stanza) -> Option<String> {
    if !is_arrival(stanza) {
        return None;
    }
    stanza
        .find(OCCUPANT_MARKER, NS)?
        .to_element()
        .get("nick")
        .map(str::to_owned)
}

/// Returns whether an [arrival](is_arrival) marks its session as stored in the database.
pub(crate) fn marks_persisted(stanza: &Stanza) -> bool {
    stanza.has(PERSISTED_MARKER, NS)
}

/// Builds the stanza with which a stopping node asks the room's owner node to start serving an occupant from a remote
/// server.
pub(crate) fn departure(session: &Jid, room: &Jid) -> Stanza {
    arrival(session, room.clone()).child(&Element::new(DEPARTURE_MARKER, NS))
}

/// Returns whether `stanza` is a [`departure`].
pub(crate) fn is_departure(stanza: &Stanza) -> bool {
    is_arrival(stanza) && stanza.has(DEPARTURE_MARKER, NS)
}

/// A relay's buffers for sessions that have just moved to this node.
#[derive(Default)]
pub(crate) struct ArrivalBuffers {
    /// One buffer per unconfirmed move, oldest first. No queue is empty.
    buffers: BTreeMap<Jid, VecDeque<Buffer>>,
    /// Sessions whose previous node finished delivering before this node learned of the move.
    early_confirmations: BTreeSet<Jid>,
}

/// Stanzas held back during one of a session's stays on this node, oldest first.
#[derive(Default)]
struct Buffer {
    stanzas: Vec<Stanza>,
    bytes: usize,
    deadline: Option<Instant>,
    /// The node that the session has since moved on to, which awaits this node's confirmation.
    next_node: Option<u64>,
}

impl ArrivalBuffers {
    /// Starts buffering stanzas for `session`. Returns `false` if its previous node has already finished delivering.
    pub(crate) fn begin(&mut self, session: &Jid) -> bool {
        if self.early_confirmations.remove(session) {
            return false;
        }

        let deadline = Some(Instant::now() + ARRIVAL_TIMEOUT);
        let buffers = self.buffers.entry(session.clone()).or_default();
        match buffers.back_mut() {
            Some(buffer) if buffer.next_node.is_none() => buffer.deadline = deadline,
            _ => buffers.push_back(Buffer {
                deadline,
                ..Buffer::default()
            }),
        }
        true
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buffers.is_empty() && self.early_confirmations.is_empty()
    }

    pub(crate) fn contains(&self, session: &Jid) -> bool {
        self.buffers.contains_key(session)
    }

    /// Returns whether the session's oldest unconfirmed move has timed out.
    pub(crate) fn is_overdue(&self, session: &Jid) -> bool {
        let deadline = self.buffers.get(session).and_then(|buffers| buffers.front()?.deadline);
        deadline.is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Records that a session has moved on to `node`. Returns `false` if this node is not buffering for it.
    pub(crate) fn defer_confirmation(&mut self, session: &Jid, node: u64) -> bool {
        let Some(buffer) = self.buffers.get_mut(session).and_then(VecDeque::back_mut) else {
            return false;
        };
        buffer.next_node = Some(node);
        true
    }

    /// Returns the node whose confirmation was deferred first.
    pub(crate) fn next_node(&self, session: &Jid) -> Option<u64> {
        self.buffers.get(session)?.front()?.next_node
    }

    /// Buffers `stanza`. Returns `false` if the session has no buffer, or its buffer is full.
    pub(crate) fn try_buffer(&mut self, session: &Jid, stanza: &Stanza) -> bool {
        let Some(buffers) = self.buffers.get_mut(session) else {
            return false;
        };
        let count: usize = buffers.iter().map(|buffer| buffer.stanzas.len()).sum();
        let bytes: usize = buffers.iter().map(|buffer| buffer.bytes).sum();
        if count >= MAX_STANZAS || bytes + stanza.size() > MAX_BYTES {
            return false;
        }

        let Some(buffer) = buffers.back_mut() else { return false };
        buffer.bytes += stanza.size();
        buffer.stanzas.push(stanza.clone());
        true
    }

    /// Confirms the session's oldest move, and returns the stanzas that were waiting for it.
    pub(crate) fn complete(&mut self, session: &Jid) -> Vec<Stanza> {
        if !self.buffers.contains_key(session) && self.early_confirmations.len() < MAX_EARLY_CONFIRMATIONS {
            self.early_confirmations.insert(session.clone());
        }
        if let Some(buffers) = self.buffers.get_mut(session)
            && buffers.len() > 1
            && let Some(oldest) = buffers.pop_front()
        {
            return oldest.stanzas;
        }
        self.end(session)
    }

    /// Stops buffering for `session` and returns the buffered stanzas.
    pub(crate) fn end(&mut self, session: &Jid) -> Vec<Stanza> {
        let buffers = self.buffers.remove(session).unwrap_or_default();
        buffers.into_iter().flat_map(|buffer| buffer.stanzas).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::MessageType;

    use super::*;

    #[test]
    fn stanzas_are_buffered_until_previous_node_finishes() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        let dave: Jid = "dave@localhost/a".parse().unwrap();
        let stanza = Stanza::message(MessageType::Groupchat);
        let mut arrivals = ArrivalBuffers::default();
        assert!(arrivals.begin(&carol));
        assert!(arrivals.try_buffer(&carol, &stanza) && !arrivals.try_buffer(&dave, &stanza));
        assert_eq!(arrivals.complete(&carol).len(), 1);
        assert!(!arrivals.try_buffer(&carol, &stanza));

        // The move and the confirmation come from different nodes and may arrive in either order.
        assert!(arrivals.complete(&dave).is_empty());
        assert!(!arrivals.begin(&dave), "nothing is in flight");
        assert!(arrivals.begin(&dave), "a confirmation applies to only one move");
        assert!(arrivals.end(&dave).is_empty());
    }

    #[test]
    fn each_stay_waits_for_its_own_confirmation() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        let stanza = Stanza::message(MessageType::Groupchat);
        let mut arrivals = ArrivalBuffers::default();
        for node in 2..5 {
            assert!(arrivals.begin(&carol));
            assert!(arrivals.try_buffer(&carol, &stanza));
            assert!(arrivals.defer_confirmation(&carol, node));
        }

        for node in 2..5 {
            assert_eq!(arrivals.next_node(&carol), Some(node));
            assert_eq!(arrivals.complete(&carol).len(), 1);
        }
        assert!(arrivals.is_empty());
    }

    #[test]
    fn buffer_is_bounded() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        let stanza = Stanza::message(MessageType::Groupchat);
        let mut arrivals = ArrivalBuffers::default();
        assert!(arrivals.begin(&carol));
        let results = std::iter::repeat_with(|| arrivals.try_buffer(&carol, &stanza)).take(MAX_STANZAS + 1);
        assert_eq!(results.filter(|is_buffered| *is_buffered).count(), MAX_STANZAS);
    }
}
