//! XEP-0352: Client State Indication. An inactive client gets important stanzas at once and the others later.

use std::collections::{HashMap, VecDeque};

use protocol::{Element, Jid, Kind, PresenceType};
use router::{Delivery, is_transient};

/// Size of the presences that are held back, in bytes. When there are more, they are sent at once.
pub(crate) const HELD_BYTES_MAX: usize = 512 * 1024;

/// State of a client, and the presences held back while it is inactive.
#[derive(Debug, Default)]
pub(crate) struct ClientState {
    is_inactive: bool,
    /// The latest presence of each sender, with its place in the order of arrival.
    held: HashMap<Jid, (usize, Delivery)>,
    /// Place of the next presence.
    next_place: usize,
    /// Size of these presences, in bytes.
    held_bytes: usize,
}

impl ClientState {
    /// Whether the client is inactive.
    pub(crate) fn is_inactive(&self) -> bool {
        self.is_inactive
    }

    /// Handles `<active/>` or `<inactive/>`. Returns held stanzas that are due now.
    pub(crate) fn change(&mut self, element: &Element) -> VecDeque<Delivery> {
        if element.name == "inactive" {
            self.is_inactive = true;
            return VecDeque::new();
        }
        self.activate()
    }

    /// Marks the client as active. Returns the held stanzas, which are due now.
    pub(crate) fn activate(&mut self) -> VecDeque<Delivery> {
        self.is_inactive = false;
        self.take()
    }

    /// Returns the stanzas to send to an inactive client after `delivery` has come. An important one takes the held
    /// ones along: the client's radio is awake anyway.
    pub(crate) fn filter(&mut self, delivery: Delivery, max_held: usize) -> VecDeque<Delivery> {
        match (delivery.stanza.kind, &delivery.stanza.from) {
            (Kind::Presence(PresenceType::Available | PresenceType::Unavailable), Some(from)) => {
                let from = from.clone();
                self.hold(from, delivery);
                if self.held.len() > max_held || self.held_bytes > HELD_BYTES_MAX {
                    self.take()
                } else {
                    VecDeque::new()
                }
            }
            // A chat state is out of date when the user looks again.
            (Kind::Message(_), _) if is_transient(&delivery.stanza) && delivery.log_id.is_none() => VecDeque::new(),
            _ => {
                let mut all = self.take();
                all.push_back(delivery);
                all
            }
        }
    }

    fn hold(&mut self, from: Jid, delivery: Delivery) {
        self.held_bytes += delivery.stanza.size();
        if let Some((_, outdated)) = self.held.insert(from, (self.next_place, delivery)) {
            self.held_bytes -= outdated.stanza.size();
        }
        self.next_place += 1;
    }

    /// Removes and returns the held stanzas in order.
    pub(crate) fn take(&mut self) -> VecDeque<Delivery> {
        self.held_bytes = 0;
        let mut held: Vec<_> = std::mem::take(&mut self.held).into_values().collect();
        held.sort_by_key(|(place, _)| *place);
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
    fn held_presences_are_sent_when_they_are_too_many_or_too_large() {
        const QUARTER: usize = HELD_BYTES_MAX / 4;
        for (max_held, bytes, expected) in [(2, 0, [0, 0, 3]), (9, QUARTER, [0, 0, 0]), (9, 2 * QUARTER, [0, 2, 0])] {
            let mut state = ClientState::default();
            let sent = ["a@x", "b@x", "c@x"].map(|from| state.filter(presence(from, bytes), max_held).len());
            assert_eq!(sent, expected, "{max_held} presences, {bytes} bytes each");
        }
    }

    #[test]
    fn held_presences_are_sent_in_the_order_of_their_arrival() {
        let mut state = ClientState::default();
        for from in ["a@x", "b@x", "c@x", "a@x"] {
            assert!(state.filter(presence(from, 0), 9).is_empty());
        }
        let sent = state.take().into_iter().map(|delivery| delivery.stanza.from);
        let sent: Vec<_> = sent.flatten().map(|from| from.to_string()).collect();
        assert_eq!(sent, ["b@x", "c@x", "a@x"]);
    }

    #[test]
    fn only_the_latest_presence_of_a_sender_counts() {
        let mut state = ClientState::default();
        for _ in 0..10 {
            assert!(state.filter(presence("a@x", HELD_BYTES_MAX / 2), 9).is_empty());
        }
        assert_eq!(state.take().len(), 1);
    }
}
