//! Ties a write to the incarnation that was entitled to it, and reports its outcome to the message's origin.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use protocol::Jid;
use storage::{NewEvent, Provenance, StorageError, StoredMessage, WriteConditions};
use tokio::time::Instant;

use super::{
    gap::{self, GapRisk},
    message::{Outcome, Role, SequencerMessage, Submission},
    outbox::Pending,
    worker::Job,
};
use crate::{Account, AckGuard, MessageIdentity, Router, database_stanza_error, message_store::settle_on_commit};

/// The right to store one message in an account's order.
#[derive(Debug, Clone)]
pub struct Turn {
    conditions: WriteConditions,
    role: Role,
    /// `None` on the fast path, where the task that received the message also stores it.
    reply: Option<Arc<Reply>>,
}

/// Sends a submission's outcome to its origin once the worker and all its writes have finished.
#[derive(Debug)]
pub(super) struct Reply {
    router: Weak<Router>,
    account: Jid,
    origin: u64,
    number: u64,
    /// The number of unfinished parts, and the first failure among the others.
    progress: Mutex<(u32, Outcome)>,
}

impl Turn {
    pub(super) fn inline(provenance: Provenance, writer: Option<u64>, role: Role) -> Self {
        let conditions = WriteConditions {
            provenance,
            writer,
            unless_duplicate: false,
        };
        Self {
            conditions,
            role,
            reply: None,
        }
    }

    pub(super) fn submitted(submission: &Submission, writer: Option<u64>, reply: &Arc<Reply>) -> Self {
        let conditions = WriteConditions {
            provenance: submission.identity.provenance,
            writer,
            // The lookup may not have reached the database.
            unless_duplicate: submission.identity.needs_lookup,
        };
        Self {
            conditions,
            role: submission.role,
            reply: Some(reply.clone()),
        }
    }

    /// Returns whether an origin is waiting to hear that the message is durable.
    pub(crate) fn is_submitted(&self) -> bool {
        self.reply.is_some()
    }

    /// Returns whether this node is still entitled to order the account's messages. Call it after assigning a stanza ID.
    ///
    /// A turn can outlast the lease, for example while it waits for the database or the process is paused. Its ID may then
    /// exceed those of a successor's messages, so it must not advance any position. This opens a gap for each of the
    /// account's sessions instead, which keeps the message behind those that they have missed.
    pub(crate) fn confirm(&self, router: &Arc<Router>, account: &Account) -> bool {
        let writer = self.conditions.writer;
        if router.is_active() && (writer.is_none() || writer == router.storage.log().writer()) {
            return true;
        }
        for session in router.directory.sessions(account.jid.as_str()) {
            gap::open(router, &session, GapRisk::Likely);
        }
        false
    }

    /// Queues the message's row. If this node is fenced before the commit, the message is submitted again.
    pub(crate) fn append(
        self,
        router: &Arc<Router>,
        account: &Account,
        row: StoredMessage,
        events: Vec<NewEvent>,
        ack_guard: Option<AckGuard>,
    ) -> Result<(), StorageError> {
        let log = router.storage.log();
        let conditions = self.conditions;
        if let Some(reply) = self.reply {
            return reply.track(|on_commit| {
                log.append_conditional(
                    row,
                    events,
                    conditions,
                    detect_fence(router, conditions.writer, on_commit),
                )
            });
        }
        if conditions.writer.is_none() {
            return log.append_conditional(row, events, conditions, settle_on_commit(ack_guard));
        }

        let submission = Submission {
            account: account.id,
            identity: MessageIdentity {
                provenance: conditions.provenance,
                needs_lookup: true,
            },
            role: self.role,
            stanza: row.stanza.clone(),
        };
        let weak_router = Arc::downgrade(router);
        let account = account.jid.clone();
        let on_commit = move |result: Result<(), StorageError>| {
            if matches!(result, Err(StorageError::Fenced))
                && let Some(router) = weak_router.upgrade()
            {
                let pending = Pending {
                    submission,
                    sender: None,
                    ack_guard,
                    waiter: None,
                    created_at: Instant::now(),
                };
                router.sequencer.state.lock().park(&router, &account, pending);
            } else {
                settle_on_commit(ack_guard)(result);
            }
        };
        log.append_conditional(
            row,
            events,
            conditions,
            detect_fence(router, conditions.writer, on_commit),
        )
    }

    /// Queues the event of a message that has no row.
    pub(crate) fn publish(
        &self,
        log: &storage::Log,
        event: NewEvent,
        ack_guard: Option<AckGuard>,
    ) -> Result<(), StorageError> {
        match &self.reply {
            Some(reply) => reply.track(|on_commit| log.publish_with_callback(event, on_commit)),
            None => log.publish_with_callback(event, settle_on_commit(ack_guard)),
        }
    }
}

type CommitCallback = Box<dyn FnOnce(Result<(), StorageError>) + Send>;

/// Wraps a row's callback so that a fence suspends sequencing before the message can be resubmitted.
fn detect_fence(
    router: &Arc<Router>,
    writer: Option<u64>,
    on_commit: impl FnOnce(Result<(), StorageError>) + Send + 'static,
) -> CommitCallback {
    let router = Arc::downgrade(router);
    Box::new(move |result| {
        if matches!(result, Err(StorageError::Fenced))
            && let Some(writer) = writer
            && let Some(router) = router.upgrade()
        {
            router.sequencer.state.lock().on_write_fenced(&router, writer);
        }
        on_commit(result);
    })
}

impl Reply {
    pub(super) fn new(router: &Arc<Router>, account: &Jid, job: &Job) -> Arc<Self> {
        Arc::new(Self {
            router: Arc::downgrade(router),
            account: account.clone(),
            origin: job.origin,
            number: job.number,
            progress: Mutex::new((1, Outcome::Done)),
        })
    }

    /// Makes the reply wait for the write that `queue` starts.
    fn track(
        self: &Arc<Self>,
        queue: impl FnOnce(CommitCallback) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.progress.lock().0 += 1;
        let reply = self.clone();
        let on_commit = move |result: Result<(), StorageError>| {
            reply.finish(match result {
                Ok(()) => Outcome::Done,
                Err(StorageError::Fenced | StorageError::Closed | StorageError::Unavailable(_)) => Outcome::InDoubt,
                Err(error) => Outcome::rejected(&database_stanza_error("storing a message", &error)),
            });
        };
        queue(Box::new(on_commit)).inspect_err(|_| self.progress.lock().0 -= 1)
    }

    /// Records the outcome of one part.
    pub(super) fn finish(&self, part: Outcome) {
        let outcome = {
            let (unfinished, outcome) = &mut *self.progress.lock();
            if *outcome == Outcome::Done {
                *outcome = part;
            }
            *unfinished -= 1;
            if *unfinished > 0 {
                return;
            }
            outcome.clone()
        };

        let Some(router) = self.router.upgrade() else { return };
        let message = SequencerMessage::Finished {
            number: self.number,
            outcome,
        };
        let mut state = router.sequencer.state.lock();
        state.send(&router, self.origin, &self.account, message);
        state.advance(&router, &self.account);
    }
}
