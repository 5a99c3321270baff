//! Deferring of messages that come from other nodes, so that they stay in order.

use storage::LogId;

use super::{DeferredQueue, Delivery, Inbox, Refused, Remaining, Waiting, held::must_keep_order, wake};

impl Inbox {
    /// Creates the inbox of a session that is being transferred to this node. Stanzas of [`Inbox::push`] wait until
    /// [`Inbox::release_direct`]. Those of [`Inbox::push_transferred`] come first.
    pub(crate) fn for_transfer(capacity: usize, remaining: Remaining) -> Self {
        let inbox = Self::new(capacity);
        inbox.state.lock().deferred_direct = Some(DeferredQueue::default());
        inbox.set_remaining(remaining);
        inbox
    }

    /// Queues a stanza from another node. A message is deferred while older rows have to be replayed first.
    pub(crate) fn push_remote(&self, delivery: Delivery) -> Result<(), Refused> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(Refused::Closed(delivery));
        }
        let space = state.free_space(self.capacity);
        match &mut state.deferred_remote {
            Some(deferred_remote) if must_keep_order(&delivery.stanza) => {
                let refused = deferred_remote.put(delivery, space);
                drop(state);
                refused.or_else(|delivery| self.evict(delivery))
            }
            _ => {
                drop(state);
                self.push(delivery)
            }
        }
    }

    /// Defers all further messages from other nodes until [`Inbox::release_deferred`].
    pub(crate) fn defer_remote(&self) {
        self.state.lock().deferred_remote.get_or_insert_default();
    }

    /// Queues the deferred messages from other nodes, and stops deferring.
    pub(crate) fn release_deferred(&self) {
        let mut state = self.state.lock();
        let Some(deferred_remote) = state.deferred_remote.take() else {
            return;
        };
        for waiting in deferred_remote {
            match &mut state.deferred_direct {
                Some(deferred_direct) => deferred_direct.push(waiting),
                None => state.append_in_order(waiting, self.capacity),
            }
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Queues the deferred stanzas up to this row. Called when the replay has reached the row, and before later rows
    /// are queued.
    pub fn replayed_up_to(&self, row: LogId) {
        let mut state = self.state.lock();
        let mut waiting = state.held.queue.take_up_to(row);
        if let Some(deferred_remote) = &mut state.deferred_remote {
            waiting.append(&mut deferred_remote.take_up_to(row));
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

    /// Queues a stanza that the old node of a transferred session has forwarded. There is no limit: the old node's
    /// inbox had one. With `is_held`, the message has waited there for stored ones. Later messages wait behind it, also
    /// if the old node has read the stored ones in the meantime.
    ///
    /// # Errors
    /// Returns the entry if the session has ended.
    pub(crate) fn push_transferred(&self, waiting: Waiting, is_held: bool) -> Result<(), Waiting> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(waiting);
        }
        if is_held || !state.held.queue.is_empty() {
            state.append_in_order(waiting, usize::MAX);
        } else {
            state.append(waiting, usize::MAX);
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
        Ok(())
    }

    /// Queues the direct stanzas: the old node has forwarded everything.
    pub(crate) fn release_direct(&self) {
        let mut state = self.state.lock();
        let Some(deferred_direct) = state.deferred_direct.take() else {
            return;
        };
        for waiting in deferred_direct {
            state.append_in_order(waiting, self.capacity);
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }
}
