//! Puts each account's messages into one order, across all nodes. `DELIVERY.md` describes the protocol.
//!
//! **Invariant:** while an account has sessions, only one task in the cluster at a time has its *turn*, the right to
//! assign a stanza ID, append the message to the log and send it to the devices. That task runs on the account's
//! *sequencer*. The node that received the message, its *origin*, keeps it until it is committed.
//!
//! - `locks` chooses the sequencer, and `state` connects it to the rest.
//! - `outbox` is the origin's side, and `worker` the sequencer's. They exchange the types in `message`.
//! - `barrier` keeps an origin's messages in order across a handover.
//! - `turn` reports the outcome of a write, and `duplicates` recognizes resends and resubmissions.
//! - `dissolution` keeps duplicate lookups reliable when clustering is disabled.
//! - `gap` recovers the messages that a session missed because a node failed, and `clock_skew` keeps IDs increasing.

mod barrier;
mod clock_skew;
mod dissolution;
mod duplicates;
mod gap;
mod locks;
mod message;
mod outbox;
mod state;
mod turn;
mod worker;

use std::{mem, sync::Arc, time::Duration};

use base::limits::{Bound, Limit, Unit};
use futures_util::FutureExt;
use parking_lot::Mutex;
use protocol::{Condition, Jid, Kind, MessageType, Stanza, StanzaError};
use storage::{LogId, Provenance};
use tokio::{
    sync::{Semaphore, oneshot},
    time::{Instant, sleep, timeout},
};

use crate::{
    Account, MessageIdentity, Peers, Router, RoutingState, Session,
    database_timeout::flush_unless_outage,
    delivery_unknown_error,
    message_rules::is_carbon_or_query_result,
    peers::frame::{self, Frame},
};
use barrier::{Barrier, MAX_WAIT};
use dissolution::Dissolution;
pub use gap::MAX_EXIT_DETECTION;
pub(crate) use gap::{ArchivePosition, GapRisk, TransferredPosition, open as open_gap};
use locks::Locks;
use message::Submission;
pub(crate) use message::{ReceivedOptions, Role, SentOptions, SequencerMessage};
use outbox::Pending;
use state::{LOCAL, State};
pub use turn::Turn;

const MAX_ACCOUNT_BYTES: usize = 16 << 20;
const MAX_NODE_BYTES: usize = 64 << 20;
/// Maximum time for which the release of a held message waits for its commit.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of sessions whose gaps are read from the database at once.
const CONCURRENT_GAP_FILLS: usize = 32;

pub(crate) const SUBMISSION_LIMIT: Limit = Limit {
    name: "messages_unconfirmed",
    subject: "Messages waiting to be ordered and stored by the recipient's or sender's node",
    unit: Unit::Bytes,
    bounds: &[
        ("account", Bound::Fixed(MAX_ACCOUNT_BYTES)),
        ("server", Bound::Fixed(MAX_NODE_BYTES)),
    ],
    when_exceeded: "The message is rejected. Strangers may use half, and local senders are throttled much earlier.",
};

/// This node's part in ordering messages, both as an origin and as a sequencer.
pub(crate) struct Sequencer {
    state: Mutex<State>,
    gap_fills: Semaphore,
}

/// Ends a turn on drop.
pub(crate) struct TurnGuard<'a> {
    router: &'a Arc<Router>,
    account: &'a Jid,
}

impl Drop for TurnGuard<'_> {
    fn drop(&mut self) {
        self.router.sequencer.state.lock().end_turn(self.router, self.account);
    }
}

/// Messages.
impl Sequencer {
    pub(crate) fn new() -> Self {
        Self {
            state: Mutex::new(State::new()),
            gap_fills: Semaphore::new(CONCURRENT_GAP_FILLS),
        }
    }

    /// Returns whether a message needs a turn. One that is never stored, such as a chat state, needs it only to stay behind
    /// earlier messages.
    pub(crate) fn must_sequence(&self, account: &Account, message: &Stanza, may_be_stored: bool) -> bool {
        let may_overtake = || {
            matches!(message.kind, Kind::Message(MessageType::Chat | MessageType::Normal))
                && self
                    .state
                    .lock()
                    .lanes
                    .get(&account.jid)
                    .is_some_and(|lane| lane.outbox.bytes() > 0)
                && !is_carbon_or_query_result(message)
        };
        !account.is_anonymous && (may_be_stored || may_overtake())
    }

    /// The fast path: takes the account's turn for the current task and sets [`RoutingState::turn`]. If this returns `None`,
    /// the caller must [`Self::submit`] the message instead.
    pub(crate) fn try_turn<'a>(
        &self,
        router: &'a Arc<Router>,
        flow: &mut RoutingState<'_>,
        account: &'a Account,
        role: Role,
    ) -> Option<TurnGuard<'a>> {
        let identity = identity(router, flow);
        let jid = &account.jid;
        let mut state = self.state.lock();
        // An offline account has no live order to preserve, and the next login waits for this node's grant.
        let may_write = state.locks.is_held(jid) || state.locks.is_free(jid) && !router.session_table.has_sessions(jid);
        if !may_write || state.resends.needs_lookup(&identity) || !router.is_active() {
            return None;
        }
        if *state.is_writer_fenced.borrow() || state.is_departing && identity.provenance.fingerprint != 0 {
            return None;
        }
        let lane = state.lanes.entry(jid.clone()).or_default();
        if lane.outbox.has_unsent() || lane.outbox.has_stragglers(LOCAL) || mem::replace(&mut lane.is_busy, true) {
            return None;
        }
        flow.turn = Some(Turn::inline(identity.provenance, state.writer, role));
        Some(TurnGuard { router, account: jid })
    }

    /// Hands a message to the account's sequencer. Its ack is withheld until it is committed or has bounced.
    ///
    /// # Errors
    /// Returns `resource-constraint` if too many messages are waiting.
    pub(crate) fn submit(
        &self,
        router: &Arc<Router>,
        flow: &RoutingState<'_>,
        account: &Account,
        role: Role,
    ) -> Result<(), StanzaError> {
        self.enqueue(router, flow, account, role, None)
    }

    /// Like [`Self::submit`], but waits for the commit, and returns any error instead of bouncing the message.
    pub(crate) async fn submit_and_wait(
        &self,
        router: &Arc<Router>,
        flow: &RoutingState<'_>,
        account: &Account,
        role: Role,
    ) -> Result<(), StanzaError> {
        if let Some(receipt) = flow.held_id {
            // An attempt that timed out may still be in the outbox, where receipts must be unique.
            let earlier_attempt = self.flush(Some(&account.jid), LogId::from_raw(receipt.raw() + 1));
            if timeout(RELEASE_TIMEOUT, earlier_attempt).await.is_err() {
                return Err(delivery_unknown_error());
            }
        }

        let (waiter, outcome) = oneshot::channel();
        self.enqueue(router, flow, account, role, Some(waiter))?;
        match timeout(RELEASE_TIMEOUT, outcome).await {
            Ok(Ok(outcome)) => outcome,
            _ => Err(delivery_unknown_error()),
        }
    }

    fn enqueue(
        &self,
        router: &Arc<Router>,
        flow: &RoutingState<'_>,
        account: &Account,
        role: Role,
        waiter: Option<oneshot::Sender<Result<(), StanzaError>>>,
    ) -> Result<(), StanzaError> {
        let pending = Pending {
            submission: Submission {
                account: account.id,
                identity: identity(router, flow),
                role,
                stanza: frame::encode_stanza(&flow.stanza).into(),
            },
            sender: flow.sender_session.map(|sender| sender.jid.clone()),
            ack_guard: flow.ack_guard(),
            waiter,
            created_at: Instant::now(),
        };

        let is_stranger = matches!(role, Role::Recipient(_))
            && router
                .trust_policy
                .effective_sender(account, &flow.stanza)
                .trust
                .is_stranger();
        let divisor = if is_stranger { 2 } else { 1 };
        let mut state = self.state.lock();
        let account_bytes = state.lanes.get(&account.jid).map_or(0, |lane| lane.outbox.bytes());
        if account_bytes >= MAX_ACCOUNT_BYTES / divisor || state.bytes >= MAX_NODE_BYTES / divisor {
            SUBMISSION_LIMIT.count_rejection();
            let text = "too many messages are waiting to be stored; resend the message later";
            return Err(StanzaError::with_text(Condition::ResourceConstraint, text));
        }
        flow.keep_commit_on_bounce();
        state.bytes += pending.bytes();
        let outbox = &mut state.lanes.entry(account.jid.clone()).or_default().outbox;
        outbox.push(pending);
        let pause = outbox.backpressure_delay().max(state.advance(router, &account.jid));
        if let Some(sender) = flow.sender_session {
            sender.throttle(pause);
        }
        Ok(())
    }

    /// Waits for the outcomes of the submissions that this node received before `receipt`, for one account or for all.
    pub(crate) async fn flush(&self, account: Option<&Jid>, receipt: LogId) {
        let is_pending = || {
            let lanes = &self.state.lock().lanes;
            match account {
                Some(account) => lanes
                    .get(account.bare_str())
                    .is_some_and(|lane| lane.outbox.has_older_than(receipt)),
                None => lanes.values().any(|lane| lane.outbox.has_older_than(receipt)),
            }
        };
        while is_pending() {
            sleep(FLUSH_POLL_INTERVAL).await;
        }
    }
}

/// Sessions.
impl Sequencer {
    /// Makes this node a candidate for the account's sequencer. Must precede the session's publication.
    pub(crate) fn add_session(&self, router: &Arc<Router>, session: &Arc<Session>) {
        let account = &session.account;
        if account.is_anonymous {
            return;
        }
        let mut state = self.state.lock();
        let sessions = &mut state.online.entry(account.jid.clone()).or_default().sessions;
        if sessions.iter().all(|other| other.generation != session.generation) {
            sessions.push(session.clone());
        }
        state.advance(router, &account.jid);
    }

    /// Hands the account over if this was its last session here.
    pub(crate) fn remove_session(&self, router: &Arc<Router>, session: &Session) {
        let account = &session.account.jid;
        let mut state = self.state.lock();
        let Some(online) = state.online.get_mut(account) else {
            return;
        };
        online.sessions.retain(|other| other.generation != session.generation);
        if online.sessions.is_empty() {
            state.online.remove(account);
            state.advance(router, account);
        }
    }

    /// Returns `true` if peers may still be storing offline messages, because the account has no sequencer yet. A replay
    /// then starts as soon as it has one.
    pub(crate) fn defer_replay(&self, account: &Jid) -> bool {
        let mut state = self.state.lock();
        if state.locks.holder(account).is_none()
            && let Some(online) = state.online.get_mut(account)
        {
            online.needs_replay = true;
            return true;
        }
        false
    }
}

/// Cluster events.
impl Sequencer {
    pub(crate) fn on_message(
        &self,
        router: &Arc<Router>,
        node: u64,
        clock: LogId,
        account: &Jid,
        message: SequencerMessage,
    ) {
        let mut state = self.state.lock();
        if !state.locks.is_member(node) {
            return;
        }
        state.clock_skew.record(node, clock);
        state.receive(router, node, account, message);
        if !state.claim_jobs(account) {
            state.advance(router, account);
            return;
        }
        drop(state);

        // Start on the link's task, so that the peer's next stanza does not overtake a message that need not wait.
        let mut worker = worker::start(router, account);
        if (&mut worker).now_or_never().is_none() {
            tokio::spawn(worker);
        }
    }

    /// Reports this node's lock requests to a node that has joined.
    pub(crate) fn on_hello(&self, router: &Arc<Router>, node: u64) {
        let mut state = self.state.lock();
        if !state.peers.is_standalone() {
            state.locks.add_peer(node);
            state.apply_effects(router);
            let clock = router.storage.log().next_id();
            let _ = state.peers.send(node, frame::encode(&Frame::Welcome { clock }));
        }
    }

    /// Records the ID to which a peer's clock is about to jump. Observing it would let IDs jump before all peers know.
    pub(crate) fn on_clock_step(&self, node: u64, clock: LogId) {
        let mut state = self.state.lock();
        if state.locks.is_member(node) {
            state.clock_skew.record_step(node, clock);
        }
    }

    pub(crate) fn on_welcome(&self, router: &Arc<Router>, node: u64) {
        let mut state = self.state.lock();
        state.locks.set_synced(node);
        router.cluster_state.set_welcomed(state.locks.is_synced());
        state.advance_all(router);
    }

    /// Takes back the submissions that went to a dead peer, and looks for messages that it stored but never delivered.
    pub(crate) fn on_node_gone(&self, router: &Arc<Router>, node: u64, risk: GapRisk) {
        let mut state = self.state.lock();
        state.last_received.remove(&node);
        let clock = state.clock_skew.remove(physical_time(router), |peer| peer == node);
        router.storage.log().observe(clock);

        for (account, online) in &state.online {
            if state.locks.holder(account).is_none_or(|holder| holder.node == node) {
                online
                    .sessions
                    .iter()
                    .for_each(|session| gap::open(router, session, risk));
            }
        }
        for lane in state.lanes.values_mut() {
            lane.outbox.take_back(true, |to, _| to == node);
            lane.outbox.unpark();
        }
        for account in state.locks.remove_peer(node) {
            state.advance(router, &account);
        }
        router.cluster_state.set_welcomed(state.locks.is_synced());
        state.advance_all(router);
    }

    /// Starts over under a new incarnation, or standalone. `has_gaps` means that peers may have served without this node.
    /// Submissions then wait until the caller has run [`Self::resubmit`].
    pub(crate) fn reset(&self, router: &Arc<Router>, peers: Arc<dyn Peers>, has_gaps: bool) {
        let mut state = self.state.lock();
        let nodes = peers.nodes();
        for node in &nodes {
            let _ = peers.send(*node, frame::encode(&Frame::Hello));
        }
        let former_peers = mem::replace(&mut state.locks, Locks::new(peers.me(), &nodes)).into_peers();
        router.cluster_state.set_welcomed(state.locks.is_synced());
        let is_dissolving = peers.is_standalone() && !state.is_departing && !former_peers.is_empty();
        state.dissolution = is_dissolving.then(|| Dissolution::start(router.storage.clone(), former_peers));
        state.peers = peers;
        state.is_rejoining = has_gaps;
        state.writer = router.storage.log().writer();
        state.is_writer_fenced.send_replace(false);
        state.last_received.clear();
        let clock = state.clock_skew.remove(physical_time(router), |_| true);
        router.storage.log().observe(clock);

        let is_departing = state.is_departing;
        for lane in state.lanes.values_mut() {
            // Time spent waiting while this node was cut off is no reason to overtake the rows that it has left queued.
            if !is_departing {
                lane.barrier = Barrier::Idle;
            }

            // Jobs that have already run report their outcome as usual.
            let first_unstarted = lane
                .jobs
                .drain(..)
                .find(|job| job.origin == LOCAL)
                .map(|job| job.number);
            let is_unstarted = |number| first_unstarted.is_some_and(|first| number >= first);
            lane.outbox
                .take_back(true, |to, number| to != LOCAL || is_unstarted(number));
            lane.outbox.unpark();
        }
        if has_gaps {
            let sessions = state.online.values().flat_map(|online| &online.sessions);
            sessions.for_each(|session| gap::open(router, session, GapRisk::Likely));
        }
        state.advance_all(router);
    }

    /// Waits until former peers can no longer store a message that a lookup would miss.
    pub(crate) async fn wait_for_dissolution(&self) {
        let is_pending = || {
            self.state
                .lock()
                .dissolution
                .as_ref()
                .is_some_and(Dissolution::is_pending)
        };
        while is_pending() {
            sleep(FLUSH_POLL_INTERVAL).await;
        }
    }

    /// Returns whether this node is standalone because clustering was disabled while it had peers.
    pub(crate) fn has_former_peers(&self) -> bool {
        self.state.lock().dissolution.is_some()
    }

    /// Stops submitting the messages that their senders will resend, for good. A standalone node stores them instead.
    pub(crate) fn abandon_resendable(&self, router: &Arc<Router>) {
        let mut state = self.state.lock();
        // A stopping node risks a duplicate rather than lose the messages that are waiting for a lookup.
        state.dissolution = None;
        if state.peers.is_standalone() && state.peers.is_active() {
            return;
        }

        state.is_departing = true;
        let bytes: usize = state
            .lanes
            .values_mut()
            .map(|lane| lane.outbox.abandon_resendable())
            .sum();
        state.bytes -= bytes;
        state.waive_barriers(router);
    }

    /// Resubmits everything that is in doubt after a rejoin, so that it stays ahead of newer messages.
    ///
    /// That includes the rows that the previous incarnation left queued, so this first waits for the database to reject
    /// them. The wait has the same limits as a [`barrier`]. Does nothing if this node has left or rejoined since `epoch`.
    pub(crate) async fn resubmit(&self, router: &Arc<Router>, epoch: u64) {
        let flush = router.storage.log().flush_messages();
        let _ = timeout(MAX_WAIT, flush_unless_outage(&router.storage, flush)).await;

        let mut state = self.state.lock();
        if !router.cluster_state.is_current(epoch) {
            return;
        }
        state.is_rejoining = false;
        state.lanes.values_mut().for_each(|lane| lane.outbox.unpark());
        state.advance_all(router);
    }
}

/// Returns the current time as an ID, ignoring the IDs that this node has observed.
fn physical_time(router: &Router) -> LogId {
    router.storage.clock().end_id_at(router.storage.now())
}

fn identity(router: &Router, flow: &RoutingState<'_>) -> MessageIdentity {
    let (Some(mut identity), Some(sender), Some(seq)) = (flow.identity, flow.sender_session, flow.seq) else {
        // A held message stays in quarantine if its release is interrupted, although it may have been stored.
        let receipt = flow.held_id.unwrap_or_else(|| router.storage.log().next_id());
        return MessageIdentity {
            provenance: Provenance::new(receipt),
            needs_lookup: flow.held_id.is_some(),
        };
    };
    // If the client has reconnected while a filter held up this message, its resend may have come first.
    identity.needs_lookup |= sender.has_ended() || !sender.pending_acks.is_current(seq);
    identity
}
