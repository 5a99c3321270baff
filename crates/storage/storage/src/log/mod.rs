//! The message log: a single table that serves as both offline queue and archive. It has one row per message and
//! *owner*, which is the account, room or host that this copy of the message belongs to.
//!
//! Sessions queue rows for a single writer task, which writes them in a group commit and only then reports each row's
//! result. Under load, one commit holds hundreds of rows.
//!
//! *Offline messages* are the rows not yet marked as delivered. When a row is acked, it is marked as delivered if it
//! belongs to the archive ([`StoredMessage::is_archived`]), and deleted otherwise.
//!
//! - Writing: `queue` buffers rows and schedules commits, and `writer` commits each `batch`. The SQL is in
//!   `executor`, which uses `multi_row` for SQLite and MySQL and `postgres` for PostgreSQL. Imports use `backfill`
//!   instead.
//! - Conditional writes: `provenance` detects duplicates, and `fence` rejects the rows of former cluster members.
//!   `tombstone` keeps the provenance of messages that a block discards.
//! - Reading: `read` serves offline messages and `archive` serves MAM queries, with byte-limited pagination from
//!   `page`. `full_text` and `search_terms` provide search, and `sender_ids` finds messages by sender-assigned ID.
//! - Cleanup: `expiry` deletes expired messages, `retention` and `sweep` enforce archive retention, and
//!   `stranger_quota` enforces the separate archive quota for messages from non-contacts.

mod archive;
mod backfill;
mod batch;
mod executor;
mod expiry;
mod fence;
mod full_text;
mod multi_row;
mod page;
mod postgres;
mod provenance;
mod queue;
mod read;
mod retention;
mod row;
mod search_terms;
mod sender_ids;
mod stranger_quota;
mod sweep;
mod tombstone;
mod writer;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::task::{Context, Poll};
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::oneshot;

use crate::db::Db;
use crate::{AccountId, Events, LogClock, LogId, NewEvent, Options, ServerClock, StorageError};
use batch::LastSeen;
use queue::Queue;

pub(crate) use archive::end_columns;
pub use archive::{ArchiveEnds, ArchiveFilter, PageEnd};
pub use full_text::TextExtractor;
pub use page::{LOG_PAGE_BYTES, LogPage};
pub use provenance::{Provenance, RESEND_WINDOW};
pub use queue::QueueUsage;
pub(crate) use queue::{QUEUE_BYTES, QUEUE_LIMIT};
pub use row::{LogDirection, LogOwner, StoredMessage};
pub use search_terms::SearchTerms;
pub(crate) use search_terms::is_unspaced;
pub use sender_ids::Conversation;

/// Number and size of an owner's undelivered messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogUsage {
    /// Number of messages.
    pub rows: u64,
    /// Total stanza size in bytes.
    pub bytes: u64,
}

/// Conditions for [`Log::append_conditional`].
#[derive(Debug, Clone, Copy)]
pub struct WriteConditions {
    /// Stored with the row.
    pub provenance: Provenance,
    /// The value of [`Log::writer`] when the caller last knew that it owned the archive. The write fails with
    /// [`StorageError::Fenced`] if that incarnation has been fenced.
    pub writer: Option<u64>,
    /// Whether to skip the write if the owner already has a duplicate. It then succeeds once that one is durable.
    pub unless_duplicate: bool,
}

/// Storage handle for the message log. Clones share the same writer.
#[derive(Clone)]
pub struct Log {
    db: Db,
    ids: Arc<LogClock>,
    pub(crate) events: Events,
    clock: Arc<ServerClock>,
    /// Number of archive retention runs so far.
    retention_runs: Arc<AtomicU32>,
    /// Progress of age-based deletion. Maps each retention period, in days, to the ID at which `sweep` will resume.
    sweep_positions: Arc<parking_lot::Mutex<std::collections::HashMap<u32, LogId>>>,
    /// Closes the queue when the last clone is dropped, which stops the writer.
    handle: Arc<QueueGuard>,
}

struct QueueGuard {
    queue: Arc<Queue>,
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// Starts the writer task.
pub(crate) fn start(db: Db, ids: Arc<LogClock>, clock: Arc<ServerClock>, options: &Options) -> Log {
    let queue = Arc::new(Queue::new(
        options.log_queue_rows,
        options.log_queue_bytes,
        db.recoveries(),
    ));
    tokio::spawn(writer::run(db.for_log(), Arc::clone(&queue)));
    Log {
        events: Events::new(db.clone(), Arc::clone(&ids)),
        db,
        ids,
        clock,
        retention_runs: Arc::default(),
        sweep_positions: Arc::default(),
        handle: Arc::new(QueueGuard { queue }),
    }
}

impl Log {
    /// Allocates a log ID greater than any that this node has allocated or observed.
    #[must_use]
    pub fn next_id(&self) -> LogId {
        self.ids.next_id()
    }

    /// Returns the generator behind [`Self::next_id`].
    #[must_use]
    pub fn id_generator(&self) -> &LogClock {
        &self.ids
    }

    /// Returns the clock that converts between IDs and timestamps.
    #[must_use]
    pub fn clock(&self) -> &ServerClock {
        &self.clock
    }

    /// Sets the node ID to embed in new log IDs. Only the low 12 bits are used.
    pub fn set_node(&self, node: u64) {
        self.ids.set_node(node);
    }

    /// Observes an ID from a peer, so that subsequently allocated IDs are greater.
    pub fn observe(&self, id: LogId) {
        self.ids.observe(id);
    }

    /// Queues a row for the writer. The returned future resolves once the row is committed, and can be dropped without
    /// canceling the write.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] immediately if the queue is full.
    pub fn append(&self, row: StoredMessage) -> Result<AppendFuture, StorageError> {
        self.append_with_events(row, Vec::new())
    }

    /// Like [`Log::append`], but also writes `events`, which commit no later than the row.
    ///
    /// # Errors
    /// See [`Log::append`].
    pub fn append_with_events(&self, row: StoredMessage, events: Vec<NewEvent>) -> Result<AppendFuture, StorageError> {
        let (sender, receiver) = oneshot::channel();
        self.append_with_callback(row, events, move |result| {
            // The future may have been dropped.
            let _ = sender.send(result);
        })?;
        Ok(AppendFuture(receiver))
    }

    /// Queues a row and its events, and calls `on_commit` with the commit result. The callback runs on the writer task,
    /// so it must return quickly.
    ///
    /// While the database is unavailable, the writer retries and `on_commit` is not called.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if the queue is full. `on_commit` is never called if this method fails.
    pub fn append_with_callback(
        &self,
        row: StoredMessage,
        events: Vec<NewEvent>,
        on_commit: impl FnOnce(Result<(), StorageError>) + Send + 'static,
    ) -> Result<(), StorageError> {
        self.handle.queue.append(row, events, None, Box::new(on_commit))
    }

    /// Like [`Log::append_with_callback`], but writes the row and its events atomically, and only if `conditions` hold.
    ///
    /// # Errors
    /// See [`Log::append_with_callback`]. [`StorageError::Fenced`] is only ever reported to `on_commit`.
    pub fn append_conditional(
        &self,
        row: StoredMessage,
        events: Vec<NewEvent>,
        conditions: WriteConditions,
        on_commit: impl FnOnce(Result<(), StorageError>) + Send + 'static,
    ) -> Result<(), StorageError> {
        self.handle
            .queue
            .append(row, events, Some(conditions), Box::new(on_commit))
    }

    /// Like [`Log::append_with_callback`], but writes only the event, for a message that is not stored.
    ///
    /// # Errors
    /// See [`Log::append_with_callback`].
    pub fn publish_with_callback(
        &self,
        event: NewEvent,
        on_commit: impl FnOnce(Result<(), StorageError>) + Send + 'static,
    ) -> Result<(), StorageError> {
        self.handle.queue.publish(event, Some(Box::new(on_commit)))
    }

    /// Queues an event for something that has already happened, such as a logout. Unlike a message, it cannot be
    /// rejected when the queue is full.
    ///
    /// Such events get extra queue capacity beyond the limit for messages. If a long database outage exhausts that as
    /// well, the event is dropped and an error is logged.
    pub fn publish(&self, event: Option<NewEvent>) {
        if let Some(Err(error)) = event.map(|event| self.handle.queue.publish(event, None)) {
            base::metrics::EVENTS_DROPPED.increment();
            tracing::error!(target: "events", %error, "failed to store an event; dropping it");
        }
    }

    /// Records that `owner` has received these messages. Archived rows are marked as delivered, and the rest are
    /// deleted.
    ///
    /// Safe to call for rows that are still queued. If an ack is lost, the message is redelivered.
    pub fn acknowledge(&self, owner: impl Into<LogOwner>, ids: impl IntoIterator<Item = LogId>) {
        self.handle.queue.acknowledge(owner.into(), ids);
    }

    /// Waits until everything queued so far has been written.
    ///
    /// # Errors
    /// Returns [`StorageError::Unavailable`] as soon as the database fails to respond. The writer keeps retrying.
    pub async fn flush(&self) -> Result<(), StorageError> {
        self.handle.queue.flush().await
    }

    /// Like [`Log::flush`], but does not wait for queued login and logout times. Reads of the log use this, so that
    /// they do not force those updates to be written early in small batches.
    ///
    /// # Errors
    /// See [`Log::flush`].
    pub async fn flush_messages(&self) -> Result<(), StorageError> {
        self.db.log_lock().check()?;
        self.handle.queue.flush_messages().await
    }

    /// Like [`Log::flush_messages`], but succeeds immediately if neither rows of `owner` nor fences are pending.
    ///
    /// # Errors
    /// See [`Log::flush`].
    pub async fn flush_owner(&self, owner: LogOwner) -> Result<(), StorageError> {
        if self.has_queued(owner) || self.handle.queue.has_pending_fences() {
            self.flush_messages().await?;
        }
        Ok(())
    }

    /// Returns whether any of the owner's rows are queued or being written.
    #[must_use]
    pub fn has_queued(&self, owner: LogOwner) -> bool {
        self.handle.queue.has_queued(owner)
    }

    /// Returns whether the last write attempt failed, or the current one has taken over two seconds.
    ///
    /// Only attempts and time since the database last became reachable count. Callers give up ordering when the log is
    /// stalled, which an outage that is already over must not cause.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.handle.queue.is_stalled()
    }

    /// Skips the batching delay before the next commit. Intended for callers that cannot queue more rows until it
    /// completes.
    pub fn commit_soon(&self) {
        self.handle.queue.commit_soon();
    }

    /// Returns whether the last write succeeded and was recent, which distinguishes a slow [`Log::flush`] from a stuck
    /// one.
    #[must_use]
    pub fn is_progressing(&self) -> bool {
        self.handle.queue.is_progressing()
    }

    /// Returns how long a sender should pause after a message of this size. This backpressure throttles busy senders to
    /// the database's write rate, and is zero while the queue is short.
    #[must_use]
    pub fn backpressure_delay(&self, message_bytes: usize) -> Duration {
        self.handle.queue.backpressure_delay(message_bytes)
    }

    /// Returns the reason why the writer is failing or stuck, if it is.
    pub(crate) fn write_error(&self) -> Option<StorageError> {
        self.handle.queue.write_error()
    }

    /// Returns the queue's occupancy and the error, if any, from the writer's last attempt.
    pub(crate) fn queue_usage(&self) -> QueueUsage {
        self.handle.queue.usage()
    }

    /// Stops accepting rows, flushes the queue and shuts down the writer. Does not retry if the database is
    /// unavailable.
    pub(crate) async fn close(&self) -> Result<(), StorageError> {
        let flushed = self.handle.queue.flush();
        self.handle.queue.close();
        flushed.await
    }

    /// Arranges for a deleted account's queued rows to be deleted once they have been written.
    pub(crate) fn purge_account(&self, account: AccountId) {
        self.handle.queue.purge_account(account);
    }

    /// Queues an update of an account's last login time or, if `logout` holds a status message, its last logout time.
    pub(crate) fn record_seen(&self, account: AccountId, at: Timestamp, logout: Option<String>) {
        self.handle.queue.record_seen(account, LastSeen::new(at, logout));
    }
}

/// Future returned by [`Log::append`], which resolves to the commit result.
#[derive(Debug)]
pub struct AppendFuture(oneshot::Receiver<Result<(), StorageError>>);

impl Future for AppendFuture {
    type Output = Result<(), StorageError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(context)
            .map(|result| result.unwrap_or(Err(StorageError::Closed)))
    }
}
