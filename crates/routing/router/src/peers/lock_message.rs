//! Locks of rows, so that each row goes to one session at a time in the whole cluster.
//!
//! A row is *in flight* on the node whose session has it. It is also in flight on the node that sent it there, until
//! that node receives `Frame::RowsReleased`. A node that wants to send rows from the log
//! 1. reads them,
//! 2. locks them here, which fails for rows in flight here,
//! 3. asks all live nodes, and drops the locks of rows in flight there,
//! 4. reads the row IDs again, and drops the locks of rows that were deleted since step 1. A node writes its
//!    acknowledgements before it answers, and before it reports a row as released.
//!
//! Two nodes that lock the same row at the same time ask each other. The node with the higher ID yields: it answers
//! that the row is free, and its own lock is gone.
//!
//! A node that does not answer in time may have the rows, so they stay in the log. The replay is repeated after a short
//! delay. If the node fails, all nodes with sessions of the account repeat it at once.
//!
//! A row may be on its way here from another node. Then later rows wait until it has arrived. A row may also be on its way
//! back to the node that sent it, because its session has just ended. Then the replay stops there and is repeated soon.

use std::{
    collections::{HashMap, HashSet},
    mem,
    sync::Arc,
    time::Duration,
};

use storage::{LogId, StorageError, StoredMessage};

use super::{FlushStatus, in_flight_query::Elsewhere};
use crate::{Account, Replayer, Router, Session, database_timeout::DATABASE_TIMEOUT};

/// Delay before the replay is repeated, after the database or a node did not answer in time. Within seconds a node
/// answers or is declared dead.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Delay before the replay is repeated while a row is on its way here, or back.
const ARRIVAL_DELAY: Duration = Duration::from_millis(100);
/// Rows of one database query.
const PAGE_ROWS: u32 = 200;

/// Position in an account's message log during a replay.
#[derive(Debug, Default)]
pub struct LogCursor {
    after: Option<LogId>,
    is_at_end: bool,
    /// First row that is on its way here from another node.
    coming: Option<LogId>,
}

/// Reason why rows were not locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The database does not answer.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The rows may be in flight, so neither they nor later rows may be sent now. The router repeats the replay itself.
    #[error("another node has not answered yet, or a message from it has not arrived yet")]
    Later(FlushStatus),
}

/// Rows that are locked here while other nodes are asked. Dropping this cancels the locks.
struct Locks<'a> {
    account: &'a Account,
    rows: HashSet<LogId>,
}

impl LogCursor {
    /// Starts after this row; `None`: at the beginning.
    #[must_use]
    pub fn starting_after(row: Option<LogId>) -> Self {
        Self {
            after: row,
            ..Self::default()
        }
    }

    /// Last row that was read.
    #[must_use]
    pub fn last_read(&self) -> Option<LogId> {
        self.after
    }

    /// Whether the log has no more rows.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Whether an earlier row is still on its way here.
    fn must_wait(&self, row: LogId) -> bool {
        self.coming.is_some_and(|coming| coming < row)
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

    /// Keeps the locks of free rows and cancels the others.
    fn keep(&mut self, is_free: impl Fn(&LogId) -> bool) {
        for row in self.rows.extract_if(|row| !is_free(row)) {
            self.account.in_flight().cancel_lock(row);
        }
    }

    /// Turns the locks into rows in flight to this session, which are not yielded any more. Returns those that were not
    /// yielded before. `rows` contains all locked ones.
    fn settle(mut self, session: &Session, rows: &[StoredMessage]) -> HashSet<LogId> {
        let (locked, in_flight) = (mem::take(&mut self.rows), self.account.in_flight());
        let is_mine = |row: &&StoredMessage| {
            locked.contains(&row.id) && in_flight.settle_lock(row.id, session.generation, row.stanza.len())
        };
        rows.iter().filter(is_mine).map(|row| row.id).collect()
    }
}

impl Drop for Locks<'_> {
    fn drop(&mut self) {
        self.keep(|_| false);
    }
}

impl Replayer {
    /// Reads the next rows of the log of a session's account, in order, and locks those that are not in flight. The
    /// caller must pass each locked row to the session, or release it with
    /// [`Forwarder::unlock_messages`](crate::Forwarder::unlock_messages). Other rows are returned as `None`.
    ///
    /// # Errors
    /// If the database does not answer, or if it is not known yet which rows are free. Then the replay is repeated later.
    pub(crate) async fn lock_messages(
        &self,
        router: &Arc<Router>,
        session: &Session,
        cursor: &mut LogCursor,
    ) -> Result<Vec<(LogId, Option<StoredMessage>)>, LockError> {
        let result = match tokio::time::timeout(DATABASE_TIMEOUT, self.read_and_lock(router, session, cursor)).await {
            Ok(result) => result,
            Err(_) => Err(StorageError::timed_out("messages were not read within 5 seconds").into()),
        };
        if let Err(LockError::Storage(_)) = &result {
            self.schedule_replay(router, &session.account, RETRY_DELAY);
        }
        result
    }

    async fn read_and_lock(
        &self,
        router: &Arc<Router>,
        session: &Session,
        cursor: &mut LogCursor,
    ) -> Result<Vec<(LogId, Option<StoredMessage>)>, LockError> {
        let (account, log) = (&session.account, self.storage.log());
        let page = log.undelivered_page(account.id.into(), cursor.after, PAGE_ROWS).await?;
        let (mut rows, is_last) = (page.rows, page.next.is_none());
        let mut locks = Locks::new(account, &rows);
        let returning = self.drop_remote_locks(router, &mut locks, &rows, cursor).await?;
        let is_early = |row: &StoredMessage| {
            returning.contains(&row.id) || (locks.rows.contains(&row.id) && cursor.must_wait(row.id))
        };
        let first_early = rows.iter().position(is_early);
        if let Some(at) = first_early {
            let first = rows.split_off(at)[0].id;
            locks.keep(|row| *row < first);
            if rows.is_empty() {
                self.schedule_replay(router, account, ARRIVAL_DELAY);
                return Err(LockError::Later(FlushStatus::Soon));
            }
        }
        let free = locks.settle(session, &rows);
        cursor.after = rows.last().map(|row| row.id).or(cursor.after);
        cursor.is_at_end = is_last && first_early.is_none();
        if cursor.is_at_end {
            account.in_flight().forget_returned();
        }
        let rows = rows.into_iter();
        Ok(rows
            .map(|row| (row.id, free.contains(&row.id).then_some(row)))
            .collect())
    }

    /// Drops the locks of rows that other nodes have in flight or that were deleted. Notes the first row that is on
    /// its way here. Returns the rows that are being given back.
    async fn drop_remote_locks(
        &self,
        router: &Arc<Router>,
        locks: &mut Locks<'_>,
        rows: &[StoredMessage],
        cursor: &mut LogCursor,
    ) -> Result<HashSet<LogId>, LockError> {
        let account = locks.account;
        let sent = rows
            .iter()
            .map(|row| (row.id, account.in_flight().only_sent_to(row.id)));
        let sent: HashMap<LogId, Vec<u64>> = sent.filter(|(_, sent_to)| !sent_to.is_empty()).collect();
        let asked: HashSet<LogId> = locks.rows.iter().chain(sent.keys()).copied().collect();
        let (Some(first), Some(last)) = (asked.iter().min().copied(), asked.iter().max().copied()) else {
            return Ok(HashSet::new());
        };
        let elsewhere = match self.forwarder.rows_elsewhere(account, &asked, sent).await {
            Ok(elsewhere) => elsewhere,
            Err(flush_status) => {
                self.schedule_replay(router, account, RETRY_DELAY);
                return Err(LockError::Later(flush_status));
            }
        };
        let log = self.storage.log();
        let left = log.undelivered_ids(account.id.into(), first..=last).await?;
        let left: HashSet<LogId> = left.into_iter().collect();
        locks.keep(|row| left.contains(row) && !elsewhere.contains_key(row));
        let mut returning = HashSet::new();
        for (row, state) in elsewhere.into_iter().filter(|(row, _)| left.contains(row)) {
            match state {
                Elsewhere::Coming if account.in_flight().is_here(row) => {}
                Elsewhere::Coming if !account.in_flight().is_returned(row) => {
                    cursor.coming = cursor.coming.into_iter().chain([row]).min();
                }
                Elsewhere::Coming | Elsewhere::Returning => _ = returning.insert(row),
                Elsewhere::InFlight => {}
            }
        }
        Ok(returning)
    }

    /// Repeats the replay after a delay, in one task for each account. [`Router::settled`] does not wait for this task,
    /// because it waits for other nodes.
    fn schedule_replay(&self, router: &Arc<Router>, account: &Account, after: Duration) {
        let Some(account) = self.accounts.cached(account.jid.as_str()) else {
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

    /// Replays the account's log here and on all other nodes, because it has rows that no session has.
    pub(crate) async fn replay_again(&self, router: &Arc<Router>, account: &Account) {
        // A session that begins later reads the log later.
        if self.directory.has(account.jid.as_str()) {
            let _lock = account.delivery_lock().await;
            self.replay_to_any(router, account).await;
        }
        self.forwarder.notify_waiting(account);
    }
}
