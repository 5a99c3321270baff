//! Messages that wait until their session has the stored ones, so that all of them stay in order (RFC 6120 §10.1).
//!
//! IQs and presence do not wait, because their place among messages does not matter. Results from an archive must come
//! before the IQ that ends them.

use std::{collections::VecDeque, mem};

use protocol::{Kind, Stanza};
use storage::LogId;

use super::{DeferredQueue, Delivery, Inbox, Refused, State, Waiting, shared::StateGuard, wake};
use crate::message_rules::is_archive_result;

/// Stored messages that a session does not have yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Remaining {
    /// None are known.
    #[default]
    Nothing,
    /// Rows of the log after this one; `None`: from its beginning. The session asks for them when it has taken
    /// everything else.
    Rows(Option<LogId>),
    /// Unknown until another node has answered. Then the replay is repeated.
    Unknown,
}

/// Messages that are held back.
#[derive(Debug, Default)]
pub(super) struct Held {
    pub(super) queue: DeferredQueue,
    /// Number of tasks that hold messages back now.
    holders: usize,
    remaining: Remaining,
    /// Another node has not answered for too long, so new messages do not wait for its answer any more.
    is_overdue: bool,
    /// The session has asked for the remaining rows.
    is_asked: bool,
    /// The client has no connection, so the session asks for nothing.
    is_away: bool,
    /// The session sleeps. New messages do not wait for the remaining rows: they would fill the inbox for days.
    is_asleep: bool,
}

/// Whether a stanza keeps its place among the messages.
pub(super) fn must_keep_order(stanza: &Stanza) -> bool {
    matches!(stanza.kind, Kind::Message(_)) && !is_archive_result(stanza)
}

impl Held {
    fn is_active(&self) -> bool {
        let is_awaited = match self.remaining {
            Remaining::Nothing => false,
            Remaining::Rows(_) => true,
            Remaining::Unknown => !self.is_overdue,
        };
        self.holders > 0 || is_awaited && !self.is_asleep
    }

    /// Whether this stanza must wait.
    pub(super) fn must_wait(&self, delivery: &Delivery) -> bool {
        self.is_active() && must_keep_order(&delivery.stanza)
    }

    /// Appends a delivery while there is `space` for stanzas. Half of the inbox, which may have `bytes_max`, stays free
    /// for stanzas without a row, which cannot wait in the log.
    pub(super) fn put(&mut self, delivery: Delivery, space: usize, bytes_max: usize) -> Result<(), Delivery> {
        let stanzas_max = match delivery.log_id {
            Some(_) if self.queue.bytes() >= bytes_max / 2 => 0,
            Some(_) => space / 2,
            None => space,
        };
        self.queue.put(delivery, stanzas_max)
    }

    /// Whether the log has rows for the session.
    pub(super) fn has_rows(&self) -> bool {
        matches!(self.remaining, Remaining::Rows(_))
    }

    /// Asks for the remaining rows. Returns false if there are none, or if that was done already.
    pub(super) fn ask(&mut self) -> bool {
        self.has_rows() && !self.is_away && !mem::replace(&mut self.is_asked, true)
    }
}

impl Inbox {
    /// Holds messages back until [`Self::release_messages`]. Several tasks may do so at the same time.
    pub(crate) fn hold_messages(&self) {
        self.state.lock().held.holders += 1;
    }

    /// Ends one [`Self::hold_messages`].
    pub(crate) fn release_messages(&self) {
        let mut state = self.state.lock();
        state.held.holders = state.held.holders.saturating_sub(1);
        self.release_held(state);
    }

    /// Sets which stored messages the session does not have yet. While there are some, newer messages wait.
    pub(crate) fn set_remaining(&self, remaining: Remaining) {
        let mut state = self.state.lock();
        // A replay that is repeated without a result does not begin a new wait.
        state.held.is_overdue &= state.held.remaining == remaining;
        state.held.remaining = remaining;
        state.held.is_asked = false;
        self.release_held(state);
    }

    /// Ends the wait for the answer of another node, if there is one. New messages wait again after a replay that had a
    /// result.
    pub(crate) fn stop_waiting_for_answer(&self) {
        let mut state = self.state.lock();
        state.held.is_overdue = state.held.remaining == Remaining::Unknown;
        self.release_held(state);
    }

    /// Stored messages that the session does not have yet.
    pub(crate) fn remaining(&self) -> Remaining {
        self.state.lock().held.remaining
    }

    /// Whether only stored messages are left that the session must ask for.
    pub(crate) fn needs_next_page(&self) -> bool {
        let state = self.state.lock();
        state.overflow.is_empty() && state.held.has_rows()
    }

    /// Leaves a replay of the log to the session, if it has not taken an earlier part of the log yet or has no
    /// connection. Returns false for any other session.
    pub(crate) fn postpone_replay(&self) -> bool {
        let mut state = self.state.lock();
        let is_postponed = state.held.is_away || state.held.has_rows();
        if is_postponed {
            state.held.remaining = Remaining::Rows(None);
        }
        is_postponed
    }

    /// Sets whether the client has no connection.
    pub(crate) fn set_away(&self, is_away: bool) {
        let mut state = self.state.lock();
        state.held.is_away = is_away;
        state.held.is_asked = false;
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Sets whether the session sleeps.
    pub fn set_asleep(&self, is_asleep: bool) {
        let mut state = self.state.lock();
        state.held.is_asleep = is_asleep;
        self.release_held(state);
    }

    /// Whether a message would not reach the client at once.
    pub(crate) fn is_behind(&self) -> bool {
        let state = self.state.lock();
        let has_space = state.queue.len() < state.free_space(self.capacity);
        state.held.is_away || state.held.is_active() || !state.overflow.is_empty() || !has_space
    }

    /// Queues a stored message, before those that are held back. If the inbox has too many bytes, only the row is queued.
    ///
    /// # Errors
    /// If the session has ended.
    pub fn push_stored(&self, delivery: Delivery) -> Result<(), Refused> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(Refused::Closed(delivery));
        }
        let waiting = match delivery.log_id {
            Some(row) if state.free_space(self.capacity) == 0 => Waiting::Row(row),
            _ => Waiting::Whole(delivery),
        };
        match &mut state.deferred_direct {
            Some(deferred_direct) => deferred_direct.push(waiting),
            None => state.append(waiting, self.capacity),
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
        Ok(())
    }

    /// Whether the session has all stored messages that are older than those in its inbox. While messages are held back,
    /// a replay may still find some.
    pub(crate) fn has_all_stored(&self) -> bool {
        let state = self.state.lock();
        state.held.holders == 0 && state.held.remaining == Remaining::Nothing && state.deferred_remote.is_none()
    }

    /// Queues the messages that were held back, if nothing holds them any more.
    fn release_held(&self, mut state: StateGuard<'_>) {
        if !state.held.is_active() {
            for waiting in mem::take(&mut state.held.queue) {
                state.append(waiting, self.capacity);
            }
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }
}

impl State {
    /// Removes and returns the messages that wait for stored ones, also those from other nodes.
    pub(super) fn take_held(&mut self) -> VecDeque<Waiting> {
        let held = mem::take(&mut self.held.queue);
        let deferred_remote = self.deferred_remote.as_mut().map(mem::take);
        held.into_iter().chain(deferred_remote.into_iter().flatten()).collect()
    }

    /// Appends a stanza behind all others. A message waits if messages are held back.
    pub(super) fn append_in_order(&mut self, waiting: Waiting, capacity: usize) {
        let is_held = match &waiting {
            Waiting::Whole(delivery) => self.held.must_wait(delivery),
            Waiting::Row(_) => self.held.is_active(),
        };
        if is_held {
            self.held.queue.push(waiting);
        } else {
            self.append(waiting, capacity);
        }
    }

    /// Whether rows of the message log must be read for the session now.
    pub(super) fn needs_rows(&mut self) -> bool {
        if self.is_closed {
            return false;
        }
        if !self.overflow.is_empty() {
            return !mem::replace(&mut self.is_reading, true);
        }
        self.deferred_direct.is_none() && self.held.ask()
    }
}
