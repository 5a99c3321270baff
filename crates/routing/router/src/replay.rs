//! Makes sessions available, and *replays* stored messages to them: delivers the messages in the message log that no
//! client has received yet, such as those that arrived while the user was offline.
//!
//! Messages must arrive in the order in which they were sent (RFC 6120 §10.1), so stored messages have to precede new
//! ones. New messages are therefore held back in the session's inbox (see `inbox::held`) until the replay is complete.
//!
//! A replay skips messages that are *in flight*, meaning that they were sent to another session that has yet to ack
//! them. In a cluster, finding these may require a response from a peer.
//!
//! Replay is paginated: the session requests the next page once it has consumed the previous one. Meanwhile, the
//! account's other clients on this node receive no stored messages.

use std::{
    cmp::Reverse,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use protocol::Stanza;
use storage::{LogId, Storage};
use tokio::time::{Instant, sleep};

use crate::{
    Account, Accounts, ClusterState, Core, Features, Forwarder, Router, Session, SessionDirectory,
    database_timeout::is_outage, inbox::RemainingMessages,
};

/// Maximum time to hold back new messages while waiting for a peer to report which stored messages may be replayed.
const MAX_PEER_WAIT: Duration = Duration::from_secs(60);
/// The same limit while this node or that peer cannot write to the database.
const MAX_OUTAGE_WAIT: Duration = Duration::from_secs(10);
const PEER_WAIT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Set until the hooks for a session's initial presence have finished. If the session moves before then, its client
/// retransmits the unacknowledged presence, which the new node must not mistake for an update.
const INITIAL_PRESENCE_FLAG: &str = "initial-presence";

/// The outcome of replaying one page of stored messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplayOutcome {
    /// The session has received every stored message that is not in flight to another session.
    Complete,
    /// The page is full and ends with the message that has this ID. More messages may follow.
    Partial(LogId),
    /// A peer or a slow database has yet to respond. The router retries the replay.
    AwaitingPeer,
    /// The log could not be read. The router retries the replay.
    Failed,
}

/// Guard that holds back a session's new messages until dropped.
pub(crate) struct HoldGuard(Arc<Session>);

impl HoldGuard {
    pub(crate) fn new(session: &Arc<Session>) -> Self {
        session.inbox.hold_messages();
        Self(session.clone())
    }
}

impl Drop for HoldGuard {
    fn drop(&mut self) {
        self.0.inbox.release_messages();
    }
}

impl Router {
    /// Stores the session's available presence and notifies the features.
    pub async fn make_available(self: &Arc<Self>, session: &Arc<Session>, presence: Arc<Stanza>, priority: i8) {
        let previous_presence = if session.has_flag(INITIAL_PRESENCE_FLAG) {
            None
        } else {
            session.presence()
        };
        if previous_presence.is_none() {
            session.set_flag(INITIAL_PRESENCE_FLAG);
        }

        if priority < 0 || session.accepts_messages() {
            session.set_available(presence, priority);
        } else {
            self.replayer
                .make_available_for_messages(self, session, presence, priority)
                .await;
        }
        if session.has_moved() {
            return;
        }

        let cx = self.context();
        for feature in self.features().iter() {
            match &previous_presence {
                None => feature.session_available(&cx, session).await,
                Some(previous_presence) => feature.presence_changed(&cx, session, previous_presence),
            }
        }
        if previous_presence.is_none() && session.has_push() {
            self.device_hooks.session_available(self, session).await;
        }
        if previous_presence.is_none() {
            self.abuse_control
                .review_withheld_messages(self, &session.account)
                .await;
            session.clear_flag(INITIAL_PRESENCE_FLAG);
        }
    }
}

/// Replays stored messages to sessions, ahead of newer ones.
pub struct Replayer {
    pub(crate) storage: Storage,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) directory: Arc<SessionDirectory>,
    pub(crate) cluster_state: Arc<ClusterState>,
    pub(crate) forwarder: Arc<Forwarder>,
    features: Arc<Features>,
    /// Whether the last read of the message log succeeded.
    is_log_readable: AtomicBool,
}

impl Replayer {
    pub(crate) fn new(core: &Core, features: &Arc<Features>) -> Self {
        Self {
            storage: core.storage.clone(),
            accounts: core.accounts.clone(),
            directory: core.directory.clone(),
            cluster_state: core.cluster_state.clone(),
            forwarder: core.forwarder.clone(),
            features: features.clone(),
            is_log_readable: AtomicBool::new(true),
        }
    }

    /// Makes a session available for messages, first replaying the stored ones (XEP-0160 §2) to preserve ordering.
    async fn make_available_for_messages(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        presence: Arc<Stanza>,
        priority: i8,
    ) {
        let _lock = session.account.delivery_lock().await;
        let _initial_replay = session.backlog.begin_initial_replay();
        if router.sequencer.defer_replay(&session.account.jid) || !session.skip_replay() {
            self.replay(router, session).await;
        }
        if !session.has_moved() {
            session.set_available(presence, priority);
        }
    }

    /// Sends a session the first page of stored messages that are not in flight to another session.
    ///
    /// If the session is disconnected, still moving here or consuming an earlier page, the replay is postponed until it
    /// requests more. The caller must hold the account's delivery lock.
    pub(crate) async fn replay(&self, router: &Arc<Router>, session: &Arc<Session>) {
        if !session.inbox.postpone_replay() {
            self.replay_page(router, session, None).await;
        }
    }

    /// Handles a session's request for the next page of stored messages.
    pub(crate) async fn replay_next(&self, router: &Arc<Router>, session: &Arc<Session>) {
        let account = &session.account;
        {
            let _lock = account.delivery_lock().await;
            match session.inbox.remaining() {
                // The session repeats the request when its client reconnects.
                remaining if !session.stats.is_connected() => return session.inbox.set_remaining(remaining),
                RemainingMessages::After(after) if session.accepts_messages() => {
                    return self.replay_page(router, session, after).await;
                }
                RemainingMessages::After(_) => session.inbox.set_remaining(RemainingMessages::Nothing),
                RemainingMessages::Nothing | RemainingMessages::Unknown => return,
            }
        }
        // The client no longer accepts messages, so offer the rest to the other sessions.
        self.trigger_replay(router, account).await;
    }

    /// Replays the page that follows the message with ID `after`, or the first page if `after` is `None`.
    async fn replay_page(&self, router: &Arc<Router>, session: &Arc<Session>, after: Option<LogId>) {
        let Some(feature) = self.features.providers().message_store.as_deref() else {
            return session.inbox.set_remaining(RemainingMessages::Nothing);
        };
        if session.position.has_gap() {
            // The replay starts over once the gap is filled.
            return session.inbox.set_remaining(RemainingMessages::Nothing);
        }
        if after.is_none() && self.has_other_replay(session) {
            // Another client is already receiving the stored messages. Treat this session's replay as complete, so that
            // its new messages are no longer held back.
            session.replay_done_up_to(&session.begin_replay(None), None);
            session.set_replay_pending(false);
            return session.inbox.set_remaining(RemainingMessages::Nothing);
        }

        // Do not hold up new messages while the log is unreadable.
        let _hold_guard = self.is_log_readable().then(|| HoldGuard::new(session));
        session.account.set_has_offline_messages(false);
        let outcome = if router.sequencer.defer_replay(&session.account.jid) {
            ReplayOutcome::AwaitingPeer
        } else {
            let cx = router.context();
            tokio::select! {
                biased;
                // Cancel the tentative row locks. If the session has moved, its new node would skip those rows.
                () = session.ended() => return replay_after_end(router, session),
                outcome = feature.replay_messages(&cx, session, after) => outcome,
            }
        };
        if session.inbox.is_closed() {
            replay_after_end(router, session);
        } else if outcome != ReplayOutcome::Complete {
            session.account.set_has_offline_messages(true);
        }
        self.is_log_readable
            .store(outcome != ReplayOutcome::Failed, Ordering::Relaxed);

        session.set_replay_pending(matches!(outcome, ReplayOutcome::Partial(_)));
        let is_new_wait = session.inbox.peer_wait_start().is_none();
        session.inbox.set_remaining(match outcome {
            ReplayOutcome::Complete | ReplayOutcome::Failed => RemainingMessages::Nothing,
            ReplayOutcome::Partial(last) => RemainingMessages::After(Some(last)),
            ReplayOutcome::AwaitingPeer => RemainingMessages::Unknown,
        });
        if is_new_wait && let Some(start) = session.inbox.peer_wait_start() {
            tokio::spawn(expire_peer_wait(self.storage.clone(), session.clone(), start));
        }
    }

    pub(crate) fn is_log_readable(&self) -> bool {
        self.is_log_readable.load(Ordering::Relaxed)
    }

    /// Returns whether another connected client of the account is partway through a replay.
    fn has_other_replay(&self, session: &Session) -> bool {
        let sessions = self.directory.sessions(session.account.jid.as_str());
        let mut others = sessions
            .iter()
            .filter(|other| other.generation != session.generation && other.accepts_messages());
        others.any(|other| other.stats.is_connected() && matches!(other.inbox.remaining(), RemainingMessages::After(_)))
    }

    /// Offers the stored messages to each of the account's sessions in order of priority, with disconnected sessions
    /// last. The first session normally receives them all, but the next one does if the first has just ended.
    ///
    /// The caller must hold the account's delivery lock.
    pub async fn replay_to_any(&self, router: &Arc<Router>, account: &Account) {
        account.bump_offline_generation();
        let mut sessions = self.directory.sessions(account.jid.as_str());
        sessions.retain(|session| session.accepts_messages());
        sessions.sort_by_key(|session| Reverse((session.stats.is_connected(), session.priority())));
        for session in &sessions {
            self.replay(router, session).await;
        }
    }

    /// Replays the account's stored messages ahead of those that `holds` are keeping back.
    pub(crate) async fn replay_before(&self, router: &Arc<Router>, account: &Account, mut holds: Vec<HoldGuard>) {
        if is_outage(&self.storage) {
            holds.clear();
        }
        let _lock = account.delivery_lock().await;
        self.replay_to_any(router, account).await;
    }

    /// Holds back new messages for the account's other sessions on this node.
    pub(crate) fn hold_for_other_sessions(&self, session: &Session) -> Vec<HoldGuard> {
        let mut others = self.directory.sessions(session.account.jid.as_str());
        others.retain(|other| other.generation != session.generation && other.accepts_messages());
        others.iter().map(HoldGuard::new).collect()
    }

    /// Requeues stored messages that were in flight to `session` but never reached its client. They are replayed to the
    /// account's other sessions, or remain stored if there are none.
    pub(crate) async fn requeue_messages(&self, router: &Arc<Router>, session: &Session, log_ids: &[LogId]) {
        log_ids
            .iter()
            .for_each(|log_id| session.account.mark_queued_offline(*log_id));
        self.forwarder.unlock_messages(session, log_ids);
        self.trigger_replay(router, &session.account).await;
    }
}

/// Repeats a replay that its session's end has cut short, because peers skipped the rows that it had locked. Waiting for
/// the end keeps the new replay from choosing the same session.
fn replay_after_end(router: &Arc<Router>, session: &Arc<Session>) {
    session.account.set_has_offline_messages(true);
    let router = router.clone();
    let session = session.clone();
    tokio::spawn(async move {
        session.ended().await;
        router.replayer.spawn_replay(&router, session.account.clone());
    });
}

/// Releases a session's new messages if the wait that began at `start` lasts too long.
async fn expire_peer_wait(storage: Storage, session: Arc<Session>, start: Instant) {
    sleep(MAX_OUTAGE_WAIT).await;
    while session.inbox.peer_wait_start() == Some(start) {
        if start.elapsed() >= MAX_PEER_WAIT || session.backlog.is_stuck() || is_outage(&storage) {
            return session.inbox.stop_waiting_for_peer();
        }
        sleep(PEER_WAIT_POLL_INTERVAL).await;
    }
}
