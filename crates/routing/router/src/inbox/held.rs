//! Holds back new messages until the session has received its stored ones, to preserve ordering (RFC 6120 §10.1).
//!
//! Stored messages are *rows* in the message log. They are *replayed* to the session one page at a time, for example
//! after login.
//!
//! IQs and presence are not held, because their order relative to messages does not matter. Nor are archive results,
//! which must precede the IQ result that completes their query.

use std::{collections::VecDeque, mem};

use protocol::{Kind, MessageType, Stanza};
use storage::LogId;
use tokio::time::Instant;

use super::{DeferredQueue, Delivery, EnqueueError, Inbox, InboxEntry, State, shared::StateGuard, wake};
use crate::message_rules::is_archive_result;

/// The stored messages that have yet to be replayed to a session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum RemainingMessages {
    /// No messages are known to remain.
    #[default]
    Nothing,
    /// The rows after this one, or the whole log if `None`. The session requests them once it has drained its inbox.
    After(Option<LogId>),
    /// A peer has yet to report which rows it is already delivering. The replay is retried once it responds.
    Unknown,
}

/// The messages being held back, and the replay state that determines when to release them.
#[derive(Debug, Default)]
pub(super) struct HeldMessages {
    pub(super) queue: DeferredQueue,
    /// Number of tasks that are currently holding messages back.
    hold_count: usize,
    remaining: RemainingMessages,
    /// When `remaining` became [`RemainingMessages::Unknown`].
    peer_wait_start: Option<Instant>,
    /// Whether the wait for a peer's response has timed out, so that it no longer holds up new messages.
    is_overdue: bool,
    /// Whether the session has already requested the remaining rows.
    is_requested: bool,
    /// Whether the client is disconnected, in which case the session requests no rows.
    is_disconnected: bool,
    /// Whether the session is hibernating. If so, new messages do not wait for the remaining rows, because they would
    /// pile up in the inbox for days.
    is_hibernating: bool,
}

/// Returns whether a stanza must stay in order relative to stored messages.
pub(super) fn must_keep_order(stanza: &Stanza) -> bool {
    matches!(stanza.kind, Kind::Message(_)) && !is_archive_result(stanza)
}

impl HeldMessages {
    fn is_active(&self) -> bool {
        let is_replay_pending = match self.remaining {
            RemainingMessages::Nothing => false,
            RemainingMessages::After(_) => true,
            RemainingMessages::Unknown => !self.is_overdue,
        };
        self.hold_count > 0 || is_replay_pending && !self.is_hibernating
    }

    pub(super) fn must_wait(&self, delivery: &Delivery) -> bool {
        self.is_active() && must_keep_order(&delivery.stanza)
    }

    /// Appends a delivery, given the inbox's limits of `stanza_limit` stanzas and `max_bytes` bytes. Half of each is
    /// reserved for stanzas that are not stored in the log, since only stored messages can be evicted from memory and
    /// reread later.
    pub(super) fn try_push(
        &mut self,
        delivery: Delivery,
        stanza_limit: usize,
        max_bytes: usize,
    ) -> Result<(), Delivery> {
        let max_stanzas = match delivery.log_id {
            Some(_) if self.queue.bytes() >= max_bytes / 2 => 0,
            Some(_) => stanza_limit / 2,
            None => stanza_limit,
        };
        self.queue.try_push(delivery, max_stanzas)
    }

    /// Returns whether rows remain to be replayed.
    pub(super) fn has_more_pages(&self) -> bool {
        matches!(self.remaining, RemainingMessages::After(_))
    }

    /// Holds new messages until the session has requested a replay from the start of the log.
    pub(super) fn require_replay(&mut self) {
        self.remaining = RemainingMessages::After(None);
        self.peer_wait_start = None;
    }

    /// Marks the remaining rows as requested. Returns `false` if there are none, they were already requested, or the
    /// client is disconnected.
    pub(super) fn request_next_page(&mut self) -> bool {
        self.has_more_pages() && !self.is_disconnected && !mem::replace(&mut self.is_requested, true)
    }
}

impl Inbox {
    /// Holds new messages back until a matching call to [`Self::release_messages`]. Holds from several tasks may
    /// overlap.
    pub(crate) fn hold_messages(&self) {
        self.state.lock().held.hold_count += 1;
    }

    /// Releases one hold taken by [`Self::hold_messages`].
    pub(crate) fn release_messages(&self) {
        let mut state = self.state.lock();
        state.held.hold_count = state.held.hold_count.saturating_sub(1);
        self.release_held(state);
    }

    /// Sets which stored messages remain to be replayed. Newer messages are held until none remain.
    pub(crate) fn set_remaining(&self, remaining: RemainingMessages) {
        let mut state = self.state.lock();
        // If a retry still has no response from the peer, it must not restart a wait that has already timed out.
        state.held.is_overdue &= state.held.remaining == remaining;
        if state.held.remaining != remaining {
            state.held.peer_wait_start = (remaining == RemainingMessages::Unknown).then(Instant::now);
        }
        state.held.remaining = remaining;
        state.held.is_requested = false;
        self.release_held(state);
    }

    /// Returns when the current wait for a peer began, if there is one.
    pub(crate) fn peer_wait_start(&self) -> Option<Instant> {
        self.state.lock().held.peer_wait_start
    }

    /// Stops holding messages back while a peer fails to respond. Later retries do not hold them either, until a replay
    /// has determined which messages remain.
    pub(crate) fn stop_waiting_for_peer(&self) {
        let mut state = self.state.lock();
        state.held.is_overdue = state.held.remaining == RemainingMessages::Unknown;
        self.release_held(state);
    }

    /// Returns which stored messages remain to be replayed.
    pub(crate) fn remaining(&self) -> RemainingMessages {
        self.state.lock().held.remaining
    }

    /// Returns whether the overflow is drained and the session must request the next page of stored messages.
    pub(crate) fn needs_next_page(&self) -> bool {
        let state = self.state.lock();
        state.overflow.is_empty() && state.deferred_direct.is_none() && state.held.has_more_pages()
    }

    /// Postpones a replay until the session requests it, if the session is disconnected, still moving to this node or
    /// still consuming an earlier page. Returns whether the replay was postponed.
    pub(crate) fn postpone_replay(&self) -> bool {
        let mut state = self.state.lock();
        let is_postponed = state.held.is_disconnected || state.deferred_direct.is_some() || state.held.has_more_pages();
        if is_postponed {
            state.held.require_replay();
        }
        is_postponed
    }

    pub(crate) fn set_disconnected(&self, is_disconnected: bool) {
        let mut state = self.state.lock();
        state.held.is_disconnected = is_disconnected;
        state.held.is_requested = false;
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Marks the session as hibernating, so that new messages no longer wait for the remaining stored ones.
    pub fn hibernate(&self) {
        let mut state = self.state.lock();
        state.held.is_hibernating = true;
        self.release_held(state);
    }

    /// Ends hibernation. `backlog` holds the stanzas that the session has taken from the inbox meanwhile.
    ///
    /// Returns those that can be sent at once. If a replay is due, direct messages are held back again instead, so that
    /// it can merge them with older stored ones.
    pub fn end_hibernation(&self, backlog: VecDeque<Delivery>) -> VecDeque<Delivery> {
        let mut state = self.state.lock();
        state.held.is_hibernating = false;
        // The overflow is newer than the backlog, and would overtake it.
        if !state.held.is_active() || !state.overflow.is_empty() {
            return backlog;
        }

        let is_direct = |delivery: &Delivery| {
            must_keep_order(&delivery.stanza) && delivery.stanza.kind != Kind::Message(MessageType::Groupchat)
        };
        state.queue_bytes = 0;
        let unsent = backlog.into_iter().chain(mem::take(&mut state.queue));
        let (direct, others): (VecDeque<_>, VecDeque<_>) = unsent.partition(is_direct);

        let newer = mem::take(&mut state.held.queue);
        let max_bytes = state.max_bytes();
        for delivery in direct {
            if let Err(delivery) = state.held.try_push(delivery, self.capacity, max_bytes) {
                state.held.queue.push(InboxEntry::Stanza(delivery));
            }
        }
        for entry in newer {
            state.held.queue.push(entry);
        }
        others
    }

    /// Returns whether a new message would be delayed instead of reaching the client immediately.
    pub(crate) fn is_behind(&self) -> bool {
        let state = self.state.lock();
        let has_space = state.queue.len() < state.stanza_limit(self.capacity);
        state.held.is_disconnected || state.held.is_active() || !state.overflow.is_empty() || !has_space
    }

    /// Queues a replayed message ahead of the held ones. If the inbox is at its byte limit, only the row ID is queued.
    ///
    /// # Errors
    /// Fails if the session has ended.
    pub fn push_replayed(&self, delivery: Delivery) -> Result<(), EnqueueError> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(EnqueueError::Closed(delivery));
        }
        let entry = match delivery.log_id {
            Some(row) if state.stanza_limit(self.capacity) == 0 => InboxEntry::Spilled(row),
            _ => InboxEntry::Stanza(delivery),
        };
        state.append(entry, self.capacity);
        let waker = state.waker.take();
        drop(state);
        wake(waker);
        Ok(())
    }

    /// Merges missed messages into the held ones by ID. The caller must have a hold. Returns `false` if the session has ended.
    pub(crate) fn merge_held(&self, missed: Vec<(LogId, InboxEntry)>) -> bool {
        let mut state = self.state.lock();
        if state.is_closed {
            return false;
        }
        let mut held = mem::take(&mut state.held.queue);
        // Newer deferred messages keep waiting, because the row that they must follow may not be among the missed ones.
        if let Some((last, _)) = missed.last()
            && let Some(deferred) = &mut state.deferred_remote
        {
            for entry in deferred.take_up_to(*last) {
                held.push(entry);
            }
        }
        for (id, entry) in missed {
            for entry in held.take_up_to(id).into_iter().chain([entry]) {
                state.held.queue.push(entry);
            }
        }
        for entry in held {
            state.held.queue.push(entry);
        }
        true
    }

    /// Returns whether the session has received every stored message older than those in its inbox. Always `false`
    /// during a hold, because a replay may still find more.
    pub(crate) fn is_replay_complete(&self) -> bool {
        let state = self.state.lock();
        state.held.hold_count == 0
            && state.held.remaining == RemainingMessages::Nothing
            && state.deferred_remote.is_none()
    }

    /// Moves the held messages to the queue if no hold remains.
    fn release_held(&self, mut state: StateGuard<'_>) {
        if !state.held.is_active() {
            for entry in mem::take(&mut state.held.queue) {
                state.append(entry, self.capacity);
            }
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }
}

impl State {
    /// Removes and returns all messages that are waiting for a replay, including those deferred from peers.
    pub(super) fn take_held(&mut self) -> VecDeque<InboxEntry> {
        let held = mem::take(&mut self.held.queue);
        let deferred_remote = self.deferred_remote.as_mut().map(mem::take);
        held.into_iter().chain(deferred_remote.into_iter().flatten()).collect()
    }

    /// Appends an entry, diverting it to the held queue if it is a message and a hold is active.
    pub(super) fn append_in_order(&mut self, entry: InboxEntry, capacity: usize) {
        let is_held = match &entry {
            InboxEntry::Stanza(delivery) => self.held.must_wait(delivery),
            InboxEntry::Spilled(_) => self.held.is_active(),
        };
        if is_held {
            self.held.queue.push(entry);
        } else {
            self.append(entry, capacity);
        }
    }

    /// Returns whether the session should start reading rows from the log, and if so marks the read as started.
    pub(super) fn try_begin_log_read(&mut self) -> bool {
        if self.is_closed {
            return false;
        }
        if !self.overflow.is_empty() {
            return !mem::replace(&mut self.is_reading, true);
        }
        self.deferred_direct.is_none() && self.held.request_next_page()
    }
}
