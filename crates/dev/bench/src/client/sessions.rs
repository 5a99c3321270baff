//! The session table, which maps accounts to connection slots and tracks stream management state.

use super::session::{Resumption, Session};
use crate::scan;
use crate::wire::Writers;

/// Sentinel slot for a disconnected account.
const NOT_CONNECTED: usize = usize::MAX;

/// Stream management counters (XEP-0198).
#[derive(Clone, Copy, Debug, Default)]
struct Acks {
    is_enabled: bool,
    /// Stanzas received since stream management was enabled.
    handled: u32,
    /// Stanzas sent since stream management was enabled.
    sent: u32,
    /// Stanzas acknowledged by the server.
    acknowledged: u32,
    /// Stanzas sent since the last ack request.
    since_last_request: u32,
}

impl Acks {
    fn write_ack(self, outbox: &mut Vec<u8>) {
        outbox.extend_from_slice(b"<a xmlns='urn:xmpp:sm:3' h='");
        outbox.extend_from_slice(self.handled.to_string().as_bytes());
        outbox.extend_from_slice(b"'/>");
    }
}

/// All open sessions, addressable by connection slot or by account.
#[derive(Debug)]
pub struct Sessions {
    by_slot: Vec<Option<Session>>,
    /// Indexed by slot.
    acks: Vec<Acks>,
    /// Connection slot for each account.
    slots: Vec<usize>,
    /// Number of stanzas between ack requests.
    ack_interval: u32,
}

impl Sessions {
    pub(super) fn new(accounts: usize, ack_interval: u32) -> Self {
        Self {
            by_slot: Vec::new(),
            acks: Vec::new(),
            slots: vec![NOT_CONNECTED; accounts],
            ack_interval,
        }
    }

    /// Sends the stanza produced by `write` from `account`, followed by an ack request if one is due.
    ///
    /// Returns `false` if the account is not connected.
    pub fn send(&mut self, account: usize, out: &mut Writers, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let slot = self.slots[account];
        if slot == NOT_CONNECTED {
            return false;
        }
        let outbox = out.outbox(slot);
        write(outbox);
        let acks = &mut self.acks[slot];
        if acks.is_enabled {
            acks.sent = acks.sent.wrapping_add(1);
            acks.since_last_request += 1;
            if acks.since_last_request >= self.ack_interval {
                acks.since_last_request = 0;
                outbox.extend_from_slice(b"<r xmlns='urn:xmpp:sm:3'/>");
            }
        }
        true
    }

    /// Like [`Self::send`], for a stanza that is already rendered.
    pub fn send_text(&mut self, account: usize, stanza: &str, out: &mut Writers) -> bool {
        self.send(account, out, |outbox| outbox.extend_from_slice(stanza.as_bytes()))
    }

    /// Returns the number of stanzas that `account` has sent since enabling stream management.
    #[must_use]
    pub fn sent(&self, account: usize) -> u32 {
        self.acks.get(self.slots[account]).map_or(0, |acks| acks.sent)
    }

    /// Returns the number of unacked stanzas sent by `account`, or 0 if stream management is disabled.
    #[must_use]
    pub fn unacknowledged(&self, account: usize) -> u32 {
        match self.slots[account] {
            NOT_CONNECTED => 0,
            slot => {
                let acks = &self.acks[slot];
                acks.sent.wrapping_sub(acks.acknowledged)
            }
        }
    }

    /// Sends an ack request if `account` is connected and uses stream management.
    pub fn request_ack(&mut self, account: usize, out: &mut Writers) {
        let slot = self.slots[account];
        if slot != NOT_CONNECTED && self.acks[slot].is_enabled {
            self.acks[slot].since_last_request = 0;
            out.outbox(slot).extend_from_slice(b"<r xmlns='urn:xmpp:sm:3'/>");
        }
    }

    /// Responds to any IQ request (usually a ping) with an empty result.
    pub(crate) fn respond(&mut self, account: usize, iq: &[u8], out: &mut Writers) {
        if !matches!(scan::attribute(iq, b"type"), Some(b"get" | b"set")) {
            return;
        }
        let id = scan::attribute(iq, b"id").unwrap_or_default();
        self.send(account, out, |outbox| {
            outbox.extend_from_slice(b"<iq type='result' id='");
            outbox.extend_from_slice(id);
            outbox.extend_from_slice(b"'/>");
        });
    }

    /// Sends the closing stream tag for `account`, after a final ack so that the server has nothing to redeliver.
    pub fn close(&mut self, account: usize, out: &mut Writers) {
        let slot = self.slots[account];
        if let Some(session) = self.get(slot) {
            session.is_closing = true;
            if self.acks[slot].is_enabled {
                self.acks[slot].write_ack(out.outbox(slot));
            }
            out.outbox(slot).extend_from_slice(b"</stream:stream>");
        }
    }

    /// Drops the connection of `account` without closing its stream, as a phone does when it loses the network.
    ///
    /// Returns `None` and does nothing unless the account has a resumable stream.
    pub fn disconnect(&mut self, account: usize, out: &mut Writers) -> Option<Resumption> {
        let slot = self.slots[account];
        let session = self.get(slot)?;
        let stream_id = session.stream_id.take()?;
        session.is_closing = true;
        out.close(slot);
        Some(Resumption {
            stream_id,
            handled: self.acks[slot].handled,
        })
    }

    pub(super) fn insert(&mut self, slot: usize, session: Session) {
        if self.by_slot.len() <= slot {
            self.by_slot.resize_with(slot + 1, || None);
            self.acks.resize_with(slot + 1, Acks::default);
        }
        self.slots[session.account] = slot;
        self.acks[slot] = Acks::default();
        self.by_slot[slot] = Some(session);
    }

    pub(super) fn get(&mut self, slot: usize) -> Option<&mut Session> {
        self.by_slot.get_mut(slot)?.as_mut()
    }

    pub(super) fn remove(&mut self, slot: usize) -> Option<Session> {
        let session = self.by_slot.get_mut(slot)?.take()?;
        self.slots[session.account] = NOT_CONNECTED;
        Some(session)
    }

    /// Starts the stream management counters, given the number of stanzas that were sent since `<enable/>`.
    pub(super) fn enable_acks(&mut self, slot: usize, sent: u32) {
        self.acks[slot] = Acks {
            is_enabled: true,
            sent,
            ..Acks::default()
        };
    }

    /// Continues the previous connection's counters. Stanzas that `<resumed/>` does not acknowledge are not resent.
    pub(super) fn resume_acks(&mut self, slot: usize, resumed: &[u8]) {
        let resumption = self.get(slot).and_then(|session| session.resumption.take());
        let acknowledged = scan::attribute(resumed, b"h").and_then(parse_number).unwrap_or(0);
        self.acks[slot] = Acks {
            is_enabled: true,
            handled: resumption.map_or(0, |resumption| resumption.handled),
            sent: acknowledged,
            acknowledged,
            since_last_request: 0,
        };
    }

    /// Updates the stream management state for a received element and responds to `<r/>`.
    ///
    /// Returns whether the element was an ack from the server.
    pub(super) fn track_incoming(&mut self, slot: usize, item: &[u8], out: &mut Writers) -> bool {
        let acks = &mut self.acks[slot];
        if !acks.is_enabled {
            return false;
        }
        // The first letter of the element name distinguishes stanzas, ack requests (`<r/>`) and acks (`<a/>`).
        match item.get(1) {
            Some(b'm' | b'i' | b'p') => acks.handled = acks.handled.wrapping_add(1),
            Some(b'r') => acks.write_ack(out.outbox(slot)),
            Some(b'a') => {
                let h = scan::attribute(item, b"h").and_then(parse_number);
                if let Some(h) = h {
                    acks.acknowledged = h;
                    return true;
                }
            }
            _ => {}
        }
        false
    }
}

fn parse_number(digits: &[u8]) -> Option<u32> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}
