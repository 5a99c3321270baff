//! A bound stream without its connection: the state that resumption moves to the next one, and the end of a session.

use std::{collections::VecDeque, mem, sync::Arc, thread};

use router::{Acks, Delivery, Session};
use tokio::runtime::Handle;

use crate::{Server, client_state::ClientState, resume, stream_management::StreamManagement};

/// State of a stream with a bound resource. On resumption it moves to another connection.
///
/// It may be dropped at any time, for example when a login is cancelled or a task fails. Another task then keeps the
/// stream for its client, or ends the session. A stream kept in this way does not count as a connection. The limit of
/// sessions per account applies to it.
pub(crate) struct BoundStream {
    /// Server that keeps a dropped stream. `None` once the session has ended or moved to another node.
    server: Option<Arc<Server>>,
    pub(crate) session: Arc<Session>,
    pub(crate) management: Option<StreamManagement>,
    pub(crate) client_state: ClientState,
    /// Stanzas from the inbox that are to be written next. Empty between events.
    pub(crate) due: VecDeque<Delivery>,
    /// Stanzas that the socket has not accepted yet. Without stream management, a stanza counts as delivered when the
    /// socket has accepted it, because the client sends no acknowledgement.
    pub(crate) unwritten: VecDeque<Delivery>,
}

impl BoundStream {
    /// Creates the state of a stream whose resource was just bound.
    pub(crate) fn new(server: &Arc<Server>, session: Arc<Session>) -> Self {
        Self {
            server: Some(server.clone()),
            session,
            management: None,
            client_state: ClientState::default(),
            due: VecDeque::new(),
            unwritten: VecDeque::new(),
        }
    }

    /// Whether the client may resume the stream.
    pub(crate) fn is_resumable(&self) -> bool {
        self.management.as_ref().is_some_and(StreamManagement::is_resumable)
    }

    /// Updates the session's statistics after a change of the stream's state.
    pub(crate) fn record_state(&self) {
        let stats = &self.session.stats;
        stats.set_acks(match &self.management {
            None => Acks::Off,
            Some(management) if management.is_resumable() => Acks::Resumable,
            Some(_) => Acks::On,
        });
        stats.set_inactive(self.client_state.is_inactive());
    }

    /// Updates the session's statistics after a write.
    pub(crate) fn record_written(&self, bytes: usize) {
        self.session.stats.wrote(bytes);
        if let Some(management) = &self.management {
            self.session.stats.set_unacked(management.outbox.unacked().len());
        }
    }

    /// Holds back those of the due stanzas that an inactive client gets later.
    pub(crate) fn hold_back(&mut self, max_held: usize) {
        if self.client_state.is_inactive() {
            let due = mem::take(&mut self.due).into_iter();
            self.due = due
                .flat_map(|delivery| self.client_state.filter(delivery, max_held))
                .collect();
        }
    }

    /// Marks the first due stanza as sent. It is kept until the client has it.
    pub(crate) fn mark_sent(&mut self) {
        let Some(delivery) = self.due.pop_front() else { return };
        match &mut self.management {
            Some(management) => management.outbox.push(delivery),
            None => self.unwritten.push_back(delivery),
        }
    }

    /// Stores the due stanzas for the stream's next connection. An inactive client gets only the latest presence of
    /// each sender, as on a connection.
    pub(crate) fn keep_due(&mut self, max_held: usize) {
        self.hold_back(max_held);
        self.keep_all(VecDeque::new());
    }

    /// Stores these stanzas for the stream's next connection, and holds none of them back.
    pub(crate) fn keep_all(&mut self, stanzas: VecDeque<Delivery>) {
        self.due.extend(stanzas);
        while !self.due.is_empty() {
            self.mark_sent();
        }
        self.due = VecDeque::new();
    }

    /// Stanzas that the client may not have received, without held-back presence.
    pub(crate) fn undelivered_mut(&mut self) -> Vec<&mut Delivery> {
        let mut undelivered: Vec<_> = self.unwritten.iter_mut().collect();
        if let Some(management) = &mut self.management {
            undelivered.extend(management.outbox.unacked_mut());
        }
        undelivered.extend(&mut self.due);
        undelivered
    }

    /// Returns the session and the stanzas that its client did not receive. The caller ends the session or moves it to
    /// another node.
    pub(crate) fn into_parts(mut self) -> (Arc<Session>, VecDeque<Delivery>) {
        self.server = None;
        let mut undelivered = mem::take(&mut self.unwritten);
        if let Some(management) = &mut self.management {
            undelivered.extend(management.outbox.take());
        }
        undelivered.extend(self.client_state.take());
        undelivered.append(&mut self.due);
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
            management: self.management.take(),
            client_state: mem::take(&mut self.client_state),
            due: mem::take(&mut self.due),
            unwritten: mem::take(&mut self.unwritten),
        };
        // After a panic the state may be wrong, so the session ends.
        let is_valid = !thread::panicking();
        let streams = server.streams.clone();
        let keeping = async move {
            // Set only here, not when the future is created: a runtime that shuts down drops the future at once. The
            // drop must not start another task.
            bound.server = Some(server.clone());
            if is_valid {
                resume::keep(&server, bound).await;
            } else {
                end(&server, bound).await;
            }
        };
        streams.spawn_on(keeping, &runtime);
    }
}

/// Ends the session. The router decides about stanzas that the client did not receive. The caller must not be
/// cancelled.
pub(crate) async fn end(server: &Server, bound: BoundStream) {
    if let Some(management) = &bound.management {
        server.resumptions.forget(management);
    }
    let (session, undelivered) = bound.into_parts();
    server.router.end(&session, undelivered).await;
}
