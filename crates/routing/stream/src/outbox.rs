//! Ack bookkeeping for Stream Management (XEP-0198 §4).
//!
//! The number of stanzas sent always equals the acked count plus the length of the unacked queue, modulo 2³².

use std::{collections::VecDeque, mem};

use protocol::{Element, Stanza, StreamError};

use crate::{
    Connection, shrink_if_sparse,
    stream_management::{handled_count, write_ack, write_request},
};

/// Number of sent stanzas that triggers an immediate ack request. Smaller batches wait for a timer.
const STANZAS_PER_ACK_REQUEST: usize = 16;

/// The queue of unacked stanzas, oldest first, and the stanza counters for both directions.
///
/// The outbox does not enforce a size limit. The caller must stop sending when [`Outbox::is_full`] returns `true`.
#[derive(Debug)]
pub struct Outbox<T> {
    unacked: VecDeque<T>,
    /// Stanzas that precede a [presumed](Outbox::presume_acked) one and still need a real ack, with their sequence
    /// numbers. They are included in `acked` and `presumed`.
    skipped: VecDeque<(u32, T)>,
    /// Total size of `unacked` and `skipped`.
    unacked_bytes: usize,
    /// Number of stanzas acknowledged by the peer, modulo 2³².
    acked: u32,
    /// How many of `acked` were [presumed](Outbox::presume_acked) rather than acknowledged.
    presumed: u32,
    /// Number of stanzas received from the peer, modulo 2³².
    received: u32,
    /// Number of stanzas sent since the last `<r/>`.
    since_request: usize,
    /// Whether an `<r/>` that we sent is still outstanding.
    is_request_pending: bool,
    /// The count in our last ack, if it did not cover every stanza received.
    incomplete_ack: Option<u32>,
}

/// The peer acknowledged more stanzas than were sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandledCountTooHigh {
    /// The count that the peer sent.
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
    /// Creates an empty outbox that continues from a resumed stream's counters.
    #[must_use]
    pub fn with_counters(acked: u32, received: u32) -> Self {
        Self {
            unacked: VecDeque::new(),
            skipped: VecDeque::new(),
            unacked_bytes: 0,
            acked,
            presumed: 0,
            received,
            since_request: 0,
            is_request_pending: false,
            incomplete_ack: None,
        }
    }

    /// Counts a received stanza and returns its 1-based sequence number.
    pub fn count_received(&mut self) -> u32 {
        self.received = self.received.wrapping_add(1);
        self.received
    }

    /// Returns the number of stanzas that the peer has acked, modulo 2³².
    #[must_use]
    pub fn acked(&self) -> u32 {
        self.acked
    }

    /// Returns the number of stanzas received, modulo 2³².
    #[must_use]
    pub fn received(&self) -> u32 {
        self.received
    }

    /// Resets the ack state for a new connection and rewinds the received count to `handled`. The peer resends all
    /// later stanzas.
    pub fn resume(&mut self, handled: u32) {
        self.received = handled;
        self.presumed = 0;
        self.is_request_pending = false;
        self.incomplete_ack = None;
    }

    /// Returns whether a peer that has handled `h` stanzas has missed one that was [presumed](Self::presume_acked) acked.
    #[must_use]
    pub fn has_missed_presumed(&self, h: u32) -> bool {
        (1..=self.presumed).contains(&self.acked.wrapping_sub(h))
    }

    /// Returns whether every sent stanza has been acked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.unacked.is_empty() && self.skipped.is_empty()
    }

    /// Returns whether the unacked stanzas have reached either limit.
    #[must_use]
    pub fn is_full(&self, max_stanzas: usize, max_bytes: usize) -> bool {
        self.unacked.len() + self.skipped.len() >= max_stanzas || self.unacked_bytes >= max_bytes
    }

    /// Returns the unacked stanzas, which are resent on resumption.
    pub fn unacked(&self) -> impl ExactSizeIterator<Item = &T> {
        self.unacked.iter()
    }

    /// Returns the unacked stanzas mutably, so that they can be updated before being resent.
    pub fn unacked_mut(&mut self) -> impl Iterator<Item = &mut T> {
        let skipped = self.skipped.iter_mut().map(|(_, sent)| sent);
        skipped.chain(&mut self.unacked)
    }

    /// Releases excess capacity after a large batch of acks.
    pub fn shrink(&mut self) {
        shrink_if_sparse(&mut self.unacked);
        shrink_if_sparse(&mut self.skipped);
    }

    /// Removes and returns all unacked stanzas.
    pub fn take(&mut self) -> VecDeque<T> {
        self.unacked_bytes = 0;
        while let Some((_, sent)) = self.skipped.pop_back() {
            self.unacked.push_front(sent);
        }
        mem::take(&mut self.unacked)
    }

    /// Returns whether there are unacked stanzas and no `<r/>` is outstanding.
    #[must_use]
    pub fn can_request_ack(&self) -> bool {
        !self.is_request_pending && !self.is_empty()
    }

    /// Returns whether enough stanzas have been sent to warrant an immediate ack request.
    #[must_use]
    pub fn should_request_ack(&self) -> bool {
        !self.is_request_pending && self.since_request >= STANZAS_PER_ACK_REQUEST
    }

    /// Writes `<r/>` and marks the request as outstanding.
    pub fn request_ack(&mut self, connection: &mut dyn Connection) {
        self.is_request_pending = true;
        self.since_request = 0;
        write_request(connection);
    }

    /// Responds to `<r/>` with the number of stanzas handled so far.
    pub fn send_ack(&mut self, connection: &mut dyn Connection, handled: u32) {
        self.incomplete_ack = (handled != self.received).then_some(handled);
        write_ack(connection, handled);
    }

    /// Sends a follow-up ack if the previous one was incomplete and more stanzas have been handled since.
    ///
    /// `handled` maps the received count to the current handled count.
    pub fn send_late_ack(&mut self, connection: &mut dyn Connection, handled: impl FnOnce(u32) -> u32) {
        let Some(earlier) = self.incomplete_ack else { return };
        let handled = handled(self.received);
        if handled != earlier {
            self.send_ack(connection, handled);
        }
    }
}

impl<T: AsRef<Stanza>> Outbox<T> {
    /// Records a sent stanza as unacked.
    pub fn push(&mut self, sent: T) {
        self.unacked_bytes += sent.as_ref().size();
        self.unacked.push_back(sent);
        self.since_request += 1;
    }

    /// Removes and returns the stanzas covered by the peer's `<a/>`.
    ///
    /// # Errors
    ///
    /// Returns a stream error if `h` is invalid or too high.
    pub fn receive_ack(&mut self, ack: &Element) -> Result<impl Iterator<Item = T>, StreamError> {
        let h = handled_count(ack)?;
        self.is_request_pending = false;
        let lag = self.acked.wrapping_sub(h);
        if lag <= self.presumed {
            self.presumed = lag;
            return Ok(self.remove_acked(0));
        }
        let count = self.count_up_to(h)?;
        self.presumed = 0;
        Ok(self.remove_acked(count))
    }

    /// Removes and returns the oldest stanza that `is_dispensable` accepts, without waiting for its ack. Older stanzas
    /// are kept until they are acked.
    ///
    /// The stanza can no longer be resent, so a peer that turns out to have missed it cannot resume the stream.
    pub fn presume_acked(&mut self, is_dispensable: impl Fn(&T) -> bool) -> Option<T> {
        let older = self.unacked.iter().position(is_dispensable)?;
        for _ in 0..older {
            let sent = self.presume_oldest()?;
            self.skipped.push_back((self.acked, sent));
        }

        let sent = self.presume_oldest()?;
        self.unacked_bytes = self.unacked_bytes.saturating_sub(sent.as_ref().size());
        Some(sent)
    }

    fn presume_oldest(&mut self) -> Option<T> {
        let sent = self.unacked.pop_front()?;
        self.acked = self.acked.wrapping_add(1);
        self.presumed = self.presumed.saturating_add(1);
        Some(sent)
    }

    /// Removes and returns the stanzas up to sequence number `h`.
    ///
    /// # Errors
    ///
    /// Fails without removing anything if `h` exceeds the number of stanzas sent.
    pub fn acknowledge(&mut self, h: u32) -> Result<impl Iterator<Item = T>, HandledCountTooHigh> {
        let count = self.count_up_to(h)?;
        self.presumed = 0;
        Ok(self.remove_acked(count))
    }

    /// Returns how many stanzas in `unacked` have a sequence number of at most `h`.
    fn count_up_to(&self, h: u32) -> Result<u32, HandledCountTooHigh> {
        let count = h.wrapping_sub(self.acked);
        let unacked = u32::try_from(self.unacked.len()).unwrap_or(u32::MAX);
        if count > unacked {
            return Err(HandledCountTooHigh {
                h,
                sent: self.acked.wrapping_add(unacked),
            });
        }
        Ok(count)
    }

    /// Removes the skipped stanzas that are no longer presumed, followed by the oldest `count` in `unacked`.
    fn remove_acked(&mut self, count: u32) -> impl Iterator<Item = T> {
        let is_acked = |(number, _): &(u32, T)| self.acked.wrapping_sub(*number) >= self.presumed;
        let skipped_count = self.skipped.partition_point(is_acked);
        self.acked = self.acked.wrapping_add(count);

        let bytes = &mut self.unacked_bytes;
        let skipped = self.skipped.drain(..skipped_count).map(|(_, sent)| sent);
        skipped
            .chain(self.unacked.drain(..count as usize))
            .inspect(|sent| *bytes = bytes.saturating_sub(sent.as_ref().size()))
    }
}
