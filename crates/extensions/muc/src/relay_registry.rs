//! Registry of this node's relay tasks, one for each room in use.
//!
//! A relay passes stanzas between this node's clients and the room task, which may run on any node. See the `relay`
//! module.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use protocol::{Jid, Stanza};
use router::{AckGuard, Context, MessageIdentity, RoutingState, Session, WorkGuard};
use storage::GroupAffiliations;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::{
    ended_sessions::{DepartureGuard, EndedSessions, ended_sender},
    queues::{QueueBudget, Reservation},
    relay::Relay,
    service::Shared,
    session_id::SessionId,
    session_transfer::arriving_session,
    throttle::{Standing, Standings},
    wire::{Delivery, Payload},
};

/// An event in a task's queue.
pub(crate) struct QueuedEvent<T> {
    pub(crate) event: T,
    /// Keeps `Router::settled` waiting until the task has handled the event.
    pub(crate) work: WorkGuard,
}

/// A task's event queue. Events are boxed because the channel retains capacity for up to 128 of them.
pub(crate) type EventReceiver<T> = UnboundedReceiver<Box<QueuedEvent<T>>>;
/// The sending half of [`EventReceiver`].
pub(crate) type EventSender<T> = UnboundedSender<Box<QueuedEvent<T>>>;

impl<T> QueuedEvent<T> {
    pub(crate) fn new(cx: &Context, event: T) -> Box<Self> {
        let work = cx.begin_work();
        Box::new(Self { event, work })
    }
}

/// Input to a relay task.
pub(crate) enum RelayEvent {
    /// A stanza sent by a client, or by the server on its behalf.
    Stanza(ClientStanza),
    /// A message from a peer, or from the local room task if `node` is `None`.
    Packet { node: Option<u64>, payload: Payload },
    /// Peers have failed, or this node's ID has changed.
    NodesChanged,
    /// Stanzas from the local room task that never reached a failed peer.
    Undelivered { node: u64, deliveries: Vec<Delivery> },
    /// Asks the relay to find the node that runs the room, or to claim the room if a crash has left it without one.
    EnsureOwner,
    /// Timed out waiting for a moved session's previous node to finish delivering.
    ArrivalTimeout(Jid),
    /// An account or a domain was deleted.
    Purge(Jid),
    /// Groups have changed. Carries the prefetched group affiliations, unless the query failed.
    GroupsChanged(Option<Arc<GroupAffiliations>>),
    /// Entries were added to the server's blocklist. The room replies with the number of occupants it removed.
    RemoveBlocked(UnboundedSender<u64>),
    /// The node is shutting down, or no longer serves the room's domain.
    Stop,
}

/// An inbound stanza, with the resources it holds until the room handles it.
pub(crate) struct ClientStanza {
    pub(crate) stanza: Stanza,
    /// Delays the stream management ack until the room has handled the stanza.
    pub(crate) ack_guard: Option<AckGuard>,
    /// Queue capacity, released when the stanza is dropped.
    pub(crate) reservation: Reservation,
    /// See [`RoutingState::screened_recipients`].
    pub(crate) screened_recipients: Vec<Jid>,
    /// See [`RoutingState::identity`].
    pub(crate) identity: Option<MessageIdentity>,
    /// Set if the stanza is the departure of an ended session.
    pub(crate) departure_guard: Option<DepartureGuard>,
    /// See [`Request::session_id`](crate::wire::Request::session_id).
    pub(crate) session_id: Option<SessionId>,
}

impl ClientStanza {
    /// Wraps a stanza that the relay generates on a client's behalf.
    pub(crate) fn internal(stanza: Stanza) -> Self {
        Self {
            stanza,
            ack_guard: None,
            reservation: Reservation::default(),
            screened_recipients: Vec::new(),
            identity: None,
            departure_guard: None,
            session_id: None,
        }
    }
}

/// Handles to the running relays, keyed by room JID.
#[derive(Default)]
pub(crate) struct Relays(Mutex<HashMap<Jid, Entry>>);

struct Entry {
    events: EventSender<RelayEvent>,
    queue: QueueBudget,
    ended_sessions: EndedSessions,
    standings: Standings,
}

impl Relays {
    /// Sends an event to a room's relay, starting the relay if necessary.
    pub(crate) fn send(&self, cx: &Context, shared: &Arc<Shared>, room: &Jid, event: RelayEvent) {
        let mut relays = self.0.lock();
        let entry = get_or_start(&mut relays, cx, shared, room);
        entry.send(cx, event);
    }

    /// Takes the stanza out of `flow` and sends it to the room's relay.
    pub(crate) fn send_stanza(
        &self,
        cx: &Context,
        shared: &Arc<Shared>,
        room: &Jid,
        flow: &mut RoutingState<'_>,
        reservation: Reservation,
    ) {
        let session_id = match flow.sender_session {
            // The server uses a new temporary session for each stanza that it sends on an account's behalf.
            Some(session) if session.jid.is_bare() => None,
            Some(session) => Some(SessionId::of(session)),
            None => arriving_session(&flow.stanza).or_else(|| SessionId::local(cx, flow.stanza.from.as_ref()?)),
        };
        let mut incoming = ClientStanza {
            ack_guard: flow.ack_guard(),
            stanza: flow.take_stanza(),
            reservation,
            screened_recipients: flow.screened_recipients().to_vec(),
            identity: flow.identity,
            departure_guard: None,
            session_id,
        };
        let ended = ended_sender(cx, &incoming.stanza);

        let mut relays = self.0.lock();
        let entry = get_or_start(&mut relays, cx, shared, room);
        incoming.departure_guard = ended.map(|session| entry.ended_sessions.add(session));
        entry.send(cx, RelayEvent::Stanza(incoming));
    }

    /// Sends an ending session's last stanza to the room's relay, if there is one. The session's room traffic is withheld
    /// from now until the room acks the stanza.
    pub(crate) fn notify_session_end(&self, cx: &Context, room: &Jid, session: &Session, stanza: Stanza) {
        if let Some(entry) = self.0.lock().get(room) {
            let incoming = ClientStanza {
                departure_guard: Some(entry.ended_sessions.add(&session.jid)),
                session_id: Some(SessionId::of(session)),
                ..ClientStanza::internal(stanza)
            };
            entry.send(cx, RelayEvent::Stanza(incoming));
        }
    }

    /// Returns a room's queue, or `None` if it has no relay on this node.
    pub(crate) fn queue_budget(&self, room: &Jid) -> Option<QueueBudget> {
        self.0.lock().get(room).map(|entry| entry.queue.clone())
    }

    /// Returns the standing of a session that this node serves.
    pub(crate) fn standing(&self, room: &Jid, session: &Jid) -> Standing {
        let relays = self.0.lock();
        relays.get(room).map_or_default(|entry| entry.standings.get(session))
    }

    /// Sends an event to a room's relay without starting one. Returns `false` if there is none.
    pub(crate) fn notify(&self, cx: &Context, room: &Jid, event: RelayEvent) -> bool {
        let relays = self.0.lock();
        let entry = relays.get(room);
        if let Some(entry) = entry {
            entry.send(cx, event);
        }
        entry.is_some()
    }

    /// Sends an event to every running relay.
    pub(crate) fn notify_all(&self, cx: &Context, event: impl Fn() -> RelayEvent) {
        for entry in self.0.lock().values() {
            entry.send(cx, event());
        }
    }

    /// Notifies the relays for `domain` that its rooms are no longer served.
    pub(crate) fn stop_domain(&self, cx: &Context, domain: &str) {
        for (_, entry) in self.0.lock().iter().filter(|(room, _)| room.domain() == domain) {
            entry.send(cx, RelayEvent::Stop);
        }
    }

    /// Unregisters a relay that is about to exit. Returns `false` if it must keep running because another event has
    /// arrived.
    pub(crate) fn try_remove(&self, room: &Jid, events: &EventReceiver<RelayEvent>) -> bool {
        let mut relays = self.0.lock();
        let is_unused = events.is_empty();
        if is_unused {
            relays.remove(room);
        }
        is_unused
    }
}

fn get_or_start<'a>(relays: &'a mut HashMap<Jid, Entry>, cx: &Context, shared: &Arc<Shared>, room: &Jid) -> &'a Entry {
    // Replace a relay that panicked.
    if relays.get(room).is_some_and(|entry| entry.events.is_closed()) {
        relays.remove(room);
    }
    relays.entry(room.clone()).or_insert_with(|| start(cx, shared, room))
}

fn start(cx: &Context, shared: &Arc<Shared>, room: &Jid) -> Entry {
    // Effectively bounded: `QueueBudget` limits stanzas, and all other events are either responses to them or rare.
    let (events, receiver) = unbounded_channel();
    let ended_sessions = EndedSessions::default();
    let standings = Standings::default();
    let relay = Relay::new(
        cx.clone(),
        Arc::clone(shared),
        room.clone(),
        receiver,
        ended_sessions.clone(),
        standings.clone(),
    );
    tokio::spawn(Box::new(relay).run());
    Entry {
        events,
        queue: QueueBudget::for_room(),
        ended_sessions,
        standings,
    }
}

impl Entry {
    fn send(&self, cx: &Context, event: RelayEvent) {
        // This fails only if the relay panicked, since a relay unregisters before it exits.
        let _ = self.events.send(QueuedEvent::new(cx, event));
    }
}
