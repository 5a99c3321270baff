//! The task that runs a room on the node that owns it.
//!
//! Stanzas are handled one after another: each is decoded, checked and applied to a copy of the state. Then its changes
//! are stored. Only after that, others are notified. So everything that somebody has seen is in the database, too.
//! Only plain messages do not wait for the commit of the one before.
//!
//! | part | file |
//! |---|---|
//! | life of the task | here |
//! | one request | `requests` |
//! | storing and distributing the effects | `changes` |
//! | messages that wait for their commit | `pending` |
//! | messages in memory | `memory` |
//! | groups whose members have an affiliation | `groups` |
//! | users on the block list of the server | `blocked` |
//! | comparing the room with the database | `resync` |
//! | taking over from another node, and lost nodes | `takeover` |
//! | remote and sleeping occupants, who stay when nodes end | `staying` |
//! | temporary rooms that wait for their occupants to reconnect | `grace` |

mod blocked;
mod changes;
mod grace;
mod groups;
mod memory;
mod pending;
mod requests;
mod resync;
mod staying;
mod takeover;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use protocol::Jid;
use router::{Context, WorkGuard};
use storage::{GroupAffiliations, RoomNumber, StorageError};
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    time::{Instant, sleep, sleep_until},
};

use crate::{
    absent::AbsentMembers,
    affiliations::Affiliations,
    config::Config,
    lasting::{Lasting, StoredSession},
    logged::Origin,
    message_memory::RoomMemory,
    occupant_counts::OccupantCount,
    ownership::RoomClaim,
    persist,
    record::Record,
    relays::{EventSender, Events, QueuedEvent, RelayEvent},
    room_request::Output,
    service::Shared,
    state::RoomState,
    visits::Visits,
    wire::{Content, Delivery},
};
use pending::Pending;
use staying::Missed;
use takeover::Takeover;

pub(crate) use requests::no_such_room;
pub(crate) use resync::RoomResync;

/// Interval for everything that happens without a stanza.
const TICK: Duration = Duration::from_secs(1);
/// Time for which a new room waits for its configuration. After it, the room opens with the default configuration
/// (XEP-0045 §10.1.1).
const LOCKED_MAX: Duration = Duration::from_secs(300);

/// Event for a room.
#[allow(clippy::large_enum_variant, reason = "nearly all events are packets")]
pub(crate) enum RoomEvent {
    /// A request or a report of a node, which may be this one.
    Packet { node: u64, content: Content },
    /// Other nodes have died, or this one has another number.
    NodesChanged,
    /// Stanzas that a node which is gone has not got.
    Undelivered { node: u64, deliveries: Vec<Delivery> },
    /// An account or a domain was deleted.
    Forget(Jid),
    /// Groups have changed. It has their affiliations with many rooms, if the database has answered.
    GroupsChanged(Option<Arc<GroupAffiliations>>),
    /// The block list of the server has grown. The room answers with the number of removed occupants.
    RemoveBlocked(UnboundedSender<u64>),
    /// This node stops. Another node has to run the room.
    Stop,
}

/// Sends events to a room on this node.
pub(crate) struct RoomHandle(EventSender<RoomEvent>);

/// A room that this node runs.
pub(crate) struct Room {
    cx: Context,
    shared: Arc<Shared>,
    claim: Box<dyn RoomClaim>,
    events: Events<RoomEvent>,
    resyncs: resync::Notices,
    state: RoomState,
    /// `None` while the room does not exist.
    number: Option<RoomNumber>,
    /// Collects the reports of the nodes during a takeover. `None` when the room is in operation.
    takeover: Option<Takeover>,
    /// Reports that have begun to arrive while the room is in operation.
    late_reports: BTreeMap<u64, Record>,
    /// Nodes that have reported or sent a request, with the number of the last request that this task has handled.
    last_requests: BTreeMap<u64, i64>,
    /// Nodes that have reported, and have got everything since. If a later report lacks something, the node will still
    /// receive it.
    up_to_date_nodes: BTreeSet<u64>,
    /// Nodes that have missed something, and have to report before they get more.
    lagging_nodes: Vec<u64>,
    /// Recent messages to everybody, so that none is sent twice.
    messages: VecDeque<Origin>,
    pending: Pending,
    /// Number of occupants, for administrators.
    occupant_count: OccupantCount,
    /// Memory for the messages in the state.
    memory: RoomMemory,
    /// Record of the occupants, for administrators.
    visits: Visits,
    lasting: Lasting,
    /// Sessions that the former owner has stored, until the takeover ends.
    stored_sessions: Vec<StoredSession>,
    missed: Missed,
    absent: AbsentMembers,
    /// Whether the affiliations by groups have to be read again.
    must_read_groups: bool,
    next_tick: Instant,
    empty_since: Instant,
    /// Start of the current [grace period](grace), if any.
    grace_since: Option<Instant>,
    /// Time at which a new room is opened, if its creator does not configure it.
    open_at: Instant,
    is_stopped: bool,
    /// Whether the claim ended while messages waited for their commit. The next owner sends and confirms them.
    has_lost_claim: bool,
}

impl RoomHandle {
    /// Returns false if the room has ended.
    pub(crate) fn send(&self, cx: &Context, event: RoomEvent) -> bool {
        self.0.send(QueuedEvent::new(cx, event)).is_ok()
    }

    /// Whether the task takes no more events.
    pub(crate) fn has_ended(&self) -> bool {
        self.0.is_closed()
    }
}

impl Room {
    /// Starts the task. It asks the other nodes for reports; the relay of this node sends its own unasked.
    pub(crate) fn start(cx: &Context, shared: &Arc<Shared>, address: &Jid, claim: Box<dyn RoomClaim>) -> RoomHandle {
        // The relays bound the number of stanzas.
        let (sender, events) = unbounded_channel();
        let room = Self {
            cx: cx.clone(),
            shared: Arc::clone(shared),
            claim,
            events,
            resyncs: shared.resync.subscribe(),
            state: RoomState::new(address.clone(), Config::default(), Affiliations::default()),
            number: None,
            takeover: None,
            late_reports: BTreeMap::new(),
            last_requests: BTreeMap::new(),
            up_to_date_nodes: BTreeSet::new(),
            lagging_nodes: Vec::new(),
            messages: VecDeque::new(),
            pending: Pending::default(),
            occupant_count: shared.counts.entry(address),
            memory: shared.messages.add_room(),
            visits: Visits::new(&shared.visits),
            lasting: Lasting::default(),
            stored_sessions: Vec::new(),
            missed: Missed::default(),
            absent: AbsentMembers::default(),
            must_read_groups: false,
            next_tick: Instant::now() + TICK,
            empty_since: Instant::now(),
            grace_since: None,
            open_at: Instant::now() + LOCKED_MAX,
            is_stopped: false,
            has_lost_claim: false,
        };
        tokio::spawn(Box::new(room).run(cx.begin_work()));
        RoomHandle(sender)
    }

    /// Most of the time the task waits, so the work is on the heap.
    async fn run(mut self: Box<Self>, starting: WorkGuard) {
        Box::pin(self.load()).await;
        self.limit_messages();
        // The database may have been unavailable for long.
        if self.wait_until_active().await {
            self.begin_takeover();
        }
        drop(starting);
        while self.wait_until_active().await {
            tokio::select! {
                biased;
                () = self.claim.lost() => {}
                notice = self.resyncs.recv() => {
                    let work = self.cx.begin_work();
                    Box::pin(self.on_resync(notice)).await;
                    if self.is_stopped {
                        return Box::pin(self.end(Some(work))).await;
                    }
                }
                () = sleep_until(self.next_tick) => {
                    self.next_tick = Instant::now() + TICK;
                    Box::pin(self.tick()).await;
                    if self.is_over() {
                        break;
                    }
                }
                is_stored = self.lasting.finish_write() => {
                    if is_stored {
                        self.store_occupants();
                    }
                }
                queued = self.events.recv(), if !self.pending.is_full() => {
                    let Some(queued) = queued else { break };
                    let work = queued.work;
                    Box::pin(self.handle(queued.event)).await;
                    if self.is_over() {
                        return Box::pin(self.end(Some(work))).await;
                    }
                }
                () = self.pending.ready() => drop(Box::pin(self.send_finished()).await),
            }
        }
        Box::pin(self.settle()).await;
        Box::pin(self.end(None)).await;
    }

    /// Whether this task has nothing more to do.
    fn is_over(&self) -> bool {
        let is_missing = self.number.is_none() && self.takeover.is_none();
        self.is_stopped || is_missing && self.events.is_empty()
    }

    /// Whether this node still owns the room. Waits while the node is fenced.
    async fn wait_until_active(&mut self) -> bool {
        if !self.claim.is_valid() {
            self.cx.until_active().await;
            self.start_grace_period();
        }
        self.claim.is_valid()
    }

    /// Reads the room from the database. Tries again until that works.
    async fn load(&mut self) {
        while let Err(error) = self.try_load().await {
            tracing::warn!(target: "muc", room = %self.state.address, %error, "could not read a room; retrying");
            sleep(TICK).await;
        }
    }

    async fn try_load(&mut self) -> Result<(), StorageError> {
        let Some(service) = self.shared.service_at(&self.cx, self.state.address.domain()) else {
            return Ok(());
        };
        let _permit = self.shared.loading.take(self.state.address.to_string(), 1).await;
        let loaded = persist::load(self.cx.storage(), service, &self.state.address).await?;
        if let Some(room) = loaded.filter(|room| room.destroyed.is_none()) {
            let rows = self.cx.storage().rooms().occupants(room.number).await?;
            self.stored_sessions = rows.into_iter().filter_map(StoredSession::decode).collect();
            self.number = Some(room.number);
            self.messages = room.messages;
            self.state = room.state;
        }
        Ok(())
    }

    async fn handle(&mut self, event: RoomEvent) {
        if !matches!(
            event,
            RoomEvent::Packet {
                content: Content::Request(_),
                ..
            }
        ) {
            self.settle().await;
        }
        match event {
            RoomEvent::Packet { node, content } => match content {
                Content::Request(request) => match &mut self.takeover {
                    Some(takeover) => takeover.requests.push((node, request)),
                    None => self.handle_request(node, request).await,
                },
                Content::Report(report) => self.on_report(node, report).await,
                // These are for relays.
                Content::Claimed { .. }
                | Content::Update(_)
                | Content::NotOwner
                | Content::Moved { .. }
                | Content::Delivered(_) => {}
            },
            RoomEvent::NodesChanged => self.on_nodes_changed().await,
            RoomEvent::Undelivered { node, deliveries } => self.missed.add_undelivered(node, deliveries),
            RoomEvent::Forget(address) => self.state.forget(&address),
            RoomEvent::GroupsChanged(groups) => self.on_groups_changed(groups.as_deref()).await,
            RoomEvent::RemoveBlocked(answer) => {
                // The block may have stopped waiting.
                let _ = answer.send(self.remove_blocked().await);
                if self.takeover.is_none() {
                    self.delete_if_abandoned().await;
                }
            }
            RoomEvent::Stop => {
                self.hand_over();
                // Without another node, all visits end now. After a pause, they are confirmed once more.
                if self.cx.nodes().is_empty() {
                    self.visits.pause();
                    if self.shared.is_stopping() && self.takeover.is_none() {
                        self.dismiss_remote().await;
                    }
                }
                self.flush_occupants().await;
                self.is_stopped = true;
            }
        }
        self.limit_messages();
        self.note_occupants();
    }

    /// Notes who is in the room, for administrators and for the next owner.
    fn note_occupants(&mut self) {
        if !self.is_stopped {
            self.store_occupants();
        }
        self.occupant_count.set(self.state.occupants.len());
        let is_recorded = self.shared.settings.load().visit_days > 0;
        match self.number.filter(|_| is_recorded && self.takeover.is_none()) {
            Some(number) => self.visits.update(&self.cx, number, &self.state.occupants),
            None => self.visits.pause(),
        }
    }

    async fn tick(&mut self) {
        self.settle().await;
        self.ask_again().await;
        self.remove_overdue().await;
        self.expire_grace_period().await;
        self.refresh_groups().await;
        self.limit_messages();
        self.note_occupants();
        if self.state.is_locked && self.number.is_some() && Instant::now() >= self.open_at {
            self.open().await;
        }
        // Unloading during the grace period would restart it at the next load, and the room would never be deleted.
        if !self.state.occupants.is_empty() || self.takeover.is_some() || self.grace_since.is_some() {
            self.empty_since = Instant::now();
            return;
        }
        let unload_after = Duration::from_secs(self.shared.settings.load().unload_after_secs.into());
        self.is_stopped |= self.empty_since.elapsed() >= unload_after;
    }

    /// Lets others enter a room with the default configuration.
    async fn open(&mut self) {
        let after = RoomState {
            is_locked: false,
            ..self.state.clone()
        };
        let sequence = self.cx.storage().log().next_id();
        if let Err(error) = self.commit(after, sequence, Output::default(), None).await {
            tracing::warn!(target: "muc", room = %self.state.address, ?error, "could not open a new room");
        }
    }

    /// Releases the room, and informs all nodes. `_work` ends after that.
    async fn end(self: Box<Self>, _work: Option<WorkGuard>) {
        let Self {
            cx,
            shared,
            claim,
            events,
            state,
            ..
        } = *self;
        // Nodes send the requests again that are still in the queue. So all nodes are informed, not only those that the
        // room knows.
        drop(events);
        claim.release().await;
        for node in cx.nodes() {
            shared.send(&cx, node, &state.address, Content::NotOwner);
        }
        let event = RelayEvent::Packet {
            node: None,
            content: Content::NotOwner,
        };
        shared.relays.notify(&cx, &state.address, event);
    }
}
