//! Hooks for an extension that tracks what each device has received, such as push notifications.
//!
//! Unlike stages, they concern one session, and also see stanzas that another node has routed.

use std::{any::Any, sync::Arc};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use protocol::{Jid, Stanza};

use crate::{
    Account, Context, Delivery, EnteredRoom, Flow, Refused, Router, Session, SessionEntry, TransferredSession,
};

/// Events in the life of a session. Synchronous methods may be called under a routing guard, and must not block.
#[async_trait]
pub trait DeviceHooks: Any + Send + Sync {
    /// Must queue a new stanza for the session by calling `put` exactly once, and return its result.
    fn queue(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        delivery: Delivery,
        put: &dyn Fn(Delivery) -> Result<(), Refused>,
    ) -> Result<(), Refused>;

    /// Whether the session should get a stanza that has no row in the message log.
    fn is_wanted(&self, session: &Session, stanza: &Stanza) -> bool;

    /// Another node has sent a stanza for the session. It is queued after the returned work.
    fn inspect_forwarded<'a>(&'a self, session: &'a Session, stanza: &'a Stanza) -> Option<BoxFuture<'a, ()>>;

    /// No session took the message, and it is stored.
    fn stored_offline(&self, flow: &Flow<'_>, account: &Account);

    /// Another node has sent a stored message for a session that has ended.
    fn recipient_gone(&self, router: &Arc<Router>, session: &Jid, message: &Stanza);

    /// See [`Context::send_to_absent`].
    async fn send_to_absent(&self, router: &Arc<Router>, message: Stanza, present: &[Jid]);

    /// The client's presence is about to be handled.
    fn presence_sending(&self, session: &Session, presence: &Stanza);

    /// The client's presence was rejected.
    fn presence_refused(&self, session: &Session, presence: &Stanza);

    /// Presence for the session's full JID has arrived. Returns whether the session has entered a room.
    fn directed_presence(&self, router: &Arc<Router>, session: &Arc<Session>, presence: &Stanza) -> bool;

    /// Presence is about to be queued for the session.
    fn presence_admitted(&self, session: &Session, stanza: &Stanza);

    /// Follows the delivery of presence for which [`Self::directed_presence`] returned true.
    fn room_entered(&self, router: &Arc<Router>, session: &Session);

    /// A session with a push registration has sent its initial presence.
    async fn session_available(&self, router: &Arc<Router>, session: &Arc<Session>);

    /// The session has sent presence, or was published to a cluster that this node has joined.
    fn session_changed(&self, router: &Arc<Router>, session: &Arc<Session>);

    /// The session has lost its connection.
    fn disconnected(&self, router: &Arc<Router>, session: &Session);

    /// The session ends on this node. Returns true if it continues elsewhere, so its end must not be announced.
    fn session_ending(&self, router: &Arc<Router>, session: &Session) -> bool;

    /// The session has moved to another node.
    fn moved_away(&self, router: &Arc<Router>, session: &Session);

    /// The session is moving to this node with these rooms, and is not published yet.
    fn moved_here(&self, session: &Session, rooms: Vec<EnteredRoom>);

    /// A stopping node offers a disconnected session. Returns whether this node has taken it.
    async fn session_offered(&self, router: &Arc<Router>, transferred: TransferredSession) -> bool;

    /// After a rejoin, `other` has the session's full JID. If it is the same session, closes this one and returns true.
    fn yield_to_adopted(&self, session: &Session, other: &SessionEntry) -> bool;

    /// These sessions were lost with their node. Their rows are not released yet.
    fn sessions_lost(&self, router: &Arc<Router>, lost: &[Arc<SessionEntry>]);

    /// The cluster's membership has changed.
    fn nodes_changed(&self);

    /// Another node has changed the account's profile.
    fn profile_invalidated(&self, router: &Arc<Router>, account: Arc<Account>);

    /// A resync has reloaded the account's profile.
    fn profile_reloaded(&self, router: &Arc<Router>, account: &Account);
}

/// Follows the delivery of one message: see [`Flow::observer`].
pub trait DeliveryObserver: Send + Sync {
    /// The session with this full JID, on any node, gets the message or a carbon of it.
    fn reached(&mut self, session: &Jid);

    /// The message has been delivered or stored.
    fn finished(&self, router: &Arc<Router>, account: &Arc<Account>);
}

/// The state that [`DeviceHooks`] keep in a session.
pub trait DeviceState: Any + std::fmt::Debug + Send + Sync {
    /// See [`Session::confirm`].
    fn confirm(&self, delivery: &Delivery);

    /// See [`Session::has_unconfirmed`].
    fn has_unconfirmed(&self) -> bool;

    /// The client has a new connection.
    fn reconnected(&self);

    /// Whether the stream is resumable and hibernation is enabled.
    fn is_resumable(&self) -> bool;

    /// Whether the session is hibernating.
    fn is_asleep(&self) -> bool;

    /// The rooms that the session is in.
    fn entered_rooms(&self) -> Vec<EnteredRoom>;

    /// Whether one of these rooms has shown the session's full JID to this stranger.
    fn is_shown_to(&self, sender: &Jid) -> bool;

    /// Bare JIDs of all such strangers.
    fn room_viewers(&self) -> Vec<String>;
}

impl Session {
    /// The state of the [`DeviceHooks`], which the first call creates.
    ///
    /// # Panics
    ///
    /// If an earlier call asked for another type.
    #[must_use]
    pub fn device_state<T: DeviceState + Default>(&self) -> &T {
        let state = self.device.get_or_init(|| Box::new(T::default()));
        let state: &dyn Any = &**state;
        state.downcast_ref().expect("a router has one type of device state")
    }

    /// Records that the client has a stanza: it has acknowledged it (XEP-0198). Without stream management, the socket
    /// has accepted it.
    pub fn confirm(&self, delivery: &Delivery) {
        self.pending_acks.confirm(delivery);
        if let Some(device) = self.device.get() {
            device.confirm(delivery);
        }
    }

    /// Whether the device is woken unless its client acknowledges a stanza soon.
    #[must_use]
    pub fn has_unconfirmed(&self) -> bool {
        self.device.get().is_some_and(|device| device.has_unconfirmed())
    }

    /// Whether the session sleeps if it loses its connection.
    #[must_use]
    pub fn can_sleep(&self) -> bool {
        self.has_push() && self.device.get().is_some_and(|device| device.is_resumable())
    }

    /// Whether the session sleeps now.
    #[must_use]
    pub fn is_asleep(&self) -> bool {
        self.device.get().is_some_and(|device| device.is_asleep())
    }

    /// Rooms of the session, for the node that takes it over.
    pub(crate) fn entered_rooms(&self) -> Vec<EnteredRoom> {
        self.device
            .get()
            .map(|device| device.entered_rooms())
            .unwrap_or_default()
    }

    /// Whether a room has shown the full JID to this stranger.
    pub(crate) fn is_shown_to(&self, sender: &Jid) -> bool {
        self.device.get().is_some_and(|device| device.is_shown_to(sender))
    }

    /// Bare JIDs of all such strangers.
    pub(crate) fn room_viewers(&self) -> Vec<String> {
        self.device
            .get()
            .map(|device| device.room_viewers())
            .unwrap_or_default()
    }
}

impl Router {
    /// The implementation of the device hooks.
    #[must_use]
    pub fn device_hooks(&self) -> &dyn DeviceHooks {
        &*self.device_hooks
    }

    /// Queues a new stanza with `put`, by way of [`DeviceHooks::queue`].
    pub(crate) fn queue_watched(
        self: &Arc<Self>,
        session: &Arc<Session>,
        delivery: Delivery,
        put: impl Fn(Delivery) -> Result<(), Refused>,
    ) -> Result<(), Refused> {
        self.device_hooks.queue(self, session, delivery, &put)
    }
}

impl Context {
    /// Passes a message of a local room to a local member who has asked for it. Its recipient is the bare JID.
    /// `present` has the member's full JIDs that are in the room. The room gets no error.
    pub async fn send_to_absent(&self, message: Stanza, present: &[Jid]) {
        self.router
            .device_hooks
            .send_to_absent(&self.router, message, present)
            .await;
    }

    /// Sends a new stanza to a session. If its user must see it, the device is woken unless the client acknowledges it
    /// in time.
    ///
    /// # Errors
    /// If the session has ended, or is being closed because it reads too slowly.
    pub fn queue_watched(&self, session: &Arc<Session>, delivery: Delivery) -> Result<(), Refused> {
        self.router
            .queue_watched(session, delivery, |delivery| session.inbox.push(delivery))
    }
}
