//! Keeps any one sender, or class of senders, from filling a session's inbox (its queue of outgoing stanzas).
//!
//! The `admission` module assigns each sender to a class, such as contacts or strangers. While the inbox is below the
//! class's soft limit, every stanza is accepted. Above it the inbox is *congested*, and each sender gets a small quota.
//! Above the hard limit, the whole class is rejected.
//!
//! A message that is stored as a row in the message log can *spill* instead: the inbox keeps only the row's ID, and
//! reads the message back later.

use std::sync::atomic::Ordering;

use base::limits::BudgetExceeded;
use storage::LogId;

use super::{DeferredQueue, Delivery, GUARANTEED_INBOX_BYTES, Inbox, State};

/// Fixed-point fill level of an inbox that has reached its stanza limit or its byte limit.
const FULL_LEVEL: u64 = 1 << 24;
/// One 32nd of an inbox: the unit of a [`ClassLimit`], and each sender's quota while the inbox is congested.
const LEVEL_STEP: u64 = FULL_LEVEL / 32;
/// Maximum number of senders whose quota usage is tracked.
const MAX_TRACKED_SENDERS: usize = 256;
/// Fill level, in 32nds, above which stored messages from strangers spill to the log.
const STRANGER_SPILL_LEVEL: u64 = 12;
/// Maximum number of rows tracked as coming from strangers. The storage quota is usually lower.
const MAX_STRANGER_MESSAGES: usize = 4096;

/// The fill limits for a class of senders, in 32nds of the inbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClassLimit {
    /// Fill level up to which senders are unrestricted. Above it, each sender may add one 32nd.
    pub(crate) soft: u64,
    /// Fill level above which all senders in the class are rejected.
    pub(crate) hard: u64,
}

impl Inbox {
    /// Returns whether a stanza of size `bytes` can be admitted regardless of its sender. Lock-free.
    pub fn is_nearly_empty(&self, bytes: usize) -> bool {
        let stanzas = self.state.stanzas.load(Ordering::Relaxed);
        let bytes = bytes + self.state.bytes.load(Ordering::Relaxed);
        stanzas == 0 || stanzas < self.capacity / 8 && bytes < GUARANTEED_INBOX_BYTES / 8
    }

    /// Returns whether a stanza of size `bytes` would exceed a sender class's soft limit.
    pub(crate) fn is_congested(&self, limit: ClassLimit, bytes: usize) -> bool {
        self.state.lock().fill_level_with(bytes, self.capacity) > limit.soft * LEVEL_STEP
    }

    /// Returns whether the inbox has reached seven eighths of its stanza capacity, not counting messages spilled to the
    /// log.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.state.lock().stanzas() >= self.capacity / 8 * 7
    }

    /// Returns whether `row` is a queued message from a stranger.
    pub(crate) fn is_from_stranger(&self, row: LogId) -> bool {
        self.state.lock().stranger_message_ids.contains(&row)
    }

    /// Charges a stanza of size `bytes` to the sender identified by the hash `sender`. The error indicates which limit
    /// was hit.
    pub(crate) fn admit(&self, limit: ClassLimit, sender: u64, bytes: usize) -> Result<(), BudgetExceeded> {
        let mut state = self.state.lock();
        let fill = state.fill_level_with(bytes, self.capacity);
        if fill <= limit.soft * LEVEL_STEP {
            state.sender_usage.retain(|(other, _), _| *other != limit);
            return Ok(());
        }
        if fill > limit.hard * LEVEL_STEP {
            return Err(BudgetExceeded::Total);
        }

        if state.sender_usage.len() >= MAX_TRACKED_SENDERS {
            state.sender_usage.clear();
        }
        let cost = ratio(1, self.capacity).max(ratio(bytes, state.max_bytes()));
        let used = state.sender_usage.entry((limit, sender)).or_default();
        let has_room = *used == 0 || *used + cost <= LEVEL_STEP;
        if has_room {
            *used += cost;
        }
        has_room.then_some(()).ok_or(BudgetExceeded::Quota)
    }
}

impl State {
    /// Returns the number of stanzas in memory, which excludes messages spilled to the log.
    pub(super) fn stanzas(&self) -> usize {
        let deferred = [&self.deferred_direct, &self.deferred_remote];
        let deferred = deferred.into_iter().flatten().map(DeferredQueue::stanzas);
        self.queue.len() + self.overflow.stanzas() + self.held.queue.stanzas() + deferred.sum::<usize>()
    }

    /// Returns whether a stored message should spill to the log instead of entering the queue. The last eighth of the
    /// inbox is reserved for stanzas that cannot spill, and messages from strangers spill much sooner.
    pub(super) fn should_spill(&self, message: &Delivery, capacity: usize) -> bool {
        if message.log_id.is_none() || self.queue.is_empty() {
            return false;
        }
        let bytes = message.stanza.size();
        self.queue.len() >= capacity - capacity / 8
            || self.bytes() + bytes > self.max_bytes() / 8 * 7
            || message.is_from_stranger && self.fill_level_with(bytes, capacity) > STRANGER_SPILL_LEVEL * LEVEL_STEP
    }

    /// Records the message's row if it comes from a stranger.
    pub(super) fn track_if_from_stranger(&mut self, message: &Delivery) {
        if message.is_from_stranger {
            self.stranger_message_ids.extend(message.log_id);
        }
        if self.stranger_message_ids.len() > MAX_STRANGER_MESSAGES {
            self.stranger_message_ids.pop_first();
        }
    }

    /// Returns the fill level after adding a stanza of size `bytes`.
    fn fill_level_with(&self, bytes: usize, capacity: usize) -> u64 {
        ratio(self.stanzas() + 1, capacity).max(ratio(self.bytes() + bytes, self.max_bytes()))
    }
}

fn ratio(amount: usize, max: usize) -> u64 {
    amount as u64 * FULL_LEVEL / max.max(1) as u64
}
