//! Sessions that have moved to another node, because their clients have resumed the stream there (XEP-0198 §5).
//!
//! The rooms are informed immediately, not only by the client's next stanza. Otherwise they would send everything to
//! the former node, which forwards it. If that node stopped, the client would miss messages.
//!
//! At that time, stanzas from the room may still be on their way through the former node. So the relay of the new node
//! keeps later stanzas for the client, until the relay of the former node says that it has delivered everything.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use protocol::{Element, Jid, Kind, PresenceType, Stanza};
use router::{Context, Session};

use crate::Rooms;

/// Time for the former node to deliver everything. Stanzas of a slower node may be overtaken by later ones.
pub(crate) const ARRIVAL_MAX: Duration = Duration::from_secs(3);
/// Stanzas that wait for one client. Further ones overtake them.
const STANZAS_MAX: usize = 1000;
/// Their bytes.
const BYTES_MAX: usize = 1 << 20;
/// Clients of which it is noted that their former nodes have delivered everything.
const COMPLETE_MAX: usize = 1000;
/// Namespace of the payloads that say more about the sender.
const NS: &str = "urn:hearth:room";
const RECORDED: &str = "recorded";
const DEPARTING: &str = "departing";

impl Rooms {
    /// Tells all rooms that a session is in that it has a record, and so [outlasts its node](crate::lasting).
    pub(crate) async fn announce_record(&self, cx: &Context, session: &Session) {
        let payload = Element::new(RECORDED, NS);
        for room in self.rooms_of(session) {
            cx.send(arrival(&session.jid, room).child(&payload)).await;
        }
    }

    /// Tells all rooms that a session is in that it is on this node now.
    pub(crate) async fn announce_arrival(&self, cx: &Context, session: &Session) {
        for room in self.rooms_of(session) {
            cx.send(arrival(&session.jid, room)).await;
        }
    }
}

/// A stanza for a room that changes nothing but the node of its sender.
fn arrival(session: &Jid, room: Jid) -> Stanza {
    Stanza::presence(PresenceType::Probe).from(session.clone()).to(room)
}

/// Whether a stanza only says on which node its sender is.
pub(crate) fn is_arrival(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Presence(PresenceType::Probe)
}

/// Whether an [arrival](is_arrival) says that its session has a record.
pub(crate) fn is_recorded(stanza: &Stanza) -> bool {
    stanza.has(RECORDED, NS)
}

/// The stanza with which a node that stops asks the owner of a room to serve a remote occupant.
pub(crate) fn departure(session: &Jid, room: &Jid) -> Stanza {
    arrival(session, room.clone()).child(&Element::new(DEPARTING, NS))
}

/// Whether a stanza is a [`departure`].
pub(crate) fn is_departure(stanza: &Stanza) -> bool {
    is_arrival(stanza) && stanza.has(DEPARTING, NS)
}

/// Clients that have just arrived on a node, as the relay of one room sees them.
#[derive(Default)]
pub(crate) struct Arrivals {
    waiting: BTreeMap<Jid, Waiting>,
    /// Clients whose former nodes have delivered everything before this one learned of the arrival.
    complete: BTreeSet<Jid>,
}

/// Stanzas for one client, in order.
#[derive(Default)]
struct Waiting {
    stanzas: Vec<Stanza>,
    bytes: usize,
}

impl Arrivals {
    /// Lets further stanzas for a client wait. Returns false if its former node has delivered everything already.
    pub(crate) fn begin(&mut self, session: &Jid) -> bool {
        if self.complete.remove(session) {
            return false;
        }
        self.waiting.entry(session.clone()).or_default();
        true
    }

    /// Keeps a stanza if it has to wait. Returns false if it can be delivered.
    pub(crate) fn keep(&mut self, session: &Jid, stanza: &Stanza) -> bool {
        let Some(waiting) = self.waiting.get_mut(session) else {
            return false;
        };
        let bytes = waiting.bytes + stanza.size();
        if waiting.stanzas.len() >= STANZAS_MAX || bytes > BYTES_MAX {
            return false;
        }
        waiting.bytes = bytes;
        waiting.stanzas.push(stanza.clone());
        true
    }

    /// The former node of a client has delivered everything. Returns the stanzas that have waited for that.
    pub(crate) fn complete(&mut self, session: &Jid) -> Vec<Stanza> {
        if !self.waiting.contains_key(session) && self.complete.len() < COMPLETE_MAX {
            self.complete.insert(session.clone());
        }
        self.end(session)
    }

    /// Returns the stanzas that wait for a client, which need not wait any more.
    pub(crate) fn end(&mut self, session: &Jid) -> Vec<Stanza> {
        let waiting = self.waiting.remove(session);
        waiting.map(|waiting| waiting.stanzas).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::MessageType;

    use super::*;

    #[test]
    fn stanzas_wait_until_the_former_node_has_delivered_its_own() {
        let (carol, dave): (Jid, Jid) = (
            "carol@localhost/a".parse().unwrap(),
            "dave@localhost/a".parse().unwrap(),
        );
        let stanza = Stanza::message(MessageType::Groupchat);
        let mut arrivals = Arrivals::default();
        assert!(arrivals.begin(&carol));
        assert!(arrivals.keep(&carol, &stanza) && !arrivals.keep(&dave, &stanza));
        assert_eq!(arrivals.complete(&carol).len(), 1);
        assert!(!arrivals.keep(&carol, &stanza));

        // The two nodes may be heard in any order.
        assert!(arrivals.complete(&dave).is_empty());
        assert!(!arrivals.begin(&dave), "nothing is on its way");
        assert!(arrivals.begin(&dave), "the next arrival is another one");
        assert!(arrivals.end(&dave).is_empty());
    }

    #[test]
    fn few_stanzas_wait() {
        let carol: Jid = "carol@localhost/a".parse().unwrap();
        let stanza = Stanza::message(MessageType::Groupchat);
        let mut arrivals = Arrivals::default();
        assert!(arrivals.begin(&carol));
        let kept = std::iter::repeat_with(|| arrivals.keep(&carol, &stanza)).take(STANZAS_MAX + 1);
        assert_eq!(kept.filter(|is_kept| *is_kept).count(), STANZAS_MAX);
    }
}
