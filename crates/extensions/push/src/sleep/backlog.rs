//! Stanzas that a sleeping session collects for a client that resumes its stream. It keeps only what is of use later.

use std::collections::{BTreeMap, HashMap, VecDeque};

use base::limits::{Bound, Budget, Limit, Permit, Unit};
use protocol::{Jid, Kind, MessageType, PresenceType, Stanza, ns};
use router::{Delivery, is_transient};

const SESSION_BYTES_MAX: usize = 1 << 20;
pub(super) const NODE_BYTES_MAX: usize = 256 << 20;
/// Memory of a stanza besides its XML, in bytes.
const STANZA_OVERHEAD: usize = 400;

pub(crate) const BACKLOG: Limit = Limit {
    name: "sleep_backlog",
    subject: "Stanzas that wait in memory for a sleeping phone",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(NODE_BYTES_MAX)),
        ("session", Bound::Fixed(SESSION_BYTES_MAX)),
    ],
    excess: "The phone cannot resume its session, and logs in anew. It stays in its rooms, is woken, and loses no \
             message.",
};

/// Kind of stanza of which only the latest one of each sender counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Topic {
    Presence,
    /// How far an occupant has read (XEP-0333).
    Marker,
}

/// Stanzas in the order of their arrival.
pub(super) struct Backlog {
    stanzas: BTreeMap<u64, Delivery>,
    /// Places of the stanzas that a later one replaces.
    replaceable: HashMap<(Jid, Topic), u64>,
    next_place: u64,
    memory: Permit<()>,
    bytes_max: usize,
}

impl Backlog {
    /// Creates the backlog behind the stanzas that a stream keeps. Returns `None` if there is no room for these.
    pub(super) fn after(unacked: &[&Delivery], budget: &Budget<()>) -> Option<Self> {
        let bytes: usize = unacked.iter().copied().map(size).sum();
        // A client that resumes and acknowledges nothing must not get more room each time.
        let bytes_max = bytes.min(SESSION_BYTES_MAX) + SESSION_BYTES_MAX;
        if bytes > bytes_max {
            return None;
        }
        Some(Self {
            stanzas: BTreeMap::new(),
            replaceable: HashMap::new(),
            next_place: 0,
            memory: budget.try_take((), bytes).ok()?,
            bytes_max,
        })
    }

    /// Adds a stanza, unless it is of no use later. Returns it if there is no room.
    pub(super) fn push(&mut self, delivery: Delivery) -> Result<(), Delivery> {
        let stanza = &delivery.stanza;
        if delivery.log_id.is_none() && is_transient(stanza) {
            return Ok(());
        }
        let key = stanza.from.clone().zip(topic(stanza));
        let outdated = key.as_ref().and_then(|key| self.replaceable.remove(key));
        if let Some(outdated) = outdated.and_then(|place| self.stanzas.remove(&place)) {
            self.memory.set(self.memory.amount() - size(&outdated));
        }
        if self.memory.amount() + size(&delivery) > self.bytes_max {
            BACKLOG.count_refusal();
            return Err(delivery);
        }
        if self.memory.try_grow(size(&delivery)).is_err() {
            return Err(delivery);
        }
        match (key, &stanza.from) {
            (Some(key), _) => _ = self.replaceable.insert(key, self.next_place),
            // Only its presence tells who an occupant is, and whose key decrypts the message.
            (None, Some(from)) => _ = self.replaceable.remove(&(from.clone(), Topic::Presence)),
            (None, None) => {}
        }
        self.stanzas.insert(self.next_place, delivery);
        self.next_place += 1;
        Ok(())
    }

    pub(super) fn into_stanzas(self) -> VecDeque<Delivery> {
        self.stanzas.into_values().collect()
    }
}

fn size(delivery: &Delivery) -> usize {
    delivery.stanza.size() + STANZA_OVERHEAD
}

fn topic(stanza: &Stanza) -> Option<Topic> {
    match stanza.kind {
        Kind::Presence(PresenceType::Available | PresenceType::Unavailable) => Some(Topic::Presence),
        _ => is_room_marker(stanza).then_some(Topic::Marker),
    }
}

fn is_room_marker(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Message(MessageType::Groupchat)
        && stanza.has("displayed", ns::MARKERS)
        && !stanza.has("body", ns::CLIENT)
}

/// Whether a client that is far behind can do without a message of a room.
pub(crate) fn is_of_no_use_later(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Message(MessageType::Groupchat) && (is_transient(stanza) || is_room_marker(stanza))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// A stanza by a letter and its sender: `p` presence, `m` message, `t` typing, `r` read marker. Its ID is its number.
    fn delivery(number: usize, word: &str) -> Delivery {
        let (kind, nick) = word.split_at(1);
        let (name, inside) = match kind {
            "p" => ("presence", ""),
            "m" => ("message", "<body>hi</body>"),
            "t" => ("message", "<composing xmlns='http://jabber.org/protocol/chatstates'/>"),
            _ => ("message", "<displayed xmlns='urn:xmpp:chat-markers:0' id='1'/>"),
        };
        let kind = if name == "message" { "type='groupchat'" } else { "" };
        let xml = format!("<{name} {kind} id='{number}' from='room@muc.example/{nick}'>{inside}</{name}>");
        Delivery::new(Stanza::parse(xml.as_bytes()).unwrap())
    }

    fn budget(bytes: usize) -> Budget<()> {
        Budget::new(&BACKLOG, bytes, bytes)
    }

    #[test]
    fn only_what_is_of_use_later_stays() {
        for (arriving, expected) in [
            ("ta tb ma ta", "2"),
            ("pa pb pa", "1 2"),
            ("ra rb ra ma ma", "1 2 3 4"),
            // The presence before a message stays.
            ("pa ma pa pa", "0 1 3"),
            ("pa mb pa", "1 2"),
            ("pa ra pa", "1 2"),
        ] {
            let mut backlog = Backlog::after(&[], &budget(NODE_BYTES_MAX)).unwrap();
            for (number, word) in arriving.split(' ').enumerate() {
                backlog.push(delivery(number, word)).unwrap();
            }
            let ids = backlog.into_stanzas().into_iter().map(|kept| kept.stanza.id.unwrap());
            let ids: Vec<_> = ids.map(|id| id.to_string()).collect();
            assert_eq!(ids.join(" "), expected, "{arriving}");
        }
    }

    #[test]
    fn a_session_and_a_node_keep_a_limited_amount() {
        let budget = budget(SESSION_BYTES_MAX * 3 / 2);
        let fill = |backlog: &mut Backlog| (0..).take_while(|_| backlog.push(delivery(0, "ma")).is_ok()).count();
        let mut first = Backlog::after(&[], &budget).unwrap();
        (0..10_000).for_each(|_| first.push(delivery(0, "pb")).unwrap());
        let (whole, rest) = (fill(&mut first), fill(&mut Backlog::after(&[], &budget).unwrap()));
        assert!(whole > 1500 && rest.abs_diff(whole / 2) < 5, "{whole}, then {rest}");
        drop(first);
        assert_eq!(budget.used(), 0);
    }
}
