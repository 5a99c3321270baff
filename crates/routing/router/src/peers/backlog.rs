//! Keeps directly forwarded messages from overtaking older messages that are waiting in the log.
//!
//! A node that sees no session for an account leaves a message in the log. If a session has appeared by the time the
//! next message arrives, the node forwards that one directly, and the [`Frame::Deliver`](super::frame::Frame::Deliver)
//! references the waiting row. The session's node then:
//!
//! 1. Marks the row as *required*, and defers all messages from peers in the session's inbox.
//! 2. Polls the sending node until the row is committed.
//! 3. Replays the log and releases the deferred messages.
//!
//! This preserves ordering when a client comes online between two messages, and when a node rejoins the cluster with
//! sessions that its peers considered lost.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use smallvec::SmallVec;
use storage::LogId;
use tokio::time::Instant;

use super::FlushStatus;
use crate::{Delivery, EnqueueError, Inbox, Replayer, Router, Session};

/// Interval for polling a peer until it has committed the row.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Maximum time to defer stanzas while a node cannot write to the database. The timer restarts if this node rejoins the
/// cluster, because peers cannot report which rows are free immediately after a join.
const STUCK_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time to defer stanzas while a peer is alive but unresponsive.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(60);

/// The rows from peers that a session must receive before any directly forwarded messages. Relies on each node issuing
/// increasing row IDs and committing them in order.
#[derive(Debug, Default)]
pub(crate) struct Backlog(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// For each node, the last row up to which the log was replayed.
    seen: SmallVec<LogId, 1>,
    /// The rows to replay, each with whether its node has committed it.
    required: SmallVec<(LogId, bool), 1>,
    /// Whether a replay is paused until the client consumes the current page.
    is_replay_pending: bool,
    /// Time of the last commit or replay progress, or when the first row became required.
    last_progress_at: Option<Instant>,
    /// Whether the latest flush status reported that the database is not accepting writes.
    is_stuck: bool,
    /// Whether the session will accept messages as soon as its current replay returns.
    is_becoming_available: bool,
}

/// A token for one read of the log, listing the required rows that the read covers.
#[derive(Debug)]
pub struct Replay(SmallVec<LogId, 1>);

/// Guard that lets peers require rows during the replay that precedes a session's availability.
pub(crate) struct InitialReplay<'a>(&'a Backlog);

impl Drop for InitialReplay<'_> {
    fn drop(&mut self) {
        self.0.0.lock().is_becoming_available = false;
    }
}

impl State {
    fn has_seen(&self, row: LogId) -> bool {
        self.seen.iter().any(|seen| seen.node() == row.node() && *seen >= row)
    }

    fn mark_seen(&mut self, row: LogId) {
        match self.seen.iter_mut().find(|seen| seen.node() == row.node()) {
            Some(seen) => *seen = row.max(*seen),
            None => self.seen.push(row),
        }
    }

    fn record_progress(&mut self) {
        self.last_progress_at = Some(Instant::now());
        self.is_stuck = false;
    }

    /// Releases the deferred stanzas if no required rows remain.
    fn release_if_complete(&self, inbox: &Inbox) {
        if self.required.is_empty() {
            inbox.release_deferred_remote();
        }
    }
}

impl Backlog {
    /// Marks the session as becoming available. Keep the guard, and the account's delivery lock, until it is.
    pub(crate) fn begin_initial_replay(&self) -> InitialReplay<'_> {
        self.0.lock().is_becoming_available = true;
        InitialReplay(self)
    }

    /// Defers messages from peers until `row` is replayed. Returns `true` if the caller must fetch the row, or `false`
    /// if it was already replayed or is being fetched.
    fn require(&self, row: LogId, inbox: &Inbox) -> bool {
        let mut state = self.0.lock();
        if state.has_seen(row) || state.required.iter().any(|(required, _)| *required == row) {
            return false;
        }
        if state.required.is_empty() {
            state.record_progress();
        }
        state.required.push((row, false));
        inbox.defer_remote();
        true
    }

    fn requires(&self, row: LogId) -> bool {
        self.0.lock().required.iter().any(|(required, _)| *required == row)
    }

    /// Marks a row as committed, so that any later replay will find it unless it was deleted.
    fn mark_committed(&self, row: LogId) {
        let mut state = self.0.lock();
        let required = state.required.iter_mut().filter(|(required, _)| *required == row);
        required.for_each(|(_, is_committed)| *is_committed = true);
    }

    /// Stops waiting for a row.
    fn drop_required(&self, row: LogId, inbox: &Inbox) {
        let mut state = self.0.lock();
        state.required.retain(|(required, _)| *required != row);
        state.release_if_complete(inbox);
    }

    fn note_flush_status(&self, status: FlushStatus) {
        let mut state = self.0.lock();
        match status {
            FlushStatus::All | FlushStatus::Soon => state.record_progress(),
            FlushStatus::Unknown => {}
            FlushStatus::Stuck => state.is_stuck = true,
        }
    }

    /// Returns whether a peer last reported that it cannot write to the database.
    pub(crate) fn is_stuck(&self) -> bool {
        self.0.lock().is_stuck
    }

    /// Returns whether it is still worth waiting for the required rows.
    fn may_progress(&self) -> bool {
        let state = self.0.lock();
        let timeout = if state.is_stuck {
            STUCK_TIMEOUT
        } else {
            UNRESPONSIVE_TIMEOUT
        };
        state.is_replay_pending || state.last_progress_at.is_some_and(|at| at.elapsed() < timeout)
    }

    /// Starts a replay of the rows following `after`, or of the whole log if `None`.
    fn begin_replay(&self, after: Option<LogId>) -> Replay {
        let state = self.0.lock();
        let is_covered = |(row, is_committed): &&(LogId, bool)| *is_committed && after.is_none_or(|after| *row > after);
        Replay(state.required.iter().filter(is_covered).map(|(row, _)| *row).collect())
    }

    /// Records that the log was replayed through the row `up_to`, or to its end if `None`.
    fn replay_done_up_to(&self, replay: &Replay, up_to: Option<LogId>, inbox: &Inbox) {
        let mut state = self.0.lock();
        state.record_progress();
        let is_replayed = |row: &LogId| replay.0.contains(row) && up_to.is_none_or(|last| *row <= last);
        for row in replay.0.iter().filter(|row| is_replayed(row)) {
            state.mark_seen(*row);
        }
        state.required.retain(|(row, _)| !is_replayed(row));
        state.release_if_complete(inbox);
    }
}

impl Session {
    /// Returns whether rows that are waiting in the log are due to this session.
    fn accepts_backlog(&self) -> bool {
        // Read the flag first, because it is cleared after the session becomes available.
        let is_becoming_available = self.backlog.0.lock().is_becoming_available;
        is_becoming_available || self.accepts_messages()
    }

    /// Records the start of a replay of the rows following `after`, or of the whole log if `None`.
    #[must_use]
    pub fn begin_replay(&self, after: Option<LogId>) -> Replay {
        self.backlog.begin_replay(after)
    }

    /// Records that the log was replayed through the row `up_to` (to its end if `None`) and that the locked rows are in
    /// the inbox.
    pub fn replay_done_up_to(&self, replay: &Replay, up_to: Option<LogId>) {
        self.backlog.replay_done_up_to(replay, up_to, &self.inbox);
    }

    /// Sets whether the replay will continue once the client has consumed the current page.
    pub(crate) fn set_replay_pending(&self, is_replay_pending: bool) {
        self.backlog.0.lock().is_replay_pending = is_replay_pending;
    }

    /// Records the progress that peers have made in committing the required rows.
    pub fn note_flush_status(&self, status: FlushStatus) {
        self.backlog.note_flush_status(status);
    }

    /// Records that `row` is in the inbox and that all earlier rows from the same node have been replayed.
    pub fn mark_seen(&self, row: LogId) {
        self.backlog.0.lock().mark_seen(row);
    }
}

impl Replayer {
    /// Queues a stanza from a peer. If `preceding_row` references a row that is waiting in the log, that row is replayed
    /// first.
    pub(super) fn push_after_backlog(
        &self,
        router: &Arc<Router>,
        node: u64,
        session: &Arc<Session>,
        preceding_row: Option<LogId>,
        delivery: Delivery,
    ) -> Result<(), EnqueueError> {
        if let Some(row) = preceding_row
            && session.accepts_backlog()
            && session.backlog.require(row, &session.inbox)
        {
            self.fetch_backlog(router, node, session, row);
        }
        session.inbox.push_remote(delivery)
    }

    fn fetch_backlog(&self, router: &Arc<Router>, node: u64, session: &Arc<Session>, row: LogId) {
        base::metrics::CLUSTER_BACKLOGS_FETCHED.increment();
        self.cluster_state.spawn({
            let router = router.clone();
            let session = session.clone();
            async move {
                if !router.replayer.replay_if_committed(&router, node, row, &session).await {
                    // Avoid `ClusterState::spawn`, because `Router::settled` must not block on a task that waits for
                    // peers.
                    tokio::spawn(async move { router.replayer.retry_fetch(&router, node, row, &session).await });
                }
            }
        });
        let router = router.clone();
        let session = session.clone();
        tokio::spawn(async move {
            while session.backlog.requires(row) {
                router.replayer.wait_for_stable_membership(STUCK_TIMEOUT).await;
                // Check `has_ended` separately, because a session that ended on a fenced node still appears to accept
                // messages.
                if session.has_ended() || !session.accepts_backlog() || !session.backlog.may_progress() {
                    session.backlog.drop_required(row, &session.inbox);
                }
            }
        });
    }

    /// Replays the account's log if `node` has committed `row`, and returns `false` otherwise.
    async fn replay_if_committed(&self, router: &Arc<Router>, node: u64, row: LogId, session: &Arc<Session>) -> bool {
        let status = self.forwarder.flush_status(vec![node]).await;
        session.note_flush_status(status);
        if status != FlushStatus::All {
            return false;
        }
        session.backlog.mark_committed(row);
        let _lock = session.account.delivery_lock().await;
        self.replay(router, session).await;
        true
    }

    async fn retry_fetch(&self, router: &Arc<Router>, node: u64, row: LogId, session: &Arc<Session>) {
        loop {
            tokio::time::sleep(RETRY_DELAY).await;
            if !session.backlog.requires(row) || self.replay_if_committed(router, node, row, session).await {
                return;
            }
        }
    }

    /// Waits until this node has been a cluster member for `duration` without rejoining.
    async fn wait_for_stable_membership(&self, duration: Duration) {
        loop {
            let me = self.cluster_state.me();
            tokio::time::sleep(duration).await;
            if self.cluster_state.is_active() && self.cluster_state.me() == me {
                return;
            }
            self.cluster_state.wait_until_active().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds the ID of the row that `node` wrote with this sequence number.
    fn row(node: i64, number: i64) -> LogId {
        LogId::from_raw(number << 12 | node)
    }

    #[test]
    fn required_row_is_fetched_once() {
        let backlog = Backlog::default();
        let inbox = Inbox::new(8);
        assert!(backlog.require(row(1, 5), &inbox));
        assert!(!backlog.require(row(1, 5), &inbox), "the row is already being fetched");
        backlog.mark_committed(row(1, 5));
        backlog.replay_done_up_to(&backlog.begin_replay(None), None, &inbox);
        for (required, is_new) in [
            (row(1, 5), false),
            (row(1, 4), false),
            (row(2, 4), true),
            (row(1, 6), true),
        ] {
            assert_eq!(backlog.require(required, &inbox), is_new, "{required}");
        }
    }

    #[test]
    fn replay_started_before_commit_does_not_cover_row() {
        let backlog = Backlog::default();
        let inbox = Inbox::new(8);
        backlog.require(row(1, 5), &inbox);
        let early = backlog.begin_replay(None);
        backlog.mark_committed(row(1, 5));
        backlog.replay_done_up_to(&early, None, &inbox);
        assert!(inbox.is_deferring_remote());
        backlog.replay_done_up_to(&backlog.begin_replay(None), None, &inbox);
        assert!(!inbox.is_deferring_remote());
    }

    #[test]
    fn continued_replay_does_not_cover_earlier_rows() {
        let backlog = Backlog::default();
        let inbox = Inbox::new(8);
        backlog.require(row(1, 5), &inbox);
        backlog.mark_committed(row(1, 5));
        backlog.replay_done_up_to(&backlog.begin_replay(Some(row(1, 5))), None, &inbox);
        assert!(inbox.is_deferring_remote());
        backlog.replay_done_up_to(&backlog.begin_replay(Some(row(1, 4))), None, &inbox);
        assert!(!inbox.is_deferring_remote());
    }

    #[test]
    fn partial_replay_covers_rows_up_to_its_end() {
        let backlog = Backlog::default();
        let inbox = Inbox::new(8);
        for number in [5, 7] {
            backlog.require(row(1, number), &inbox);
            backlog.mark_committed(row(1, number));
        }
        let replay = backlog.begin_replay(None);
        for (up_to, is_open) in [(4, false), (5, false), (6, false), (7, true)] {
            backlog.replay_done_up_to(&replay, Some(row(1, up_to)), &inbox);
            assert_eq!(!inbox.is_deferring_remote(), is_open, "read up to {up_to}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn wait_for_required_rows_times_out_after_last_progress() {
        let backlog = Backlog::default();
        let inbox = Inbox::new(8);
        backlog.require(row(1, 5), &inbox);
        let cases: [(&str, Duration, &dyn Fn()); 5] = [
            ("required", UNRESPONSIVE_TIMEOUT, &|| {}),
            ("being written", UNRESPONSIVE_TIMEOUT, &|| {
                backlog.note_flush_status(FlushStatus::Soon);
            }),
            ("read", UNRESPONSIVE_TIMEOUT, &|| {
                backlog.replay_done_up_to(&backlog.begin_replay(None), Some(row(1, 1)), &inbox);
            }),
            ("written by a node that then went silent", UNRESPONSIVE_TIMEOUT, &|| {
                backlog.note_flush_status(FlushStatus::All);
                backlog.note_flush_status(FlushStatus::Unknown);
            }),
            ("written before the database was stuck", STUCK_TIMEOUT, &|| {
                backlog.note_flush_status(FlushStatus::Soon);
                backlog.note_flush_status(FlushStatus::Stuck);
            }),
        ];
        for (what, timeout, trigger) in cases {
            trigger();
            tokio::time::advance(timeout - Duration::from_millis(1)).await;
            assert!(backlog.may_progress(), "should keep waiting after a row was {what}");
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(!backlog.may_progress(), "should time out after a row was {what}");
        }
    }

    #[test]
    fn stanzas_stay_deferred_until_rows_of_both_nodes_are_replayed() {
        let backlog = Backlog::default();
        let inbox = Inbox::new(8);
        backlog.require(row(1, 5), &inbox);
        backlog.require(row(2, 5), &inbox);
        backlog.mark_committed(row(1, 5));
        backlog.replay_done_up_to(&backlog.begin_replay(None), None, &inbox);
        assert!(inbox.is_deferring_remote());
        backlog.drop_required(row(2, 5), &inbox);
        assert!(!inbox.is_deferring_remote());
    }
}
