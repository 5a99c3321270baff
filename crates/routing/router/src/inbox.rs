//! A session's inbox: a bounded multi-producer queue of stanzas, consumed by the session's task.
//!
//! A *row* is a message stored in the message log, the database table that holds offline queues and archives. A
//! *replay* delivers stored messages from the log to a session, for example after login.
//!
//! A stanza waits in one of five queues:
//!
//! - `queue` has the stanzas that the session reads next.
//! - `overflow` has those that did not fit. Stored messages *spill* to the log: only their row IDs are kept, and the
//!   rows are read back once `queue` is empty ([`InboxEvent::NeedsRefill`]).
//! - `held` has new messages that must wait until the stored ones are replayed.
//! - `deferred_remote` has messages from peers that must wait until older rows are replayed (`peers::backlog`).
//! - `deferred_direct` has stanzas for a session that just moved to this node, until its old node has forwarded
//!   everything (`peers::transfer`).
//!
//! The queues share a stanza limit and a size limit of [`MAX_INBOX_BYTES`]. The size limit shrinks while the account's
//! other sessions are backlogged, but never below [`GUARANTEED_INBOX_BYTES`].

mod archive_queries;
mod class_limits;
mod deferred;
mod delivery;
mod held;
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

use archive_queries::ArchiveQueries;
pub use archive_queries::incomplete_page_error;
pub(crate) use archive_queries::{OpenQuery, QueryKey};
pub(crate) use class_limits::ClassLimit;
use deferred::DeferredQueue;
pub use deferred::InboxEntry;
pub(crate) use deferred::partition_stored;
pub use delivery::{Delivery, EnqueueError};
use held::HeldMessages;
pub(crate) use held::RemainingMessages;
pub use permit::InboxPermit;
pub use shared::{GUARANTEED_INBOX_BYTES, SHARED_INBOX_BYTES};
use shared::{SharedReservation, StateLock};

/// Maximum size in bytes of the stanzas queued for one session. The last stanza may overshoot it, and further messages
/// spill to the message log.
pub const MAX_INBOX_BYTES: usize = 4 << 20;
/// Size limit in bytes for the batch that one poll returns. A batch is written as a unit, so this also bounds the
/// session's output.
const BATCH_BYTES: usize = 64 << 10;

/// A bounded stanza queue that wakes its session's task.
#[derive(Debug)]
pub struct Inbox {
    capacity: usize,
    state: StateLock,
    /// Notified whenever the session dequeues stanzas.
    dequeued: Notify,
    /// Budget for requests that are waiting to send a large response, at one permit per KiB.
    request_budget: Semaphore,
    /// Held while a large response is being queued.
    response_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<Delivery>,
    /// Size of the stanzas in `queue`, in bytes.
    queue_bytes: usize,
    /// Everything that did not fit into `queue`, in order.
    overflow: DeferredQueue,
    /// Whether the next rows in `overflow` are being read from the log.
    is_reading: bool,
    /// Messages held back until the replay completes.
    held: HeldMessages,
    /// Stanzas sent directly to this node while the session's old node is still forwarding older ones. `None` unless
    /// such a transfer is in progress.
    deferred_direct: Option<DeferredQueue>,
    /// Messages from peers, deferred until older rows are replayed. `None` if nothing is deferred.
    deferred_remote: Option<DeferredQueue>,
    /// Reason to close the session. Set at most once.
    close_reason: Option<StreamError>,
    /// Whether the session is being closed for reading too slowly, in which case queued stanzas are not sent.
    is_slow: bool,
    /// Whether the session has ended or was asked to close. A closed inbox accepts no stanzas.
    is_closed: bool,
    /// Whether the session is ending and has stopped reading.
    is_ending: bool,
    /// Whether a wakeup from [`Inbox::notify`] is pending.
    is_notified: bool,
    waker: Option<Waker>,
    /// Reservation from the account's shared budget, for usage beyond [`GUARANTEED_INBOX_BYTES`].
    shared: SharedReservation,
    /// The share of the inbox that each sender has used while it was congested, keyed by class and sender hash. See
    /// `class_limits`.
    sender_usage: BTreeMap<(ClassLimit, u64), u64>,
    /// Rows received from strangers (senders who are not contacts) since the inbox was last empty.
    stranger_message_ids: BTreeSet<LogId>,
    archive_queries: ArchiveQueries,
}

/// An event returned by polling an inbox.
#[derive(Debug)]
pub enum InboxEvent {
    /// The next stanzas were moved to the given buffer, in order. The buffer stays empty after [`Inbox::notify`].
    Stanzas,
    /// The remaining messages are in the message log. Read them with [`crate::Router::read_overflow`].
    NeedsRefill,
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
            dequeued: Notify::new(),
            request_budget: Semaphore::new(permit::MAX_REQUESTS_KIB as usize),
            response_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the maximum number of stanzas in the queue.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Returns the number of queued stanzas, including overflowed, held and deferred ones.
    #[must_use]
    pub fn queued_count(&self) -> usize {
        let state = self.state.lock();
        let deferred = [&state.deferred_direct, &state.deferred_remote];
        let deferred = deferred.into_iter().flatten().map(DeferredQueue::len);
        state.queue.len() + state.overflow.len() + state.held.queue.len() + deferred.sum::<usize>()
    }

    /// Returns whether at most half of the inbox is in use, by count and by size. State that can be sent later should
    /// wait until then.
    #[must_use]
    pub fn has_spare_capacity(&self) -> bool {
        if self.queued_count() > self.capacity / 2 {
            return false;
        }
        let state = self.state.lock();
        state.bytes() <= state.max_bytes() / 2
    }

    /// Returns the size of the queued stanzas in bytes. Messages waiting for a replay are excluded, because they may
    /// not be released for a long time.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        let state = self.state.lock();
        let deferred_remote = state.deferred_remote.as_ref().map_or(0, DeferredQueue::bytes);
        state.bytes() - deferred_remote - state.held.queue.bytes()
    }

    /// Returns whether messages for the session are waiting in the message log.
    #[must_use]
    pub fn is_overflowing(&self) -> bool {
        let state = self.state.lock();
        !state.overflow.is_empty() || state.held.has_more_pages()
    }

    /// Queues a stanza. If the queue is nearly full, a stored message spills to the message log.
    /// The remaining results of a failed archive query are discarded.
    ///
    /// # Errors
    /// Fails if the session has ended, or if the queue is full and the stanza has no row. The latter closes the
    /// session, so that a slow reader never blocks senders.
    pub fn push(&self, mut delivery: Delivery) -> Result<(), EnqueueError> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(EnqueueError::Closed(delivery));
        }
        // Stanzas that a transfer defers are screened on release.
        if state.deferred_direct.is_none() && !state.archive_queries.screen(&mut delivery.stanza) {
            return Ok(());
        }

        let stanza_limit = state.stanza_limit(self.capacity);
        let max_bytes = state.max_bytes();
        let should_spill = state.should_spill(&delivery, self.capacity);
        state.track_if_from_stranger(&delivery);
        let State {
            queue,
            overflow,
            held,
            deferred_direct,
            ..
        } = &mut *state;
        let result = match deferred_direct {
            Some(deferred_direct) => deferred_direct.try_push(delivery, stanza_limit),
            None if held.must_wait(&delivery) => held.try_push(delivery, stanza_limit, max_bytes),
            None if should_spill || !overflow.is_empty() || queue.len() >= stanza_limit => {
                overflow.try_push_spilling(delivery, stanza_limit.saturating_sub(queue.len()))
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
        result.or_else(|delivery| self.reject_and_close(delivery))
    }

    /// Closes a session that is too far behind, and rejects the delivery that did not fit.
    fn reject_and_close(&self, delivery: Delivery) -> Result<(), EnqueueError> {
        self.close_slow();
        Err(EnqueueError::Full(delivery))
    }

    fn close_slow(&self) {
        let mut state = self.state.lock();
        state.is_slow = true;
        let waker = state.begin_close(slow_reader_error());
        drop(state);
        wake(waker);
    }

    /// Returns the rows to read next, taken from the first `limit` overflow entries.
    pub(crate) fn next_spilled_ids(&self, limit: usize) -> Vec<LogId> {
        let state = self.state.lock();
        let rows = state.overflow.iter().take(limit).filter_map(|entry| match entry {
            InboxEntry::Stanza(_) => None,
            InboxEntry::Spilled(row) => Some(*row),
        });
        rows.collect()
    }

    /// Moves overflowed stanzas to the queue, stopping at the byte limit or at the first row missing from
    /// `loaded_messages`.
    pub(crate) fn refill(&self, loaded_messages: HashMap<LogId, Stanza>) {
        self.refill_skipping(loaded_messages, &[]);
    }

    /// Like [`Self::refill`], but skips the rows in `removed`, which were deleted from the log.
    pub(crate) fn refill_skipping(&self, mut loaded_messages: HashMap<LogId, Stanza>, removed: &[LogId]) {
        let mut state = self.state.lock();
        state.is_reading = false;
        let max_bytes = state.max_bytes();
        while !state.is_closed
            && state.queue_bytes < max_bytes
            && let Some(next) = state
                .overflow
                .pop_if(|row| loaded_messages.contains_key(&row) || removed.contains(&row))
        {
            let delivery = match next {
                InboxEntry::Stanza(delivery) => Some(delivery),
                InboxEntry::Spilled(row) => loaded_messages.remove(&row).map(|stanza| Delivery::stored(stanza, row)),
            };
            if let Some(delivery) = delivery {
                state.enqueue(delivery);
            }
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Closes the session because a spilled row is no longer in the log. Another session acknowledged that row, so
    /// continuing would leave a gap in this one's messages.
    pub(crate) fn close_after_gap(&self) {
        self.close_slow();
    }

    /// Asks the session to close its stream with this error. The first reason wins.
    pub fn close(&self, reason: StreamError) {
        let waker = self.state.lock().begin_close(reason);
        wake(waker);
    }

    /// Returns whether the session has ended or was asked to close.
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

    /// Polls for the next event, moving a batch of stanzas into `buffer`, which should be empty. Stanzas queued before
    /// a close request are returned first.
    pub fn poll(&self, cx: &mut Context<'_>, buffer: &mut VecDeque<Delivery>) -> Poll<InboxEvent> {
        let mut state = self.state.lock();
        if (state.queue.is_empty() || state.is_slow)
            && let Some(reason) = state.close_reason.take()
        {
            return Poll::Ready(InboxEvent::Close(reason));
        }
        if state.queue.is_empty() && !state.is_notified {
            if state.try_begin_log_read() {
                return Poll::Ready(InboxEvent::NeedsRefill);
            }
            if state.overflow.is_empty() && !state.held.has_more_pages() {
                state.stranger_message_ids.clear();
            }
            state.register_waker(cx);
            return Poll::Pending;
        }
        state.is_notified = false;
        state.take_batch(buffer);
        drop(state);
        self.dequeued.notify_waiters();
        Poll::Ready(InboxEvent::Stanzas)
    }

    /// Polls for a close request or a notification, without dequeuing stanzas.
    pub fn poll_signals(&self, cx: &mut Context<'_>) -> Poll<InboxEvent> {
        let mut state = self.state.lock();
        if let Some(reason) = state.close_reason.take() {
            return Poll::Ready(InboxEvent::Close(reason));
        }
        if std::mem::take(&mut state.is_notified) {
            return Poll::Ready(InboxEvent::Stanzas);
        }
        state.register_waker(cx);
        Poll::Pending
    }

    /// Drains the inbox of a session whose task has stopped, returning the queued stanzas and the held messages
    /// separately. Both are taken under one lock, so that a concurrent replay cannot leave older messages behind.
    pub(crate) fn take_queued_and_held(&self) -> (VecDeque<InboxEntry>, VecDeque<InboxEntry>) {
        let mut state = self.state.lock();
        let queued = state.drain();
        if state.deferred_direct.is_some() {
            // The previous transfer is incomplete, and its stanzas precede those deferred from peers.
            return (queued, std::mem::take(&mut state.held.queue).into_iter().collect());
        }
        (queued, state.take_held())
    }

    /// Closes the inbox and returns all stanzas in it. The session's task calls this when it ends.
    pub fn close_and_take(&self) -> VecDeque<InboxEntry> {
        let (mut queued, held) = self.close_and_take_parts();
        queued.extend(held);
        queued
    }

    /// Closes the inbox, returning the queued stanzas and the held messages separately.
    pub(crate) fn close_and_take_parts(&self) -> (VecDeque<InboxEntry>, VecDeque<InboxEntry>) {
        self.set_ending();
        let mut state = self.state.lock();
        state.is_closed = true;
        state.waker = None;
        // The session's next transfer can complete on another thread just before the previous one releases these.
        state.release_direct(self.capacity);
        (state.drain(), state.take_held())
    }
}

impl State {
    /// Returns the total size of the stanzas in all queues.
    fn bytes(&self) -> usize {
        let deferred = [&self.deferred_direct, &self.deferred_remote];
        let deferred = deferred.into_iter().flatten().map(DeferredQueue::bytes);
        self.queue_bytes + self.overflow.bytes() + self.held.queue.bytes() + deferred.sum::<usize>()
    }

    /// Returns the effective stanza limit: `capacity`, or 0 while the inbox is at its byte limit.
    fn stanza_limit(&self, capacity: usize) -> usize {
        if self.bytes() < self.max_bytes() { capacity } else { 0 }
    }

    fn enqueue(&mut self, delivery: Delivery) {
        self.queue_bytes += delivery.stanza.size();
        self.queue.push_back(delivery);
    }

    /// Moves up to roughly `BATCH_BYTES` of stanzas from the queue to `buffer`.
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

    /// Appends an entry to the queue if it has space and nothing has overflowed, or to the overflow otherwise.
    ///
    /// A closing session still sends its queue, but rejects the older messages that this entry may have waited for. The
    /// entry then stays in the overflow, so that the client's catch-up does not start after it.
    fn append(&mut self, entry: InboxEntry, capacity: usize) {
        let fits = !self.is_closed && self.overflow.is_empty() && self.queue.len() < capacity;
        match entry {
            InboxEntry::Stanza(delivery) if fits => self.enqueue(delivery),
            entry => self.overflow.push(entry),
        }
    }

    fn drain(&mut self) -> VecDeque<InboxEntry> {
        let queue = std::mem::take(&mut self.queue);
        self.queue_bytes = 0;
        let overflow = std::mem::take(&mut self.overflow);
        queue.into_iter().map(InboxEntry::Stanza).chain(overflow).collect()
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
        self.close_reason = Some(reason);
        self.waker.take()
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// Returns the stream error for a client that reads too slowly.
#[must_use]
pub fn slow_reader_error() -> StreamError {
    StreamError::with_text(
        protocol::StreamCondition::ResourceConstraint,
        "too many queued stanzas; the client is not reading fast enough",
    )
}

#[cfg(test)]
mod tests;
