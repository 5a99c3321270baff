//! Pipelines groupchat messages so that many can share one database commit.
//!
//! **Invariant:** no message is delivered before it is stored, and all occupants receive messages in the order in which
//! the room accepted them.
//!
//! Only plain groupchat messages are pipelined. [`Room::flush_pending`] drains the pipeline before the room does anything
//! else.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use protocol::{Kind, MessageType, Stanza, StanzaError};
use router::WorkGuard;
use storage::{LogId, Provenance, RoomId, StorageError};

use super::Room;
use crate::{
    fan_out::UPDATE_BYTES,
    message_log::{LoggedMessage, RequestId},
    notification::Notification,
    persist,
    room_request::Output,
    state::{MAX_CACHED_BYTES, MAX_CACHED_MESSAGES, RoomState},
};

/// Maximum number of pending messages.
///
/// After a failover, the senders' nodes resend all pending messages, some of which may already be stored. The node that
/// takes over the room should find these in the history that it loads.
const MAX_PENDING: usize = MAX_CACHED_MESSAGES / 3;
/// Total size at which the pipeline stops accepting messages.
const MAX_PENDING_BYTES: usize = MAX_CACHED_BYTES / 8;

/// Maximum size of the messages sent to the nodes as one batch.
///
/// A batch, including the elements that the room adds, must fit in a single node-to-node update. If it were split, a
/// node would mark the whole batch as seen after receiving only the first part.
const MAX_BATCH_BYTES: usize = UPDATE_BYTES / 4;

/// A room's accepted but not yet delivered messages, oldest first.
#[derive(Default)]
pub(super) struct PendingMessages {
    messages: VecDeque<PendingMessage>,
    bytes: usize,
}

struct PendingMessage {
    commit: CommitState,
    /// The original stanza, as received from the sender.
    stanza: Stanza,
    sequence: LogId,
    /// Node and number of the request to ack.
    request: (u64, i64),
    request_id: Option<RequestId>,
    provenance: Option<Provenance>,
    notifications: Vec<Notification>,
    /// The logged message, and whether it counts against the archive quota for strangers.
    log_entry: Option<(Arc<LoggedMessage>, bool)>,
    /// Keeps `Router::settled` waiting until the message has been sent.
    work: WorkGuard,
}

/// Progress of a message's database write.
enum CommitState {
    Waiting(persist::CommitReceiver),
    Done(Result<(), StorageError>),
}

impl PendingMessages {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.messages.len() >= MAX_PENDING || self.bytes >= MAX_PENDING_BYTES
    }

    /// Returns whether `message` duplicates a pending one.
    pub(super) fn has_duplicate(&self, message: &Provenance) -> bool {
        let mut pending = self.messages.iter().filter_map(|pending| pending.provenance);
        pending.any(|pending| message.duplicates(&pending))
    }

    /// Waits until the oldest message's commit completes, or forever if the queue is empty. Cancel-safe.
    pub(super) async fn ready(&mut self) {
        poll_fn(|cx| self.poll_first(cx)).await;
    }

    fn poll_first(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(first) = self.messages.front_mut() else {
            return Poll::Pending;
        };
        if let CommitState::Waiting(appended) = &mut first.commit {
            first.commit = CommitState::Done(ready!(Pin::new(appended).poll(cx)).unwrap_or(Err(StorageError::Closed)));
        }
        Poll::Ready(())
    }

    /// Pops the oldest message if its commit has completed, successfully or not.
    fn take_finished(&mut self) -> Option<PendingMessage> {
        if self.poll_first(&mut Context::from_waker(Waker::noop())).is_pending() {
            return None;
        }
        self.messages
            .pop_front()
            .inspect(|first| self.bytes -= first.stanza.size())
    }
}

impl Room {
    /// Returns whether a request can be handled without draining the pipeline. It must be an occupant's groupchat
    /// message and not a duplicate of a pending one.
    pub(super) fn can_pipeline(&self, node: u64, request_id: RequestId, stanza: &Stanza) -> bool {
        let is_duplicate = |message: &PendingMessage| {
            message.request_id == Some(request_id)
                || message.request.0 == node && message.request.1 >= request_id.number
        };
        stanza.kind == Kind::Message(MessageType::Groupchat)
            && stanza
                .from
                .as_ref()
                .is_some_and(|sender| self.state.occupants.session_node(sender) == Some(node))
            && !self.pending.is_full()
            && !self.pending.messages.iter().any(is_duplicate)
    }

    /// Queues a message for commit and makes `after` the current state.
    pub(super) fn add_pending(
        &mut self,
        room_id: RoomId,
        (after, output): (RoomState, Output),
        (stanza, sequence): (&Stanza, LogId),
        request: (u64, i64),
    ) -> Result<(), StanzaError> {
        self.pin_writer();
        let stranger_domain = persist::stranger_origin(&self.cx, &after, &output);
        let appended = persist::append(
            &self.cx,
            room_id,
            &after,
            &output,
            &self.shared.settings.load(),
            stranger_domain,
            self.writer,
        );
        let appended = appended.map_err(|error| self.storage_error(error))?;
        let commit = appended.map_or(CommitState::Done(Ok(())), CommitState::Waiting);
        let is_stranger = stranger_domain.is_some();

        self.state = after;
        self.pending.bytes += stanza.size();
        self.pending.messages.push_back(PendingMessage {
            commit,
            stanza: stanza.clone(),
            sequence,
            request,
            request_id: output.broadcast_request_id,
            provenance: output.provenance,
            notifications: output.notifications,
            log_entry: output.message.map(|message| (message, is_stranger)),
            work: self.cx.begin_work(),
        });
        if self.pending.is_full() {
            self.cx.storage().log().commit_soon();
        }
        Ok(())
    }

    /// Waits for all pending commits and sends the messages. Returns the IDs of those that could not be stored.
    pub(super) async fn flush_pending(&mut self) -> Vec<LogId> {
        let mut failed_ids = Vec::new();
        while !self.pending.is_empty() {
            self.pending.ready().await;
            failed_ids.extend(self.send_committed().await);
        }
        failed_ids
    }

    /// Sends the committed messages at the front of the queue, in batches. Returns the IDs of those that could not be
    /// stored.
    pub(super) async fn send_committed(&mut self) -> Vec<LogId> {
        self.has_lost_claim |= !self.wait_until_active().await;
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut failed_ids = Vec::new();
        while let Some(message) = self.pending.take_finished() {
            bytes += message.stanza.size();
            if bytes > MAX_BATCH_BYTES || matches!(message.commit, CommitState::Done(Err(_))) {
                self.send_batch(std::mem::take(&mut batch));
                bytes = message.stanza.size();
            }
            if let CommitState::Done(Err(error)) = &message.commit {
                let error = self.storage_error(error.clone());
                self.roll_back(&message, &error);
                failed_ids.push(message.sequence);
            } else {
                batch.push(message);
            }
        }
        self.send_batch(batch);
        if self.pending.is_empty() {
            // Free the buffer while the room is idle.
            self.pending = PendingMessages::default();
        }
        failed_ids
    }

    fn send_batch(&mut self, messages: Vec<PendingMessage>) {
        let Some(sequence) = messages.last().map(|last| last.sequence) else {
            return;
        };
        let request_ids: Vec<_> = messages.iter().filter_map(|message| message.request_id).collect();
        let acks: Vec<_> = messages.iter().map(|message| message.request).collect();
        let mut notifications = Vec::new();
        let mut work_guards = Vec::new();
        for message in messages {
            if message.log_entry.is_some() {
                self.last_message = message.sequence;
            }
            if let Some(((stored, is_stranger), room_id)) = message.log_entry.as_ref().zip(self.room_id)
                && let Some(archive) = self.shared.archive.get()
            {
                archive.message_archived(&self.cx, room_id, stored.stanza.size(), *is_stranger);
            }
            (self.absent_queue).send(
                &self.cx,
                &self.shared.absent_budget,
                &self.state,
                &message.notifications,
            );
            self.cx.tracer().trace_distribution(
                &message.stanza,
                self.state.occupants.len(),
                message.log_entry.is_some(),
            );
            notifications.extend(message.notifications);
            work_guards.push(message.work);
        }
        self.publish(&self.state.clone(), sequence, notifications, &request_ids, &acks);
    }

    /// Removes a message that could not be stored from the history cache, and bounces it.
    fn roll_back(&mut self, message: &PendingMessage, error: &StanzaError) {
        Arc::make_mut(&mut self.state.messages).remove(message.sequence);
        // Reuse the message's sequence number. Nodes treat everything up to the latest number as seen, so a new number
        // would wrongly cover messages that are still pending.
        let rejection = self.bounce(&message.stanza, error);
        self.publish(
            &self.state.clone(),
            message.sequence,
            rejection,
            &[],
            &[message.request],
        );
    }
}
