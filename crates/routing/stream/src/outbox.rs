//! XEP-0198 §4: sent stanzas until their acknowledgement, and the counters of both directions.

use std::{collections::VecDeque, mem};

use protocol::{Element, Stanza, StreamError};

use crate::{
    Connection, shrink_if_sparse,
    stream_management::{handled_count, write_ack, write_request},
};

/// Number of sent stanzas after which an acknowledgement is requested at once. Fewer wait for a timer.
const REQUEST_EVERY: usize = 16;

/// Sent stanzas that the peer has not acknowledged, oldest first, and the counters of both directions.
///
/// The caller limits it: when [`Outbox::is_full`], it stops sending.
#[derive(Debug)]
pub struct Outbox<T> {
    unacked: VecDeque<T>,
    unacked_bytes: usize,
    /// Number of stanzas acknowledged by the peer, modulo 2³².
    acked: u32,
    /// Number of stanzas received from the peer, modulo 2³².
    received: u32,
    /// Number of stanzas sent since the last `<r/>`.
    since_request: usize,
    /// Whether an `<r/>` to the peer is unanswered.
    is_requested: bool,
    /// Last acknowledgement sent to the peer, if it had sent more than was handled by then.
    incomplete_ack: Option<u32>,
}

/// The peer acknowledged more stanzas than were sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandledCountTooHigh {
    /// Number acknowledged by the peer.
    pub h: u32,
    /// Number of stanzas sent.
    pub sent: u32,
}

impl<T> Default for Outbox<T> {
    fn default() -> Self {
        Self::with_counters(0, 0)
    }
}

impl<T> Outbox<T> {
    /// Creates an empty outbox for a stream that is resumed from elsewhere.
    #[must_use]
    pub fn with_counters(acked: u32, received: u32) -> Self {
        Self {
            unacked: VecDeque::new(),
            unacked_bytes: 0,
            acked,
            received,
            since_request: 0,
            is_requested: false,
            incomplete_ack: None,
        }
    }

    /// Counts a received stanza and returns its number, from 1.
    pub fn count_received(&mut self) -> u32 {
        self.received = self.received.wrapping_add(1);
        self.received
    }

    /// Number of sent stanzas that the peer has acknowledged, modulo 2³².
    #[must_use]
    pub fn acked(&self) -> u32 {
        self.acked
    }

    /// Number of received stanzas.
    #[must_use]
    pub fn received(&self) -> u32 {
        self.received
    }

    /// Prepares for the stream's next connection. Stanzas after `handled` no longer count as received: the peer sends
    /// them again.
    pub fn resume(&mut self, handled: u32) {
        self.received = handled;
        self.is_requested = false;
        self.incomplete_ack = None;
    }

    /// Whether all sent stanzas are acknowledged.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.unacked.is_empty()
    }

    /// Whether so much is unacknowledged that nothing more should be sent.
    #[must_use]
    pub fn is_full(&self, max_stanzas: usize, max_bytes: usize) -> bool {
        self.unacked.len() >= max_stanzas || self.unacked_bytes >= max_bytes
    }

    /// Stanzas without an acknowledgement. A resumed stream sends them again.
    pub fn unacked(&self) -> impl ExactSizeIterator<Item = &T> {
        self.unacked.iter()
    }

    /// Stanzas without an acknowledgement, to add to them before they are sent again.
    pub fn unacked_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.unacked.iter_mut()
    }

    /// Frees unused memory, after many stanzas were acknowledged.
    pub fn shrink(&mut self) {
        shrink_if_sparse(&mut self.unacked);
    }

    /// Removes all stanzas without an acknowledgement.
    pub fn take(&mut self) -> VecDeque<T> {
        self.unacked_bytes = 0;
        mem::take(&mut self.unacked)
    }

    /// Whether there are unacknowledged stanzas and no unanswered `<r/>`.
    #[must_use]
    pub fn needs_request(&self) -> bool {
        !self.is_requested && !self.is_empty()
    }

    /// Whether so many stanzas were sent that an acknowledgement should be requested now.
    #[must_use]
    pub fn should_request(&self) -> bool {
        !self.is_requested && self.since_request >= REQUEST_EVERY
    }

    /// Requests an acknowledgement.
    pub fn request_ack(&mut self, connection: &mut dyn Connection) {
        self.is_requested = true;
        self.since_request = 0;
        write_request(connection);
    }

    /// Answers `<r/>` with the number of stanzas that are handled by now.
    pub fn send_ack(&mut self, connection: &mut dyn Connection, handled: u32) {
        self.incomplete_ack = (handled != self.received).then_some(handled);
        write_ack(connection, handled);
    }

    /// Sends another acknowledgement if more is handled than an earlier answer to `<r/>` could say.
    pub fn send_late_ack(&mut self, connection: &mut dyn Connection, handled: impl FnOnce(u32) -> u32) {
        let Some(earlier) = self.incomplete_ack else { return };
        let handled = handled(self.received);
        if handled != earlier {
            self.send_ack(connection, handled);
        }
    }
}

impl<T: AsRef<Stanza>> Outbox<T> {
    /// Adds a sent stanza.
    pub fn push(&mut self, sent: T) {
        self.unacked_bytes += sent.as_ref().size();
        self.unacked.push_back(sent);
        self.since_request += 1;
    }

    /// Removes and returns the stanzas that the peer's `<a/>` acknowledges.
    ///
    /// # Errors
    /// An invalid or too high `h`; both end the stream.
    pub fn receive_ack(&mut self, ack: &Element) -> Result<impl Iterator<Item = T>, StreamError> {
        let h = handled_count(ack)?;
        self.is_requested = false;
        Ok(self.acknowledge(h)?)
    }

    /// Removes and returns the first stanzas, up to number `h`.
    ///
    /// # Errors
    /// If fewer were sent. Nothing is removed then.
    pub fn acknowledge(&mut self, h: u32) -> Result<impl Iterator<Item = T>, HandledCountTooHigh> {
        let count = h.wrapping_sub(self.acked) as usize;
        if count > self.unacked.len() {
            let unacked = u32::try_from(self.unacked.len()).unwrap_or(u32::MAX);
            return Err(HandledCountTooHigh {
                h,
                sent: self.acked.wrapping_add(unacked),
            });
        }
        self.acked = h;
        let bytes = &mut self.unacked_bytes;
        Ok(self
            .unacked
            .drain(..count)
            .inspect(|sent| *bytes = bytes.saturating_sub(sent.as_ref().size())))
    }
}
