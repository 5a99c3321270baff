//! The state of a client stream after resource binding, and the teardown of its session.
//!
//! This state is separate from the connection, so that a client can resume the stream after a disconnect (XEP-0198).

use std::{collections::VecDeque, mem, sync::Arc, thread};

use router::{AckMode, Delivery, Session};
use tokio::runtime::Handle;

use crate::{Server, client_state::ClientState, resume, stream_management::StreamManagement};

/// State of a stream with a bound resource. Resumption moves it to a new connection.
///
/// It is safe to drop this at any time, for example when a login is canceled or a task panics: `Drop` spawns a task
/// that either waits for the client to resume or ends the session. While it waits, the stream counts toward the
/// per-account session limit but not toward connection limits.
pub(crate) struct BoundStream {
    /// Used by `Drop` to recover the stream. `None` once the session has ended or moved to another node.
    server: Option<Arc<Server>>,
    pub(crate) session: Arc<Session>,
    pub(crate) stream_management: Option<StreamManagement>,
    pub(crate) client_state: ClientState,
    /// Stanzas taken from the session's inbox that are to be written next. The event loop drains this queue before it
    /// handles another event.
    pub(crate) outgoing: VecDeque<Delivery>,
    /// Stanzas not yet flushed to the socket. Without stream management the client sends no acks, so a stanza counts as
    /// delivered once it is flushed.
    pub(crate) unflushed: VecDeque<Delivery>,
}

impl BoundStream {
    pub(crate) fn new(server: &Arc<Server>, session: Arc<Session>) -> Self {
        Self {
            server: Some(server.clone()),
            session,
            stream_management: None,
            client_state: ClientState::default(),
            outgoing: VecDeque::new(),
            unflushed: VecDeque::new(),
        }
    }

    pub(crate) fn is_resumable(&self) -> bool {
        self.stream_management
            .as_ref()
            .is_some_and(StreamManagement::is_resumable)
    }

    /// Returns whether a client that has received `h` stanzas has missed one that can no longer be resent.
    pub(crate) fn has_gap_after(&self, h: u32) -> bool {
        self.stream_management
            .as_ref()
            .is_some_and(|stream_management| stream_management.outbox.has_missed_presumed(h))
    }

    /// Copies the stream management mode and client state to the session's statistics.
    pub(crate) fn update_session_stats(&self) {
        let stats = &self.session.stats;
        stats.set_acks(match &self.stream_management {
            None => AckMode::Off,
            Some(stream_management) if stream_management.is_resumable() => AckMode::Resumable,
            Some(_) => AckMode::On,
        });
        stats.set_inactive(self.client_state.is_inactive());
    }

    /// Updates the session's statistics after a write.
    pub(crate) fn record_written(&self, bytes: usize) {
        self.session.stats.record_bytes_out(bytes);
        if let Some(stream_management) = &self.stream_management {
            self.session.stats.set_unacked(stream_management.outbox.unacked().len());
        }
    }

    /// If the client is inactive (XEP-0352), removes the outgoing stanzas that it does not need yet. Up to `max_held`
    /// presence updates are kept for later.
    pub(crate) fn hold_if_inactive(&mut self, max_held: usize) {
        if self.client_state.is_inactive() {
            let due = mem::take(&mut self.outgoing).into_iter();
            self.outgoing = due
                .flat_map(|delivery| self.client_state.filter(delivery, max_held))
                .collect();
        }
    }

    /// Marks the first outgoing stanza as sent, retaining it until its delivery is confirmed.
    pub(crate) fn mark_sent(&mut self) {
        let Some(delivery) = self.outgoing.pop_front() else {
            return;
        };
        match &mut self.stream_management {
            Some(stream_management) => stream_management.outbox.push(delivery),
            None => self.unflushed.push_back(delivery),
        }
    }

    /// Buffers the outgoing stanzas for the next connection. Inactive clients still receive only the latest presence
    /// from each sender.
    pub(crate) fn buffer_outgoing(&mut self, max_held: usize) {
        self.hold_if_inactive(max_held);
        self.buffer_all(VecDeque::new());
    }

    /// Buffers the outgoing stanzas, followed by `stanzas`, for the next connection, even if the client is inactive.
    pub(crate) fn buffer_all(&mut self, stanzas: VecDeque<Delivery>) {
        self.outgoing.extend(stanzas);
        while !self.outgoing.is_empty() {
            self.mark_sent();
        }
        self.outgoing = VecDeque::new();
    }

    /// Returns the stanzas that the client may not have received, excluding deferred presence.
    pub(crate) fn undelivered_mut(&mut self) -> Vec<&mut Delivery> {
        let mut undelivered: Vec<_> = self.unflushed.iter_mut().collect();
        if let Some(stream_management) = &mut self.stream_management {
            undelivered.extend(stream_management.outbox.unacked_mut());
        }
        undelivered.extend(&mut self.outgoing);
        undelivered
    }

    /// Returns the session and its undelivered stanzas. The caller must end the session or transfer it to another node.
    pub(crate) fn into_parts(mut self) -> (Arc<Session>, VecDeque<Delivery>) {
        self.server = None;
        let mut undelivered = mem::take(&mut self.unflushed);
        if let Some(stream_management) = &mut self.stream_management {
            undelivered.extend(stream_management.outbox.take());
        }
        undelivered.extend(self.client_state.take_held());
        undelivered.append(&mut self.outgoing);
        (self.session.clone(), undelivered)
    }
}

impl Drop for BoundStream {
    fn drop(&mut self) {
        let (Some(server), Ok(runtime)) = (self.server.take(), Handle::try_current()) else {
            return;
        };
        let mut bound = Self {
            server: None,
            session: self.session.clone(),
            stream_management: self.stream_management.take(),
            client_state: mem::take(&mut self.client_state),
            outgoing: mem::take(&mut self.outgoing),
            unflushed: mem::take(&mut self.unflushed),
        };
        // A panic may have left the state inconsistent, so it must not be resumed.
        let is_valid = !thread::panicking();
        let streams = server.streams.clone();
        let recover = async move {
            // Setting `server` re-enables this `Drop` logic, so do it only once the task is running. A runtime that is
            // shutting down drops the future without polling it, and that must not spawn yet another task.
            bound.server = Some(server.clone());
            if is_valid {
                resume::park(&server, bound).await;
            } else {
                end_session(&server, bound).await;
            }
        };
        streams.spawn_on(recover, &runtime);
    }
}

/// Ends the session and hands its undelivered stanzas back to the router.
///
/// This function is not cancel-safe.
pub(crate) async fn end_session(server: &Server, bound: BoundStream) {
    if let Some(stream_management) = &bound.stream_management {
        server.resumptions.mark_ended(stream_management);
    }
    let (session, undelivered) = bound.into_parts();
    server.router.end(&session, undelivered).await;
}
