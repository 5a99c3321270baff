//! Hooks for an extension that tracks what each device has received, such as push notifications.
//!
//! Pipeline stages (see `stage`) see a stanza on the node that routes it. These hooks run per session on the session's
//! own node, so they also see stanzas that a peer has forwarded.
//!
//! A session is *hibernating* while it is kept alive for a disconnected device that push can wake. A *stranger* is a
//! sender who is neither trusted nor a contact of the recipient.

use std::{any::Any, sync::Arc};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use protocol::{Jid, Stanza};
use serde::{Deserialize, Serialize};
use storage::LogId;

use crate::{
    Account, Context, Delivery, EnqueueError, JoinedRoom, Router, RoutingState, Session, SessionEntry,
    TransferredSession,
};

/// Session lifecycle and delivery callbacks. Synchronous methods may run while the router holds a lock, and must not
/// block.
#[async_trait]
pub trait DeviceHooks: Any + Send + Sync {
    /// Queues a new stanza for the session. Implementations must call `enqueue` exactly once and return its result.
    fn queue(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        delivery: Delivery,
        enqueue: &dyn Fn(Delivery) -> Result<(), EnqueueError>,
    ) -> Result<(), EnqueueError>;

    /// Returns whether the session should receive a stanza that is not stored in the message log.
    fn should_deliver(&self, session: &Session, stanza: &Stanza) -> bool;

    /// Called when a peer forwards a stanza for the session. The stanza is queued once the returned future completes.
    fn inspect_forwarded<'a>(&'a self, session: &'a Session, stanza: &'a Stanza) -> Option<BoxFuture<'a, ()>>;

    /// Called when a message was stored offline because no session accepted it.
    fn stored_offline(&self, flow: &RoutingState<'_>, account: &Account);

    /// Called when a peer forwards a stored message for a session that has ended.
    fn recipient_gone(&self, router: &Arc<Router>, session: &Jid, message: &Stanza);

    /// See [`Context::send_to_absent`].
    async fn send_to_absent(&self, router: &Arc<Router>, message: Stanza, present: &[Jid]);

    /// Called before presence from the client is processed.
    fn presence_sending(&self, session: &Session, presence: &Stanza);

    /// Called when presence from the client was rejected.
    fn presence_rejected(&self, session: &Session, presence: &Stanza);

    /// Called when presence arrives for the session's full JID. Returns whether it means that the session joined a
    /// room.
    fn directed_presence(&self, router: &Arc<Router>, session: &Arc<Session>, presence: &Stanza) -> bool;

    /// Called when the session's old node forwards room presence, which the rooms passed to [`Self::moved_here`] may
    /// already reflect.
    fn presence_transferred(&self, router: &Arc<Router>, session: &Arc<Session>, presence: &Stanza);

    /// Called for every stanza that the session's old node forwards.
    fn stanza_transferred(&self, session: &Session, stanza: &Stanza);

    /// Called once the session's old node has stopped forwarding stanzas.
    fn transfer_finished(&self, router: &Arc<Router>, session: &Arc<Session>);

    /// Called before presence is queued for the session.
    fn presence_admitted(&self, session: &Session, stanza: &Stanza);

    /// Called after delivering presence for which [`Self::directed_presence`] returned `true`.
    fn room_joined(&self, router: &Arc<Router>, session: &Session);

    /// Called when a session with a push registration sends its initial presence.
    async fn session_available(&self, router: &Arc<Router>, session: &Arc<Session>);

    /// Called when the session sends presence, or is published to a cluster that this node has joined.
    fn session_changed(&self, router: &Arc<Router>, session: &Arc<Session>);

    /// Called when the session loses its connection.
    fn disconnected(&self, router: &Arc<Router>, session: &Session);

    /// Called when the session ends on this node. Returns `true` if it continues elsewhere, in which case its end must
    /// not be announced.
    fn session_ending(&self, router: &Arc<Router>, session: &Session) -> bool;

    /// Called when the session starts moving to another node. This node must not replay the returned messages.
    fn export_room_replay(&self, session: &Session) -> RoomReplay;

    /// Called after the session has moved to another node.
    fn moved_away(&self, router: &Arc<Router>, session: &Session);

    /// Called when the session moves to this node with its joined `rooms`, before it is published.
    fn moved_here(&self, session: &Session, rooms: Vec<JoinedRoom>, replay: RoomReplay);

    /// Called when a stopping peer offers a disconnected session. Returns whether this node accepted it.
    async fn session_offered(&self, router: &Arc<Router>, transferred: TransferredSession) -> bool;

    /// Called when this node rejoins the cluster and finds that `other` holds the session's full JID. If `other` is the
    /// same session, which a peer restored from the database in the meantime, returns `true`. The caller then closes the
    /// local one, which ends silently.
    fn yield_to_adopted(&self, session: &Session, other: &SessionEntry) -> bool;

    /// Called when sessions were lost with their node, before their unacknowledged messages are offered to other
    /// sessions.
    fn sessions_lost(&self, router: &Arc<Router>, lost: &[Arc<SessionEntry>]);

    /// Called when the cluster membership changes.
    fn nodes_changed(&self);

    /// Called when a peer has changed the account's profile (its roster, blocklist, preferences or push registrations).
    fn profile_invalidated(&self, router: &Arc<Router>, account: Arc<Account>);

    /// Called when the account's profile has been reloaded from the database (see `resync`).
    fn profile_reloaded(&self, router: &Arc<Router>, account: &Account);
}

/// A moving session's progress in replaying the room messages that were buffered for its device.
#[derive(Debug, Serialize, Deserialize)]
pub struct RoomReplay {
    /// The messages that the new node has to replay.
    pub scope: RoomReplayScope,
    /// Fingerprints of the room history that the session has received, which the replay must not repeat.
    pub history: Vec<u64>,
}

/// The buffered room messages that are still due to a session. The database may hold others whose deletion is pending.
#[derive(Debug, Default, Serialize, Deserialize)]
pub enum RoomReplayScope {
    /// All of the device's messages.
    #[default]
    All,
    /// The messages with a lower ID. The session buffered the others itself.
    Before(LogId),
    /// The messages with these IDs, in ascending order.
    Only(Vec<LogId>),
}

impl RoomReplayScope {
    /// Returns whether the message with this ID is due.
    #[must_use]
    pub fn contains(&self, id: LogId) -> bool {
        match self {
            Self::All => true,
            Self::Before(end) => id < *end,
            Self::Only(ids) => ids.binary_search(&id).is_ok(),
        }
    }
}

/// Observes the delivery of one message. See [`RoutingState::observer`].
pub trait DeliveryObserver: Send + Sync {
    /// Called with the full JID of each session, on any node, that receives the message or a carbon of it.
    fn reached(&mut self, session: &Jid);

    /// Called once the message has been delivered or stored.
    fn finished(&self, router: &Arc<Router>, account: &Arc<Account>);
}

/// Per-session state owned by the [`DeviceHooks`].
pub trait DeviceState: Any + std::fmt::Debug + Send + Sync {
    /// See [`Session::confirm`].
    fn confirm(&self, delivery: &Delivery);

    /// See [`Session::has_pending_push`].
    fn has_pending_push(&self) -> bool;

    /// Called when the client reconnects.
    fn reconnected(&self);

    /// Returns whether the stream is resumable and hibernation is enabled.
    fn is_resumable(&self) -> bool;

    /// Returns whether the session is hibernating.
    fn is_hibernating(&self) -> bool;

    /// Returns the rooms that the session has joined.
    fn joined_rooms(&self) -> Vec<JoinedRoom>;

    /// Returns whether a joined room has revealed the session's full JID to the stranger `sender`.
    fn is_jid_revealed_to(&self, sender: &Jid) -> bool;

    /// Returns the bare JIDs of all strangers to whom a room has revealed the session's full JID.
    fn room_viewers(&self) -> Vec<String>;
}

impl Session {
    /// Returns the session's [`DeviceHooks`] state, creating it on first use.
    ///
    /// # Panics
    ///
    /// Panics if an earlier call used a different `T`.
    #[must_use]
    pub fn device_state<T: DeviceState + Default>(&self) -> &T {
        let state = self.device.get_or_init(|| Box::new(T::default()));
        let state: &dyn Any = &**state;
        state.downcast_ref().expect("a router uses a single device state type")
    }

    /// Records that the client acknowledged a stanza (XEP-0198) or, without stream management, that the stanza was
    /// written to the socket.
    pub fn confirm(&self, delivery: &Delivery) {
        self.pending_acks.confirm(delivery);
        self.confirm_carbon(delivery);
        if let Some(device) = self.device.get() {
            device.confirm(delivery);
        }
    }

    /// Returns whether an unacknowledged stanza will wake the device unless the client acks it soon.
    #[must_use]
    pub fn has_pending_push(&self) -> bool {
        self.device.get().is_some_and(|device| device.has_pending_push())
    }

    /// Returns whether the session will hibernate if it loses its connection.
    #[must_use]
    pub fn can_hibernate(&self) -> bool {
        self.has_push() && self.device.get().is_some_and(|device| device.is_resumable())
    }

    /// Returns whether the session is currently hibernating.
    #[must_use]
    pub fn is_hibernating(&self) -> bool {
        self.device.get().is_some_and(|device| device.is_hibernating())
    }

    /// Returns the session's joined rooms, for handover to another node.
    #[must_use]
    pub fn joined_rooms(&self) -> Vec<JoinedRoom> {
        self.device.get().map_or_default(|device| device.joined_rooms())
    }

    /// Returns whether a room has revealed the session's full JID to the stranger `sender`.
    pub(crate) fn is_jid_revealed_to(&self, sender: &Jid) -> bool {
        self.device
            .get()
            .is_some_and(|device| device.is_jid_revealed_to(sender))
    }

    /// Returns the bare JIDs of all strangers to whom a room has revealed the session's full JID.
    pub(crate) fn room_viewers(&self) -> Vec<String> {
        self.device.get().map_or_default(|device| device.room_viewers())
    }
}

impl Router {
    /// Returns the installed device hooks.
    #[must_use]
    pub fn device_hooks(&self) -> &dyn DeviceHooks {
        &*self.device_hooks
    }

    /// Queues a new stanza with `enqueue`, passing it through [`DeviceHooks::queue`].
    pub(crate) fn enqueue_with_hooks(
        self: &Arc<Self>,
        session: &Arc<Session>,
        delivery: Delivery,
        enqueue: impl Fn(Delivery) -> Result<(), EnqueueError>,
    ) -> Result<(), EnqueueError> {
        self.device_hooks.queue(self, session, delivery, &enqueue)
    }
}

impl Context {
    /// Delivers a local room's message to a local member who opted to receive messages while absent.
    ///
    /// The message is addressed to the member's bare JID, and `present` lists the member's full JIDs that are in the
    /// room. Errors are not reported to the room.
    pub async fn send_to_absent(&self, message: Stanza, present: &[Jid]) {
        self.router
            .device_hooks
            .send_to_absent(&self.router, message, present)
            .await;
    }

    /// Queues a new stanza for a session. If the stanza needs the user's attention and the client does not acknowledge
    /// it in time, the device is woken.
    ///
    /// # Errors
    /// Fails if the session has ended or is being closed for reading too slowly.
    pub fn enqueue_with_hooks(&self, session: &Arc<Session>, delivery: Delivery) -> Result<(), EnqueueError> {
        self.router
            .enqueue_with_hooks(session, delivery, |delivery| session.inbox.push(delivery))
    }
}
