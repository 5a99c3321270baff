//! The task behind a hibernating session. `c2s` drives it while the stream is resumable, after which it runs on its
//! own.

use std::{collections::VecDeque, future::poll_fn, sync::Arc, time::Duration};

use async_trait::async_trait;
use jiff::Timestamp;
use protocol::{Condition, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StreamCondition, ns};
use router::{
    BoxFuture, Delivery, HibernatedSession, InboxEvent, LostStream, Router, Session, SleepEvent, Step, must_see,
};
use storage::{Clock, SystemClock, WakeProgress};
use tokio::time::{Instant, timeout_at};

use super::{
    Ending, Lost,
    backlog::Backlog,
    is_in_room_of,
    kept::{DISCO_ID, Keeper, Shown, fingerprint},
    rooms::PING_ID,
    sleep_state,
};
use crate::{Devices, Hibernator};

/// Delay before an adopted session rebroadcasts its presence, so that all nodes have finished announcing its loss.
const PRESENCE_DELAY: Duration = Duration::from_secs(1);
/// Number of recent room messages remembered for deduplicating history.
const RECENT_MAX: usize = 16;

/// Processes a hibernating session's inbox and timers on behalf of its client.
pub(crate) struct Sleeper {
    router: Arc<Router>,
    session: Arc<Session>,
    /// Whether `c2s` still holds the stream's state.
    has_stream: bool,
    /// `None` once the session has become unresumable.
    backlog: Option<Box<Backlog>>,
    keeper: Keeper,
    /// Fingerprints of the latest room messages. Only tracked once the session is unresumable.
    recent: VecDeque<u64>,
    /// Wake progress of the node that previously owned the session.
    former: Option<Arc<WakeProgress>>,
    /// When the session expires if push stays enabled.
    end: Instant,
    /// When the session expires if push is disabled.
    end_without_push: Instant,
    /// When an adopted session rebroadcasts its presence.
    presence_due: Option<Instant>,
}

impl Hibernator {
    /// Starts hibernating an [eligible](Session::can_sleep) session. Call this after [`Router::on_disconnected`].
    pub(crate) async fn fall_asleep(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        stream: LostStream<'_>,
    ) -> Sleeper {
        let now = SystemClock.now();
        let mut sleeper = Sleeper::new(router, session, now, now);
        sleeper.has_stream = true;
        sleeper.backlog = Backlog::after(&stream.unacked, &self.backlogs).map(Box::new);
        sleeper.end_without_push += stream.resume_time;

        let mut unacked = Vec::new();
        for (delivery, count) in stream.unacked.into_iter().zip(1..) {
            let id = delivery.log_id.or(sleeper.keeper.offer(delivery).await);
            unacked.extend(id.map(|id| (stream.acked.wrapping_add(count), id.raw())));
        }
        sleeper.set_lost(Some(Lost {
            at: now,
            handled: stream.handled,
            unacked,
        }));
        sleeper
    }

    /// Records in the delivery trace that a stanza was dropped because the session is unresumable.
    pub(crate) fn trace_let_go(&self, session: &Session, delivery: &Delivery) {
        let stanza = &delivery.stanza;
        let is_of_room = stanza.kind == Kind::Message(MessageType::Groupchat)
            && stanza.from.as_ref().is_some_and(|from| is_in_room_of(session, from));
        let step = match delivery.log_id.is_some() || is_of_room && must_see(stanza) {
            true => Step::LeftForLogin,
            false => Step::NotAcknowledged,
        };
        self.tracer.trace_delivery(session, delivery, step);
    }
}

impl Sleeper {
    /// Creates the task for a session that disconnected at `since` and has all room messages up to `complete_until`.
    pub(super) fn new(
        router: &Arc<Router>,
        session: &Arc<Session>,
        since: Timestamp,
        complete_until: Timestamp,
    ) -> Self {
        let mut state = sleep_state(session).lock();
        state.rooms.watch(complete_until);
        state.shown = Shown::after_kept();
        let total = Duration::from_secs(state.stream.as_ref().map_or(0, |stream| stream.sleep_secs).into());
        drop(state);

        // Do not let a clock that has jumped ahead expire the session.
        let now = SystemClock.now().min(router.storage().clock().content_time());
        let passed = Duration::try_from(now.duration_since(since)).unwrap_or_default();
        session.inbox.set_asleep(true);
        base::metrics::SESSIONS_SLEEPING.increment();
        Self {
            router: router.clone(),
            session: session.clone(),
            has_stream: false,
            backlog: None,
            keeper: Keeper::new(router, session),
            recent: VecDeque::new(),
            former: None,
            end: Instant::now() + total.saturating_sub(passed),
            end_without_push: Instant::now(),
            presence_due: None,
        }
    }

    /// Schedules room rejoins and a presence broadcast after a period in which the session had no node.
    pub(super) fn note_absence(&mut self, was_orderly: bool, former: &Arc<WakeProgress>) {
        self.former = Some(former.clone());
        let router = &self.router;
        // On a standalone node, the local rooms were down for the same period.
        let is_alone = router.cluster_state().is_standalone();
        let local_since = if is_alone {
            Devices::of(router).hibernator.started_at
        } else {
            Timestamp::UNIX_EPOCH
        };
        let mut state = sleep_state(&self.session).lock();
        state
            .rooms
            .note_absence(was_orderly, |room| router.trust_policy().is_relay(room), local_since);
        self.presence_due = Some(Instant::now() + PRESENCE_DELAY);
    }

    fn set_lost(&self, lost: Option<Lost>) {
        if let Some(stream) = &mut sleep_state(&self.session).lock().stream {
            stream.lost = lost;
        }
        Devices::of(&self.router)
            .records
            .update_record(&self.router, &self.session);
    }

    /// Waits for the next event and handles it. Not cancel-safe.
    async fn next(&mut self) -> SleepEvent {
        let (must_leave, has_dropped, room_due) = {
            let state = sleep_state(&self.session).lock();
            (state.leave.is_some(), state.rooms.has_dropped(), state.rooms.next_due())
        };
        // Rejoining rules out resumption, because the client would not expect the stanzas that a room sends on join.
        if must_leave || self.has_stream && (has_dropped || self.backlog.is_none()) {
            return SleepEvent::Unresumable;
        }

        let end = match self.session.has_push() {
            true => self.end.max(self.end_without_push),
            false => self.end_without_push,
        };
        let due = [room_due, self.presence_due].into_iter().flatten().fold(end, Ord::min);
        let mut taken = VecDeque::new();
        // Check the deadline first, so that a busy inbox cannot starve the timers.
        let event = match Instant::now() < due {
            true => (timeout_at(due, poll_fn(|cx| self.session.inbox.poll(cx, &mut taken))).await).ok(),
            false => None,
        };

        // Box the handlers to keep this future small, since the task is idle most of the time.
        match event {
            Some(InboxEvent::Stanzas) => Box::pin(self.take_all(taken)).await,
            Some(InboxEvent::Rows) => self.router.read_overflow(&self.session),
            Some(InboxEvent::Close(reason)) => {
                if reason.condition == StreamCondition::SystemShutdown
                    && Devices::of(&self.router).hibernator.is_stopping()
                {
                    self.outlast_node();
                }
                return SleepEvent::End;
            }
            None if Instant::now() >= end => return SleepEvent::End,
            None => Box::pin(self.send_due()).await,
        }
        SleepEvent::Handled
    }

    fn take_backlog(&mut self) -> VecDeque<Delivery> {
        self.backlog
            .take()
            .map(|backlog| backlog.into_stanzas())
            .unwrap_or_default()
    }

    /// Runs the session as unresumable until it ends or leaves this node. `unacked` holds the stanzas that the stream
    /// had retained for its client.
    pub(super) async fn run(mut self, mut unacked: VecDeque<Delivery>) {
        unacked.append(&mut self.take_backlog());
        (self.has_stream, self.end_without_push) = (false, Instant::now());
        Box::pin(self.let_go(unacked)).await;

        let event = loop {
            match self.next().await {
                SleepEvent::Handled => {}
                event => break event,
            }
        };
        if event == SleepEvent::Unresumable {
            self.outlast_node();
        }

        let (router, session) = (self.router.clone(), self.session.clone());
        drop(self);
        Box::pin(async move {
            if event == SleepEvent::End || !Devices::of(&router).hibernator.move_sleeping(&router, &session).await {
                router.end(&session, VecDeque::new()).await;
            }
            let mut state = sleep_state(&session).lock();
            (state.stream, state.leave) = (None, None);
        })
        .await;
    }

    /// Processes a batch of stanzas from the inbox.
    async fn take_all(&mut self, taken: VecDeque<Delivery>) {
        let has_rows = taken.iter().any(|delivery| delivery.log_id.is_some());
        let mut unwanted = VecDeque::new();
        for mut delivery in taken {
            if self.handle_own(&delivery.stanza).await || !self.note_recent(&delivery.stanza) {
                continue;
            }
            self.router
                .message_log()
                .store_delivery(&self.router, &self.session, &mut delivery)
                .await;
            self.note_room_message(&delivery.stanza);
            self.keeper.offer(&delivery).await;
            let refused = match &mut self.backlog {
                Some(backlog) => backlog.push(delivery).err(),
                None => Some(delivery),
            };
            if let Some(refused) = refused {
                unwanted.append(&mut self.take_backlog());
                unwanted.push_back(refused);
            }
        }

        if self.backlog.is_none() {
            self.let_go(unwanted).await;
        }
        if has_rows {
            self.offer_rows().await;
        }
    }

    /// Handles responses to this task's own IQs, and self-pings that a room has forwarded. Returns `false` for any
    /// other stanza.
    async fn handle_own(&mut self, stanza: &Stanza) -> bool {
        match (stanza.kind, stanza.id.as_deref()) {
            (Kind::Iq(IqType::Result | IqType::Error), Some(PING_ID)) => {
                sleep_state(&self.session).lock().rooms.note_ping_answer(stanza);
            }
            (Kind::Iq(IqType::Result | IqType::Error), Some(DISCO_ID)) => {
                self.keeper.decide(stanza).await;
            }
            // Other clients that share the nickname also self-ping, and would rejoin if they got no response.
            (Kind::Iq(IqType::Get), _) if stanza.has("ping", ns::PING) && self.is_from_room(stanza) => {
                if let Some(answer) = stanza.bounce(&Condition::ServiceUnavailable.into()) {
                    self.router.route(answer).await;
                }
            }
            _ => return false,
        }
        true
    }

    fn is_from_room(&self, stanza: &Stanza) -> bool {
        let from = stanza.from.as_ref();
        from.is_some_and(|from| sleep_state(&self.session).lock().rooms.find(from).is_some())
    }

    /// Remembers a room message. Returns `false` if it is history that duplicates a message received just before
    /// rejoining.
    fn note_recent(&mut self, stanza: &Stanza) -> bool {
        let is_of_room = stanza.kind == Kind::Message(MessageType::Groupchat) && self.backlog.is_none();
        let Some(message) = (is_of_room && must_see(stanza)).then(|| fingerprint(stanza)).flatten() else {
            return true;
        };
        if self.recent.contains(&message) || self.former.iter().any(|former| former.recent.contains(&message)) {
            return !stanza.has("delay", ns::DELAY);
        }
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(message);
        true
    }

    /// Advances the session's position in a room's messages, and wakes the device for any that it had missed.
    fn note_room_message(&self, message: &Stanza) {
        let (Kind::Message(MessageType::Groupchat), Some(from)) = (message.kind, &message.from) else {
            return;
        };
        let (now, is_readable) = (SystemClock.now(), must_see(message));
        match sleep_state(&self.session).lock().rooms.find(from) {
            Some(room) if is_readable => room.complete_until = now,
            // The room's configuration has changed (XEP-0045 §10.2.1), so check again whether it has an archive.
            Some(room) if from.is_bare() && message.has("x", ns::MUC_USER) => return room.has_archive = None,
            _ => return,
        }

        // Once the session is unresumable, any history must come from this task's own rejoin.
        if self.backlog.is_none() && message.has("delay", ns::DELAY) {
            Devices::of(&self.router)
                .waker
                .wake_session(&self.router, &self.session, message);
        }
        // A standalone node's rooms fail along with it, so the session cannot miss their messages.
        if !self.router.cluster_state().is_standalone() || !self.router.trust_policy().is_relay(from) {
            Devices::of(&self.router)
                .records
                .note_progress(&self.router, fingerprint(message));
        }
    }

    /// Drops stanzas that will never reach this stream. Stored messages stay in the log, and IQ requests are bounced.
    async fn let_go(&self, stanzas: VecDeque<Delivery>) {
        for delivery in &stanzas {
            Devices::of(&self.router)
                .hibernator
                .trace_let_go(&self.session, delivery);
        }
        let (rows, others): (Vec<_>, Vec<_>) = stanzas.into_iter().partition(|delivery| delivery.log_id.is_some());
        if !rows.is_empty() {
            self.router.forwarder().release_copies(&self.session);
        }
        let is_request = |stanza: &Stanza| matches!(stanza.kind, Kind::Iq(kind) if kind.is_request());
        let requests = others.into_iter().map(|delivery| *delivery.stanza).filter(is_request);
        self.router.redirect_all(&self.session, requests.collect()).await;
    }

    /// Replays this session's stored messages to the account's clients that do not use carbons (XEP-0280). Otherwise
    /// they would not see them until the session expires, which could take days.
    async fn offer_rows(&self) {
        let (router, account) = (&self.router, &self.session.account);
        let sessions = router.directory().sessions(account.jid.as_str());
        let here = sessions.iter().filter(|other| other.stats.is_connected());
        let elsewhere = router.session_table().remote_entries(&account.jid);
        let mut others = (here.map(|other| (other.priority(), other.has_carbons())))
            .chain(elsewhere.iter().map(|other| (other.priority, other.has_carbons)));
        if others.any(|(priority, has_carbons)| priority >= Some(0) && !has_carbons) {
            router.replayer().spawn_replay(router, account.clone());
        }
    }

    /// Sends any room pings, rejoins and presence broadcasts that are due.
    async fn send_due(&mut self) {
        let (router, session) = (&self.router, &self.session);
        if !router.is_active() {
            // The node will soon either shut down or rejoin the cluster.
            return tokio::time::sleep(PRESENCE_DELAY).await;
        }

        let is_local = |room: &Jid| router.trust_policy().is_relay(room);
        let due = sleep_state(session).lock().rooms.take_due(is_local);
        for stanza in due {
            if let (Kind::Presence(_), Some(occupant)) = (stanza.kind, &stanza.to) {
                session.add_directed(occupant.clone(), stanza.size());
            }
            router.route(stanza.from(session.jid.clone())).await;
        }

        if self.presence_due.take_if(|due| *due <= Instant::now()).is_some()
            && let Some(presence) = session.presence()
            && let Some(feature) = router.features().ports().handler_of(PresenceType::Available)
        {
            let cx = router.context_for(Some(session.account.jid.clone()));
            // This presence has already been accepted once, so the result can be ignored.
            let _ = feature.presence_sent(&cx, session, (*presence).clone()).await;
        }
    }
}

#[async_trait]
impl HibernatedSession for Sleeper {
    async fn sleep_until(&mut self, wants_resume: &mut (dyn FnMut() -> bool + Send)) -> SleepEvent {
        loop {
            // Without its backlog, a resumed stream would miss stanzas.
            if self.backlog.is_some() && wants_resume() {
                return SleepEvent::Handled;
            }
            match self.next().await {
                SleepEvent::Handled => {}
                event => return event,
            }
        }
    }

    fn outlast_node(&self) {
        let ending = &mut sleep_state(&self.session).lock().ending;
        if *ending == Ending::Final {
            *ending = Ending::GoesOn;
        }
    }

    fn wake(mut self: Box<Self>) -> VecDeque<Delivery> {
        self.keeper.discard();
        self.session.inbox.set_asleep(false);
        self.set_lost(None);
        sleep_state(&self.session).lock().leave = None;
        self.into_backlog()
    }

    fn into_backlog(mut self: Box<Self>) -> VecDeque<Delivery> {
        self.take_backlog()
    }

    fn run(self: Box<Self>, unacked: VecDeque<Delivery>) -> BoxFuture<()> {
        Box::pin(Self::run(*self, unacked))
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        base::metrics::SESSIONS_SLEEPING.decrement();
        // Writes are impossible once the runtime has shut down.
        if tokio::runtime::Handle::try_current().is_ok() {
            self.keeper.finish();
        }
    }
}
