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
use storage::{Appended, LogId, RoomNumber, StorageError};

use super::Room;
use crate::{
    fan_out::UPDATE_BYTES,
    logged::{LoggedMessage, Origin},
    notification::Notification,
    persist,
    room_request::Output,
    state::{MESSAGES_MAX, MESSAGES_MAX_BYTES, RoomState},
};

/// Maximum number of pending messages.
///
/// After a failover, the senders' nodes resend all pending messages, some of which may already be stored. The node that
/// takes over the room recognizes these duplicates only if they fit in the history that it loads.
const PENDING_MAX: usize = MESSAGES_MAX / 3;
/// Total size at which the pipeline stops accepting messages.
const PENDING_BYTES_MAX: usize = MESSAGES_MAX_BYTES / 8;

/// Maximum size of the messages sent to the nodes as one batch.
///
/// A batch, including the elements that the room adds, must fit in a single node-to-node update. If it were split, a
/// node would mark the whole batch as seen after receiving only the first part.
const BATCH_BYTES_MAX: usize = UPDATE_BYTES / 4;

/// A room's accepted but not yet delivered messages, oldest first.
#[derive(Default)]
pub(super) struct Pending {
    messages: VecDeque<PendingMessage>,
    bytes: usize,
}

struct PendingMessage {
    commit: Commit,
    /// The original stanza, as received from the sender.
    stanza: Stanza,
    sequence: LogId,
    /// Node and number of the request to ack.
    request: (u64, i64),
    origin: Option<Origin>,
    notifications: Vec<Notification>,
    /// The logged message, and whether it counts against the archive quota for strangers.
    stored: Option<(Arc<LoggedMessage>, bool)>,
    /// Keeps `Router::settled` waiting until the message has been sent.
    work: WorkGuard,
}

/// Progress of a message's database write.
enum Commit {
    Waiting(Appended),
    Done(Result<(), StorageError>),
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.messages.len() >= PENDING_MAX || self.bytes >= PENDING_BYTES_MAX
    }

    /// Waits until the oldest message's commit completes, or forever if the queue is empty. Cancel-safe.
    pub(super) async fn ready(&mut self) {
        poll_fn(|cx| self.poll_first(cx)).await;
    }

    fn poll_first(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(first) = self.messages.front_mut() else {
            return Poll::Pending;
        };
        if let Commit::Waiting(appended) = &mut first.commit {
            first.commit = Commit::Done(ready!(Pin::new(appended).poll(cx)));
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
    pub(super) fn can_pipeline(&self, node: u64, origin: Origin, stanza: &Stanza) -> bool {
        let is_duplicate = |message: &PendingMessage| {
            message.origin == Some(origin) || message.request.0 == node && message.request.1 >= origin.number
        };
        stanza.kind == Kind::Message(MessageType::Groupchat)
            && stanza
                .from
                .as_ref()
                .is_some_and(|sender| self.state.occupants.node_of(sender) == Some(node))
            && !self.pending.is_full()
            && !self.pending.messages.iter().any(is_duplicate)
    }

    /// Queues a message for commit and makes `after` the current state.
    pub(super) fn add_pending(
        &mut self,
        number: RoomNumber,
        (after, output): (RoomState, Output),
        (stanza, sequence): (&Stanza, LogId),
        request: (u64, i64),
    ) -> Result<(), StanzaError> {
        let log = self.cx.storage().log();
        let stranger = persist::stranger_origin(&self.cx, &after, &output);
        let appended = persist::append(
            &self.cx,
            number,
            &after,
            &output,
            &self.shared.settings.load(),
            stranger,
        );
        let appended = appended.map_err(|error| self.storage_error(error))?;
        let commit = appended.map_or(Commit::Done(Ok(())), Commit::Waiting);
        let is_stranger = stranger.is_some();

        self.state = after;
        self.pending.bytes += stanza.size();
        self.pending.messages.push_back(PendingMessage {
            commit,
            stanza: stanza.clone(),
            sequence,
            request,
            origin: output.broadcast_origin,
            notifications: output.notifications,
            stored: output.message.map(|message| (message, is_stranger)),
            work: self.cx.begin_work(),
        });
        if self.pending.is_full() {
            log.commit_soon();
        }
        Ok(())
    }

    /// Waits for all pending commits and sends the messages. Returns the IDs of those that could not be stored.
    pub(super) async fn flush_pending(&mut self) -> Vec<LogId> {
        let mut rejected = Vec::new();
        while !self.pending.is_empty() {
            self.pending.ready().await;
            rejected.extend(self.send_finished().await);
        }
        rejected
    }

    /// Sends the committed messages at the front of the queue, in batches. Returns the IDs of those that could not be
    /// stored.
    pub(super) async fn send_finished(&mut self) -> Vec<LogId> {
        self.has_lost_claim |= !self.wait_until_active().await;
        let mut stored = Vec::new();
        let mut bytes = 0;
        let mut rejected = Vec::new();
        while let Some(message) = self.pending.take_finished() {
            bytes += message.stanza.size();
            if bytes > BATCH_BYTES_MAX || matches!(message.commit, Commit::Done(Err(_))) {
                self.send_batch(std::mem::take(&mut stored));
                bytes = message.stanza.size();
            }
            if let Commit::Done(Err(error)) = &message.commit {
                let error = self.storage_error(error.clone());
                self.roll_back(&message, &error);
                rejected.push(message.sequence);
            } else {
                stored.push(message);
            }
        }
        self.send_batch(stored);
        if self.pending.is_empty() {
            // Free the buffer while the room is idle.
            self.pending = Pending::default();
        }
        rejected
    }

    fn send_batch(&mut self, messages: Vec<PendingMessage>) {
        let Some(sequence) = messages.last().map(|last| last.sequence) else {
            return;
        };
        let origins: Vec<_> = messages.iter().filter_map(|message| message.origin).collect();
        let requests: Vec<_> = messages.iter().map(|message| message.request).collect();
        let mut notifications = Vec::new();
        let mut work_guards = Vec::new();
        for message in messages {
            if let Some(((stored, is_stranger), number)) = message.stored.as_ref().zip(self.number)
                && let Some(archive) = self.shared.archive.get()
            {
                archive.message_archived(&self.cx, number, stored.stanza.size(), *is_stranger);
            }
            (self.absent).send(&self.cx, &self.shared.absent, &self.state, &message.notifications);
            self.cx
                .tracer()
                .trace_distribution(&message.stanza, self.state.occupants.len(), message.stored.is_some());
            notifications.extend(message.notifications);
            work_guards.push(message.work);
        }
        self.publish(&self.state.clone(), sequence, notifications, &origins, &requests);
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
