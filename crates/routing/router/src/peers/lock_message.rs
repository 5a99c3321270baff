//! Cluster-wide row locks, which ensure that a replay never delivers a row that another session holds.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.
//!
//! A row is *in flight* on the node whose session holds it, and also on the node that forwarded it there until that
//! node receives `Frame::RowsReleased`. To deliver rows from the log, a node:
//!
//! 1. Reads the rows.
//! 2. Locks them locally, which fails for rows that are in flight here.
//! 3. Queries all live peers, and unlocks the rows that are in flight there.
//! 4. Reads the row IDs again, and unlocks the rows deleted since step 1. This works because a node commits its acks
//!    before it responds or reports a release.
//!
//! If two nodes lock the same row concurrently, each queries the other. The node with the higher ID yields by dropping
//! its lock and reporting the row as free. The query that it yields to may have timed out long ago, so it repeats steps 2
//! to 4 unless a peer has reported the row as in flight.
//!
//! A peer that does not respond in time may be holding the rows, so they stay in the log and the replay is retried
//! after a short delay. If that peer fails, every node with sessions for the account retries immediately.
//!
//! To preserve ordering, a replay also stops, and is retried shortly, when it meets a row in transit. That row may be
//! on its way here from a peer, or on its way back to its origin because its session just ended.

use std::{
    collections::{HashMap, HashSet},
    mem,
    sync::Arc,
    time::Duration,
};

use storage::{LogId, StorageError, StoredMessage};
use tokio::time::Instant;

use super::{FlushStatus, in_flight_query::RemoteRowState};
use crate::{Account, Replayer, Router, Session, database_timeout::DATABASE_TIMEOUT};

/// Delay before retrying a replay after the database or a peer timed out. A peer either responds or is declared dead
/// within seconds.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Delay before retrying a replay that stopped at a row in transit.
const ARRIVAL_DELAY: Duration = Duration::from_millis(100);
/// Time for which database errors may be due to a broken connection rather than an outage.
const TRANSIENT_ERROR_GRACE: Duration = Duration::from_secs(3);
const TRANSIENT_ERROR_DELAY: Duration = Duration::from_millis(100);
/// Number of rows read per query.
const PAGE_ROWS: u32 = 200;

/// Position in an account's message log during a replay.
#[derive(Debug, Default)]
pub struct LogCursor {
    after: Option<LogId>,
    is_at_end: bool,
    /// The earliest row that a peer has forwarded here but that has not arrived yet.
    first_incoming: Option<LogId>,
}

/// The reason rows could not be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The database is unavailable.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The rows may be in flight, so neither they nor any later rows can be delivered yet. The router retries the
    /// replay automatically.
    #[error("waiting for a response or a forwarded message from another node")]
    RetryLater(FlushStatus),
}

/// Tentative local locks, held while peers are queried and canceled on drop.
struct Locks<'a> {
    account: &'a Account,
    rows: HashSet<LogId>,
}

impl LogCursor {
    /// Creates a cursor positioned after `row`, or at the start of the log if `None`.
    #[must_use]
    pub fn starting_after(row: Option<LogId>) -> Self {
        Self {
            after: row,
            ..Self::default()
        }
    }

    /// Returns the last row that was read.
    #[must_use]
    pub fn last_read(&self) -> Option<LogId> {
        self.after
    }

    /// Returns whether the end of the log was reached.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Returns whether an earlier row is still in transit to this node.
    fn must_wait(&self, row: LogId) -> bool {
        self.first_incoming.is_some_and(|incoming| incoming < row)
    }
}

impl<'a> Locks<'a> {
    fn new(account: &'a Account, rows: &[StoredMessage]) -> Self {
        let ids = rows.iter().map(|row| row.id);
        Self {
            account,
            rows: ids.filter(|id| account.in_flight().lock_message(*id)).collect(),
        }
    }

    /// Retains the locks on rows that satisfy `is_free`, and cancels the rest.
    fn retain(&mut self, is_free: impl Fn(&LogId) -> bool) {
        for row in self.rows.extract_if(|row| !is_free(row)) {
            self.account.in_flight().cancel_lock(row);
        }
    }

    /// Returns whether any of the locks has been yielded to a peer.
    fn has_yielded(&self) -> bool {
        self.rows.iter().any(|row| !self.account.in_flight().contains(*row))
    }

    /// Confirms the locks, putting their rows in flight to `session` so that they can no longer be yielded. Returns the
    /// rows that had not been yielded already. `rows` must include every locked row.
    fn confirm(mut self, session: &Session, rows: &[StoredMessage]) -> HashSet<LogId> {
        let locked = mem::take(&mut self.rows);
        let in_flight = self.account.in_flight();
        let is_confirmed = |row: &&StoredMessage| {
            locked.contains(&row.id) && in_flight.confirm_lock(row.id, session.generation, row.stanza.len())
        };
        rows.iter().filter(is_confirmed).map(|row| row.id).collect()
    }
}

impl Drop for Locks<'_> {
    fn drop(&mut self) {
        self.retain(|_| false);
    }
}

impl Replayer {
    /// Reads the next rows from the log of the session's account, in order, and locks those that are not in flight.
    ///
    /// Rows that were not locked are paired with `None`. The caller must either deliver each locked row to the session
    /// or release it with [`Forwarder::unlock_messages`](crate::Forwarder::unlock_messages).
    ///
    /// # Errors
    /// Fails if the database is unavailable or it is not yet known which rows are free. A retry is scheduled in either
    /// case.
    pub(crate) async fn lock_messages(
        &self,
        router: &Arc<Router>,
        session: &Session,
        cursor: &mut LogCursor,
    ) -> Result<Vec<(LogId, Option<StoredMessage>)>, LockError> {
        let result = match tokio::time::timeout(DATABASE_TIMEOUT, self.read_with_retries(router, session, cursor)).await
        {
            Ok(result) => result,
            // The database is only slow, so newer messages keep waiting.
            Err(_) if self.storage.log().is_progressing() => {
                self.schedule_replay(router, &session.account, RETRY_DELAY);
                Err(LockError::RetryLater(FlushStatus::Soon))
            }
            Err(_) => Err(StorageError::timed_out("failed to read messages within 5 seconds").into()),
        };
        if let Err(LockError::Storage(_)) = &result {
            self.schedule_replay(router, &session.account, RETRY_DELAY);
        }
        result
    }

    /// Retries briefly after a transient error, because a failed replay lets newer messages go first.
    async fn read_with_retries(
        &self,
        router: &Arc<Router>,
        session: &Session,
        cursor: &mut LogCursor,
    ) -> Result<Vec<(LogId, Option<StoredMessage>)>, LockError> {
        let deadline = Instant::now() + TRANSIENT_ERROR_GRACE;
        loop {
            let result = self.read_and_lock(router, session, cursor).await;
            let is_transient = matches!(&result, Err(LockError::Storage(error)) if error.is_transient());
            if !is_transient || !self.is_log_readable() || self.storage.is_unavailable() || Instant::now() >= deadline {
                return result;
            }
            tokio::time::sleep(TRANSIENT_ERROR_DELAY).await;
        }
    }

    async fn read_and_lock(
        &self,
        router: &Arc<Router>,
        session: &Session,
        cursor: &mut LogCursor,
    ) -> Result<Vec<(LogId, Option<StoredMessage>)>, LockError> {
        let account = &session.account;
        let log = self.storage.log();
        let page = log.undelivered_page(account.id.into(), cursor.after, PAGE_ROWS).await?;
        let mut rows = page.rows;
        let is_last = page.next.is_none();
        let (mut locks, returning) = loop {
            let mut locks = Locks::new(account, &rows);
            let returning = self.drop_remote_locks(router, &mut locks, &rows, cursor).await?;
            if !locks.has_yielded() {
                break (locks, returning);
            }
        };

        // The rows must not overtake carbons and delivered messages that the session has missed. This includes those
        // that are not locked, because reaching a row releases the held messages up to it.
        if !rows.is_empty() && router.sequencer.may_have_gap(router, session) {
            self.schedule_replay(router, account, RETRY_DELAY);
            return Err(LockError::RetryLater(FlushStatus::Unknown));
        }

        // Cut the page at the first row that is being given back or would overtake one in transit.
        let is_out_of_order = |row: &StoredMessage| {
            returning.contains(&row.id) || (locks.rows.contains(&row.id) && cursor.must_wait(row.id))
        };
        let first_out_of_order = rows.iter().position(is_out_of_order);
        if let Some(at) = first_out_of_order {
            let first = rows.split_off(at)[0].id;
            locks.retain(|row| *row < first);
            if rows.is_empty() {
                self.schedule_replay(router, account, ARRIVAL_DELAY);
                return Err(LockError::RetryLater(FlushStatus::Soon));
            }
        }

        let locked_count = locks.rows.len();
        let confirmed = locks.confirm(session, &rows);
        if confirmed.len() < locked_count {
            // Another thread has just yielded a lock, possibly to a query that nobody is waiting for.
            self.schedule_replay(router, account, RETRY_DELAY);
        }
        cursor.after = rows.last().map(|row| row.id).or(cursor.after);
        cursor.is_at_end = is_last && first_out_of_order.is_none();
        if cursor.is_at_end {
            account.in_flight().clear_returned();
        }
        let rows = rows.into_iter();
        Ok(rows
            .map(|row| (row.id, confirmed.contains(&row.id).then_some(row)))
            .collect())
    }

    /// Unlocks the rows that are in flight on peers or were deleted, and records the first incoming row in `cursor`.
    /// Returns the rows that are being given back.
    async fn drop_remote_locks(
        &self,
        router: &Arc<Router>,
        locks: &mut Locks<'_>,
        rows: &[StoredMessage],
        cursor: &mut LogCursor,
    ) -> Result<HashSet<LogId>, LockError> {
        let account = locks.account;
        let forwarded = rows
            .iter()
            .map(|row| (row.id, account.in_flight().forwarded_only_to(row.id)));
        let forwarded: HashMap<LogId, Vec<u64>> = forwarded.filter(|(_, sent_to)| !sent_to.is_empty()).collect();
        let queried: HashSet<LogId> = locks.rows.iter().chain(forwarded.keys()).copied().collect();
        let (Some(first), Some(last)) = (queried.iter().min().copied(), queried.iter().max().copied()) else {
            return Ok(HashSet::new());
        };

        let remote_states = match self.forwarder.query_remote_rows(account, &queried, forwarded).await {
            Ok(remote_states) => remote_states,
            Err(flush_status) => {
                self.schedule_replay(router, account, RETRY_DELAY);
                return Err(LockError::RetryLater(flush_status));
            }
        };
        let log = self.storage.log();
        let undelivered = log.undelivered_ids(account.id.into(), first..=last).await?;
        let undelivered: HashSet<LogId> = undelivered.into_iter().collect();
        locks.retain(|row| undelivered.contains(row) && !remote_states.contains_key(row));

        let mut returning = HashSet::new();
        for (row, state) in remote_states.into_iter().filter(|(row, _)| undelivered.contains(row)) {
            match state {
                RemoteRowState::Incoming if account.in_flight().is_held_locally(row) => {}
                RemoteRowState::Incoming if !account.in_flight().is_returned(row) => {
                    cursor.first_incoming = cursor.first_incoming.into_iter().chain([row]).min();
                }
                RemoteRowState::Incoming | RemoteRowState::Returning => _ = returning.insert(row),
                RemoteRowState::InFlight => {}
            }
        }
        Ok(returning)
    }

    /// Schedules a replay after a delay, unless the account already has one scheduled. [`Router::settled`] does not
    /// wait for the task, because it depends on peers.
    fn schedule_replay(&self, router: &Arc<Router>, account: &Account, after: Duration) {
        let Some(account) = self.accounts.get_cached(account.jid.as_str()) else {
            return;
        };
        if !account.set_replay_scheduled(true) {
            return;
        }
        let router = router.clone();
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            account.set_replay_scheduled(false);
            let _lock = account.delivery_lock().await;
            router.replayer.replay_to_any(&router, &account).await;
        });
    }

    /// Triggers a replay on this node and all peers. Call this when the log has rows that no session holds.
    pub(crate) async fn trigger_replay(&self, router: &Arc<Router>, account: &Account) {
        // A session that starts after this check reads the log itself.
        if self.directory.contains(account.jid.as_str()) {
            let _lock = account.delivery_lock().await;
            self.replay_to_any(router, account).await;
        }
        self.forwarder.notify_waiting(account);
    }
}
