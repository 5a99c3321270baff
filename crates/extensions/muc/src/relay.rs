//! The *relay* task, which connects a node's clients to a room. A room runs on a single *owner* node, and every node
//! that uses the room, including the owner, runs one relay for it.
//!
//! **Invariant:** a client's stanza stays buffered in the relay until the owner node acks it, and is resent whenever
//! the owner changes.
//!
//! The relay also delivers the room's stanzas to this node's clients, and maintains the [`Record`] from which a new
//! owner rebuilds the room.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use protocol::{Jid, Kind, MessageType, PresenceType, Stanza};
use router::{AckGuard, Context, FilterResult, WorkGuard, should_store};
use storage::Provenance;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    backpressure::Backpressure,
    dropped_sessions::{DroppedSessions, has_joined},
    durable_occupancy::{ADOPTION_TIMEOUT, is_remote},
    ended_sessions::{DepartureGuard, EndedSessions, ended_sender, has_moved_away, is_room_traffic},
    lookups::query_archive,
    message_log::RequestId,
    ownership::RoomClaimOutcome,
    queues::Reservation,
    record::Record,
    relay_registry::{ClientStanza, EventReceiver, RelayEvent},
    room::{RecentRoutes, Room, RoomEvent, RoomHandle},
    service::Shared,
    session_transfer::{ARRIVAL_TIMEOUT, ArrivalBuffers, confirm_delivery, departure},
    slow_readers::{self, SlowReaders},
    throttle::Standings,
    trust_level::is_limited_by_domain,
    unanswered_joins::UnansweredJoins,
    wire::{Delivery, Message, MoveCause, Packet, Payload, Report, Request, SessionMove, SessionRecord, Update},
};

/// Idle time after which an unused relay exits.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying an owner lookup.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Delay before looking up the new owner after the previous one releases the room.
const RELEASE_DELAY: Duration = Duration::from_millis(10);
/// When an owner fails, each node waits this long for every node with a lower ID before claiming the room. Staggering
/// the claims avoids redundant consensus rounds.
const CLAIM_INTERVAL: Duration = Duration::from_millis(200);
/// Cap on the claim delay, in intervals, regardless of cluster size.
const MAX_CLAIM_INTERVALS: u32 = 4;
/// Maximum number of forwarded sessions in a report, so that it fits in one message even with the longest JIDs.
const MAX_FORWARDED_SESSIONS: usize = 200;

/// The task that represents a room on one node.
pub(crate) struct Relay {
    cx: Context,
    shared: Arc<Shared>,
    room: Jid,
    events: EventReceiver<RelayEvent>,
    owner: Owner,
    /// The claim in the last announcement or update that the relay accepted from a peer.
    accepted_claim: Option<PeerClaim>,
    /// This node's ID when the relay last checked it. If the ID changes, the record must be sent again.
    reported_node: u64,
    record: Record,
    /// Sessions in the record that were detached as of the last update.
    detached_sessions: BTreeSet<Jid>,
    ended_sessions: EndedSessions,
    standings: Standings,
    /// Requests that the owner has not acked yet, oldest first.
    unacked: VecDeque<UnackedRequest>,
    /// Claim that was announced while updates from the previous owner may still be in flight.
    next_claim: Option<PeerClaim>,
    /// Time of the next owner lookup, with a guard that counts the lookup as outstanding work.
    next_lookup: Option<(Instant, WorkGuard)>,
    backpressure: Backpressure,
    slow_readers: SlowReaders,
    dropped_sessions: DroppedSessions,
    unanswered_joins: UnansweredJoins,
    arrivals: ArrivalBuffers,
    /// See [`Report::forwarded_sessions`].
    forwarded_routes: RecentRoutes,
    /// Held during shutdown until all remote occupants have been handed over.
    handover_guard: Option<watch::Receiver<()>>,
    /// Sessions in the record that appeared abandoned at the last check.
    suspect_sessions: BTreeSet<Jid>,
    /// Time of the next call to `remove_abandoned`.
    next_check: Instant,
}

/// The location of the room task.
enum Owner {
    Unknown,
    Local(RoomHandle),
    Peer(u64),
}

/// A peer's claim on the room.
#[derive(Clone, Copy)]
struct PeerClaim {
    node: u64,
    /// See [`RoomClaim::token`](crate::RoomClaim::token).
    token: u64,
}

/// A request, with the resources that it holds until the owner acks it.
struct UnackedRequest {
    request: Request,
    /// Delays the stream management ack to the client.
    ack_guard: Option<AckGuard>,
    _reservation: Reservation,
    _departure_guard: Option<DepartureGuard>,
}

impl Relay {
    pub(crate) fn new(
        cx: Context,
        shared: Arc<Shared>,
        room: Jid,
        events: EventReceiver<RelayEvent>,
        ended_sessions: EndedSessions,
        standings: Standings,
    ) -> Self {
        Self {
            reported_node: cx.node(),
            cx,
            shared,
            room,
            events,
            owner: Owner::Unknown,
            accepted_claim: None,
            record: Record::default(),
            detached_sessions: BTreeSet::new(),
            ended_sessions,
            standings,
            unacked: VecDeque::new(),
            next_claim: None,
            next_lookup: None,
            backpressure: Backpressure::new(Instant::now()),
            slow_readers: SlowReaders::default(),
            dropped_sessions: DroppedSessions::default(),
            unanswered_joins: UnansweredJoins::default(),
            arrivals: ArrivalBuffers::default(),
            forwarded_routes: RecentRoutes::default(),
            handover_guard: None,
            suspect_sessions: BTreeSet::new(),
            next_check: Instant::now() + ADOPTION_TIMEOUT,
        }
    }

    /// Handles events until the room is no longer used on this node. The handler futures are boxed to keep the mostly
    /// idle task small.
    pub(crate) async fn run(mut self: Box<Self>) {
        loop {
            if Instant::now() >= self.next_check {
                Box::pin(self.remove_abandoned()).await;
            }
            for removal in self.dropped_sessions.take_overdue(&self.cx) {
                self.unanswered_joins.on_removal(&removal);
                Box::pin(self.cx.send(removal)).await;
            }
            for (session, error) in self.unanswered_joins.take_overdue(&self.cx, &self.room) {
                if self.record.sessions.contains_key(&session) {
                    Box::pin(self.request_removal(session)).await;
                } else {
                    Box::pin(self.cx.send(error.to(session))).await;
                }
            }
            let lookup_at = self.next_lookup.as_ref().map(|(at, _)| *at);
            let wake_at = lookup_at
                .or_else(|| self.next_deadline())
                .unwrap_or_else(|| self.idle_deadline());
            match timeout_at(wake_at, self.events.recv()).await {
                Ok(Some(queued)) => {
                    let work = queued.work;
                    Box::pin(self.handle(queued.event)).await;
                    if self.can_exit() && self.shared.relays.try_remove(&self.room, &self.events) {
                        return;
                    }
                    drop(work);
                }
                Ok(None) => return,
                Err(_) if lookup_at.is_some() => Box::pin(self.find_owner()).await,
                Err(_) if self.is_idle() && self.shared.relays.try_remove(&self.room, &self.events) => return,
                Err(_) => self.unacked.shrink_to_fit(),
            }
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.dropped_sessions.next_deadline(),
            self.unanswered_joins.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns when to wake if no event arrives. A relay that can neither exit nor free memory sleeps until its next
    /// check.
    fn idle_deadline(&self) -> Instant {
        if self.is_unused() || self.unacked.capacity() > 0 {
            Instant::now() + IDLE_TIMEOUT
        } else {
            self.next_check
        }
    }

    /// Removes sessions from the room that are in the record but do not exist on this node, or have not joined the
    /// room.
    ///
    /// This happens when a session is lost and its client binds the same resource again, in which case nothing else
    /// notifies the room. A session is removed only after failing two consecutive checks, since it may be in the middle
    /// of being restored, moving to another node or leaving.
    async fn remove_abandoned(&mut self) {
        self.next_check = Instant::now() + ADOPTION_TIMEOUT;
        let is_joined = |session: &SessionRecord| {
            self.room
                .with_resource(&session.nick)
                .is_ok_and(|occupant| has_joined(&self.cx, &session.jid, &occupant))
        };

        let sessions = self.record.sessions.values();
        let abandoned = sessions
            .filter(|session| !self.shared.is_stopping() && !is_remote(&self.cx, &session.jid) && !is_joined(session));
        let abandoned: BTreeSet<Jid> = abandoned.map(|session| session.jid.clone()).collect();
        let overdue = &abandoned & &self.suspect_sessions;
        self.suspect_sessions = &abandoned - &overdue;
        for session in overdue {
            self.forward(self.removal_request(&session)).await;
        }
    }

    /// Returns whether the room task has exited and nothing on this node needs the room.
    fn can_exit(&self) -> bool {
        matches!(self.owner, Owner::Unknown) && self.next_lookup.is_none() && self.is_idle() && self.arrivals.is_empty()
    }

    /// Returns whether the relay needs no owner and has nothing to remember.
    fn is_idle(&self) -> bool {
        self.is_unused() && self.next_deadline().is_none() && self.forwarded_routes.sessions().next().is_none()
    }

    fn is_unused(&self) -> bool {
        let is_local_owner = matches!(self.owner, Owner::Local(_));
        !is_local_owner
            && self.record.sessions.is_empty()
            && self.unacked.is_empty()
            && self.dropped_sessions.is_empty()
    }

    async fn handle(&mut self, event: RelayEvent) {
        self.check_node_id();
        match event {
            RelayEvent::Stanza(stanza) => _ = self.forward(stanza).await,
            RelayEvent::Packet { node, payload } => self.receive(node, payload).await,
            RelayEvent::NodesChanged => {
                self.on_nodes_changed();
                self.release_orphaned_visits().await;
            }
            RelayEvent::EnsureOwner if matches!(self.owner, Owner::Unknown) => self.find_owner().await,
            RelayEvent::EnsureOwner => {}
            RelayEvent::ArrivalTimeout(session) => {
                self.expire_arrival(session).await;
            }
            RelayEvent::Purge(jid) => self.notify_room(RoomEvent::Purge(jid)),
            RelayEvent::GroupsChanged(groups) => self.notify_room(RoomEvent::GroupsChanged(groups)),
            RelayEvent::RemoveBlocked(response) => self.notify_room(RoomEvent::RemoveBlocked(response)),
            RelayEvent::Undelivered { node, deliveries } => {
                self.notify_room(RoomEvent::Undelivered { node, deliveries });
            }
            RelayEvent::Stop => self.stop().await,
        }
        if self.handover_guard.is_some() && self.remote_sessions().next().is_none() {
            self.handover_guard = None;
        }
    }

    /// Detects a rejoin before the router announces it. No request may be sent under the new ID ahead of the report and
    /// the older requests.
    fn check_node_id(&mut self) {
        if self.cx.node() != self.reported_node {
            self.on_nodes_changed();
        }
    }

    /// Stops the room if this node owns it. Otherwise, during shutdown, asks the owner to start serving the occupants
    /// from remote servers that this node has been serving.
    async fn stop(&mut self) {
        if matches!(self.owner, Owner::Local(_)) || !self.shared.is_stopping() || self.cx.nodes().is_empty() {
            return self.notify_room(RoomEvent::Stop);
        }
        self.handover_guard = Some(self.shared.pending_handovers.subscribe());
        let departures: Vec<_> = self
            .remote_sessions()
            .map(|session| departure(session, &self.room))
            .collect();
        for stanza in departures {
            self.forward(ClientStanza::internal(stanza)).await;
        }
    }

    fn remote_sessions(&self) -> impl Iterator<Item = &Jid> {
        self.record
            .sessions
            .keys()
            .filter(|session| is_remote(&self.cx, session))
    }

    fn notify_room(&self, event: RoomEvent) {
        if let Owner::Local(room) = &self.owner {
            // A send error means that the room has stopped and no longer needs the event.
            let _ = room.send(&self.cx, event);
        }
    }

    /// Sends a client's stanza to the owner and buffers it until it is acked. Returns the request number.
    async fn forward(&mut self, incoming: ClientStanza) -> i64 {
        let ClientStanza {
            stanza,
            ack_guard,
            reservation,
            screened_recipients,
            identity,
            mut departure_guard,
            session_id,
        } = incoming;
        self.check_node_id();
        self.unanswered_joins.on_request(&stanza);

        let receipt = self.cx.storage().log().next_id();
        let number = receipt.raw();
        // A client that left the room may also have logged out while its departure was queued. If it has only
        // moved to another node, it still expects the confirmation.
        if departure_guard.is_none()
            && let Some(session) = ended_sender(&self.cx, &stanza)
            && !has_moved_away(&self.cx, session, session_id)
        {
            departure_guard = Some(self.ended_sessions.add(session));
        }
        let is_session_end = departure_guard.is_some();
        if is_session_end && let Some(session) = &stanza.from {
            self.dropped_sessions.forget(session);
            self.arrivals.discard(session, is_room_traffic);
        }
        let mut request = Request {
            request_id: RequestId {
                process_id: self.shared.process_id,
                number,
            },
            dropped_nick: self.dropped_sessions.sender_nick(&stanza),
            stanza,
            session_id,
            is_node_closing: self.shared.is_draining() || !self.cx.is_active(),
            screened_recipients,
            provenance: identity.map_or_else(|| Provenance::new(receipt), |identity| identity.provenance),
            needs_lookup: identity.is_some_and(|identity| identity.needs_lookup),
            is_retry: false,
            is_session_end,
        };
        let payload = Payload::Request(request.clone());
        request.is_retry = !matches!(self.owner, Owner::Unknown);
        self.unacked.push_back(UnackedRequest {
            request,
            ack_guard,
            _reservation: reservation,
            _departure_guard: departure_guard,
        });

        match self.owner {
            // The request is sent when the scheduled lookup completes.
            Owner::Unknown if self.next_lookup.is_some() => {}
            Owner::Unknown => self.find_owner().await,
            _ => self.send_to_owner(payload),
        }
        number
    }

    /// Handles a packet from the peer `node`, or from the local room task if `node` is `None`.
    async fn receive(&mut self, node: Option<u64>, payload: Payload) {
        match (payload, node) {
            (Payload::Update(update), _) if self.is_owner(node) => {
                let token = update.token;
                self.accepted_claim = node.map(|node| PeerClaim { node, token });
                self.deliver(update).await;
            }
            (Payload::Update(update), node) if matches!(self.owner, Owner::Unknown) => {
                // Either a session has moved here from a peer, or a local room task has just exited.
                if let Some(node) = node {
                    let token = update.token;
                    self.follow(PeerClaim { node, token });
                }
                self.deliver(update).await;
                if node.is_some() && self.next_lookup.take().is_some() {
                    self.report_to_owner(false);
                }
            }
            // A stale update from a previous owner. The current owner has all the state that matters.
            (Payload::Update(_), _) => {}
            (Payload::NotOwner, _) if self.is_owner(node) => self.on_owner_released(),
            // Stale: the relay has already switched to another owner, possibly this node.
            (Payload::NotOwner, _) => {}
            (Payload::Claimed { token, is_retry }, Some(node)) => self.on_claimed(PeerClaim { node, token }, is_retry),
            (Payload::Moved(moved), _) => self.begin_arrival(moved).await,
            (Payload::MovedAway(mut moved), _) => {
                self.forwarded_routes.forget(&moved.session);
                moved.has_gap = self.slow_readers.is_awaiting_removal(&moved.session)
                    || moved.cause == MoveCause::Arrival && self.ended_sessions.contains(&moved.session);
                if !self.arrivals.defer_confirmation(&moved) {
                    confirm_delivery(&self.cx, &self.shared, &self.room, moved);
                }
            }
            (Payload::Delivered(moved), _) => self.complete_arrival(&moved).await,
            (payload, Some(node)) => {
                let event = RoomEvent::Packet { node, payload };
                let is_accepted = match &self.owner {
                    Owner::Local(room) => room.send(&self.cx, event),
                    Owner::Unknown | Owner::Peer(_) => false,
                };
                if !is_accepted {
                    self.shared.send(&self.cx, node, &self.room, Payload::NotOwner);
                }
            }
            (_, None) => {}
        }
    }

    /// Returns whether `node` is the current owner. `None` denotes the room task on this node.
    fn is_owner(&self, node: Option<u64>) -> bool {
        match &self.owner {
            Owner::Unknown => false,
            Owner::Local(_) => node.is_none(),
            Owner::Peer(owner) => node == Some(*owner),
        }
    }

    /// Handles the current owner's release of the room.
    fn on_owner_released(&mut self) {
        if matches!(&self.owner, Owner::Local(room) if !room.has_ended()) {
            // The notice came from the previous task; this node has already restarted the room.
            return;
        }
        self.owner = Owner::Unknown;
        match self.next_claim.take() {
            Some(next) => self.on_claimed(next, true),
            None if self.is_unused() => {}
            // Give the release time to propagate to the other nodes.
            None => self.schedule_lookup(RELEASE_DELAY),
        }
    }

    /// Handles a peer's announcement that it now owns the room. If `is_retry` is set, switches to the new owner
    /// without waiting for the previous one to finish, unless that one still holds the claim.
    fn on_claimed(&mut self, claim: PeerClaim, is_retry: bool) {
        // A former owner's retry can arrive after its successor's takeover, whose updates must not be dropped.
        let is_superseded = self
            .accepted_claim
            .is_some_and(|accepted| self.is_owner(Some(accepted.node)) && accepted.token > claim.token);
        if is_superseded {
            return;
        }

        // A relay that has looked up its owner does not know that owner's token until the first update.
        let listed = self.shared.ownership.owner(self.room.as_str());
        let is_stale = matches!(self.owner, Owner::Peer(owner) if listed == Some(owner));
        let must_wait = match &self.owner {
            Owner::Unknown => false,
            Owner::Local(_) => true,
            Owner::Peer(owner) => *owner != claim.node && !self.is_unused() && self.cx.nodes().contains(owner),
        };
        // Defer the switch until the previous owner has sent its final updates, followed by `NotOwner`.
        if must_wait && (is_stale || !is_retry) {
            self.next_claim = Some(claim);
            return;
        }
        self.next_lookup = None;
        self.follow(claim);
        self.report_to_owner(true);
    }

    /// Makes the holder of `claim` the current owner.
    fn follow(&mut self, claim: PeerClaim) {
        self.owner = Owner::Peer(claim.node);
        self.accepted_claim = Some(claim);
    }

    fn on_nodes_changed(&mut self) {
        let node = self.cx.node();
        let has_new_id = std::mem::replace(&mut self.reported_node, node) != node;
        match &self.owner {
            Owner::Local(_) => {
                self.notify_room(RoomEvent::NodesChanged);
                if has_new_id {
                    self.report_to_owner(true);
                }
                return;
            }
            Owner::Peer(owner) if !has_new_id && self.cx.nodes().contains(owner) => return,
            Owner::Unknown | Owner::Peer(_) => {}
        }

        self.owner = Owner::Unknown;
        if let Some(next) = self.next_claim.take()
            && self.cx.nodes().contains(&next.node)
        {
            return self.on_claimed(next, true);
        }
        if !self.is_unused() {
            self.schedule_lookup(self.claim_delay());
        }
    }

    /// Returns how long to wait before claiming a room that lost its owner. There is no delay if requests are pending
    /// or the room already has an owner.
    fn claim_delay(&self) -> Duration {
        let is_urgent = !self.unacked.is_empty() || self.shared.ownership.owner(self.room.as_str()).is_some();
        let local_node = self.cx.node();
        let rank = self.cx.nodes().iter().filter(|node| **node < local_node).count();
        let intervals = u32::try_from(rank).unwrap_or(u32::MAX).min(MAX_CLAIM_INTERVALS);
        if is_urgent {
            Duration::ZERO
        } else {
            CLAIM_INTERVAL * intervals
        }
    }

    fn schedule_lookup(&mut self, delay: Duration) {
        self.next_lookup = Some((Instant::now() + delay, self.cx.begin_work()));
    }

    /// Looks up the room's owner, and claims the room for this node if there is none.
    async fn find_owner(&mut self) {
        // Hold the work guard until any follow-up lookup has been scheduled.
        let _lookup = self.next_lookup.take();
        let local_node = self.cx.node();
        let peer_owner = self
            .shared
            .ownership
            .owner(self.room.as_str())
            .filter(|owner| *owner != local_node);
        let outcome = match peer_owner {
            Some(owner) => RoomClaimOutcome::OwnedBy(owner),
            None if self.shared.is_stopping() => return,
            None => self.shared.ownership.claim(self.room.as_str()).await,
        };
        match outcome {
            RoomClaimOutcome::Acquired(claim) => {
                self.owner = Owner::Local(Room::start(&self.cx, &self.shared, &self.room, claim));
                self.report_to_owner(true);
            }
            RoomClaimOutcome::OwnedBy(owner) if owner != local_node => {
                self.owner = Owner::Peer(owner);
                self.report_to_owner(false);
            }
            RoomClaimOutcome::OwnedBy(_) | RoomClaimOutcome::Undecided => self.schedule_lookup(RETRY_DELAY),
        }
    }

    /// Sends this node's record to the owner, followed by all unacked requests. An empty record is sent only if
    /// `is_requested` is set, meaning that the owner is waiting for it.
    fn report_to_owner(&mut self, is_requested: bool) {
        self.reported_node = self.cx.node();
        for session in self.record.sessions.values_mut() {
            session.is_present = is_present(&self.cx, &session.jid);
            session.is_detached = self.detached_sessions.contains(&session.jid);
        }
        let mut reports = match is_requested || !self.record.sessions.is_empty() {
            true => self.record.to_report(),
            false => Vec::new(),
        };
        if let Some(last) = reports.last_mut() {
            let sessions = self.forwarded_routes.sessions();
            last.forwarded_sessions = sessions.take(MAX_FORWARDED_SESSIONS).cloned().collect();
        }
        let oldest_unacked = self.unacked.front().map(|pending| pending.request.request_id.number);
        let reports = reports.into_iter().map(|report| {
            Payload::Report(Report {
                oldest_unacked,
                ..report
            })
        });
        let requests = self.unacked.iter_mut().map(|UnackedRequest { request, .. }| {
            // An earlier owner may have stored this request, or the client's resend of it.
            request.needs_lookup |= request.is_retry || request.provenance.fingerprint != 0;
            request.dropped_nick = self.dropped_sessions.sender_nick(&request.stanza);
            let payload = Payload::Request(request.clone());
            request.is_retry = true;
            payload
        });
        let payloads: Vec<Payload> = reports.chain(requests).collect();
        for payload in payloads {
            if matches!(self.owner, Owner::Unknown) {
                return;
            }
            self.send_to_owner(payload);
        }
    }

    /// Sends `payload` to the owner, or schedules a new owner lookup if that fails.
    fn send_to_owner(&mut self, payload: Payload) {
        let is_sent = match &self.owner {
            Owner::Unknown => false,
            Owner::Local(room) => {
                let node = self.cx.node();
                room.send(&self.cx, RoomEvent::Packet { node, payload })
            }
            // Acks are cumulative, so a request under a new ID would settle those that were lost with the old one.
            Owner::Peer(owner) => {
                let room = self.room.clone();
                let message = Message::Room(Packet { room, payload });
                self.cx.send_to_service_as(self.reported_node, *owner, &message)
            }
        };
        if !is_sent {
            self.owner = Owner::Unknown;
            self.schedule_lookup(RETRY_DELAY);
        }
    }

    /// Applies an update from the owner, delivers its stanzas, and releases the requests that it acks.
    async fn deliver(&mut self, mut update: Update) {
        self.dropped_sessions
            .observe(&self.cx, &self.room, &self.record, &update);
        if update.resets_record {
            self.record = Record {
                last_message: self.record.last_message,
                ..Record::default()
            };
        }
        self.drop_responses_to_ended_sessions(&mut update);
        self.slow_readers.update(&update);
        self.standings.apply(&update);
        let removed = update.delta.removed_sessions.clone();
        self.record.apply(update.delta);
        let detached = BTreeSet::from_iter(update.detached);
        self.detached_sessions.clone_from(&detached);

        self.backpressure.begin(&update.deliveries, Instant::now());
        let is_broadcast = |delivery: &Delivery| delivery.to.is_empty() && delivery.initiator.is_none();
        for batch in update
            .deliveries
            .chunk_by(|one, next| is_broadcast(one) && is_broadcast(next))
        {
            self.deliver_batch(batch, &detached).await;
        }
        self.record_forwarded_routes(&removed);

        let is_acked = |pending: &UnackedRequest| Some(pending.request.request_id.number) <= update.acked_up_to;
        while self.unacked.front().is_some_and(is_acked)
            && let Some(acked) = self.unacked.pop_front()
        {
            self.unanswered_joins
                .on_ack(&self.cx, &acked.request.stanza, &self.record, &update.deliveries);
            if let Some(grant) = update.archive_grant
                && update.acked_up_to == Some(acked.request.request_id.number)
            {
                let query = query_archive(&self.cx, &self.shared, &self.room, grant, &acked.request.stanza);
                // Withhold the ack until the response is queued. A client that resumes on another node before then
                // resends the query, and so does not depend on this node's survival.
                let ack_guard = acked.ack_guard;
                self.cx.spawn(async move {
                    query.await;
                    if let Some(ack_guard) = ack_guard {
                        ack_guard.settle();
                    }
                });
            } else if let Some(ack_guard) = acked.ack_guard {
                ack_guard.settle();
            }
        }
    }

    /// Remembers the `removed` sessions whose last stanzas may not have reached them yet.
    fn record_forwarded_routes(&mut self, removed: &[Jid]) {
        let local_node = self.cx.node();
        for session in removed {
            let is_forwarded = self.cx.session_node(session).is_some_and(|node| node != local_node)
                && !self.ended_sessions.contains(session);
            if is_forwarded || self.arrivals.contains(session) && !is_remote(&self.cx, session) {
                self.forwarded_routes.record(session, local_node);
            }
        }
    }

    /// Keeps the confirmation of an ended session's departure from reaching a new session with the same full JID.
    fn drop_responses_to_ended_sessions(&self, update: &mut Update) {
        let requests = self.unacked.iter().map(|pending| &pending.request);
        for request in requests.take_while(|request| Some(request.request_id.number) <= update.acked_up_to) {
            if request.is_session_end
                && let Some(session) = &request.stanza.from
                && is_present(&self.cx, session)
            {
                update
                    .deliveries
                    .retain(|delivery| delivery.to != std::slice::from_ref(session));
            }
        }
    }

    /// Delivers stanzas that share the same recipients and initiator. Each client gets the whole batch in turn, so that
    /// it can be flushed in a single write.
    async fn deliver_batch(&mut self, deliveries: &[Delivery], detached: &BTreeSet<Jid>) {
        let Some(Delivery { to, initiator, .. }) = deliveries.first() else {
            return;
        };
        let cx = initiator
            .as_ref()
            .map_or_else(|| self.cx.clone(), |user| self.cx.on_behalf_of(user));
        let stranger = initiator.as_ref().filter(|user| is_limited_by_domain(&self.cx, user));
        let to: Vec<Jid> = match to.is_empty() {
            true => self.record.sessions.keys().cloned().collect(),
            false => to.clone(),
        };
        let inbox_checks_due: Vec<bool> = deliveries
            .iter()
            .map(|delivery| self.slow_readers.record_stanza(&delivery.stanza))
            .collect();

        for recipient in to {
            for (Delivery { stanza, .. }, is_check_due) in deliveries.iter().zip(&inbox_checks_due) {
                if stanza.kind == Kind::Message(MessageType::Error) {
                    self.backpressure.wait_for(&self.cx, &recipient).await;
                    if self.try_bounce(&stanza.clone().to(recipient.clone())) {
                        continue;
                    }
                }
                if self.ended_sessions.withholds(&recipient, stanza) {
                    continue;
                }
                let is_withheld =
                    detached.contains(&recipient) && is_withheld_while_detached(&self.cx, &recipient, stanza);
                if is_withheld || self.should_discard(&recipient, stanza) || self.hold_back(&recipient, stanza).await {
                    continue;
                }
                self.backpressure.wait_for(&self.cx, &recipient).await;
                // The session may have ended during the wait.
                if self.ended_sessions.withholds(&recipient, stanza) {
                    continue;
                }
                if *is_check_due
                    && self.record.sessions.contains_key(&recipient)
                    && slow_readers::is_slow(&self.cx, &recipient)
                {
                    slow_readers::UNREAD_STANZAS.count_rejection();
                    self.request_removal(recipient.clone()).await;
                    continue;
                }
                let stranger = match stranger {
                    Some(sender) if !should_store(stanza) => Some(sender),
                    _ => None,
                };
                self.send_to_client(&cx, stranger, stanza.clone().to(recipient.clone()))
                    .await;
            }
        }
    }

    /// Delivers a bounce through the original message's ack guard, so that the client receives the bounce before the
    /// stream management ack.
    ///
    /// Returns `false` if no unacked message matches. If the client used the same ID for several messages, the oldest
    /// one is chosen. Acks are cumulative, so this also delays the acks for the later ones.
    fn try_bounce(&self, error: &Stanza) -> bool {
        self.unacked.iter().any(|UnackedRequest { request, ack_guard, .. }| {
            let sent = &request.stanza;
            matches!(sent.kind, Kind::Message(_))
                && (&sent.from, &sent.id) == (&error.to, &error.id)
                && ack_guard
                    .as_ref()
                    .is_some_and(|guard| guard.try_bounce(self.cx.router(), error))
        })
    }

    /// Sends a stanza to a client. `stranger` is the remote user or guest who caused it, if the client's limits for
    /// strangers apply.
    async fn send_to_client(&mut self, cx: &Context, stranger: Option<&Jid>, stanza: Stanza) {
        match stranger.map_or(FilterResult::Continue, |stranger| {
            filter_stranger_stanza(cx, stranger, &stanza)
        }) {
            FilterResult::Continue => self.send_or_remove(cx, stanza).await,
            FilterResult::Drop => {}
            FilterResult::Reject(error) => {
                self.cx.tracer().trace_rejection(&stanza, &error);
                if let Some(response) = stanza.bounce(&error) {
                    self.cx.send(response).await;
                }
            }
        }
    }

    /// Sends a stanza to a client, and removes the client if its inbox rejects presence. Only a rejoin can repair its
    /// occupant list. The router does the same for a rejected groupchat message.
    async fn send_or_remove(&mut self, cx: &Context, stanza: Stanza) {
        let (Kind::Presence(_), Some(client)) = (stanza.kind, &stanza.to) else {
            return cx.send(stanza).await;
        };
        let client = client.clone();
        if !cx.try_send_presence(stanza).await
            && self.record.sessions.contains_key(&client)
            && !self.slow_readers.is_awaiting_removal(&client)
        {
            slow_readers::UNREAD_STANZAS.count_rejection();
            Box::pin(self.request_removal(client)).await;
        }
    }

    /// Asks the room to remove `client` with status 333, and discards its room traffic in the meantime.
    async fn request_removal(&mut self, client: Jid) {
        let removal = self.removal_request(&client);
        let session_id = removal.session_id;
        let number = self.forward(removal).await;
        self.slow_readers.add(client, session_id, number);
    }

    /// Builds a request to remove the session that this relay serves as `client`.
    fn removal_request(&self, client: &Jid) -> ClientStanza {
        ClientStanza {
            session_id: self.record.sessions.get(client).and_then(|session| session.id),
            ..ClientStanza::internal(slow_readers::removal_request(client, &self.room))
        }
    }

    /// Returns whether to drop `stanza` because `client` awaits removal. A rejoin does not recover errors, IQs or private
    /// messages, so only a slow reader loses those.
    fn should_discard(&self, client: &Jid, stanza: &Stanza) -> bool {
        let is_recoverable = is_room_traffic(stanza) && stanza.kind != Kind::Presence(PresenceType::Error);
        self.slow_readers.is_suspended(client) && (is_recoverable || slow_readers::is_slow(&self.cx, client))
    }

    async fn send_all(&mut self, recipient: &Jid, stanzas: Vec<Stanza>) {
        let cx = self.cx.clone();
        for stanza in stanzas {
            if !self.ended_sessions.withholds(recipient, &stanza) {
                self.send_or_remove(&cx, stanza.to(recipient.clone())).await;
            }
        }
    }

    /// Starts buffering stanzas for a session that has moved here, until its previous node finishes delivering.
    async fn begin_arrival(&mut self, moved: SessionMove) {
        if self.arrivals.has_early_gap(&moved) {
            self.handle_gap(&moved.session, Vec::new(), Vec::new()).await;
        }
        if !self.arrivals.begin(&moved) {
            return;
        }
        // The previous node may have left before this relay learned of the move.
        self.release_orphaned_visits().await;

        let session = moved.session;
        let cx = self.cx.clone();
        let shared = Arc::clone(&self.shared);
        let room = self.room.clone();
        tokio::spawn(async move {
            sleep(ARRIVAL_TIMEOUT).await;
            shared.relays.notify(&cx, &room, RelayEvent::ArrivalTimeout(session));
        });
    }

    /// Returns whether `stanza` must not be delivered now, because older ones may still be on the previous node.
    async fn hold_back(&mut self, session: &Jid, stanza: &Stanza) -> bool {
        if !self.arrivals.contains(session) {
            return false;
        }
        if self.arrivals.try_buffer(session, stanza) {
            return true;
        }
        Box::pin(self.abandon_arrival(session.clone())).await;
        self.should_discard(session, stanza)
    }

    /// Releases the stanzas that were waiting for the confirmation of `moved`.
    async fn complete_arrival(&mut self, moved: &SessionMove) {
        let has_gap = moved.has_gap && self.arrivals.is_awaiting(moved);
        let (stanzas, next_move) = self.arrivals.complete(moved);
        if has_gap {
            return self
                .handle_gap(&moved.session, stanzas, Vec::from_iter(next_move))
                .await;
        }
        self.send_all(&moved.session, stanzas).await;
        if let Some(next_move) = next_move {
            confirm_delivery(&self.cx, &self.shared, &self.room, next_move);
        }
    }

    /// Completes the new visits that are waiting for a node that has left the cluster.
    async fn release_orphaned_visits(&mut self) {
        if self.arrivals.is_empty() {
            return;
        }
        let mut members = self.cx.nodes();
        members.push(self.cx.node());
        while let Some(moved) = self.arrivals.find_orphaned_visit(&members) {
            self.complete_arrival(&moved).await;
        }
    }

    async fn expire_arrival(&mut self, session: Jid) {
        if self.arrivals.is_overdue(&session) {
            self.abandon_arrival(session).await;
        }
    }

    /// Stops waiting for a session's previous node.
    async fn abandon_arrival(&mut self, session: Jid) {
        tracing::debug!(target: "muc", room = %self.room, %session, "previous node did not confirm a session's move");
        let (stanzas, next_moves) = self.arrivals.end(&session);
        self.handle_gap(&session, stanzas, next_moves).await;
    }

    /// Releases the `stanzas` that follow a possible gap, and reports the gap to the session's next relays. A local
    /// client has to rejoin and catch up from the archive.
    async fn handle_gap(&mut self, session: &Jid, mut stanzas: Vec<Stanza>, next_moves: Vec<SessionMove>) {
        if !is_remote(&self.cx, session) {
            stanzas.retain(|stanza| stanza.kind != Kind::Message(MessageType::Groupchat));
            let is_superseded = next_moves
                .last()
                .is_some_and(|moved| moved.cause == MoveCause::NewVisit);
            if !is_superseded || self.record.sessions.contains_key(session) {
                self.request_removal(session.clone()).await;
            }
        }
        self.send_all(session, stanzas).await;

        for mut moved in next_moves {
            moved.has_gap = true;
            confirm_delivery(&self.cx, &self.shared, &self.room, moved);
        }
    }
}

/// Returns whether a detached session must not receive `stanza` through this node.
fn is_withheld_while_detached(cx: &Context, session: &Jid, stanza: &Stanza) -> bool {
    match stanza.kind {
        Kind::Message(MessageType::Groupchat) => true,
        // The room catches a session up from its own node's record, which would not reflect this presence.
        Kind::Presence(PresenceType::Available | PresenceType::Unavailable) => !is_present(cx, session),
        _ => false,
    }
}

/// Returns whether this node has a live session with this full JID.
fn is_present(cx: &Context, jid: &Jid) -> bool {
    let sessions = cx.local_sessions(jid);
    sessions
        .iter()
        .any(|session| session.jid == *jid && !session.has_ended())
}

/// Filters a stranger's stanza as if it had been sent to the client directly. The router cannot do this itself, because
/// it sees the room as the sender.
fn filter_stranger_stanza(cx: &Context, stranger: &Jid, stanza: &Stanza) -> FilterResult {
    let Some(to) = &stanza.to else {
        return FilterResult::Continue;
    };
    let sessions = cx.local_sessions(to);
    let session = sessions.iter().find(|session| session.jid == *to);
    session.map_or(FilterResult::Continue, |session| {
        cx.admit(session, &stanza.clone().from(stranger.clone()))
    })
}
