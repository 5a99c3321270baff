//! The relays of this node: one task for each room that somebody here uses.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use protocol::{Jid, Stanza};
use router::{AckGuard, Context, Flow, WorkGuard};
use storage::GroupAffiliations;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::{
    queues::{Queue, Reserved},
    relay::Relay,
    service::Shared,
    wire::{Content, Delivery},
};

/// An event that waits for a task. The work counts as unfinished until the task has handled it.
pub(crate) struct QueuedEvent<T> {
    pub(crate) event: T,
    pub(crate) work: WorkGuard,
}

/// Events for a task. They are boxed, because a channel keeps room for up to 128 of them.
pub(crate) type Events<T> = UnboundedReceiver<Box<QueuedEvent<T>>>;
/// Sender of [`Events`].
pub(crate) type EventSender<T> = UnboundedSender<Box<QueuedEvent<T>>>;

impl<T> QueuedEvent<T> {
    pub(crate) fn new(cx: &Context, event: T) -> Box<Self> {
        let work = cx.begin_work();
        Box::new(Self { event, work })
    }
}

/// Event for a relay.
pub(crate) enum RelayEvent {
    /// A stanza of a client, or of the server in its name.
    Stanza(ClientStanza),
    /// A message of another node, or of the room on this one, which has no number here.
    Packet { node: Option<u64>, content: Content },
    /// Other nodes have died, or this one has another number.
    NodesChanged,
    /// Stanzas of the room on this node that a node which is gone has not got.
    Undelivered { node: u64, deliveries: Vec<Delivery> },
    /// The room may have no owner after a crash. Finds one.
    Check,
    /// The former node of a client that has moved here has had enough time to deliver everything.
    ArrivalTimeout(Jid),
    /// An account or a domain was deleted.
    Forget(Jid),
    /// Groups have changed. It has their affiliations with many rooms, if the database has answered.
    GroupsChanged(Option<Arc<GroupAffiliations>>),
    /// The block list of the server has grown. The room answers with the number of removed occupants.
    RemoveBlocked(UnboundedSender<u64>),
    /// This node stops.
    Stop,
}

/// A stanza on its way to a room.
pub(crate) struct ClientStanza {
    pub(crate) stanza: Stanza,
    /// Delays the acknowledgement until the room has handled the stanza.
    pub(crate) ack_guard: Option<AckGuard>,
    /// Dropped with the stanza.
    pub(crate) reserved: Reserved,
    /// See [`Flow::screened_recipients`].
    pub(crate) screened_recipients: Vec<Jid>,
}

impl ClientStanza {
    /// A stanza that a relay sends in the name of a client.
    pub(crate) fn of_server(stanza: Stanza) -> Self {
        Self {
            stanza,
            ack_guard: None,
            reserved: Reserved::default(),
            screened_recipients: Vec::new(),
        }
    }
}

/// All relays.
#[derive(Default)]
pub(crate) struct Relays(Mutex<HashMap<Jid, Entry>>);

struct Entry {
    events: EventSender<RelayEvent>,
    queue: Queue,
}

impl Relays {
    /// Passes an event to the relay of a room, which is started if necessary.
    pub(crate) fn send(&self, cx: &Context, shared: &Arc<Shared>, room: &Jid, event: RelayEvent) {
        let mut relays = self.0.lock();
        let entry = get_or_start(&mut relays, cx, shared, room);
        entry.send(cx, event);
    }

    /// Passes a client's stanza to the relay of a room.
    pub(crate) fn send_stanza(
        &self,
        cx: &Context,
        shared: &Arc<Shared>,
        room: &Jid,
        flow: &mut Flow<'_>,
        reserved: Reserved,
    ) {
        let stanza = ClientStanza {
            ack_guard: flow.ack_guard(),
            stanza: flow.take_stanza(),
            reserved,
            screened_recipients: flow.screened_recipients().to_vec(),
        };
        self.send(cx, shared, room, RelayEvent::Stanza(stanza));
    }

    /// The queue of a room; `None` if it has no relay.
    pub(crate) fn queue_of(&self, room: &Jid) -> Option<Queue> {
        self.0.lock().get(room).map(|entry| entry.queue.clone())
    }

    /// Passes an event to a relay that exists. Returns false if there is none.
    pub(crate) fn notify(&self, cx: &Context, room: &Jid, event: RelayEvent) -> bool {
        let relays = self.0.lock();
        let entry = relays.get(room);
        if let Some(entry) = entry {
            entry.send(cx, event);
        }
        entry.is_some()
    }

    /// Passes an event to all relays.
    pub(crate) fn notify_all(&self, cx: &Context, event: impl Fn() -> RelayEvent) {
        for entry in self.0.lock().values() {
            entry.send(cx, event());
        }
    }

    /// Tells the relays of a domain that its rooms are no longer served.
    pub(crate) fn stop_domain(&self, cx: &Context, domain: &str) {
        for (_, entry) in self.0.lock().iter().filter(|(room, _)| room.domain() == domain) {
            entry.send(cx, RelayEvent::Stop);
        }
    }

    /// Removes a relay that ends. Returns false if it has got another event in the meantime.
    pub(crate) fn end(&self, room: &Jid, events: &Events<RelayEvent>) -> bool {
        let mut relays = self.0.lock();
        let is_unused = events.is_empty();
        if is_unused {
            relays.remove(room);
        }
        is_unused
    }
}

fn get_or_start<'a>(relays: &'a mut HashMap<Jid, Entry>, cx: &Context, shared: &Arc<Shared>, room: &Jid) -> &'a Entry {
    // The former relay may have ended by a panic.
    if relays.get(room).is_some_and(|entry| entry.events.is_closed()) {
        relays.remove(room);
    }
    relays.entry(room.clone()).or_insert_with(|| start(cx, shared, room))
}

fn start(cx: &Context, shared: &Arc<Shared>, room: &Jid) -> Entry {
    // `Queue` bounds the stanzas in the channel, and all other events answer them or are rare.
    let (events, receiver) = unbounded_channel();
    let relay = Relay::new(cx.clone(), Arc::clone(shared), room.clone(), receiver);
    tokio::spawn(Box::new(relay).run());
    Entry {
        events,
        queue: Queue::of_room(),
    }
}

impl Entry {
    fn send(&self, cx: &Context, event: RelayEvent) {
        // A relay ends only after it was removed, or by a panic.
        let _ = self.events.send(QueuedEvent::new(cx, event));
    }
}
