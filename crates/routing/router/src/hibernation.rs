//! The interface between client streams and hibernation.
//!
//! *Hibernation* keeps the session of a disconnected device alive for days, provided that a push notification can wake
//! the device. The session's state is saved in the database as a *record*, so that it can be restored if its node
//! stops.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use async_trait::async_trait;
use storage::StorageError;

use crate::{Account, BoxFuture, Delivery, Router, Session};

/// The hibernation operations available to client streams.
#[async_trait]
pub trait Hibernation: Send + Sync {
    /// Marks the stream as resumable under `id`. If the device is registered for push notifications, the session may
    /// hibernate for `hibernation_secs` seconds.
    fn set_resumable(&self, router: &Arc<Router>, session: &Arc<Session>, id: &str, hibernation_secs: u32);

    /// Hibernates an [eligible](Session::can_hibernate) session. Called after [`Router::on_disconnected`].
    async fn hibernate(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        stream: DisconnectedStream<'_>,
    ) -> Box<dyn HibernatedSession>;

    /// Finds the hibernating session for a stream that could not be resumed. `h` is the number of stanzas that the
    /// client has received.
    async fn find_hibernated(
        &self,
        router: &Arc<Router>,
        account: &Account,
        id: &str,
        h: u32,
    ) -> Option<HibernatedStream>;

    /// Assigns a device's push registrations to its session, including those made under `former_resource`.
    async fn assign_push_registrations(
        &self,
        router: &Arc<Router>,
        session: &Session,
        former_resource: Option<&str>,
    ) -> Result<(), StorageError>;

    /// Hands hibernating sessions over to peers or to the database before this node stops.
    async fn hand_over_hibernated(&self);

    /// Waits until the pending session records are written.
    async fn flush_records(&self, router: &Arc<Router>);
}

/// A hibernating session that still retains its stream state.
#[async_trait]
pub trait HibernatedSession: Send {
    /// Processes stanzas and timers. While the stream is resumable, polls `wants_resume` between events and returns
    /// [`HibernationEvent::Handled`] once it is `true`. Not cancel-safe.
    async fn hibernate_until(&mut self, wants_resume: &mut (dyn FnMut() -> bool + Send)) -> HibernationEvent;

    /// Called when this node is shutting down. Arranges for the session to be restored from its record after it ends
    /// here.
    fn persist_across_shutdown(&self);

    /// Ends hibernation because the client is resuming its stream, and returns the stanzas to deliver.
    #[must_use]
    fn wake(self: Box<Self>) -> VecDeque<Delivery>;

    /// Consumes a session that is ending, and returns the stanzas that it accumulated.
    #[must_use]
    fn into_backlog(self: Box<Self>) -> VecDeque<Delivery>;

    /// Keeps hibernating without resumption until the session ends or leaves this node. `unacked` holds the stanzas
    /// that the stream retained for retransmission.
    fn run(self: Box<Self>, unacked: VecDeque<Delivery>) -> BoxFuture<()>;
}

/// A stream that has just lost its connection.
pub struct DisconnectedStream<'a> {
    /// Number of stanzas handled from the client, if known.
    pub handled: Option<u32>,
    /// Number of stanzas that the client has acknowledged, modulo 2³².
    pub acked: u32,
    /// The unacknowledged stanzas, in order.
    pub unacked: Vec<&'a Delivery>,
    /// The resumption window that applies if the device loses its push registration.
    pub resume_timeout: Duration,
}

/// The reason [`HibernatedSession::hibernate_until`] returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HibernationEvent {
    /// The session processed an event, and a client may be waiting to resume the stream.
    Handled,
    /// The stream is no longer resumable. Continue with [`HibernatedSession::run`].
    Unresumable,
    /// Hibernation expired or the session was closed. The caller must end the session.
    End,
}

/// A stream that can no longer be resumed, but whose session is still hibernating.
#[derive(Debug)]
pub struct HibernatedStream {
    /// The session's resourcepart.
    pub resource: String,
    /// Number of stanzas handled from the client, if known.
    pub handled: Option<u32>,
}

impl Router {
    /// Returns the installed hibernation extension.
    #[must_use]
    pub fn hibernation(&self) -> &dyn Hibernation {
        &*self.hibernation
    }
}
