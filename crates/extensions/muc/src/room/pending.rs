//! Messages that wait for their commit. The room goes on with the next ones meanwhile, so that many share a commit.
//!
//! Nobody gets a message before it is stored, and all get them in the order in which the room took them. Only plain
//! messages to everybody wait here. Before anything else happens in the room, [`Room::settle`] finishes them all.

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
    logged::{Logged, Origin},
    notification::Notification,
    persist,
    room_request::Output,
    state::{MESSAGES_MAX, MESSAGES_MAX_BYTES, RoomState},
};

/// Maximum number of waiting messages. If this node dies, the next owner has to find them all among the room's last
/// messages, to know them when their nodes send them again.
const PENDING_MAX: usize = MESSAGES_MAX / 3;
/// Their size in bytes from which no further one is taken.
const PENDING_BYTES_MAX: usize = MESSAGES_MAX_BYTES / 8;

/// Size of the messages that are sent together. They have to fit into one update with what the room adds to them, because a
/// node counts them all as seen with the first update.
const TOGETHER_BYTES_MAX: usize = UPDATE_BYTES / 4;

/// The waiting messages of a room, oldest first.
#[derive(Default)]
pub(super) struct Pending {
    messages: VecDeque<PendingMessage>,
    bytes: usize,
}

struct PendingMessage {
    commit: Commit,
    /// The stanza as its sender wrote it.
    stanza: Stanza,
    sequence: LogId,
    /// The request, with its node.
    request: (u64, i64),
    origin: Option<Origin>,
    notifications: Vec<Notification>,
    /// The stored message, and whether it counts for the strangers' part of the archive.
    stored: Option<(Arc<Logged>, bool)>,
    work: WorkGuard,
}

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

    /// Waits until the oldest message can be sent. Never ready if there is none. It is cancel-safe.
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

    /// Removes the oldest message if its commit has ended.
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
    /// Whether a request may be handled while messages wait: it looks like a further one, and repeats none.
    pub(super) fn may_follow_pending(&self, node: u64, origin: Origin, stanza: &Stanza) -> bool {
        let is_repeated = |message: &PendingMessage| {
            message.origin == Some(origin) || message.request.0 == node && message.request.1 >= origin.number
        };
        stanza.kind == Kind::Message(MessageType::Groupchat)
            && stanza
                .from
                .as_ref()
                .is_some_and(|sender| self.state.occupants.node_of(sender) == Some(node))
            && !self.pending.is_full()
            && !self.pending.messages.iter().any(is_repeated)
    }

    /// Makes `after` the state, and queues the message that has led to it.
    pub(super) fn add_pending(
        &mut self,
        number: RoomNumber,
        (after, output): (RoomState, Output),
        (stanza, sequence): (&Stanza, LogId),
        request: (u64, i64),
    ) -> Result<(), StanzaError> {
        let (log, stranger) = (self.cx.storage().log(), persist::stranger(&self.cx, &after, &output));
        let appended = persist::append(
            &self.cx,
            number,
            &after,
            &output,
            &self.shared.settings.load(),
            stranger,
        );
        let appended = appended.map_err(|error| self.not_stored(error))?;
        let commit = appended.map_or(Commit::Done(Ok(())), Commit::Waiting);
        let is_stranger = stranger.is_some();
        self.state = after;
        self.pending.bytes += stanza.size();
        self.pending.messages.push_back(PendingMessage {
            commit,
            stanza: stanza.clone(),
            sequence,
            request,
            origin: output.public,
            notifications: output.notifications,
            stored: output.message.map(|message| (message, is_stranger)),
            work: self.cx.begin_work(),
        });
        if self.pending.is_full() {
            log.commit_soon();
        }
        Ok(())
    }

    /// Waits until all messages are stored, and sends them. Returns those that could not be stored.
    pub(super) async fn settle(&mut self) -> Vec<LogId> {
        let mut refused = Vec::new();
        while !self.pending.is_empty() {
            self.pending.ready().await;
            refused.extend(self.send_finished().await);
        }
        refused
    }

    /// Sends the oldest messages, as far as they are stored. Each node gets them together. Returns those that could not
    /// be stored.
    pub(super) async fn send_finished(&mut self) -> Vec<LogId> {
        self.has_lost_claim |= !self.wait_until_active().await;
        let (mut stored, mut bytes, mut refused) = (Vec::new(), 0, Vec::new());
        while let Some(message) = self.pending.take_finished() {
            bytes += message.stanza.size();
            if bytes > TOGETHER_BYTES_MAX || matches!(message.commit, Commit::Done(Err(_))) {
                self.send_together(std::mem::take(&mut stored));
                bytes = message.stanza.size();
            }
            if let Commit::Done(Err(error)) = &message.commit {
                let error = self.not_stored(error.clone());
                self.take_back(&message, &error);
                refused.push(message.sequence);
            } else {
                stored.push(message);
            }
        }
        self.send_together(stored);
        if self.pending.is_empty() {
            // An idle room needs no buffer.
            self.pending = Pending::default();
        }
        refused
    }

    fn send_together(&mut self, messages: Vec<PendingMessage>) {
        let Some(sequence) = messages.last().map(|last| last.sequence) else {
            return;
        };
        let origins: Vec<_> = messages.iter().filter_map(|message| message.origin).collect();
        let requests: Vec<_> = messages.iter().map(|message| message.request).collect();
        let (mut notifications, mut works) = (Vec::new(), Vec::new());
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
            works.push(message.work);
        }
        self.publish(&self.state.clone(), sequence, notifications, &origins, &requests);
    }

    /// Forgets a message that could not be stored, and tells its sender.
    fn take_back(&mut self, message: &PendingMessage, error: &StanzaError) {
        Arc::make_mut(&mut self.state.messages).remove(message.sequence);
        // A newer sequence number would tell the nodes that they have the messages which still wait.
        let refusal = self.refusal(&message.stanza, error);
        self.publish(&self.state.clone(), message.sequence, refusal, &[], &[message.request]);
    }
}
