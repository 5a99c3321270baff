//! Parts of an inbox for classes of senders. `admission` says who gets which.

use std::sync::atomic::Ordering;

use base::limits::Full;
use storage::LogId;

use super::{DeferredQueue, Delivery, INBOX_BYTES_OWN, Inbox, State};

/// Fill of an inbox that has all the stanzas, or all the bytes, that it can take.
const FULL: u64 = 1 << 24;
/// Unit of a [`Part`], and the share of one sender in a crowded inbox.
const STEP: u64 = FULL / 32;
/// Maximum number of senders whose shares are remembered.
const SHARES_MAX: usize = 256;
/// Fill from which stored messages of strangers wait in the log, in 32nds.
const STRANGERS_IN_MEMORY: u64 = 12;
/// Maximum number of their rows that are remembered. The quota of stored messages usually allows fewer.
const STRANGERS_ROWS_MAX: usize = 4096;

/// Room for a class of senders, in 32nds of the inbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Part {
    /// Fill up to which any of them may add anything. Above it, each may add one 32nd.
    pub(crate) free: u64,
    /// Fill from which none of them may add anything.
    pub(crate) max: u64,
}

impl Inbox {
    /// Whether there is room for anybody's stanza of this size in bytes. Takes no lock.
    pub fn is_nearly_empty(&self, bytes: usize) -> bool {
        let stanzas = self.state.stanzas.load(Ordering::Relaxed);
        let bytes = bytes + self.state.bytes.load(Ordering::Relaxed);
        stanzas == 0 || stanzas < self.capacity / 8 && bytes < INBOX_BYTES_OWN / 8
    }

    /// Whether a stanza of this size in bytes would exceed what is free for a class of senders.
    pub(crate) fn is_crowded(&self, part: Part, bytes: usize) -> bool {
        self.state.lock().fill_with(bytes, self.capacity) > part.free * STEP
    }

    /// Whether seven eighths of the stanzas that may wait do so, without the messages that wait in the log.
    #[must_use]
    pub fn has_too_many(&self) -> bool {
        self.state.lock().stanzas() >= self.capacity / 8 * 7
    }

    /// Whether this row waits for the session, and is a message of a stranger.
    pub(crate) fn is_of_stranger(&self, row: LogId) -> bool {
        self.state.lock().strangers_rows.contains(&row)
    }

    /// Counts a stanza of this size in bytes for a sender, who is known by a hash. The error is the bound without room.
    pub(crate) fn admit(&self, part: Part, sender: u64, bytes: usize) -> Result<(), Full> {
        let mut state = self.state.lock();
        let fill = state.fill_with(bytes, self.capacity);
        if fill <= part.free * STEP {
            state.shares.retain(|(other, _), _| *other != part);
            return Ok(());
        }
        if fill > part.max * STEP {
            return Err(Full::Total);
        }
        if state.shares.len() >= SHARES_MAX {
            state.shares.clear();
        }
        let cost = ratio(1, self.capacity).max(ratio(bytes, state.bytes_max()));
        let used = state.shares.entry((part, sender)).or_default();
        let has_room = *used == 0 || *used + cost <= STEP;
        if has_room {
            *used += cost;
        }
        has_room.then_some(()).ok_or(Full::Share)
    }
}

impl State {
    /// Number of the stanzas that wait. Messages that wait in the log do not count.
    pub(super) fn stanzas(&self) -> usize {
        let deferred = [&self.deferred_direct, &self.deferred_remote];
        let deferred = deferred.into_iter().flatten().map(DeferredQueue::stanzas);
        self.queue.len() + self.overflow.stanzas() + self.held.queue.stanzas() + deferred.sum::<usize>()
    }

    /// Whether a message should wait in the log, behind the queue. The last eighth of the inbox stays free for stanzas
    /// that cannot wait there, and much more if the message is from a stranger.
    pub(super) fn is_for_log(&self, message: &Delivery, capacity: usize) -> bool {
        if message.log_id.is_none() || self.queue.is_empty() {
            return false;
        }
        let bytes = message.stanza.size();
        self.queue.len() >= capacity - capacity / 8
            || self.bytes() + bytes > self.bytes_max() / 8 * 7
            || message.is_of_stranger && self.fill_with(bytes, capacity) > STRANGERS_IN_MEMORY * STEP
    }

    /// Remembers the row of a message if it is from a stranger.
    pub(super) fn note_stranger(&mut self, message: &Delivery) {
        self.strangers_rows
            .extend(message.log_id.filter(|_| message.is_of_stranger));
        if self.strangers_rows.len() > STRANGERS_ROWS_MAX {
            self.strangers_rows.pop_first();
        }
    }

    /// Fill with one more stanza of this size in bytes.
    fn fill_with(&self, bytes: usize, capacity: usize) -> u64 {
        ratio(self.stanzas() + 1, capacity).max(ratio(self.bytes() + bytes, self.bytes_max()))
    }
}

fn ratio(amount: usize, max: usize) -> u64 {
    amount as u64 * FULL / max.max(1) as u64
}
