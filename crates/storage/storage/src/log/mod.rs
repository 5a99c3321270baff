//! The message log: offline storage and archive in one table, with a row for each message and owner.
//!
//! Sessions queue rows for one writer task. It commits all queued rows together and then reports the result for each.
//! Under load one commit has hundreds of rows.
//!
//! *Offline messages* are the rows that are not marked as delivered. An acknowledged row gets that mark if it belongs
//! to the archive ([`StoredMessage::is_archived`]). Otherwise it is deleted.
//!
//! | to find | look in |
//! |---|---|
//! | a row and its owner | `row` |
//! | the queue between sessions and writer, and the time of the next commit | `queue` |
//! | the writer task | `writer` |
//! | the content of one commit | `batch` |
//! | SQL of a commit | `statements`; SQLite and MySQL: `sized`; PostgreSQL: `arrays` |
//! | queries for messages that wait | `read` |
//! | queries of archives | `archive`; by words: `words`; by the IDs of their authors: `names` |
//! | the part of an archive that strangers have | `strangers` |
//! | messages of earlier times, for imports | `backdated` |
//! | pages that are limited in bytes | `page` |
//! | deletion of expired messages | `expiry`; of archived ones: `retention`, `sweep` |

mod archive;
mod arrays;
mod backdated;
mod batch;
mod expiry;
mod names;
mod page;
mod queue;
mod read;
mod retention;
mod row;
mod sized;
mod statements;
mod strangers;
mod sweep;
mod words;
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
use batch::Seen;
use queue::Queue;

pub(crate) use archive::end_columns;
pub use archive::{ArchiveEnds, ArchiveFilter, PageEnd};
pub use names::Conversation;
pub use page::{LOG_PAGE_BYTES, LogPage};
pub use queue::QueueUsage;
pub(crate) use queue::{QUEUE, QUEUE_BYTES};
pub use row::{LogDirection, LogOwner, StoredMessage};
pub use words::{SearchedWords, TextOf};

/// Number and size of an owner's undelivered messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogUsage {
    /// Messages.
    pub rows: u64,
    /// Bytes of their stanzas.
    pub bytes: u64,
}

/// The message log. Clones share it.
#[derive(Clone)]
pub struct Log {
    db: Db,
    ids: Arc<LogClock>,
    pub(crate) events: Events,
    clock: Arc<ServerClock>,
    /// Number of times that the limits of archives were applied.
    limit_runs: Arc<AtomicU32>,
    /// For each age limit in days, the ID up to which `sweep` has applied it.
    swept: Arc<parking_lot::Mutex<std::collections::HashMap<u32, LogId>>>,
    /// Closes the queue when the last clone is dropped. That ends the writer.
    handle: Arc<Handle>,
}

struct Handle {
    queue: Arc<Queue>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// Starts the writer task.
pub(crate) fn start(db: Db, ids: Arc<LogClock>, clock: Arc<ServerClock>, options: &Options) -> Log {
    let queue = Arc::new(Queue::new(options.log_queue_rows, options.log_queue_bytes));
    tokio::spawn(writer::run(db.for_log(), Arc::clone(&queue)));
    Log {
        events: Events::new(db.clone(), Arc::clone(&ids)),
        db,
        ids,
        clock,
        limit_runs: Arc::default(),
        swept: Arc::default(),
        handle: Arc::new(Handle { queue }),
    }
}

impl Log {
    /// Creates the ID of the next message. It is greater than all IDs that this node has created or read before.
    #[must_use]
    pub fn next_id(&self) -> LogId {
        self.ids.next_id()
    }

    /// The clock that converts between IDs and times.
    #[must_use]
    pub fn clock(&self) -> &ServerClock {
        &self.clock
    }

    /// Sets the node number in new IDs. Only its low 12 bits are used.
    pub fn set_node(&self, node: u64) {
        self.ids.set_node(node);
    }

    /// Notes an ID of another node, so that new IDs are greater.
    pub fn observe(&self, id: LogId) {
        self.ids.observe(id);
    }

    /// Queues a row for the writer. The returned future completes when the row is committed; it may be dropped.
    ///
    /// # Errors
    /// [`StorageError::Full`] at once if the queue is full.
    pub fn append(&self, row: StoredMessage) -> Result<Appended, StorageError> {
        self.append_with(row, Vec::new())
    }

    /// Like [`Log::append`]. The events are written in the commit of the row, or before it.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn append_with(&self, row: StoredMessage, events: Vec<NewEvent>) -> Result<Appended, StorageError> {
        let (sender, receiver) = oneshot::channel();
        self.append_then(row, events, move |result| {
            // The future may have been dropped.
            let _ = sender.send(result);
        })?;
        Ok(Appended(receiver))
    }

    /// Queues a row and its events for the writer, which calls `then` with the result of the commit. `then` runs in the writer task,
    /// so it must return quickly.
    ///
    /// While the database is unavailable, the writer retries and `then` is not called.
    ///
    /// # Errors
    /// [`StorageError::Full`] if the queue is full. `then` is not called after an error.
    pub fn append_then(
        &self,
        row: StoredMessage,
        events: Vec<NewEvent>,
        then: impl FnOnce(Result<(), StorageError>) + Send + 'static,
    ) -> Result<(), StorageError> {
        if row.peer.contains('\0') || row.peer_resource.contains('\0') {
            return Err(StorageError::Nul);
        }
        self.handle.queue.append(row, events, Box::new(then))
    }

    /// Like [`Log::append_then`], for the event of a message that has no row.
    ///
    /// # Errors
    /// As [`Log::append_then`].
    pub fn publish_then(
        &self,
        event: NewEvent,
        then: impl FnOnce(Result<(), StorageError>) + Send + 'static,
    ) -> Result<(), StorageError> {
        self.handle.queue.publish(event, Some(Box::new(then)))
    }

    /// Queues the event of something that cannot be refused, such as a logout. It has room beyond the bound for messages.
    /// If the database is away for so long that this is full too, the event is lost, and the log says so.
    pub fn publish(&self, event: Option<NewEvent>) {
        if let Some(Err(error)) = event.map(|event| self.handle.queue.publish(event, None)) {
            base::metrics::EVENTS_DROPPED.increment();
            tracing::error!(target: "events", %error, "could not store an event; it is lost");
        }
    }

    /// Records that the owner has received these messages. Archived rows are marked as delivered, the others are
    /// deleted. A row that is still queued is handled correctly. If an acknowledgement is lost, its message is
    /// delivered again.
    pub fn acknowledge(&self, owner: impl Into<LogOwner>, ids: impl IntoIterator<Item = LogId>) {
        self.handle.queue.acknowledge(owner.into(), ids);
    }

    /// Waits until everything queued before is written.
    ///
    /// # Errors
    /// [`StorageError::Unavailable`] as soon as the database does not answer. The writer goes on trying.
    pub async fn flush(&self) -> Result<(), StorageError> {
        self.handle.queue.flush().await
    }

    /// Like [`Log::flush`], for readers of messages. It does not wait for the times of logins and logouts, so these stay
    /// in batches.
    ///
    /// # Errors
    /// As [`Log::flush`].
    pub async fn flush_messages(&self) -> Result<(), StorageError> {
        self.handle.queue.flush_messages().await
    }

    /// Lets the next commit start without the usual pause, for a caller that can queue no more rows until then.
    pub fn commit_soon(&self) {
        self.handle.queue.commit_soon();
    }

    /// Whether the database has accepted a write recently, and the last one did not fail. Tells a slow [`Log::flush`]
    /// from a stuck one.
    #[must_use]
    pub fn is_progressing(&self) -> bool {
        self.handle.queue.is_progressing()
    }

    /// Pause that a sender should make after a message of this size. Zero while little waits in the queue. So busy
    /// senders are slowed down to the speed of the database.
    #[must_use]
    pub fn pause(&self, message_bytes: usize) -> Duration {
        self.handle.queue.pause(message_bytes)
    }

    /// Usage of the queue, and the error of the writer's last attempt.
    pub(crate) fn queue_usage(&self) -> QueueUsage {
        self.handle.queue.usage()
    }

    /// Refuses new rows, writes the queued ones and ends the writer. Makes only one attempt if the database is
    /// unavailable.
    pub(crate) async fn close(&self) -> Result<(), StorageError> {
        let flushed = self.handle.queue.flush();
        self.handle.queue.close();
        flushed.await
    }

    /// Deletes the rows of a deleted account that are still queued, after they are written.
    pub(crate) fn forget(&self, account: AccountId) {
        self.handle.queue.forget(account);
    }

    /// Records a login, or a logout with its status text.
    pub(crate) fn record_seen(&self, account: AccountId, at: Timestamp, logout: Option<String>) {
        self.handle.queue.record_seen(account, Seen::new(at, logout));
    }
}

/// Future with the result of a commit, from [`Log::append`].
#[derive(Debug)]
pub struct Appended(oneshot::Receiver<Result<(), StorageError>>);

impl Future for Appended {
    type Output = Result<(), StorageError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(context)
            .map(|result| result.unwrap_or(Err(StorageError::Closed)))
    }
}
