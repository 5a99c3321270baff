//! Client State Indication (XEP-0352).
//!
//! An inactive client receives important stanzas immediately, while presence updates are held back.

use std::collections::{HashMap, VecDeque};

use protocol::{Element, Jid, Kind, PresenceType};
use router::{Delivery, is_transient};

/// Maximum total size of held presence. Exceeding it flushes all held stanzas.
pub(crate) const MAX_HELD_BYTES: usize = 512 * 1024;

/// Tracks whether a client is inactive, and the presence held back in the meantime.
#[derive(Debug, Default)]
pub(crate) struct ClientState {
    is_inactive: bool,
    /// The latest presence from each sender, with its arrival sequence number.
    held: HashMap<Jid, (usize, Delivery)>,
    next_seq: usize,
    /// Total size of the stanzas in `held`.
    held_bytes: usize,
}

impl ClientState {
    pub(crate) fn is_inactive(&self) -> bool {
        self.is_inactive
    }

    /// Handles `<active/>` or `<inactive/>`, and returns any held stanzas that must now be sent.
    pub(crate) fn handle_indication(&mut self, element: &Element) -> VecDeque<Delivery> {
        if element.name == "inactive" {
            self.is_inactive = true;
            return VecDeque::new();
        }
        self.activate()
    }

    /// Marks the client as active and returns the held stanzas for sending.
    pub(crate) fn activate(&mut self) -> VecDeque<Delivery> {
        self.is_inactive = false;
        self.take_held()
    }

    /// Processes a delivery for an inactive client and returns the stanzas to send now.
    ///
    /// An important stanza also flushes the held ones, since it wakes the device's radio anyway.
    pub(crate) fn filter(&mut self, delivery: Delivery, max_held: usize) -> VecDeque<Delivery> {
        match (delivery.stanza.kind, &delivery.stanza.from) {
            (Kind::Presence(PresenceType::Available | PresenceType::Unavailable), Some(from)) => {
                let from = from.clone();
                self.hold(from, delivery);
                if self.held.len() > max_held || self.held_bytes > MAX_HELD_BYTES {
                    self.take_held()
                } else {
                    VecDeque::new()
                }
            }
            // A chat state would be stale by the time the user returns.
            (Kind::Message(_), _) if is_transient(&delivery.stanza) && delivery.log_id.is_none() => VecDeque::new(),
            _ => {
                let mut all = self.take_held();
                all.push_back(delivery);
                all
            }
        }
    }

    fn hold(&mut self, from: Jid, delivery: Delivery) {
        self.held_bytes += delivery.stanza.size();
        if let Some((_, outdated)) = self.held.insert(from, (self.next_seq, delivery)) {
            self.held_bytes -= outdated.stanza.size();
        }
        self.next_seq += 1;
    }

    /// Removes and returns the held stanzas in order.
    pub(crate) fn take_held(&mut self) -> VecDeque<Delivery> {
        self.held_bytes = 0;
        let mut held: Vec<_> = std::mem::take(&mut self.held).into_values().collect();
        held.sort_by_key(|(seq, _)| *seq);
        held.into_iter().map(|(_, delivery)| delivery).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::{Stanza, ns};

    use super::*;

    fn presence(from: &str, status_bytes: usize) -> Delivery {
        let status = Element::new("status", ns::CLIENT).text("x".repeat(status_bytes));
        let presence = Stanza::presence(PresenceType::Available).from(from.parse().unwrap());
        Delivery::new(presence.child(&status))
    }

    #[test]
    fn held_presence_is_flushed_at_count_or_size_limit() {
        const QUARTER: usize = MAX_HELD_BYTES / 4;
        for (max_held, bytes, expected) in [(2, 0, [0, 0, 3]), (9, QUARTER, [0, 0, 0]), (9, 2 * QUARTER, [0, 2, 0])] {
            let mut state = ClientState::default();
            let sent = ["a@x", "b@x", "c@x"].map(|from| state.filter(presence(from, bytes), max_held).len());
            assert_eq!(sent, expected, "{max_held} presences, {bytes} bytes each");
        }
    }

    #[test]
    fn held_presence_is_sent_in_arrival_order() {
        let mut state = ClientState::default();
        for from in ["a@x", "b@x", "c@x", "a@x"] {
            assert!(state.filter(presence(from, 0), 9).is_empty());
        }
        let sent = state.take_held().into_iter().map(|delivery| delivery.stanza.from);
        let sent: Vec<_> = sent.flatten().map(|from| from.to_string()).collect();
        assert_eq!(sent, ["b@x", "c@x", "a@x"]);
    }

    #[test]
    fn only_latest_presence_per_sender_is_held() {
        let mut state = ClientState::default();
        for _ in 0..10 {
            assert!(state.filter(presence("a@x", MAX_HELD_BYTES / 2), 9).is_empty());
        }
        assert_eq!(state.take_held().len(), 1);
    }
}
