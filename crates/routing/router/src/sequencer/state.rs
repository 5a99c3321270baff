//! The state behind [`Sequencer`](super::Sequencer). Frames are sent while it is locked, which keeps them in order.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use base::{hash::RandomState, rpc::Batching};
use protocol::Jid;
use tokio::{sync::watch, time::sleep};

use super::{
    barrier::Barrier,
    clock_skew::ClockSkew,
    dissolution::Dissolution,
    duplicates::RecentResends,
    locks::{Effect, LockMessage, Locks, Term},
    message::{Outcome, SequencerMessage, decode_error},
    outbox::{Outbox, PROGRESS_THRESHOLD, Pending},
    worker::{self, Job},
};
use crate::{
    Peers, Router, Sessions, Standalone,
    database_timeout::{flush_unless_outage, is_outage},
    peers::frame::{self, Frame},
    replay::HoldGuard,
};

/// Delay before a submission that is in doubt is made again.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Stands for this node in submissions to itself, whose outcomes must survive a change of incarnation.
pub(super) const LOCAL: u64 = u64::MAX;

pub(super) struct State {
    pub(super) peers: Arc<dyn Peers>,
    /// The incarnation under which this node writes while it relies on `locks`.
    pub(super) writer: Option<u64>,
    /// Whether the database rejects `writer`'s rows. No turn starts meanwhile, because its message would have to be
    /// delivered again under another stanza ID.
    pub(super) is_writer_fenced: watch::Sender<bool>,
    pub(super) locks: Locks,
    /// Whether this node has rejoined, but has yet to take back the rows that its previous incarnation left queued.
    pub(super) is_rejoining: bool,
    /// Whether this node is shutting down while its cluster may keep serving.
    pub(super) is_departing: bool,
    /// Set if this node has left its peers because clustering was disabled.
    pub(super) dissolution: Option<Dissolution>,
    /// The accounts that have sessions on this node.
    pub(super) online: HashMap<Jid, Online, RandomState>,
    /// The accounts that have messages in progress on this node.
    pub(super) lanes: HashMap<Jid, Lane, RandomState>,
    pub(super) resends: RecentResends,
    pub(super) clock_skew: ClockSkew,
    /// Total size of the outboxes.
    pub(super) bytes: usize,
    /// The number of this node's latest submission.
    last_sent: u64,
    /// The number of each peer's latest submission to this node.
    pub(super) last_received: HashMap<u64, u64, RandomState>,
}

#[derive(Default)]
pub(super) struct Online {
    pub(super) sessions: Sessions,
    /// Whether a replay is waiting for the account to get a sequencer.
    pub(super) needs_replay: bool,
}

/// One account's messages in progress.
#[derive(Default)]
pub(super) struct Lane {
    pub(super) outbox: Outbox,
    pub(super) barrier: Barrier,
    /// Submissions that this node has accepted as the sequencer. Bounded by the outboxes of their origins.
    pub(super) jobs: VecDeque<Job>,
    /// Whether a task has the account's turn.
    pub(super) is_busy: bool,
}

impl State {
    pub(super) fn new() -> Self {
        Self {
            peers: Arc::new(Standalone::default()),
            writer: None,
            is_writer_fenced: watch::Sender::new(false),
            locks: Locks::default(),
            is_rejoining: false,
            is_departing: false,
            dissolution: None,
            online: HashMap::default(),
            lanes: HashMap::default(),
            resends: RecentResends::default(),
            clock_skew: ClockSkew::default(),
            bytes: 0,
            last_sent: 0,
            last_received: HashMap::default(),
        }
    }

    /// Does whatever an account's state now allows. Returns the backpressure delay of the link to its sequencer.
    pub(super) fn advance(&mut self, router: &Arc<Router>, account: &Jid) -> Duration {
        if self.is_departing
            && let Some(lane) = self.lanes.get_mut(account)
        {
            self.bytes -= lane.outbox.abandon_resendable();
        }

        let pause = self.dispatch(router, account);
        let is_busy = self.lanes.get(account).is_some_and(|lane| lane.is_busy);
        let wants_lock = self.wants_lock(router, account);
        self.locks.update(account, wants_lock, is_busy);
        self.apply_effects(router);
        self.dispatch(router, account);

        if self.claim_jobs(account) {
            tokio::spawn(worker::start(router, account));
        } else if self
            .lanes
            .get(account)
            .is_some_and(|lane| !lane.is_busy && lane.outbox.bytes() == 0)
        {
            self.lanes.remove(account);
        }
        pause
    }

    pub(super) fn advance_all(&mut self, router: &Arc<Router>) {
        let accounts: Vec<_> = self.online.keys().chain(self.lanes.keys()).cloned().collect();
        for account in accounts {
            self.advance(router, &account);
        }
    }

    /// Takes the account's turn if it has jobs that no worker is processing.
    pub(super) fn claim_jobs(&mut self, account: &Jid) -> bool {
        let lane = self.lanes.get_mut(account);
        lane.is_some_and(|lane| !lane.jobs.is_empty() && !mem::replace(&mut lane.is_busy, true))
    }

    /// Ends a task's turn.
    pub(super) fn end_turn(&mut self, router: &Arc<Router>, account: &Jid) {
        let Some((key, mut lane)) = self.lanes.remove_entry(account) else {
            return;
        };
        if !lane.jobs.is_empty() || lane.outbox.bytes() > 0 {
            lane.is_busy = false;
            self.lanes.insert(key, lane);
        } else if self.locks.is_held(account) && self.online.contains_key(account) {
            return;
        }
        self.advance(router, account);
    }

    /// A node without sessions also takes the lock if it has submissions and the account has no sequencer.
    fn wants_lock(&mut self, router: &Arc<Router>, account: &Jid) -> bool {
        if self.online.contains_key(account) {
            return true;
        }
        let Some(lane) = self.lanes.get(account) else {
            return false;
        };
        if self.locks.is_held(account) {
            return lane.is_busy || !lane.jobs.is_empty();
        }
        if self.locks.is_free(account) {
            return self.may_send(router, account, LOCAL);
        }
        lane.outbox.has_unsent() && self.locks.is_requested(account)
    }

    /// Sends the unsent submissions to the account's sequencer, if it has one.
    fn dispatch(&mut self, router: &Arc<Router>, account: &Jid) -> Duration {
        let mut pause = Duration::ZERO;
        let Some(Term { ticket, node }) = self.locks.holder(account) else {
            return pause;
        };
        let node = if node == self.locks.me() { LOCAL } else { node };
        while self.may_send(router, account, node)
            && let Some(lane) = self.lanes.get_mut(account)
            && let Some(submission) = lane.outbox.send_next(node, self.last_sent + 1)
        {
            self.last_sent += 1;
            let message = SequencerMessage::Submit {
                ticket,
                number: self.last_sent,
                wants_progress: lane.outbox.undelivered() >= PROGRESS_THRESHOLD,
                submission,
            };
            pause = self.send(router, node, account, message);
        }
        pause
    }

    /// Sends a message to a peer or to [`LOCAL`], and returns the link's backpressure delay.
    pub(super) fn send(
        &mut self,
        router: &Arc<Router>,
        node: u64,
        account: &Jid,
        message: SequencerMessage,
    ) -> Duration {
        if node != LOCAL {
            return send(router, &*self.peers, node, account, message, Batching::None);
        }
        self.receive(router, LOCAL, account, message);
        Duration::ZERO
    }

    /// Applies a message. The caller must then call [`Self::advance`].
    pub(super) fn receive(&mut self, router: &Arc<Router>, node: u64, account: &Jid, message: SequencerMessage) {
        match message {
            SequencerMessage::Lock(message) => {
                self.locks.on_message(node, account, message);
                if let LockMessage::Release { accepted } = message
                    && let Some(lane) = self.lanes.get_mut(account)
                {
                    lane.outbox
                        .take_back(false, |to, number| to == node && number > accepted);
                }
            }
            SequencerMessage::Submit {
                ticket,
                number,
                wants_progress,
                submission,
            } => {
                self.last_received.insert(node, number);
                // If that term is over, its release makes the origin take the submission back.
                if self.locks.holder(account)
                    == Some(Term {
                        ticket,
                        node: self.locks.me(),
                    })
                {
                    let job = Job {
                        origin: node,
                        number,
                        wants_progress,
                        submission,
                        lookup: None,
                    };
                    self.lanes.entry(account.clone()).or_default().jobs.push_back(job);
                }
            }
            SequencerMessage::Progress { number, pause } => {
                if let Some(lane) = self.lanes.get_mut(account)
                    && let Some(sender) = lane.outbox.record_progress(number)
                    && let Some(session) = router.directory.find(sender)
                {
                    session.throttle(pause);
                }
            }
            SequencerMessage::Finished { number, outcome } => {
                let lane = self.lanes.get_mut(account);
                if let Some(pending) = lane.and_then(|lane| lane.outbox.finish(node, number)) {
                    self.bytes -= pending.bytes();
                    self.finish(router, account, pending, outcome);
                }
            }
        }
    }

    fn finish(&mut self, router: &Arc<Router>, account: &Jid, pending: Pending, outcome: Outcome) {
        match outcome {
            Outcome::Done => pending.settle(),
            Outcome::InDoubt => self.park(router, account, pending),
            Outcome::Rejected(error) => {
                let bounce = pending.bounce(router.clone(), account.clone(), decode_error(&error));
                router.cluster_state.spawn(bounce);
            }
        }
    }

    /// Schedules the resubmission of a message that is in doubt.
    pub(super) fn park(&mut self, router: &Arc<Router>, account: &Jid, pending: Pending) {
        self.bytes += pending.bytes();
        if !self.lanes.entry(account.clone()).or_default().outbox.park(pending) {
            return;
        }
        let router = router.clone();
        let account = account.clone();
        tokio::spawn(async move {
            sleep(RETRY_DELAY).await;
            while router.storage.log().is_stalled() {
                sleep(RETRY_DELAY).await;
            }
            let mut state = router.sequencer.state.lock();
            if let Some(lane) = state.lanes.get_mut(&account) {
                lane.outbox.unpark();
            }
            state.advance(&router, &account);
        });
    }

    /// Suspends sequencing until this node has a writer that can commit.
    ///
    /// That usually takes a new incarnation. However, a failover can undo the takeover that fenced this one before the
    /// lease has noticed it, so this also polls the database.
    pub(super) fn on_write_fenced(&self, router: &Arc<Router>, writer: u64) {
        if self.writer != Some(writer) || self.is_writer_fenced.send_replace(true) {
            return;
        }
        let router = router.clone();
        tokio::spawn(async move {
            loop {
                sleep(RETRY_DELAY).await;
                let can_commit = router.storage.log().check_writer(writer).await.is_ok();
                let state = router.sequencer.state.lock();
                if state.writer != Some(writer) {
                    return;
                }
                if can_commit {
                    state.is_writer_fenced.send_replace(false);
                    return;
                }
            }
        });
    }

    pub(super) fn apply_effects(&mut self, router: &Arc<Router>) {
        for (account, effect) in self.locks.take_effects() {
            let send = |node, message: LockMessage| {
                let batching = message.batching(self.locks.is_contended(&account));
                let message = SequencerMessage::Lock(message);
                send(router, &*self.peers, node, &account, message, batching);
            };
            match effect {
                Effect::Send(node, message) => send(node, message),
                Effect::Release { node } => {
                    let accepted = self.last_received.get(&node).copied().unwrap_or_default();
                    send(node, LockMessage::Release { accepted });
                }
                Effect::Grant { node, round } => self.grant(router, node, account, round),
                Effect::Acquired { has_backlog } => self.on_acquired(router, &account, has_backlog),
            }
        }
    }

    /// Grants a lock once this node's offline messages for the account are committed, so that they can be replayed ahead
    /// of new ones. During a database outage, chat continues without them.
    fn grant(&self, router: &Arc<Router>, node: u64, jid: Jid, round: u64) {
        let log = router.storage.log();
        let backlog = router.accounts.get_cached(jid.as_str()).filter(|account| {
            account.take_new_backlog() || account.has_left_rows() && log.has_queued(account.id.into())
        });
        let has_backlog = backlog.is_some();
        let grant = SequencerMessage::Lock(LockMessage::Grant { round, has_backlog });
        let Some(account) = backlog.filter(|account| log.has_queued(account.id.into()) && !is_outage(&router.storage))
        else {
            send(router, &*self.peers, node, &jid, grant, Batching::Ack);
            return;
        };

        let peers = self.peers.clone();
        router.cluster_state.spawn({
            let router = router.clone();
            async move {
                let flush = router.storage.log().flush_owner(account.id.into());
                flush_unless_outage(&router.storage, flush).await;
                send(&router, &*peers, node, &jid, grant, Batching::Ack);
            }
        });
    }

    /// Replays stored messages ahead of the new sequencer's, if there may be any.
    fn on_acquired(&mut self, router: &Arc<Router>, account: &Jid, has_backlog: bool) {
        let Some(online) = self.online.get_mut(account) else {
            return;
        };
        let needs_replay = mem::take(&mut online.needs_replay) || has_backlog;
        if needs_replay && let Some(session) = online.sessions.last() {
            let account = session.account.clone();
            account.set_has_offline_messages(true);
            let holds: Vec<_> = online.sessions.iter().map(HoldGuard::new).collect();
            router.cluster_state.spawn({
                let router = router.clone();
                async move { router.replayer.replay_before(&router, &account, holds).await }
            });
        }
    }
}

fn send(
    router: &Router,
    peers: &dyn Peers,
    node: u64,
    account: &Jid,
    message: SequencerMessage,
    batching: Batching,
) -> Duration {
    let frame = Frame::Sequencer {
        account: account.clone(),
        clock: router.storage.log().next_id(),
        message,
    };
    // This fails only if one of the two incarnations has ended, which triggers recovery by itself.
    peers
        .send_batched(node, frame::encode(&frame), batching)
        .unwrap_or_default()
}
