//! The task of a sleeping session. `c2s` drives it while the client can resume the stream; then it runs on its own.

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

/// Time after an adoption at which contacts see the session again. By then all nodes have announced its loss.
const PRESENCE_DELAY: Duration = Duration::from_secs(1);
/// Number of room messages that a session recognises in a history.
const RECENT_MAX: usize = 16;

/// A sleeping session.
pub(crate) struct Sleeper {
    router: Arc<Router>,
    session: Arc<Session>,
    /// Whether `c2s` still keeps the stream.
    has_stream: bool,
    /// `None` once the session has given up resumption.
    backlog: Option<Box<Backlog>>,
    keeper: Keeper,
    /// Fingerprints of the last room messages, once the session has given up resumption.
    recent: VecDeque<u64>,
    /// Progress of the server that had the session before.
    former: Option<Arc<WakeProgress>>,
    /// End of the session while its device has push.
    end: Instant,
    /// End of the session if its device loses push.
    end_without_push: Instant,
    /// Time at which an adopted session sends its presence.
    presence_due: Option<Instant>,
}

impl Hibernator {
    /// Lets a session sleep that [can](Session::can_sleep), after [`Router::on_disconnected`].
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

    /// Records that a sleeping session drops a stanza, because its client cannot resume the stream.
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
    /// A session that has lost its connection at `since`, and has the messages of its rooms up to `complete_until`.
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
        // A clock that is ahead must not end the session.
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

    /// Returns to the rooms and the contacts, after the session was on no node for a while.
    pub(super) fn note_absence(&mut self, was_orderly: bool, former: &Arc<WakeProgress>) {
        self.former = Some(former.clone());
        let router = &self.router;
        // The rooms of a single server were away, too.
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

    /// Waits for something to happen, and handles it. Must not be cancelled.
    async fn next(&mut self) -> SleepEvent {
        let (must_leave, has_dropped, room_due) = {
            let state = sleep_state(&self.session).lock();
            (state.leave.is_some(), state.rooms.has_dropped(), state.rooms.next_due())
        };
        // A client would not understand what a room sends to somebody who enters.
        if must_leave || self.has_stream && (has_dropped || self.backlog.is_none()) {
            return SleepEvent::Unresumable;
        }
        let end = match self.session.has_push() {
            true => self.end.max(self.end_without_push),
            false => self.end_without_push,
        };
        let due = [room_due, self.presence_due].into_iter().flatten().fold(end, Ord::min);
        let mut taken = VecDeque::new();
        // A busy inbox must not put off what is due.
        let event = match Instant::now() < due {
            true => (timeout_at(due, poll_fn(|cx| self.session.inbox.poll(cx, &mut taken))).await).ok(),
            false => None,
        };
        // Most of the time the task waits, so the work is on the heap.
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

    /// Goes on without resumption, until the session ends or leaves this node. `unacked` are the stanzas that the stream
    /// has kept for its client.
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

    /// Handles stanzas from the inbox.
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

    /// Handles the answers to the session's own requests, and its pings that a room has passed on. Returns false for
    /// other stanzas.
    async fn handle_own(&mut self, stanza: &Stanza) -> bool {
        match (stanza.kind, stanza.id.as_deref()) {
            (Kind::Iq(IqType::Result | IqType::Error), Some(PING_ID)) => {
                sleep_state(&self.session).lock().rooms.note_ping_answer(stanza);
            }
            (Kind::Iq(IqType::Result | IqType::Error), Some(DISCO_ID)) => {
                self.keeper.decide(stanza).await;
            }
            // Other clients with the same nickname ping themselves, too, and would enter again without an answer.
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

    /// Returns false for a message of a room's history that the session has got just before it entered again.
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

    /// Notes how far the session has the messages of a room. Wakes the device for those that it has missed.
    fn note_room_message(&self, message: &Stanza) {
        let (Kind::Message(MessageType::Groupchat), Some(from)) = (message.kind, &message.from) else {
            return;
        };
        let (now, is_readable) = (SystemClock.now(), must_see(message));
        match sleep_state(&self.session).lock().rooms.find(from) {
            Some(room) if is_readable => room.complete_until = now,
            // The configuration has changed (XEP-0045 §10.2.1).
            Some(room) if from.is_bare() && message.has("x", ns::MUC_USER) => return room.has_archive = None,
            _ => return,
        }
        // Without resumption, only the session itself can have asked for the history.
        if self.backlog.is_none() && message.has("delay", ns::DELAY) {
            Devices::of(&self.router)
                .waker
                .wake_session(&self.router, &self.session, message);
        }
        // The rooms of a single server fail with it, so the session cannot miss their messages.
        if !self.router.cluster_state().is_standalone() || !self.router.trust_policy().is_relay(from) {
            Devices::of(&self.router)
                .records
                .note_progress(&self.router, fingerprint(message));
        }
    }

    /// Drops stanzas that the client will not get. Their rows stay in the log, and requests get an error.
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

    /// Sends the messages for this session to the account's clients that get no copies (XEP-0280). They would get them at
    /// the end of the session, which is days away.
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

    /// Sends what is due to the rooms and the contacts.
    async fn send_due(&mut self) {
        let (router, session) = (&self.router, &self.session);
        if !router.is_active() {
            // The node is closed or joins again soon.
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
            // It was accepted before.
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
        // Nothing can be written when the runtime has ended.
        if tokio::runtime::Handle::try_current().is_ok() {
            self.keeper.finish();
        }
    }
}
