//! Defers stanzas in a session's inbox when they would otherwise overtake older ones from another node.
//!
//! There are two cases:
//!
//! - A peer forwards a message while older ones are still stored as *rows* in the message log. Messages from peers are
//!   deferred until those rows have been *replayed*, that is, read from the log and queued (see `peers::backlog`).
//! - The session has just been *transferred* to this node because its client resumed the stream here. Stanzas that are
//!   sent *directly* to this node are deferred until the old node has forwarded its queue (see `peers::transfer`).
//!
//! **Invariant:** no replay runs during a transfer, because it could not merge its rows with the stanzas that are still
//! deferred or in transit.

use storage::LogId;

use super::{
    DeferredQueue, Delivery, EnqueueError, Inbox, InboxEntry, RemainingMessages, State, held::must_keep_order, wake,
};

impl Inbox {
    /// Creates the inbox for a session that is being transferred to this node. Stanzas passed to [`Inbox::push`] are
    /// deferred until [`Inbox::release_direct`], so that those passed to [`Inbox::push_transferred`] come first.
    pub(crate) fn for_transfer(capacity: usize, remaining: RemainingMessages) -> Self {
        let inbox = Self::new(capacity);
        inbox.state.lock().deferred_direct = Some(DeferredQueue::default());
        inbox.set_remaining(remaining);
        inbox
    }

    /// Queues a stanza from a peer or from the account's sequencer. Messages are deferred while older rows still have to be replayed.
    pub(crate) fn push_remote(&self, delivery: Delivery) -> Result<(), EnqueueError> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(EnqueueError::Closed(delivery));
        }
        let stanza_limit = state.stanza_limit(self.capacity);
        match &mut state.deferred_remote {
            Some(deferred_remote) if must_keep_order(&delivery.stanza) => {
                let result = deferred_remote.try_push(delivery, stanza_limit);
                drop(state);
                result.or_else(|delivery| self.reject_and_close(delivery))
            }
            _ => {
                drop(state);
                self.push(delivery)
            }
        }
    }

    /// Defers all further messages from peers until [`Inbox::release_deferred_remote`].
    pub(crate) fn defer_remote(&self) {
        self.state.lock().deferred_remote.get_or_insert_default();
    }

    /// Queues the deferred messages from peers and stops deferring.
    pub(crate) fn release_deferred_remote(&self) {
        let mut state = self.state.lock();
        let Some(deferred_remote) = state.deferred_remote.take() else {
            return;
        };
        for entry in deferred_remote {
            match &mut state.deferred_direct {
                Some(deferred_direct) => deferred_direct.push(entry),
                None => state.append_in_order(entry, self.capacity),
            }
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Queues the held and deferred stanzas up to `row`. Call this when a replay reaches that row, before queuing later
    /// rows.
    pub fn replayed_up_to(&self, row: LogId) {
        let mut state = self.state.lock();
        let mut waiting = state.held.queue.take_up_to(row);
        let deferred = state.deferred_remote.as_mut().map(|deferred| deferred.take_up_to(row));
        if let Some(mut deferred) = deferred.filter(|deferred| !deferred.is_empty()) {
            // Whatever is still held arrived before the deferral began.
            waiting.extend(std::mem::take(&mut state.held.queue));
            waiting.append(&mut deferred);
        }
        if waiting.is_empty() {
            return;
        }
        for waiting in waiting {
            state.append(waiting, self.capacity);
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    #[cfg(test)]
    pub(crate) fn is_deferring_remote(&self) -> bool {
        self.state.lock().deferred_remote.is_some()
    }

    /// Queues a stanza forwarded by a transferred session's old node. No limit applies, because the old inbox already
    /// enforced one.
    ///
    /// `is_held` means that the old node was holding the message back until older stored messages were replayed. It is
    /// held here too, and so are the messages forwarded after it, even if the old node has since completed its replay.
    ///
    /// # Errors
    /// Returns the entry if the session has ended.
    pub(crate) fn push_transferred(&self, entry: InboxEntry, is_held: bool) -> Result<(), InboxEntry> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(entry);
        }
        if is_held && state.deferred_direct.is_some() {
            // The replay may have become due after the old node exported the session's state.
            state.held.require_replay();
        }
        if is_held || !state.held.queue.is_empty() {
            state.append_in_order(entry, usize::MAX);
        } else {
            state.append(entry, usize::MAX);
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
        Ok(())
    }

    /// Returns whether the session's old node has yet to forward everything.
    #[must_use]
    pub fn is_receiving_transfer(&self) -> bool {
        self.state.lock().deferred_direct.is_some()
    }

    /// Queues the stanzas deferred during a transfer. Called once the old node has forwarded everything.
    pub(crate) fn release_direct(&self) {
        let mut state = self.state.lock();
        state.release_direct(self.capacity);
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }
}

impl State {
    /// Stops deferring direct stanzas, and appends them behind the forwarded ones, including any that are held.
    pub(super) fn release_direct(&mut self, capacity: usize) {
        let Some(deferred_direct) = self.deferred_direct.take() else {
            return;
        };
        for mut entry in deferred_direct {
            if let InboxEntry::Stanza(delivery) = &mut entry
                && !self.archive_queries.screen(&mut delivery.stanza)
            {
                continue;
            }
            self.append_in_order(entry, capacity);
        }
    }
}
