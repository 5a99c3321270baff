//! The task that runs a hibernating session, which stays alive while its push-enabled device is disconnected.
//!
//! At first the `c2s` crate drives the task, and incoming stanzas are collected in a backlog in case the client resumes
//! its stream (XEP-0198). The session becomes *unresumable* when the backlog fills up, when it has to rejoin a room, or
//! when it changes nodes. From then on the task runs on its own and keeps no backlog, and the client must log in again.
//!
//! An *adopted* session is one that this node has restored after its previous node went down (see `adoption`).

use std::{collections::VecDeque, future::poll_fn, sync::Arc, time::Duration};

use async_trait::async_trait;
use jiff::Timestamp;
use protocol::{Condition, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StreamCondition, ns};
use router::{
    BoxFuture, Delivery, DisconnectedStream, HibernatedSession, HibernationEvent, InboxEvent, Router, Session, Step,
    needs_attention,
};
use storage::{Clock, SystemClock, WakeProgress};
use tokio::time::{Instant, timeout_at};

use super::{
    Disconnection, EndReason,
    backlog::Backlog,
    hibernation_state, is_in_room,
    room_buffer::{DISCO_ID, Replay, RoomBuffer, fingerprint, resume_replay},
    rooms::PING_ID,
};
use crate::{Devices, Hibernator};

/// Delay before an adopted session rebroadcasts its presence. When a node fails, its peers announce its sessions as
/// unavailable, and the new presence must arrive after those announcements.
const PRESENCE_DELAY: Duration = Duration::from_secs(1);
/// Number of recent room messages remembered for deduplicating history.
const MAX_RECENT_FINGERPRINTS: usize = 16;

/// Processes a hibernating session's inbox and timers on behalf of its client.
pub(crate) struct HibernationTask {
    router: Arc<Router>,
    session: Arc<Session>,
    /// Whether `c2s` still holds the stream's state.
    has_stream: bool,
    /// The stream's handled count (`h` in XEP-0198). See [`Self::finalize_handled_count`].
    handled: Option<u32>,
    /// `None` once the session has become unresumable.
    backlog: Option<Box<Backlog>>,
    room_buffer: RoomBuffer,
    /// Fingerprints of the latest room messages. Only tracked once the session is unresumable.
    recent_fingerprints: VecDeque<u64>,
    /// For an adopted session, identifies the room messages for which the previous node has already woken devices.
    previous_progress: Option<Arc<WakeProgress>>,
    /// When the session expires if push stays enabled.
    expiry: Instant,
    /// When the session expires if push is disabled.
    expiry_without_push: Instant,
    /// When an adopted session rebroadcasts its presence.
    presence_due: Option<Instant>,
}

impl Hibernator {
    /// Starts hibernating an [eligible](Session::can_hibernate) session. Call this after [`Router::on_disconnected`].
    pub(crate) async fn hibernate(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        stream: DisconnectedStream<'_>,
    ) -> HibernationTask {
        let now = SystemClock.now();
        let mut task = HibernationTask::new(router, session, now, now);
        task.has_stream = true;
        task.handled = stream.handled;
        task.backlog = Backlog::try_new(&stream.unacked, &self.backlog_budget).map(Box::new);
        task.expiry_without_push += stream.resume_timeout;

        let mut unacked = Vec::new();
        for (delivery, count) in stream.unacked.into_iter().zip(1..) {
            let id = delivery.log_id.or(task.room_buffer.buffer_if_needed(delivery).await);
            unacked.extend(id.map(|id| (stream.acked.wrapping_add(count), id.raw())));
        }
        task.set_disconnection(Some(Disconnection {
            at: now,
            handled: None,
            unacked,
        }));
        task
    }

    /// Records in the delivery trace that a stanza was dropped because the session is unresumable.
    pub(crate) fn trace_discarded(&self, session: &Session, delivery: &Delivery) {
        let stanza = &delivery.stanza;
        let is_from_room = stanza.kind == Kind::Message(MessageType::Groupchat)
            && stanza.from.as_ref().is_some_and(|from| is_in_room(session, from));
        let step = match delivery.log_id.is_some() || is_from_room && needs_attention(stanza) {
            true => Step::LeftForLogin,
            false => Step::NotAcknowledged,
        };
        self.tracer.trace_delivery(session, delivery, step);
    }
}

impl HibernationTask {
    /// Creates the task for a session that disconnected at `since` and has all room messages up to `complete_until`.
    pub(super) fn new(
        router: &Arc<Router>,
        session: &Arc<Session>,
        since: Timestamp,
        complete_until: Timestamp,
    ) -> Self {
        let mut state = hibernation_state(session).lock();
        state.rooms.start_monitoring(complete_until);
        state.replay.hibernate(|| router.storage().log().next_id());
        let max_duration =
            Duration::from_secs(state.stream.as_ref().map_or(0, |stream| stream.hibernation_secs).into());
        drop(state);

        // Do not let a clock that has jumped ahead expire the session.
        let now = SystemClock.now().min(router.storage().clock().content_time());
        let elapsed = Duration::try_from(now.duration_since(since)).unwrap_or_default();
        session.inbox.hibernate();
        base::metrics::SESSIONS_HIBERNATING.increment();
        Self {
            router: router.clone(),
            session: session.clone(),
            has_stream: false,
            handled: None,
            backlog: None,
            room_buffer: RoomBuffer::new(router, session),
            recent_fingerprints: VecDeque::new(),
            previous_progress: None,
            expiry: Instant::now() + max_duration.saturating_sub(elapsed),
            expiry_without_push: Instant::now(),
            presence_due: None,
        }
    }

    /// Schedules room rejoins and a presence broadcast for a session that has just been adopted. `was_graceful`
    /// indicates whether its previous node shut down cleanly.
    pub(super) fn schedule_catch_up(&mut self, was_graceful: bool, progress: &Arc<WakeProgress>) {
        self.previous_progress = Some(progress.clone());
        let router = &self.router;
        // On a standalone node, the local rooms were down along with the session, so it cannot have missed anything
        // from before the node started.
        let is_standalone = router.cluster_state().is_standalone();
        let local_since = if is_standalone {
            Devices::from_router(router).hibernator.started_at
        } else {
            Timestamp::UNIX_EPOCH
        };
        let mut state = hibernation_state(&self.session).lock();
        state
            .rooms
            .schedule_catch_up(was_graceful, |room| router.trust_policy().is_relay(room), local_since);
        self.presence_due = Some(Instant::now() + PRESENCE_DELAY);
    }

    fn set_disconnection(&self, disconnection: Option<Disconnection>) {
        if let Some(stream) = &mut hibernation_state(&self.session).lock().stream {
            stream.disconnection = disconnection;
        }
        Devices::from_router(&self.router)
            .records
            .update_record(&self.router, &self.session);
    }

    /// Adds the handled count to the recorded state, once the stream can no longer be resumed.
    ///
    /// Resumption does not wait for the database, so a count recorded any earlier could be outdated by the time that
    /// `<failed/>` reports it.
    fn finalize_handled_count(&self) {
        let mut state = hibernation_state(&self.session).lock();
        if let Some(disconnection) = state.stream.as_mut().and_then(|stream| stream.disconnection.as_mut()) {
            disconnection.handled = disconnection.handled.or(self.handled);
        }
    }

    /// Waits for the next event and handles it. Not cancel-safe.
    async fn handle_next_event(&mut self) -> HibernationEvent {
        let (must_hand_over, needs_rejoin, room_due) = {
            let state = hibernation_state(&self.session).lock();
            (
                state.handover_request.is_some(),
                state.rooms.needs_rejoin(),
                state.rooms.next_due(),
            )
        };
        // Rejoining rules out resumption, because the client would not expect the stanzas that a room sends on join.
        if must_hand_over || self.has_stream && (needs_rejoin || self.backlog.is_none()) {
            return HibernationEvent::Unresumable;
        }

        let expiry = match self.session.has_push() {
            true => self.expiry.max(self.expiry_without_push),
            false => self.expiry_without_push,
        };
        let due = [room_due, self.presence_due]
            .into_iter()
            .flatten()
            .fold(expiry, Ord::min);
        let mut batch = VecDeque::new();
        // Check the deadline first, so that a busy inbox cannot starve the timers.
        let event = match Instant::now() < due {
            true => (timeout_at(due, poll_fn(|cx| self.session.inbox.poll(cx, &mut batch))).await).ok(),
            false => None,
        };

        // Box the handlers to keep this future small, since the task is idle most of the time.
        match event {
            Some(InboxEvent::Stanzas) => Box::pin(self.process_batch(batch)).await,
            Some(InboxEvent::NeedsRefill) => self.router.read_overflow(&self.session),
            Some(InboxEvent::Close(reason)) => {
                if reason.condition == StreamCondition::SystemShutdown
                    && Devices::from_router(&self.router).hibernator.is_stopping()
                {
                    self.persist_across_shutdown();
                }
                return HibernationEvent::End;
            }
            None if Instant::now() >= expiry => return HibernationEvent::End,
            None => Box::pin(self.send_due()).await,
        }
        HibernationEvent::Handled
    }

    fn take_backlog(&mut self) -> VecDeque<Delivery> {
        self.backlog.take().map_or_default(|backlog| backlog.into_stanzas())
    }

    /// Runs the session as unresumable until it ends or leaves this node. `unacked` holds the stanzas that the stream
    /// had retained for its client.
    pub(super) async fn run(mut self, mut unacked: VecDeque<Delivery>) {
        hibernation_state(&self.session).lock().replay = Replay::finished();
        self.finalize_handled_count();
        // A handover writes its own record, which a late write from here could overwrite.
        let is_leaving = hibernation_state(&self.session).lock().handover_request.is_some();
        if self.handled.is_some() && !is_leaving {
            Devices::from_router(&self.router)
                .records
                .update_record(&self.router, &self.session);
        }

        unacked.append(&mut self.take_backlog());
        (self.has_stream, self.expiry_without_push) = (false, Instant::now());
        Box::pin(self.discard(unacked)).await;

        let event = loop {
            match self.handle_next_event().await {
                HibernationEvent::Handled => {}
                event => break event,
            }
        };
        // The session was already unresumable, so here this event means that it has been asked to leave the node.
        if event == HibernationEvent::Unresumable {
            self.persist_across_shutdown();
        }

        let router = self.router.clone();
        let session = self.session.clone();
        drop(self);
        Box::pin(async move {
            if event == HibernationEvent::End
                || !Devices::from_router(&router)
                    .hibernator
                    .move_to_peer(&router, &session)
                    .await
            {
                router.end(&session, VecDeque::new()).await;
            }
            let mut state = hibernation_state(&session).lock();
            (state.stream, state.handover_request) = (None, None);
        })
        .await;
    }

    /// Processes a batch of stanzas from the inbox.
    async fn process_batch(&mut self, batch: VecDeque<Delivery>) {
        let has_stored_messages = batch.iter().any(|delivery| delivery.log_id.is_some());
        let mut to_discard = VecDeque::new();
        for mut delivery in batch {
            if self.intercept_iq(&delivery.stanza).await || !self.accept_unless_duplicate(&delivery.stanza) {
                continue;
            }
            self.router
                .message_log()
                .store_delivery(&self.router, &self.session, &mut delivery)
                .await;
            self.on_room_message(&delivery.stanza);
            self.room_buffer.buffer_if_needed(&delivery).await;
            let rejected = match &mut self.backlog {
                Some(backlog) => backlog.push(delivery).err(),
                None => Some(delivery),
            };
            if let Some(rejected) = rejected {
                to_discard.append(&mut self.take_backlog());
                to_discard.push_back(rejected);
            }
        }

        if self.backlog.is_none() {
            self.discard(to_discard).await;
        }
        if has_stored_messages {
            self.replay_to_other_clients().await;
        }
    }

    /// Handles responses to this task's own IQs, and self-pings that a room has forwarded. Returns `false` for any
    /// other stanza.
    async fn intercept_iq(&mut self, stanza: &Stanza) -> bool {
        match (stanza.kind, stanza.id.as_deref()) {
            (Kind::Iq(IqType::Result | IqType::Error), Some(PING_ID)) => {
                hibernation_state(&self.session).lock().rooms.on_ping_response(stanza);
            }
            (Kind::Iq(IqType::Result | IqType::Error), Some(DISCO_ID)) => {
                self.room_buffer.on_disco_response(stanza).await;
            }
            // Other clients that share the nickname also self-ping, and would rejoin if they got no response.
            (Kind::Iq(IqType::Get), _) if stanza.has("ping", ns::PING) && self.is_from_room(stanza) => {
                if let Some(response) = stanza.bounce(&Condition::ServiceUnavailable.into()) {
                    self.router.route(response).await;
                }
            }
            _ => return false,
        }
        true
    }

    fn is_from_room(&self, stanza: &Stanza) -> bool {
        let from = stanza.from.as_ref();
        from.is_some_and(|from| hibernation_state(&self.session).lock().rooms.find(from).is_some())
    }

    /// Returns whether `stanza` should be processed, and records its fingerprint if it is a room message. Returns
    /// `false` for room history, sent after a rejoin, that repeats a message that the session has already received.
    fn accept_unless_duplicate(&mut self, stanza: &Stanza) -> bool {
        let is_tracked = stanza.kind == Kind::Message(MessageType::Groupchat) && self.backlog.is_none();
        let Some(hash) = (is_tracked && needs_attention(stanza))
            .then(|| fingerprint(stanza))
            .flatten()
        else {
            return true;
        };
        if self.recent_fingerprints.contains(&hash)
            || self
                .previous_progress
                .iter()
                .any(|progress| progress.recent.contains(&hash))
        {
            return !stanza.has("delay", ns::DELAY);
        }
        self.recent_fingerprints.truncate(MAX_RECENT_FINGERPRINTS - 1);
        self.recent_fingerprints.push_front(hash);
        true
    }

    /// Records that the session has received this room's messages up to now. Also wakes the device if `message` is one
    /// that the session missed and has fetched by rejoining.
    fn on_room_message(&self, message: &Stanza) {
        let (Kind::Message(MessageType::Groupchat), Some(from)) = (message.kind, &message.from) else {
            return;
        };
        let now = SystemClock.now();
        let is_user_visible = needs_attention(message);
        match hibernation_state(&self.session).lock().rooms.find(from) {
            Some(room) if is_user_visible => room.complete_until = now,
            // The room's configuration has changed (XEP-0045 §10.2.1), so check again whether it has an archive.
            Some(room) if from.is_bare() && message.has("x", ns::MUC_USER) => return room.has_archive = None,
            _ => return,
        }

        // Once the session is unresumable, any history must come from this task's own rejoin.
        if self.backlog.is_none() && message.has("delay", ns::DELAY) {
            Devices::from_router(&self.router)
                .waker
                .wake_for_history(&self.router, &self.session, message);
        }
        // A standalone node's rooms fail along with it, so the session cannot miss their messages.
        if !self.router.cluster_state().is_standalone() || !self.router.trust_policy().is_relay(from) {
            Devices::from_router(&self.router)
                .records
                .record_progress(&self.router, fingerprint(message));
        }
    }

    /// Drops stanzas that will never reach this stream. Stored messages stay in the log, and IQ requests are bounced.
    async fn discard(&self, stanzas: VecDeque<Delivery>) {
        for delivery in &stanzas {
            Devices::from_router(&self.router)
                .hibernator
                .trace_discarded(&self.session, delivery);
        }
        let (stored_messages, others): (Vec<_>, Vec<_>) =
            stanzas.into_iter().partition(|delivery| delivery.log_id.is_some());
        if !stored_messages.is_empty() {
            self.router.forwarder().release_copies(&self.session);
        }
        let is_request = |stanza: &Stanza| matches!(stanza.kind, Kind::Iq(kind) if kind.is_request());
        let requests = others.into_iter().map(|delivery| *delivery.stanza).filter(is_request);
        self.router
            .reroute_or_bounce_all(&self.session, requests.collect())
            .await;
    }

    /// Replays this session's stored messages to the account's clients that do not use carbons (XEP-0280). Those
    /// clients would otherwise not see the messages until this session expires, which could take days.
    async fn replay_to_other_clients(&self) {
        let router = &self.router;
        let account = &self.session.account;
        let sessions = router.directory().sessions(account.jid.as_str());
        let local = sessions.iter().filter(|other| other.stats.is_connected());
        let on_peers = router.session_table().remote_entries(&account.jid);
        let mut others = (local.map(|other| (other.priority(), other.has_carbons())))
            .chain(on_peers.iter().map(|other| (other.priority, other.has_carbons)));
        if others.any(|(priority, has_carbons)| priority >= Some(0) && !has_carbons) {
            router.replayer().spawn_replay(router, account.clone());
        }
    }

    /// Sends any room pings, rejoins and presence broadcasts that are due.
    async fn send_due(&mut self) {
        let router = &self.router;
        let session = &self.session;
        if !router.is_active() {
            // The node will soon either shut down or rejoin the cluster.
            return tokio::time::sleep(PRESENCE_DELAY).await;
        }

        let is_local = |room: &Jid| router.trust_policy().is_relay(room);
        let due = hibernation_state(session).lock().rooms.take_due(is_local);
        for stanza in due {
            if let (Kind::Presence(_), Some(occupant)) = (stanza.kind, &stanza.to) {
                session.add_directed(occupant.clone(), stanza.size());
            }
            router.route(stanza.from(session.jid.clone())).await;
        }

        if self.presence_due.take_if(|due| *due <= Instant::now()).is_some()
            && let Some(presence) = session.presence()
            && let Some(feature) = router.features().providers().presence_handler(PresenceType::Available)
        {
            let cx = router.context_for(Some(session.account.jid.clone()));
            // This presence has already been accepted once, so the result can be ignored.
            let _ = feature.presence_sent(&cx, session, (*presence).clone()).await;
        }
    }
}

#[async_trait]
impl HibernatedSession for HibernationTask {
    async fn hibernate_until(&mut self, wants_resume: &mut (dyn FnMut() -> bool + Send)) -> HibernationEvent {
        loop {
            // Without its backlog, a resumed stream would miss stanzas.
            if self.backlog.is_some() && wants_resume() {
                return HibernationEvent::Handled;
            }
            match self.handle_next_event().await {
                HibernationEvent::Handled => {}
                event => return event,
            }
        }
    }

    fn persist_across_shutdown(&self) {
        self.finalize_handled_count();
        let end_reason = &mut hibernation_state(&self.session).lock().end_reason;
        if *end_reason == EndReason::Final {
            *end_reason = EndReason::OutlivesNode;
        }
    }

    fn wake(mut self: Box<Self>) -> VecDeque<Delivery> {
        self.room_buffer.discard();
        self.set_disconnection(None);
        hibernation_state(&self.session).lock().handover_request = None;
        let backlog = self.take_backlog();
        let backlog = self.session.inbox.end_hibernation(backlog);
        resume_replay(&self.router, &self.session);
        backlog
    }

    fn into_backlog(mut self: Box<Self>) -> VecDeque<Delivery> {
        self.take_backlog()
    }

    fn run(self: Box<Self>, unacked: VecDeque<Delivery>) -> BoxFuture<()> {
        Box::pin(Self::run(*self, unacked))
    }
}

impl Drop for HibernationTask {
    fn drop(&mut self) {
        base::metrics::SESSIONS_HIBERNATING.decrement();
        // Writes are impossible once the runtime has shut down.
        if tokio::runtime::Handle::try_current().is_ok() {
            self.room_buffer.finish();
        }
    }
}
