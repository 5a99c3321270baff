//! Write queue between sessions and the message log writer.
//!
//! The queue holds new message *rows*, *events* for integrations, and *updates*: acks, last-seen times and account
//! purges. It is bounded by row count and size, paces group commits, and applies backpressure to senders as it fills.

use std::collections::{BTreeMap, btree_map::Entry};
use std::future::Future;
use std::ops::RangeInclusive;
use std::time::Duration;

use base::limits::{Bound, Limit, Unit};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use super::batch::{
    BYTES_PER_COMMIT, Batch, CommitCallback, Conditional, DeferredUpdates, LastSeen, ROWS_PER_COMMIT, event_bytes,
};
use super::fence::{Fences, Membership, RowWriter};
use super::{LogOwner, Provenance, StoredMessage, WriteConditions};
use crate::db::Recoveries;
use crate::{AccountId, LogId, NewEvent, StorageError};

/// Minimum interval between commit starts, unless a batch fills up sooner. A commit costs far more than a row, and
/// waiting delays acks by only a few milliseconds.
const COMMIT_INTERVAL: Duration = Duration::from_millis(5);

/// Commit interval after a commit of at least [`BUSY_ROWS`] rows. At 1,000 messages per second, this yields 50 commits
/// per second.
const BUSY_COMMIT_INTERVAL: Duration = Duration::from_millis(20);

/// Commit size at which the log is considered busy. A client that waits for each ack before sending its next message
/// produces single-row commits, so it never incurs the longer interval.
const BUSY_ROWS: usize = 4;

/// Ack capacity as a multiple of the queue's row capacity. Acks are small, and dropping one causes a duplicate
/// delivery.
const ACKS_PER_ROW: usize = 4;

/// How long updates are delayed for batching. No caller waits for them, but messages whose acks are unwritten when the
/// node crashes are redelivered.
const UPDATE_DELAY: Duration = Duration::from_millis(250);

/// Delay between a sender's messages when the queue is nearly full.
const MAX_BACKPRESSURE_DELAY: Duration = Duration::from_millis(100);

/// Per-sender rate limit while the queue is busy. Keeps large messages from filling the queue while barely delaying
/// small ones.
const BUSY_BYTES_PER_SECOND: u32 = 512 * 1024;

/// Queue sizes in bytes at which `BUSY_BYTES_PER_SECOND` applies in full, as `(for short messages, for long messages)`.
/// Throttling starts at half of each size and increases linearly.
const BUSY_BYTES: (usize, usize) = (8 << 20, 2 << 20);

/// Maximum size of a short message, in bytes.
const MAX_SHORT_BYTES: usize = 4 << 10;

/// Events that cannot be rejected, such as logouts, may exceed the queue's byte limit by
/// `max_bytes / EVENT_RESERVE_DIVISOR`.
const EVENT_RESERVE_DIVISOR: usize = 2;

/// How long the writer can go without a successful write before it is considered stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Duration of a write attempt beyond which callers should not wait for the writer.
const SLOW_ATTEMPT: Duration = Duration::from_secs(2);

/// Default queue capacity in bytes.
pub(crate) const QUEUE_BYTES: usize = 32 << 20;

pub(crate) const QUEUE_LIMIT: Limit = Limit {
    name: "database_log_queue",
    subject: "Messages waiting to be written to the database",
    unit: Unit::Bytes,
    bounds: &[("server", Bound::Fixed(QUEUE_BYTES))],
    when_exceeded: "Senders are throttled well before the limit. At the limit, the message is rejected.",
};

/// Rows and updates waiting for the writer.
pub(super) struct Queue {
    state: Mutex<State>,
    /// Wakes an idle writer.
    wake: Notify,
    /// Starts the next commit without waiting for [`COMMIT_INTERVAL`] to elapse.
    commit_now: Notify,
    recoveries: Recoveries,
    max_rows: usize,
    max_bytes: usize,
}

#[derive(Default)]
struct State {
    /// The batch being accumulated for the next commit.
    pending: Batch,
    /// Number of rows queued or being written.
    rows: usize,
    /// Index of those rows.
    queued: BTreeMap<(LogOwner, LogId), QueuedRow>,
    membership: Membership,
    /// Whether the batch being written contains fences.
    is_fencing: bool,
    /// Start of the write attempt in progress.
    attempt_started_at: Option<Instant>,
    /// Total size of the rows and events queued or being written.
    bytes: usize,
    /// Whether the batch being written contains updates.
    is_writing_updates: bool,
    /// Whether any of those updates modify message rows.
    is_updating_messages: bool,
    /// Earliest start of the next commit.
    next_commit_at: Option<Instant>,
    /// When the oldest pending update was queued.
    oldest_update_at: Option<Instant>,
    /// Time of the last successful write.
    last_write_at: Option<Instant>,
    is_closed: bool,
    /// The most recent write attempt, set while the writer is retrying.
    failure: Option<FailedAttempt>,
}

struct FailedAttempt {
    started_at: Instant,
    error: StorageError,
}

#[derive(Default)]
struct QueuedRow {
    /// Appending is idempotent, so the same row can be queued several times.
    copies: usize,
    provenance: Option<Provenance>,
}

/// Current utilization of the message log's write queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueueUsage {
    /// Number of messages queued or being written.
    pub rows: u64,
    /// Capacity in messages. Further messages are rejected.
    pub rows_max: u64,
    /// Total size of those messages in bytes.
    pub bytes: u64,
    /// Capacity in bytes.
    pub bytes_max: u64,
    /// The most recent write error, set while the writer is retrying.
    pub write_error: Option<String>,
}

/// The writer's next action.
enum NextAction {
    Write(Box<Batch>),
    /// Commit at the given time.
    WaitUntil(Instant),
    /// Only updates are pending. Wait until the given deadline, in case a message arrives that can share their commit.
    WaitForMessages(Instant),
    Sleep,
    Stop,
}

impl Queue {
    pub(super) fn new(max_rows: usize, max_bytes: usize, recoveries: Recoveries) -> Self {
        Self {
            state: Mutex::default(),
            wake: Notify::new(),
            commit_now: Notify::new(),
            recoveries,
            max_rows,
            max_bytes,
        }
    }

    pub(super) fn usage(&self) -> QueueUsage {
        let state = self.state.lock();
        QueueUsage {
            rows: state.rows as u64,
            rows_max: self.max_rows as u64,
            bytes: state.bytes as u64,
            bytes_max: self.max_bytes as u64,
            write_error: state.failure.as_ref().map(|failure| failure.error.to_string()),
        }
    }

    pub(super) fn is_progressing(&self) -> bool {
        let state = self.state.lock();
        state.failure.is_none() && state.last_write_at.is_some_and(|at| at.elapsed() < STALL_TIMEOUT)
    }

    pub(super) fn write_error(&self) -> Option<StorageError> {
        const STUCK: &str =
            "a message commit is stuck; check for a blocking lock, a full disk or an unreachable standby";
        let state = self.state.lock();
        let is_stuck = state.attempt_started_at.is_some_and(|at| at.elapsed() > STALL_TIMEOUT);
        let error = state.failure.as_ref().map(|failure| failure.error.clone());
        error.or_else(|| is_stuck.then(|| StorageError::timed_out(STUCK)))
    }

    pub(super) fn is_stalled(&self) -> bool {
        let state = self.state.lock();
        let recovered_at = *self.recoveries.borrow();
        let waiting_since = state.attempt_started_at.map(|at| at.max(recovered_at.unwrap_or(at)));
        self.current_error(&state).is_some() || waiting_since.is_some_and(|at| at.elapsed() > SLOW_ATTEMPT)
    }

    /// Returns the error of the last write attempt, unless the database has recovered since that attempt began.
    fn current_error<'a>(&self, state: &'a State) -> Option<&'a StorageError> {
        let failure = state.failure.as_ref()?;
        (!self.has_recovered_since(failure.started_at)).then_some(&failure.error)
    }

    /// Returns whether an outage has ended after `time`.
    pub(super) fn has_recovered_since(&self, time: Instant) -> bool {
        self.recoveries.borrow().is_some_and(|at| at > time)
    }

    pub(super) fn has_queued(&self, owner: LogOwner) -> bool {
        self.state.lock().queued.range(keys_of(owner)).next().is_some()
    }

    pub(super) fn find_queued(&self, owner: LogOwner, message: &Provenance) -> Option<LogId> {
        let state = self.state.lock();
        let mut rows = state.queued.range(keys_of(owner));
        rows.find_map(|((_, id), row)| message.duplicates(row.provenance.as_ref()?).then_some(*id))
    }

    pub(super) fn has_pending_fences(&self) -> bool {
        self.state.lock().has_pending_fences()
    }

    pub(super) fn writer(&self) -> Option<u64> {
        self.state.lock().membership.writer()
    }

    pub(super) fn resolve(&self, writer: u64) -> RowWriter {
        self.state.lock().membership.resolve(writer)
    }

    /// Atomically changes the membership and queues the resulting fences.
    pub(super) fn change_membership(&self, change: impl FnOnce(&mut Membership, &mut Fences)) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        change(&mut state.membership, &mut state.pending.fences);
        if !state.pending.fences.is_empty() {
            self.wake.notify_one();
        }
    }

    /// Returns the backpressure delay for a sender that has queued a message of this size.
    pub(super) fn backpressure_delay(&self, message_bytes: usize) -> Duration {
        let (rows, bytes) = {
            let state = self.state.lock();
            (state.rows, state.bytes)
        };
        let row_delay =
            MAX_BACKPRESSURE_DELAY.mul_f64(pressure(rows, self.max_rows).max(pressure(bytes, self.max_bytes)));
        let size_delay = Duration::from_secs(message_bytes as u64) / BUSY_BYTES_PER_SECOND;
        let (for_short, for_long) = BUSY_BYTES;
        let busy_bytes = if message_bytes > MAX_SHORT_BYTES {
            for_long
        } else {
            for_short
        };
        row_delay.max(size_delay.mul_f64(pressure(bytes, busy_bytes)))
    }

    pub(super) fn append(
        &self,
        row: StoredMessage,
        events: Vec<NewEvent>,
        conditions: Option<WriteConditions>,
        callback: CommitCallback,
    ) -> Result<(), StorageError> {
        if row.peer.contains('\0') || row.peer_resource.contains('\0') {
            return Err(StorageError::Nul);
        }
        let bytes = row.bytes() + event_bytes(&events);
        let (is_first, is_full) = {
            let mut state = self.state.lock();
            if state.is_closed {
                return Err(StorageError::Closed);
            }
            if state.rows >= self.max_rows || state.bytes.saturating_add(bytes) > self.max_bytes {
                base::metrics::LOG_FULL.increment();
                QUEUE_LIMIT.count_rejection();
                return Err(StorageError::Full);
            }
            state.rows += 1;
            state.bytes += bytes;
            let queued = state.queued.entry(row.key()).or_default();
            queued.copies += 1;
            let conditional = if let Some(conditions) = conditions {
                queued.provenance = Some(conditions.provenance);
                Some(Conditional {
                    provenance: conditions.provenance,
                    writer: conditions.writer.map(|writer| state.membership.resolve(writer)),
                    unless_duplicate: conditions.unless_duplicate,
                    events,
                })
            } else {
                state.pending.pending_events.events.extend(events);
                None
            };
            let events_end = state.pending.pending_events.events.len();
            state.pending.appends.push(row, conditional, (callback, events_end));
            (state.pending.appends.rows().len() == 1, self.is_batch_full(&state))
        };
        if is_first {
            self.wake.notify_one();
        }
        if is_full {
            self.commit_now.notify_one();
        }
        Ok(())
    }

    /// Queues an event that has no row. Events without a callback may use the reserve beyond the byte limit.
    pub(super) fn publish(&self, event: NewEvent, callback: Option<CommitCallback>) -> Result<(), StorageError> {
        let reserve = if callback.is_none() {
            self.max_bytes / EVENT_RESERVE_DIVISOR
        } else {
            0
        };
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(StorageError::Closed);
        }
        if state.bytes + event.bytes.len() > self.max_bytes + reserve {
            QUEUE_LIMIT.count_rejection();
            return Err(StorageError::Full);
        }
        let is_first = !state.pending.has_rows_or_events();
        state.bytes += event.bytes.len();
        state.pending.pending_events.events.push(event);
        state.pending.pending_events.callbacks.extend(callback);
        drop(state);
        if is_first {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Returns whether to commit immediately, either because the batch is large enough or because the queue is half
    /// full and senders would be throttled.
    fn is_batch_full(&self, state: &State) -> bool {
        state.rows >= ROWS_PER_COMMIT.min(self.max_rows / 2) || state.bytes >= BYTES_PER_COMMIT.min(self.max_bytes / 2)
    }

    pub(super) fn acknowledge(&self, owner: LogOwner, ids: impl IntoIterator<Item = LogId>) {
        let capacity = self.max_rows.saturating_mul(ACKS_PER_ROW);
        self.queue_update(|updates| {
            for id in ids {
                if updates.acks.len() < capacity {
                    updates.acks.push((owner, id));
                } else {
                    base::metrics::LOG_ACKNOWLEDGEMENTS_DROPPED.increment();
                }
            }
        });
    }

    pub(super) fn record_seen(&self, account: AccountId, seen: LastSeen) {
        let capacity = self.max_rows;
        self.queue_update(|updates| {
            if updates.last_seen.len() < capacity {
                updates.last_seen.entry(account).or_default().update(seen);
            }
        });
    }

    pub(super) fn purge_account(&self, account: AccountId) {
        self.queue_update(|updates| updates.deleted_accounts.push(account));
    }

    /// Adds updates to the next batch and wakes the writer if necessary.
    fn queue_update(&self, add: impl FnOnce(&mut DeferredUpdates)) {
        let must_wake = {
            let mut state = self.state.lock();
            if state.is_closed {
                return;
            }
            let was_empty = state.pending.is_empty();
            add(&mut state.pending.updates);
            state.oldest_update_at.get_or_insert_with(Instant::now);
            was_empty || state.pending.is_due()
        };
        if must_wake {
            self.wake.notify_one();
        }
    }

    /// Requests a flush immediately, even if the returned future is never polled. The future completes once everything
    /// queued so far is written.
    pub(super) fn flush(&self) -> impl Future<Output = Result<(), StorageError>> + use<> {
        self.flush_unless(State::is_idle)
    }

    /// Like [`Queue::flush`], but does not wait for last-seen updates.
    pub(super) fn flush_messages(&self) -> impl Future<Output = Result<(), StorageError>> + use<> {
        self.flush_unless(State::are_messages_flushed)
    }

    /// Lets the next commit start as soon as the writer is free.
    pub(super) fn commit_soon(&self) {
        self.state.lock().next_commit_at = None;
        self.commit_now.notify_one();
    }

    fn flush_unless(&self, is_done: fn(&State) -> bool) -> impl Future<Output = Result<(), StorageError>> + use<> {
        let (sender, receiver) = oneshot::channel();
        let ready = {
            let mut state = self.state.lock();
            if let Some(error) = self.current_error(&state) {
                Some(Err(error.clone()))
            } else if state.is_closed {
                Some(Err(StorageError::Closed))
            } else if is_done(&state) {
                Some(Ok(()))
            } else {
                state.pending.flushes.push(sender);
                self.wake.notify_one();
                None
            }
        };
        async move {
            match ready {
                Some(result) => result,
                None => receiver.await.unwrap_or(Err(StorageError::Closed)),
            }
        }
    }

    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.wake.notify_one();
        self.commit_now.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Waits until a batch is due and returns it. Returns `None` once the queue is closed and drained.
    pub(super) async fn next_batch(&self) -> Option<Batch> {
        loop {
            match self.next_action() {
                NextAction::Write(batch) => return Some(*batch),
                NextAction::Stop => return None,
                NextAction::Sleep => self.wake.notified().await,
                NextAction::WaitForMessages(until) => _ = timeout_at(until, self.wake.notified()).await,
                // New rows interrupt this wait only if they fill the batch.
                NextAction::WaitUntil(at) => _ = timeout_at(at, self.commit_now.notified()).await,
            }
        }
    }

    fn next_action(&self) -> NextAction {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.is_writing_updates = false;
        state.is_fencing = false;
        state.is_updating_messages = false;
        if state.pending.is_empty() {
            return if state.is_closed {
                NextAction::Stop
            } else {
                NextAction::Sleep
            };
        }
        if state.pending.has_only_flushes() {
            return NextAction::Write(Box::new(std::mem::take(&mut state.pending)));
        }

        let updates_due_at = state.oldest_update_at.map_or(now, |queued_at| queued_at + UPDATE_DELAY);
        if !state.is_closed {
            if !state.pending.is_due() && now < updates_due_at {
                return NextAction::WaitForMessages(updates_due_at);
            }
            if let Some(at) = state.next_commit_at
                && now < at
                && !self.is_batch_full(&state)
            {
                return NextAction::WaitUntil(at);
            }
        }

        let batch = if state.is_closed || now >= updates_due_at {
            state.take_all()
        } else {
            state.take_rows()
        };
        let is_busy = batch.appends.rows().len().max(batch.pending_events.events.len()) >= BUSY_ROWS;
        state.next_commit_at = Some(now + if is_busy { BUSY_COMMIT_INTERVAL } else { COMMIT_INTERVAL });
        state.is_writing_updates = !batch.updates.is_empty();
        state.is_updating_messages = batch.updates.affects_messages();
        state.is_fencing = !batch.fences.is_empty();
        NextAction::Write(Box::new(batch))
    }

    /// Releases the capacity held by completed writes.
    pub(super) fn release(&self, rows: &[StoredMessage], bytes: usize) {
        let mut state = self.state.lock();
        for row in rows {
            if let Entry::Occupied(mut queued) = state.queued.entry(row.key()) {
                queued.get_mut().copies -= 1;
                if queued.get().copies == 0 {
                    queued.remove();
                }
            }
        }
        state.rows = state.rows.saturating_sub(rows.len());
        state.bytes = state.bytes.saturating_sub(bytes);
    }

    pub(super) fn start_attempt(&self) {
        self.state.lock().attempt_started_at = Some(Instant::now());
    }

    /// Records the outcome of a write attempt (`None` on success). An error fails all pending flushes.
    pub(super) fn record_attempt(&self, write_error: Option<&StorageError>) {
        let failed_flushes = {
            let mut state = self.state.lock();
            let started_at = state.attempt_started_at.take().unwrap_or_else(Instant::now);
            state.failure = write_error.cloned().map(|error| FailedAttempt { started_at, error });
            if write_error.is_some() {
                std::mem::take(&mut state.pending.flushes)
            } else {
                state.last_write_at = Some(Instant::now());
                Vec::new()
            }
        };
        for (flush, write_error) in failed_flushes.into_iter().zip(write_error.into_iter().cycle()) {
            let _ = flush.send(Err(write_error.clone()));
        }
    }

    /// Waits until `delay` elapses, the database recovers or the queue is closed.
    pub(super) async fn back_off(&self, delay: Duration) {
        let now = Instant::now();
        let mut recoveries = self.recoveries.clone();
        let closed = async {
            while !self.is_closed() {
                self.wake.notified().await;
            }
        };
        tokio::select! {
            biased;
            () = closed => {}
            Ok(_) = recoveries.wait_for(|at| *at >= Some(now)) => {}
            () = sleep(delay) => {}
        }
    }
}

impl State {
    /// Takes the whole batch.
    fn take_all(&mut self) -> Batch {
        self.oldest_update_at = None;
        std::mem::take(&mut self.pending)
    }

    /// Takes the new rows and events, leaving behind any updates that can be delayed further.
    fn take_rows(&mut self) -> Batch {
        if self.pending.must_write_updates() {
            return self.take_all();
        }
        let appends = std::mem::take(&mut self.pending.appends);
        let updates = self.pending.updates.take_acks_for(appends.rows());
        if self.pending.updates.is_empty() {
            self.oldest_update_at = None;
        }
        Batch {
            appends,
            pending_events: std::mem::take(&mut self.pending.pending_events),
            updates,
            ..Batch::default()
        }
    }

    fn has_pending_fences(&self) -> bool {
        self.is_fencing || !self.pending.fences.is_empty()
    }

    /// Returns whether all fences, events, rows and row updates have been written.
    fn are_messages_flushed(&self) -> bool {
        self.rows == 0
            && self.bytes == 0
            && !self.has_pending_fences()
            && !self.is_updating_messages
            && !self.pending.updates.affects_messages()
    }

    /// Returns whether everything queued so far has been written.
    fn is_idle(&self) -> bool {
        self.rows == 0 && self.bytes == 0 && !self.is_fencing && !self.is_writing_updates && self.pending.is_empty()
    }
}

fn keys_of(owner: LogOwner) -> RangeInclusive<(LogOwner, LogId)> {
    (owner, LogId::MIN)..=(owner, LogId::from_raw(i64::MAX))
}

/// Returns a factor that rises linearly from 0 at half of `bound` to 1 at `bound`.
fn pressure(used: usize, bound: usize) -> f64 {
    let half = (bound / 2).max(1);
    used.saturating_sub(half).min(half) as f64 / half as f64
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use futures_util::FutureExt;
    use tokio::sync::watch;

    use super::*;

    fn queue(max_rows: usize, max_bytes: usize) -> Queue {
        Queue::new(max_rows, max_bytes, watch::channel(None).1)
    }

    fn row(bytes: usize) -> StoredMessage {
        StoredMessage::received(AccountId::new(1), LogId::from_raw(1), "", vec![0; bytes])
    }

    fn append(queue: &Queue, rows: usize) {
        for _ in 0..rows {
            queue.append(row(1), Vec::new(), None, Box::new(|_| {})).unwrap();
        }
    }

    #[test]
    fn senders_pause_when_queue_is_over_half_full() {
        let row_bytes = row(100).bytes();
        for (rows_max, bytes_max) in [(100, usize::MAX), (usize::MAX, 100 * row_bytes)] {
            let queue = queue(rows_max, bytes_max);
            let mut pauses = Vec::new();
            for _ in 0..100 {
                queue.append(row(100), Vec::new(), None, Box::new(|_| {})).unwrap();
                pauses.push(queue.backpressure_delay(100));
            }
            assert!(pauses[..50].iter().all(Duration::is_zero), "{pauses:?}");
            assert!(pauses[50..].is_sorted_by(|one, next| one < next), "{pauses:?}");
            assert_eq!(pauses[99], MAX_BACKPRESSURE_DELAY);
            assert!(queue.append(row(100), Vec::new(), None, Box::new(|_| {})).is_err());
        }
    }

    #[test]
    fn long_messages_are_throttled_before_queue_is_half_full() {
        const LONG: usize = 256 * 1024;
        let queue = queue(50_000, 32 << 20);
        let add = |bytes| queue.append(row(bytes), Vec::new(), None, Box::new(|_| {})).unwrap();
        add(1_000_000);
        assert!(queue.backpressure_delay(LONG).is_zero());
        add(2 << 20);
        assert_eq!(queue.backpressure_delay(LONG), Duration::from_millis(500));
        assert!(queue.backpressure_delay(MAX_SHORT_BYTES).is_zero());
        add(6 << 20);
        assert_eq!(queue.backpressure_delay(1024), Duration::from_secs(1) / 512);
    }

    #[test]
    fn pause_is_bounded_for_single_row_queue() {
        let queue = queue(1, 1000);
        queue.append(row(1), Vec::new(), None, Box::new(|_| {})).unwrap();
        assert!(queue.backpressure_delay(1) <= MAX_BACKPRESSURE_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn commits_are_paced_unless_batch_is_full_or_final() {
        let queue = queue(50_000, usize::MAX);
        let next = async || {
            let started = Instant::now();
            let rows = queue.next_batch().await.unwrap().appends.rows().len();
            queue.release(&vec![row(1); rows], 0);
            (rows, started.elapsed())
        };
        append(&queue, 1);
        assert_eq!(next().await, (1, Duration::ZERO), "the first commit does not wait");
        append(&queue, BUSY_ROWS);
        assert_eq!(next().await, (BUSY_ROWS, COMMIT_INTERVAL));
        append(&queue, 1);
        assert_eq!(next().await, (1, BUSY_COMMIT_INTERVAL));
        append(&queue, ROWS_PER_COMMIT);
        assert_eq!(next().await, (ROWS_PER_COMMIT, Duration::ZERO), "the batch is full");
        append(&queue, 1);
        queue.close();
        assert_eq!(next().await, (1, Duration::ZERO), "the queue is closed");
        assert!(queue.next_batch().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn updates_are_delayed_but_rows_and_flushes_are_not() {
        let queue = queue(50_000, usize::MAX);
        let owner = AccountId::new(1).into();
        let started = Instant::now();
        queue.acknowledge(owner, [LogId::from_raw(7)]);
        append(&queue, 1);
        let batch = queue.next_batch().await.unwrap();
        assert_eq!((batch.appends.rows().len(), batch.updates.acks.len()), (1, 0));
        let batch = queue.next_batch().await.unwrap();
        assert_eq!(batch.updates.acks, [(owner, LogId::from_raw(7))]);
        assert_eq!(started.elapsed(), UPDATE_DELAY);

        queue.acknowledge(owner, [LogId::from_raw(8)]);
        append(&queue, 1);
        let _flushed = queue.flush();
        let batch = queue.next_batch().await.unwrap();
        assert_eq!((batch.appends.rows().len(), batch.updates.acks.len()), (1, 1));

        append(&queue, 1);
        queue.acknowledge(owner, [LogId::from_raw(1)]);
        let batch = queue.next_batch().await.unwrap();
        assert_eq!(
            batch.updates.acks,
            [(owner, LogId::from_raw(1))],
            "an ack for an unwritten row is batched with that row"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn flush_waits_only_for_pending_writes() {
        let queue = queue(10, usize::MAX);
        queue.flush().await.unwrap();
        queue.acknowledge(AccountId::new(1).into(), [LogId::from_raw(1)]);
        let flushed = tokio::spawn(queue.flush());
        let batch = queue.next_batch().await.unwrap();
        tokio::task::yield_now().await;
        assert!(!flushed.is_finished());
        for flush in batch.flushes {
            flush.send(Ok(())).unwrap();
        }
        flushed.await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn failure_before_recovery_neither_stalls_log_nor_fails_flush() {
        let (recovered_at, recoveries) = watch::channel(None);
        let queue = Queue::new(10, usize::MAX, recoveries);
        let fail = || {
            queue.start_attempt();
            queue.record_attempt(Some(&StorageError::timed_out("no response")));
        };
        append(&queue, 1);
        fail();
        assert!(queue.is_stalled());
        assert!(queue.flush().await.is_err());

        sleep(Duration::from_millis(1)).await;
        recovered_at.send_replace(Some(Instant::now()));
        assert!(!queue.is_stalled());
        let mut flushed = Box::pin(queue.flush());
        assert!((&mut flushed).now_or_never().is_none(), "the flush waits for the retry");
        assert!(queue.write_error().is_some(), "health recovers only with a commit");

        fail();
        assert!(queue.is_stalled());
        assert!(flushed.await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn attempt_that_outlasts_outage_is_timed_from_recovery() {
        let (recovered_at, recoveries) = watch::channel(None);
        let queue = Queue::new(10, usize::MAX, recoveries);
        queue.start_attempt();
        sleep(SLOW_ATTEMPT * 2).await;
        assert!(queue.is_stalled());

        recovered_at.send_replace(Some(Instant::now()));
        assert!(!queue.is_stalled());
        sleep(SLOW_ATTEMPT * 2).await;
        assert!(queue.is_stalled());
    }

    #[tokio::test(start_paused = true)]
    async fn only_new_recovery_ends_backoff() {
        const DELAY: Duration = Duration::from_secs(2);
        let (recovered_at, recoveries) = watch::channel(None);
        let queue = Queue::new(10, usize::MAX, recoveries);
        let started = Instant::now();
        tokio::join!(queue.back_off(DELAY), async {
            sleep(DELAY / 4).await;
            recovered_at.send_replace(Some(Instant::now()));
        });
        assert_eq!(started.elapsed(), DELAY / 4);

        sleep(DELAY).await;
        let started = Instant::now();
        queue.back_off(DELAY).await;
        assert_eq!(started.elapsed(), DELAY);
    }
}
