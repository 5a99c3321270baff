//! Queue of stanzas that wait for one session. Many producers, one consumer (the session's task), bounded.
//!
//! A stanza may wait in one of five places:
//!
//! | field | content |
//! |---|---|
//! | `queue` | stanzas that the session takes next |
//! | `overflow` | stanzas that found the queue full. If a stanza has a row in the message log, only the row's number is kept. The rows are read when the queue is empty ([`InboxEvent::Rows`]) |
//! | `held` | messages that must wait until the session has the stored ones |
//! | `deferred_remote` | messages from other nodes that must wait until older messages are replayed from the log (`peers::backlog`) |
//! | `deferred_direct` | stanzas for a session that has just moved to this node. They wait until the old node has forwarded everything (`peers::transfer`) |
//!
//! All of them together have room for a number of stanzas and for [`INBOX_BYTES_MAX`]. If the account's other sessions
//! have many bytes, too, there is less room, but always for [`INBOX_BYTES_OWN`].

mod deferred;
mod delivery;
mod held;
mod parts;
mod permit;
mod remote;
mod shared;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    task::{Context, Poll, Waker},
};

use protocol::{Stanza, StreamError};
use storage::LogId;
use tokio::sync::{Notify, Semaphore};

use deferred::DeferredQueue;
pub use deferred::Waiting;
pub(crate) use deferred::split_rows;
pub use delivery::{Delivery, Refused};
use held::Held;
pub(crate) use held::Remaining;
pub(crate) use parts::Part;
pub use permit::InboxPermit;
pub use shared::{INBOX_BYTES_OWN, INBOX_BYTES_SHARED};
use shared::{SharedPart, StateLock};

/// Size of the stanzas that may wait for one session, in bytes. The last one may exceed it. Further messages wait in the
/// message log.
pub const INBOX_BYTES_MAX: usize = 4 << 20;
/// Size of the stanzas that a session takes at once, in bytes. It writes them together, so this also limits its output.
const BATCH_BYTES: usize = 64 << 10;

/// Bounded queue that wakes its session.
#[derive(Debug)]
pub struct Inbox {
    capacity: usize,
    state: StateLock,
    /// Notified when the session has taken stanzas.
    taken: Notify,
    /// Has a permit for each KiB of requests whose long answers may wait.
    waiting_answers: Semaphore,
    /// Locked while a long answer is being queued.
    answering: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<Delivery>,
    /// Size of the stanzas in `queue`, in bytes.
    queue_bytes: usize,
    /// Everything that did not fit into `queue`, in order.
    overflow: DeferredQueue,
    /// The next rows of `overflow` are being read from the log.
    is_reading: bool,
    /// Messages that wait for stored ones.
    held: Held,
    /// Direct stanzas for a session that is being transferred to this node. `None` when the transfer is complete.
    deferred_direct: Option<DeferredQueue>,
    /// Messages from other nodes, deferred until older rows are replayed. `None` if nothing is deferred.
    deferred_remote: Option<DeferredQueue>,
    /// Reason to close the session. Set at most once.
    close: Option<StreamError>,
    /// The session reads too slowly: it is closed without sending what is still queued.
    is_slow: bool,
    /// The session has ended or was told to close. No more stanzas are accepted.
    is_closed: bool,
    /// The session takes no more stanzas, because it ends.
    is_ending: bool,
    /// The session was woken by [`Inbox::notify`].
    is_notified: bool,
    waker: Option<Waker>,
    /// Memory from the account, for what exceeds [`INBOX_BYTES_OWN`].
    shared: SharedPart,
    /// Fill that senders have added while the inbox was crowded, by their class and their hash.
    shares: BTreeMap<(Part, u64), u64>,
    /// Rows of the strangers' messages that have come since the inbox was empty.
    strangers_rows: BTreeSet<LogId>,
}

/// Event for the session.
#[derive(Debug)]
pub enum InboxEvent {
    /// The next stanzas were moved to the given buffer, in order. The buffer stays empty after [`Inbox::notify`].
    Stanzas,
    /// Only rows of the message log are left: read them with [`crate::Router::read_overflow`].
    Rows,
    /// The session must close.
    Close(StreamError),
}

impl Inbox {
    /// Creates an empty inbox with room for `capacity` stanzas.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            state: StateLock::default(),
            taken: Notify::new(),
            waiting_answers: Semaphore::new(permit::REQUESTS_KIB_MAX as usize),
            answering: tokio::sync::Mutex::default(),
        }
    }

    /// Maximum number of stanzas in the queue.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Number of stanzas that wait, the overflowed and deferred ones included.
    #[must_use]
    pub fn waiting(&self) -> usize {
        let state = self.state.lock();
        let deferred = [&state.deferred_direct, &state.deferred_remote];
        let deferred = deferred.into_iter().flatten().map(DeferredQueue::len);
        state.queue.len() + state.overflow.len() + state.held.queue.len() + deferred.sum::<usize>()
    }

    /// Size of the stanzas that wait, in bytes. Messages that are held back or deferred do not count: they may be queued
    /// much later.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        let state = self.state.lock();
        let deferred_remote = state.deferred_remote.as_ref().map_or(0, DeferredQueue::bytes);
        state.bytes() - deferred_remote - state.held.queue.bytes()
    }

    /// Whether messages for the session wait in the message log.
    #[must_use]
    pub fn is_overflowing(&self) -> bool {
        let state = self.state.lock();
        !state.overflow.is_empty() || state.held.has_rows()
    }

    /// Queues a stanza. If the queue is nearly full, a stanza with a row in the message log waits there.
    ///
    /// # Errors
    /// If the session has ended, or if the queue is full and the stanza has no row. In the second case the session is
    /// closed, so that nobody waits for a slow reader.
    pub fn push(&self, delivery: Delivery) -> Result<(), Refused> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(Refused::Closed(delivery));
        }
        let (space, bytes_max) = (state.free_space(self.capacity), state.bytes_max());
        let is_for_log = state.is_for_log(&delivery, self.capacity);
        state.note_stranger(&delivery);
        let State {
            queue,
            overflow,
            held,
            deferred_direct,
            ..
        } = &mut *state;
        let refused = match deferred_direct {
            Some(deferred_direct) => deferred_direct.put(delivery, space),
            None if held.must_wait(&delivery) => held.put(delivery, space, bytes_max),
            None if is_for_log || !overflow.is_empty() || queue.len() >= space => {
                overflow.put_row_only(delivery, space.saturating_sub(queue.len()))
            }
            None => {
                state.enqueue(delivery);
                let waker = state.waker.take();
                drop(state);
                wake(waker);
                return Ok(());
            }
        };
        drop(state);
        refused.or_else(|delivery| self.evict(delivery))
    }

    /// Closes a session that is too far behind.
    fn evict(&self, delivery: Delivery) -> Result<(), Refused> {
        self.close_slow();
        Err(Refused::Full(delivery))
    }

    fn close_slow(&self) {
        let mut state = self.state.lock();
        state.is_slow = true;
        let waker = state.begin_close(slow_reader());
        drop(state);
        wake(waker);
    }

    /// Rows to read next: those among the first `limit` entries of the overflow.
    pub(crate) fn next_rows(&self, limit: usize) -> Vec<LogId> {
        let state = self.state.lock();
        let rows = state.overflow.iter().take(limit).filter_map(|waiting| match waiting {
            Waiting::Whole(_) => None,
            Waiting::Row(row) => Some(*row),
        });
        rows.collect()
    }

    /// Moves overflowed stanzas to the queue, up to the first row that is missing in `read`, or until the queue has too
    /// many bytes.
    pub(crate) fn refill(&self, read: HashMap<LogId, Stanza>) {
        self.refill_without(read, &[]);
    }

    /// Like [`Self::refill`], but passes over rows that were removed from the log.
    pub(crate) fn refill_without(&self, mut read: HashMap<LogId, Stanza>, removed: &[LogId]) {
        let mut state = self.state.lock();
        state.is_reading = false;
        let bytes_max = state.bytes_max();
        while state.queue_bytes < bytes_max
            && let Some(next) = state
                .overflow
                .pop_if(|row| read.contains_key(&row) || removed.contains(&row))
        {
            let delivery = match next {
                Waiting::Whole(delivery) => Some(delivery),
                Waiting::Row(row) => read.remove(&row).map(|stanza| Delivery::stored(stanza, row)),
            };
            if let Some(delivery) = delivery {
                state.enqueue(delivery);
            }
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Closes the session because one of its overflowed rows is gone from the log. Another session has acknowledged
    /// that row, so this one would have a gap.
    pub(crate) fn close_after_gap(&self) {
        self.close_slow();
    }

    /// Tells the session to close its stream with this error. Only the first reason counts.
    pub fn close(&self, reason: StreamError) {
        let waker = self.state.lock().begin_close(reason);
        wake(waker);
    }

    /// Whether the session has ended or was told to close.
    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Wakes the session without a stanza.
    pub fn notify(&self) {
        let mut state = self.state.lock();
        state.is_notified = true;
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Waits for an event and moves the next queued stanzas to `buffer`, which should be empty. Stanzas queued before the
    /// reason to close are returned first.
    pub fn poll(&self, cx: &mut Context<'_>, buffer: &mut VecDeque<Delivery>) -> Poll<InboxEvent> {
        let mut state = self.state.lock();
        if (state.queue.is_empty() || state.is_slow)
            && let Some(reason) = state.close.take()
        {
            return Poll::Ready(InboxEvent::Close(reason));
        }
        if state.queue.is_empty() && !state.is_notified {
            if state.needs_rows() {
                return Poll::Ready(InboxEvent::Rows);
            }
            if state.overflow.is_empty() && !state.held.has_rows() {
                state.strangers_rows.clear();
            }
            state.register_waker(cx);
            return Poll::Pending;
        }
        state.is_notified = false;
        state.take_batch(buffer);
        drop(state);
        self.taken.notify_waiters();
        Poll::Ready(InboxEvent::Stanzas)
    }

    /// Waits for a reason to close or a notification. Leaves the stanzas in the queue.
    pub fn poll_signals(&self, cx: &mut Context<'_>) -> Poll<InboxEvent> {
        let mut state = self.state.lock();
        if let Some(reason) = state.close.take() {
            return Poll::Ready(InboxEvent::Close(reason));
        }
        if std::mem::take(&mut state.is_notified) {
            return Poll::Ready(InboxEvent::Stanzas);
        }
        state.register_waker(cx);
        Poll::Pending
    }

    /// Removes and returns the next stanzas of a session that has no task any more, and separately the messages
    /// that wait for stored ones. One lock covers both, so that a concurrent replay cannot leave older messages behind.
    pub(crate) fn take_parts(&self) -> (VecDeque<Waiting>, VecDeque<Waiting>) {
        let mut state = self.state.lock();
        let waiting = state.drain();
        (waiting, state.take_held())
    }

    /// Closes the inbox and returns all stanzas in it. The session's task calls this when it ends.
    pub fn close_and_take(&self) -> VecDeque<Waiting> {
        let (mut waiting, held) = self.close_and_take_parts();
        waiting.extend(held);
        waiting
    }

    /// Closes the inbox. Returns the stanzas in it, and apart from them the messages that wait for stored ones.
    pub(crate) fn close_and_take_parts(&self) -> (VecDeque<Waiting>, VecDeque<Waiting>) {
        self.set_ending();
        let mut state = self.state.lock();
        state.is_closed = true;
        state.waker = None;
        let mut waiting = state.drain();
        waiting.extend(state.deferred_direct.take().into_iter().flatten());
        (waiting, state.take_held())
    }
}

impl State {
    /// Size of all stanzas that wait, in bytes.
    fn bytes(&self) -> usize {
        let deferred = [&self.deferred_direct, &self.deferred_remote];
        let deferred = deferred.into_iter().flatten().map(DeferredQueue::bytes);
        self.queue_bytes + self.overflow.bytes() + self.held.queue.bytes() + deferred.sum::<usize>()
    }

    /// Number of stanzas that may wait: `capacity`, or none while they have too many bytes.
    fn free_space(&self, capacity: usize) -> usize {
        if self.bytes() < self.bytes_max() { capacity } else { 0 }
    }

    fn enqueue(&mut self, delivery: Delivery) {
        self.queue_bytes += delivery.stanza.size();
        self.queue.push_back(delivery);
    }

    /// Moves the next stanzas of the queue to `buffer`: all, or the first ones if they have many bytes.
    fn take_batch(&mut self, buffer: &mut VecDeque<Delivery>) {
        if self.queue_bytes <= BATCH_BYTES && buffer.is_empty() {
            std::mem::swap(&mut self.queue, buffer);
            self.queue_bytes = 0;
            return;
        }
        let mut taken = 0;
        while taken < BATCH_BYTES
            && let Some(delivery) = self.queue.pop_front()
        {
            taken += delivery.stanza.size();
            buffer.push_back(delivery);
        }
        self.queue_bytes -= taken;
    }

    /// Appends a stanza behind all others: to the queue while that has fewer than `capacity` stanzas, else to the
    /// overflow.
    fn append(&mut self, waiting: Waiting, capacity: usize) {
        match waiting {
            Waiting::Whole(delivery) if self.overflow.is_empty() && self.queue.len() < capacity => {
                self.enqueue(delivery);
            }
            waiting => self.overflow.push(waiting),
        }
    }

    fn drain(&mut self) -> VecDeque<Waiting> {
        let queue = std::mem::take(&mut self.queue);
        self.queue_bytes = 0;
        let overflow = std::mem::take(&mut self.overflow);
        queue.into_iter().map(Waiting::Whole).chain(overflow).collect()
    }

    fn register_waker(&mut self, cx: &Context<'_>) {
        match &mut self.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
    }

    fn begin_close(&mut self, reason: StreamError) -> Option<Waker> {
        if self.is_closed {
            return None;
        }
        self.is_closed = true;
        self.close = Some(reason);
        self.waker.take()
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// Stream error for a client that reads too slowly.
#[must_use]
pub fn slow_reader() -> StreamError {
    StreamError::with_text(
        protocol::StreamCondition::ResourceConstraint,
        "too many stanzas wait for this client; it does not read fast enough",
    )
}

#[cfg(test)]
mod tests;
