//! The interface between client streams and hibernation, which keeps the session of a disconnected device for days.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use async_trait::async_trait;
use storage::StorageError;

use crate::{Account, BoxFuture, Delivery, Router, Session};

/// Hibernation, as client streams use it.
#[async_trait]
pub trait Hibernation: Send + Sync {
    /// The client can resume its stream with this ID. With push, it may hibernate for `sleep_secs` seconds.
    fn set_resumable(&self, router: &Arc<Router>, session: &Arc<Session>, id: &str, sleep_secs: u32);

    /// Hibernates a session that [can](Session::can_sleep), after [`Router::on_disconnected`].
    async fn fall_asleep(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        stream: LostStream<'_>,
    ) -> Box<dyn HibernatedSession>;

    /// Finds the hibernating session of a stream that could not be resumed. The client has received `h` stanzas.
    async fn find_sleeping(&self, router: &Arc<Router>, account: &Account, id: &str, h: u32) -> Option<SleepingStream>;

    /// Gives a session its device's push registrations, including those of `former_resource`.
    async fn assign_push(
        &self,
        router: &Arc<Router>,
        session: &Session,
        former_resource: Option<&str>,
    ) -> Result<(), StorageError>;

    /// Moves hibernating sessions to other nodes or to the database, because this node is stopping.
    async fn send_sleepers_away(&self);

    /// Waits until the pending session records are written.
    async fn flush_records(&self, router: &Arc<Router>);
}

/// A hibernating session whose stream is still kept.
#[async_trait]
pub trait HibernatedSession: Send {
    /// Handles stanzas and timers. Between them, while the stream is resumable, it calls `wants_resume`, and returns
    /// [`SleepEvent::Handled`] if that is true. Must not be cancelled.
    async fn sleep_until(&mut self, wants_resume: &mut (dyn FnMut() -> bool + Send)) -> SleepEvent;

    /// Lets the session go on from its record when it ends here, because the node stops.
    fn outlast_node(&self);

    /// Ends the sleep, because the client resumes its stream. Returns the stanzas for it.
    #[must_use]
    fn wake(self: Box<Self>) -> VecDeque<Delivery>;

    /// Returns the collected stanzas of a session that ends.
    #[must_use]
    fn into_backlog(self: Box<Self>) -> VecDeque<Delivery>;

    /// Continues without resumption until the session ends or leaves this node. `unacked` are the stanzas that the
    /// stream has kept for its client.
    fn run(self: Box<Self>, unacked: VecDeque<Delivery>) -> BoxFuture<()>;
}

/// A stream that has just lost its connection.
pub struct LostStream<'a> {
    /// Number of the client's stanzas that were handled, if that is known.
    pub handled: Option<u32>,
    /// Number of stanzas that the client has acknowledged, modulo 2³².
    pub acked: u32,
    /// The stanzas after those, in order.
    pub unacked: Vec<&'a Delivery>,
    /// Time for which the client can resume the stream if its device loses push.
    pub resume_time: Duration,
}

/// Reason why [`HibernatedSession::sleep_until`] returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SleepEvent {
    /// The session has handled something. A client may want to resume its stream.
    Handled,
    /// The session has given up resumption. Continue with [`HibernatedSession::run`].
    Unresumable,
    /// The time is over, or the session was closed. It must be ended.
    End,
}

/// A stream that cannot be resumed, although its session sleeps.
#[derive(Debug)]
pub struct SleepingStream {
    /// Resourcepart of the session.
    pub resource: String,
    /// Number of the client's stanzas that were handled, if that is known.
    pub handled: Option<u32>,
}

impl Router {
    /// The implementation of hibernation.
    #[must_use]
    pub fn hibernation(&self) -> &dyn Hibernation {
        &*self.hibernation
    }
}
