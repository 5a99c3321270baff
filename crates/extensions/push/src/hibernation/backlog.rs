//! The in-memory queue of stanzas that a hibernating (disconnected, push-enabled) session holds in case its client
//! resumes the stream.
//!
//! To save memory, the queue omits transient stanzas such as typing notifications, and a new presence or read marker
//! replaces the previous one from the same sender.

use std::collections::{BTreeMap, HashMap, VecDeque};

use base::limits::{Bound, Budget, Limit, Permit, Unit};
use protocol::{Jid, Kind, MessageType, PresenceType, Stanza, ns};
use router::{Delivery, is_transient};

const MAX_SESSION_BYTES: usize = 1 << 20;
pub(super) const MAX_NODE_BYTES: usize = 256 << 20;
/// Estimated memory used by a stanza in addition to its XML, in bytes.
const STANZA_OVERHEAD: usize = 400;

pub(crate) const BACKLOG: Limit = Limit {
    name: "sleep_backlog",
    subject: "Stanzas held in memory for a hibernating session",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(MAX_NODE_BYTES)),
        ("session", Bound::Fixed(MAX_SESSION_BYTES)),
    ],
    when_exceeded: "The device cannot resume its session and must log in again. It stays in its rooms, is still woken, and \
         loses no messages.",
};

/// A kind of stanza for which only each sender's latest one matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum ReplaceableKind {
    Presence,
    /// An occupant's read marker (XEP-0333).
    Marker,
}

/// A size-limited queue of stanzas in arrival order.
pub(super) struct Backlog {
    stanzas: BTreeMap<u64, Delivery>,
    /// Sequence numbers of the stanzas that a newer one would supersede.
    replaceable: HashMap<(Jid, ReplaceableKind), u64>,
    next_seq: u64,
    /// This backlog's reservation in the node-wide memory budget, in bytes.
    memory: Permit<()>,
    max_bytes: usize,
}

impl Backlog {
    /// Creates an empty backlog, charging the stream's `unacked` stanzas to its budget. Returns `None` if they do not
    /// fit.
    pub(super) fn try_new(unacked: &[&Delivery], budget: &Budget<()>) -> Option<Self> {
        let bytes: usize = unacked.iter().copied().map(memory_size).sum();
        // Cap the allowance, so that a client cannot grow it by repeatedly resuming without acking.
        let max_bytes = bytes.min(MAX_SESSION_BYTES) + MAX_SESSION_BYTES;
        if bytes > max_bytes {
            return None;
        }
        Some(Self {
            stanzas: BTreeMap::new(),
            replaceable: HashMap::new(),
            next_seq: 0,
            memory: budget.try_acquire((), bytes).ok()?,
            max_bytes,
        })
    }

    /// Appends a stanza unless it is transient. Returns the stanza as an error if the backlog is full.
    pub(super) fn push(&mut self, delivery: Delivery) -> Result<(), Delivery> {
        let stanza = &delivery.stanza;
        if delivery.log_id.is_none() && is_transient(stanza) {
            return Ok(());
        }

        let key = stanza.from.clone().zip(replaceable_kind(stanza));
        let outdated = key.as_ref().and_then(|key| self.replaceable.remove(key));
        if let Some(outdated) = outdated.and_then(|seq| self.stanzas.remove(&seq)) {
            self.memory.set(self.memory.amount() - memory_size(&outdated));
        }

        if self.memory.amount() + memory_size(&delivery) > self.max_bytes {
            BACKLOG.count_rejection();
            return Err(delivery);
        }
        if self.memory.try_grow(memory_size(&delivery)).is_err() {
            return Err(delivery);
        }

        match (key, &stanza.from) {
            (Some(key), _) => _ = self.replaceable.insert(key, self.next_seq),
            // A presence that precedes a message must not be replaced later. It reveals which user is behind the
            // nickname, and the client needs that to choose the decryption key.
            (None, Some(from)) => _ = self.replaceable.remove(&(from.clone(), ReplaceableKind::Presence)),
            (None, None) => {}
        }
        self.stanzas.insert(self.next_seq, delivery);
        self.next_seq += 1;
        Ok(())
    }

    pub(super) fn into_stanzas(self) -> VecDeque<Delivery> {
        self.stanzas.into_values().collect()
    }
}

fn memory_size(delivery: &Delivery) -> usize {
    delivery.stanza.size() + STANZA_OVERHEAD
}

fn replaceable_kind(stanza: &Stanza) -> Option<ReplaceableKind> {
    match stanza.kind {
        Kind::Presence(PresenceType::Available | PresenceType::Unavailable) => Some(ReplaceableKind::Presence),
        _ => is_room_marker(stanza).then_some(ReplaceableKind::Marker),
    }
}

fn is_room_marker(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Message(MessageType::Groupchat)
        && stanza.has("displayed", ns::MARKERS)
        && !stanza.has("body", ns::CLIENT)
}

/// Returns whether `stanza` is a room message that can be dropped for a client that has fallen behind.
pub(crate) fn is_droppable(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Message(MessageType::Groupchat) && (is_transient(stanza) || is_room_marker(stanza))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Builds a stanza with the ID `number`. The first character of `spec` selects the kind (`p` presence, `m` message,
    /// `t` typing, `r` read marker) and the rest is the sender's nickname.
    fn delivery(number: usize, spec: &str) -> Delivery {
        let (kind, nick) = spec.split_at(1);
        let (name, payload) = match kind {
            "p" => ("presence", ""),
            "m" => ("message", "<body>hi</body>"),
            "t" => ("message", "<composing xmlns='http://jabber.org/protocol/chatstates'/>"),
            _ => ("message", "<displayed xmlns='urn:xmpp:chat-markers:0' id='1'/>"),
        };
        let kind = if name == "message" { "type='groupchat'" } else { "" };
        let xml = format!("<{name} {kind} id='{number}' from='room@muc.example/{nick}'>{payload}</{name}>");
        Delivery::new(Stanza::parse(xml.as_bytes()).unwrap())
    }

    fn budget(bytes: usize) -> Budget<()> {
        Budget::new(&BACKLOG, bytes, bytes)
    }

    #[test]
    fn transient_and_superseded_stanzas_are_dropped() {
        for (input, expected) in [
            ("ta tb ma ta", "2"),
            ("pa pb pa", "1 2"),
            ("ra rb ra ma ma", "1 2 3 4"),
            // Presence that precedes a message is kept.
            ("pa ma pa pa", "0 1 3"),
            ("pa mb pa", "1 2"),
            ("pa ra pa", "1 2"),
        ] {
            let mut backlog = Backlog::try_new(&[], &budget(MAX_NODE_BYTES)).unwrap();
            for (number, word) in input.split(' ').enumerate() {
                backlog.push(delivery(number, word)).unwrap();
            }
            let ids = backlog.into_stanzas().into_iter().map(|entry| entry.stanza.id.unwrap());
            let ids: Vec<_> = ids.map(|id| id.to_string()).collect();
            assert_eq!(ids.join(" "), expected, "{input}");
        }
    }

    #[test]
    fn backlog_is_limited_per_session_and_node() {
        let budget = budget(MAX_SESSION_BYTES * 3 / 2);
        let fill = |backlog: &mut Backlog| (0..).take_while(|_| backlog.push(delivery(0, "ma")).is_ok()).count();
        let mut first = Backlog::try_new(&[], &budget).unwrap();
        (0..10_000).for_each(|_| first.push(delivery(0, "pb")).unwrap());
        let first_count = fill(&mut first);
        let second_count = fill(&mut Backlog::try_new(&[], &budget).unwrap());
        assert!(
            first_count > 1500 && second_count.abs_diff(first_count / 2) < 5,
            "{first_count}, then {second_count}"
        );
        drop(first);
        assert_eq!(budget.used(), 0);
    }
}
