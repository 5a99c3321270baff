//! The task that runs a room on its *owner node*. Every node that uses the room talks to this task through a *relay*
//! (see the `relay` module).
//!
//! **Invariant:** a change is stored before anyone is notified of it, so the database is never behind what clients have
//! seen.
//!
//! Stanzas are handled sequentially. Each is parsed, validated and applied to a copy of the state (`requests`), and the
//! result is then persisted and distributed (`changes`). Only plain groupchat messages may proceed before the previous
//! commit has completed (`pending`).
//!
//! This module contains the task's lifecycle and event loop. The task always starts with a *takeover*, in which each
//! relay sends a *report* of its occupants so that the room can be rebuilt (see `takeover`).

mod archive_end;
mod blocked;
mod changes;
mod demotions;
mod duplicates;
mod durable_occupants;
mod gaps;
mod grace;
mod groups;
mod memory;
mod pending;
mod recent_routes;
mod replacement;
mod requests;
mod resync;
mod rivals;
mod takeover;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use protocol::Jid;
use router::{Context, WorkGuard};
use storage::{GroupAffiliations, LogId, Provenance, RoomId, StorageError};
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    time::{Instant, sleep, sleep_until},
};

use crate::{
    affiliations::Affiliations,
    config::Config,
    durable_occupancy::{DurableOccupants, StoredSession},
    history_budget::HistoryReservation,
    message_log::RequestId,
    occupant_counts::CountHandle,
    offline_members::AbsentMemberQueue,
    ownership::RoomClaim,
    persist,
    record::Record,
    relay_registry::{EventReceiver, EventSender, QueuedEvent, RelayEvent},
    room_request::Output,
    service::Shared,
    state::RoomState,
    visit_log::VisitTracker,
    wire::{Delivery, Payload},
};
use archive_end::StoredEnd;
use demotions::Demotions;
use durable_occupants::MissedDeliveries;
use pending::PendingMessages;
use takeover::Takeover;

pub(crate) use recent_routes::RecentRoutes;
pub(crate) use requests::no_such_room;
pub(crate) use resync::RoomResync;

/// Interval for periodic housekeeping.
const TICK: Duration = Duration::from_secs(1);
/// Replaces [`TICK`] while a room [is idle](Room::is_idle), as most of a large server's rooms are.
const IDLE_TICK: Duration = Duration::from_secs(10);
/// Time for which a new room stays locked once its creator has requested the configuration form (XEP-0045 §10.1.1).
/// Without that request, it unlocks after [`lock_secs`](crate::Settings::lock_secs).
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(300);

/// Input to a room task.
#[allow(clippy::large_enum_variant, reason = "nearly all events are packets")]
pub(crate) enum RoomEvent {
    /// A request or report from a relay, possibly the local one.
    Packet { node: u64, payload: Payload },
    /// Peers have failed, or this node's ID has changed.
    NodesChanged,
    /// Stanzas that never reached a failed peer.
    Undelivered { node: u64, deliveries: Vec<Delivery> },
    /// An account or a domain was deleted.
    Purge(Jid),
    /// Groups have changed. Carries the prefetched group affiliations, unless the query failed.
    GroupsChanged(Option<Arc<GroupAffiliations>>),
    /// Entries were added to the server's blocklist. The room replies with the number of occupants it removed.
    RemoveBlocked(UnboundedSender<u64>),
    /// This node is shutting down and must release the room to a peer.
    Stop,
}

/// Sends events to a room on this node.
pub(crate) struct RoomHandle(EventSender<RoomEvent>);

/// A room that this node runs.
pub(crate) struct Room {
    cx: Context,
    shared: Arc<Shared>,
    claim: Box<dyn RoomClaim>,
    /// The incarnation of this node that holds the claim. The database rejects its messages once it is fenced.
    writer: Option<u64>,
    events: EventReceiver<RoomEvent>,
    resyncs: resync::ResyncReceiver,
    state: RoomState,
    /// The room's database ID, or `None` if the room does not exist.
    room_id: Option<RoomId>,
    /// The takeover in progress, or `None` during normal operation.
    takeover: Option<Takeover>,
    /// Partially received reports from outside a takeover, by node.
    late_reports: BTreeMap<u64, Record>,
    /// Last request number handled for each node that has reported or sent a request.
    last_request_numbers: BTreeMap<u64, i64>,
    /// Nodes that have reported and been sent every update since. Another report from such a node can be ignored,
    /// because any updates that it lacks are already on their way.
    up_to_date_nodes: BTreeSet<u64>,
    /// Nodes that have missed an update and must report before they receive more.
    lagging_nodes: Vec<u64>,
    /// Request IDs of recently broadcast messages, for deduplication.
    recent_request_ids: VecDeque<RequestId>,
    /// Recent messages that may be resends, whose originals could still arrive.
    recent_resends: VecDeque<Provenance>,
    /// ID of the newest archived message that is no longer pending, or zero if there is none.
    last_message: LogId,
    stored_end: StoredEnd,
    /// Messages that were accepted and are waiting for their database commit.
    pending: PendingMessages,
    /// The occupant count shown to administrators.
    occupant_count: CountHandle,
    /// Memory reservation for the history cache.
    history_reservation: HistoryReservation,
    /// The join and leave log shown to administrators.
    visits: VisitTracker,
    /// Occupants that are stored in the database so that they survive a node failure.
    durable_occupants: DurableOccupants,
    /// Sessions stored by the previous owner node. Consumed when the takeover completes.
    stored_sessions: Vec<StoredSession>,
    /// This node's ID when the task started. The room keeps running under a new ID when clustering is enabled.
    initial_node: u64,
    /// Sessions that are detached only because this node's ID changed. The local relay still knows their position.
    renumbered_sessions: Vec<Jid>,
    /// Node and nickname of each [rival](rivals) for an occupant's full JID.
    rival_sessions: BTreeMap<Jid, BTreeMap<u64, String>>,
    demotions: Demotions,
    recent_routes: RecentRoutes,
    /// Stanzas that failed nodes never delivered.
    missed_deliveries: MissedDeliveries,
    /// Messages queued for members who are not in the room.
    absent_queue: AbsentMemberQueue,
    /// Whether the affiliations inherited from groups must be reloaded.
    has_stale_groups: bool,
    next_tick: Instant,
    empty_since: Instant,
    /// Start of the current [grace period](grace), if any.
    grace_since: Option<Instant>,
    /// Time at which a new room unlocks if its creator has not configured it.
    unlock_at: Instant,
    is_stopped: bool,
    /// Whether the claim was lost while messages were awaiting commit. The next owner node delivers and acks them.
    has_lost_claim: bool,
}

impl RoomHandle {
    /// Queues an event. Returns `false` if the room task has exited.
    pub(crate) fn send(&self, cx: &Context, event: RoomEvent) -> bool {
        self.0.send(QueuedEvent::new(cx, event)).is_ok()
    }

    /// Returns whether the task has stopped accepting events.
    pub(crate) fn has_ended(&self) -> bool {
        self.0.is_closed()
    }
}

impl Room {
    /// Spawns the room task, which requests reports from all peers. The local relay must report on its own.
    pub(crate) fn start(cx: &Context, shared: &Arc<Shared>, jid: &Jid, claim: Box<dyn RoomClaim>) -> RoomHandle {
        // Effectively bounded, because the relays limit the number of stanzas in flight.
        let (sender, events) = unbounded_channel();
        // A room that is loaded while locked waits anew, since its creator may have requested the form by now.
        let lock_time = Duration::from_secs(shared.settings.load().lock_secs.into()).max(UNLOCK_TIMEOUT);
        let room = Self {
            cx: cx.clone(),
            shared: Arc::clone(shared),
            claim,
            writer: cx.storage().log().writer(),
            events,
            resyncs: shared.resync.subscribe(),
            state: RoomState::new(jid.clone(), Config::default(), Affiliations::default()),
            room_id: None,
            takeover: None,
            late_reports: BTreeMap::new(),
            last_request_numbers: BTreeMap::new(),
            up_to_date_nodes: BTreeSet::new(),
            lagging_nodes: Vec::new(),
            recent_request_ids: VecDeque::new(),
            recent_resends: VecDeque::new(),
            last_message: LogId::from_raw(0),
            stored_end: StoredEnd::before_loading(cx),
            pending: PendingMessages::default(),
            occupant_count: shared.counts.entry(jid),
            history_reservation: shared.history_budget.add_room(),
            visits: VisitTracker::new(&shared.visit_log),
            durable_occupants: DurableOccupants::default(),
            stored_sessions: Vec::new(),
            initial_node: cx.node(),
            renumbered_sessions: Vec::new(),
            rival_sessions: BTreeMap::new(),
            demotions: Demotions::default(),
            recent_routes: RecentRoutes::default(),
            missed_deliveries: MissedDeliveries::default(),
            absent_queue: AbsentMemberQueue::default(),
            has_stale_groups: false,
            next_tick: Instant::now() + TICK,
            empty_since: Instant::now(),
            grace_since: None,
            unlock_at: Instant::now() + lock_time,
            is_stopped: false,
            has_lost_claim: false,
        };
        tokio::spawn(Box::new(room).run(cx.begin_work()));
        RoomHandle(sender)
    }

    /// Runs the event loop. The handler futures are boxed to keep the mostly idle task small.
    async fn run(mut self: Box<Self>, startup_guard: WorkGuard) {
        Box::pin(self.load()).await;
        self.trim_history();
        // Recheck the claim, since a database outage may have delayed loading for a long time.
        if self.wait_until_active().await {
            self.begin_takeover();
        }
        drop(startup_guard);

        while self.wait_until_active().await && !self.has_lost_claim {
            tokio::select! {
                biased;
                () = self.claim.lost() => {}
                notice = self.resyncs.recv() => {
                    let work = self.cx.begin_work();
                    Box::pin(self.on_resync(notice)).await;
                    if self.is_stopped {
                        return Box::pin(self.shut_down(Some(work))).await;
                    }
                }
                () = sleep_until(self.next_tick) => {
                    let started_at = Instant::now();
                    Box::pin(self.tick()).await;
                    self.next_tick = started_at + if self.is_idle() { IDLE_TICK } else { TICK };
                    if self.should_exit() {
                        break;
                    }
                }
                is_stored = self.durable_occupants.finish_write() => {
                    if is_stored {
                        self.store_occupants();
                    } else {
                        self.on_activity();
                    }
                }
                queued = self.events.recv(), if !self.pending.is_full() => {
                    let Some(queued) = queued else { break };
                    let work = queued.work;
                    self.on_activity();
                    Box::pin(self.handle(queued.event)).await;
                    if self.should_exit() {
                        return Box::pin(self.shut_down(Some(work))).await;
                    }
                }
                () = self.pending.ready() => drop(Box::pin(self.send_committed()).await),
            }
        }
        Box::pin(self.flush_pending()).await;
        Box::pin(self.shut_down(None)).await;
    }

    /// Returns whether the room has occupants, and neither a deadline nor anything to retry.
    fn is_idle(&self) -> bool {
        !self.state.occupants.is_empty()
            && !self.state.is_locked
            && self.takeover.is_none()
            && self.grace_since.is_none()
            && self.lagging_nodes.is_empty()
            && !self.durable_occupants.has_detached()
            && !self.has_stale_groups
    }

    /// Schedules a tick soon, because the room may no longer be idle.
    fn on_activity(&mut self) {
        let now = Instant::now();
        self.next_tick = self.next_tick.min(now + TICK);
        if !self.state.occupants.is_empty() {
            self.empty_since = now;
        }
    }

    /// Returns whether the room was stopped, or does not exist and has no queued events.
    fn should_exit(&self) -> bool {
        let is_missing = self.room_id.is_none() && self.takeover.is_none();
        self.is_stopped || self.has_lost_claim || is_missing && self.events.is_empty()
    }

    /// Waits while this node is fenced off from the cluster, then returns whether it still owns the room.
    async fn wait_until_active(&mut self) -> bool {
        if !self.claim.is_valid() {
            self.cx.wait_until_active().await;
            self.start_grace_period();
        }
        self.pin_writer();
        self.claim.is_valid()
    }

    /// Ties a room that started on a standalone node to the incarnation that brought its claim into the cluster.
    fn pin_writer(&mut self) {
        if self.writer.is_none() {
            self.writer = self.cx.storage().log().writer();
        }
    }

    /// Loads the room from the database, retrying until it succeeds.
    async fn load(&mut self) {
        while let Err(error) = self.try_load().await {
            tracing::warn!(target: "muc", room = %self.state.jid, %error, "failed to load room; retrying");
            sleep(TICK).await;
        }
    }

    async fn try_load(&mut self) -> Result<(), StorageError> {
        let Some(service) = self.shared.service_at(&self.cx, self.state.jid.domain()) else {
            return Ok(());
        };
        let _permit = self.shared.load_budget.acquire(self.state.jid.to_string(), 1).await;
        let loaded = persist::load(self.cx.storage(), service, &self.state.jid).await?;
        if let Some(room) = loaded.filter(|room| room.destroyed.is_none()) {
            let rows = self.cx.storage().rooms().occupants(room.id).await?;
            self.stored_sessions = rows.into_iter().filter_map(StoredSession::decode).collect();
            self.room_id = Some(room.id);
            self.recent_request_ids = room.recent_request_ids;
            self.state = room.state;
            self.observe_history();
        }
        Ok(())
    }

    async fn handle(&mut self, event: RoomEvent) {
        if !matches!(
            event,
            RoomEvent::Packet {
                payload: Payload::Request(_),
                ..
            }
        ) {
            self.flush_pending().await;
        }
        self.trace_event(&event);

        match event {
            RoomEvent::Packet { node, payload } => match payload {
                Payload::Request(request) => match &mut self.takeover {
                    Some(takeover) => takeover.requests.push((node, request)),
                    None => self.handle_request(node, request).await,
                },
                Payload::Report(report) => self.on_report(node, report).await,
                // Handled by the relay.
                Payload::Claimed { .. }
                | Payload::Update(_)
                | Payload::NotOwner
                | Payload::Moved(_)
                | Payload::MovedAway(_)
                | Payload::Forwarded(_)
                | Payload::Delivered(_) => {}
            },
            RoomEvent::NodesChanged => self.on_nodes_changed().await,
            RoomEvent::Undelivered { node, deliveries } => self.missed_deliveries.add_undelivered(node, deliveries),
            RoomEvent::Purge(jid) => self.purge(&jid),
            RoomEvent::GroupsChanged(groups) => self.on_groups_changed(groups.as_deref()).await,
            RoomEvent::RemoveBlocked(response) => {
                // The caller may have timed out.
                let _ = response.send(self.remove_blocked().await);
                if self.takeover.is_none() {
                    self.delete_if_abandoned().await;
                }
            }
            RoomEvent::Stop => {
                self.hand_over();
                // No peer will continue the room, so the occupants' visits end now. Pausing the visit log makes
                // `record_occupants` write a final snapshot below.
                if self.cx.nodes().is_empty() {
                    self.visits.pause();
                    if self.shared.is_stopping() && self.takeover.is_none() {
                        self.remove_remote_occupants().await;
                    }
                }
                self.flush_occupants().await;
                self.is_stopped = true;
            }
        }
        self.trim_history();
        self.record_occupants();
    }

    /// Logs the events that decide where sessions are routed, without message contents.
    fn trace_event(&self, event: &RoomEvent) {
        let RoomEvent::Packet { node, payload } = event else {
            return;
        };
        let room = &self.state.jid;
        match payload {
            Payload::Request(request) => {
                let stanza = &request.stanza;
                let Some(sender) = &stanza.from else { return };
                tracing::trace!(
                    target: "muc", %room, node, %sender, kind = ?stanza.kind,
                    routed_via = self.state.occupants.session_node(sender),
                    is_detached = self.durable_occupants.is_detached(sender),
                    rivals = ?self.rival_sessions.get(sender),
                    "handling request"
                );
            }
            Payload::Report(report) => {
                for session in &report.delta.sessions {
                    tracing::trace!(
                        target: "muc", %room, node, session = %session.jid,
                        reported_present = session.is_present,
                        reported_detached = session.is_detached,
                        routed_via = self.state.occupants.session_node(&session.jid),
                        is_detached = self.durable_occupants.is_detached(&session.jid),
                        "handling report"
                    );
                }
            }
            _ => {}
        }
    }

    /// Records the current occupants for administrators and for the next owner node.
    fn record_occupants(&mut self) {
        if !self.is_stopped && !self.has_lost_claim {
            self.store_occupants();
        }
        self.occupant_count.set(self.state.occupants.len());
        let is_visit_log_enabled = self.shared.settings.load().visit_days > 0;
        match self.room_id {
            Some(room_id) if is_visit_log_enabled && self.takeover.is_none() => {
                self.visits.update(&self.cx, room_id, &self.state.occupants);
            }
            _ => self.visits.pause(),
        }
    }

    async fn tick(&mut self) {
        self.flush_pending().await;
        self.retry_report_requests().await;
        self.check_for_orphans().await;
        self.remove_unadopted_sessions().await;
        self.expire_grace_period().await;
        self.refresh_groups().await;
        self.refresh_archive_end().await;
        self.trim_history();
        self.record_occupants();
        if self.state.is_locked && self.room_id.is_some() && Instant::now() >= self.unlock_at {
            self.unlock().await;
        }

        // A room in its grace period must stay loaded. Loading it again would restart the period, so the room would
        // never be deleted.
        if !self.state.occupants.is_empty() || self.takeover.is_some() || self.grace_since.is_some() {
            self.empty_since = Instant::now();
            return;
        }
        let unload_after = Duration::from_secs(self.shared.settings.load().unload_after_secs.into());
        self.is_stopped |= self.empty_since.elapsed() >= unload_after;
    }

    /// Unlocks the room with the default configuration.
    async fn unlock(&mut self) {
        let after = RoomState {
            is_locked: false,
            ..self.state.clone()
        };
        let sequence = self.cx.storage().log().next_id();
        if let Err(error) = self.commit(after, sequence, Output::default(), None).await {
            tracing::warn!(target: "muc", room = %self.state.jid, ?error, "failed to unlock new room");
        }
    }

    /// Releases the room and notifies all nodes, holding `_work` until that is done.
    async fn shut_down(self: Box<Self>, _work: Option<WorkGuard>) {
        let Self {
            cx,
            shared,
            claim,
            events,
            state,
            visits,
            ..
        } = *self;
        cx.spawn(visits.flush());
        // Queued requests are dropped and must be resent, so notify every node, not only those that the room has heard
        // from.
        drop(events);
        claim.release().await;
        for node in cx.nodes() {
            shared.send(&cx, node, &state.jid, Payload::NotOwner);
        }
        let event = RelayEvent::Packet {
            node: None,
            payload: Payload::NotOwner,
        };
        shared.relays.notify(&cx, &state.jid, event);
    }
}
