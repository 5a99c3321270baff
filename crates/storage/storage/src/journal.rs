//! The change journal, which nodes poll to invalidate their caches.
//!
//! **Invariant:** a read returns every change that became visible since the cursor's previous read, or
//! [`Invalidation::Everything`].
//!
//! 1. The transaction that makes a change inserts a row without a timestamp (an *unstamped* row). The row commits if
//!    and only if the change does, even if the writer never learns the outcome. Writers share no lock.
//! 2. Once the row is visible, any node *stamps* it by setting `seen_at` to the database's current time.
//! 3. A read returns the unstamped rows and those stamped since the previous read, without duplicates.
//!
//! A timestamp or sequence number assigned by the writer would not work: a commit can become visible arbitrarily late,
//! for example while it waits for a synchronous standby, and readers would already have moved past it.

use std::collections::HashSet;
use std::time::Instant;

use crate::db::{Db, ROWS_PER_STATEMENT, Sql, Transaction, Value, args, padded_params, repeat_rows, timed};
use crate::{AccountId, RoomId, StorageError};

/// The `seen_at` value of an unstamped row. It is greater than any real time, so one range scan finds both unstamped
/// and recently stamped rows.
const UNSTAMPED: i64 = i64::MAX;
/// Overlap between consecutive reads, which absorbs replication lag and clock skew between Galera nodes.
const OVERLAP_MILLIS: i64 = 5_000;
/// Minimum time for which stamped rows are kept.
const RETENTION_MILLIS: i64 = 3_600_000;
/// Maximum number of rows per query.
const MAX_ROWS: u32 = 100_000;

/// Identifies data whose cached copies are stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Invalidation {
    /// Anything may have changed.
    Everything,
    /// An account's existence, lock, credentials or devices.
    Access(AccountId),
    /// An account's [profile](crate::StoredProfile), such as its roster or blocklist.
    Profile(AccountId),
    /// An account's vCard, which includes its avatar.
    Vcard(AccountId),
    /// A room's existence, configuration, affiliations or hats.
    Room(RoomId),
}

/// Storage handle for the change journal.
pub struct Journal {
    db: Db,
}

/// A reader's position in the journal. The default position is the present.
#[derive(Debug)]
pub struct JournalCursor {
    read_at: Instant,
    /// The database's time at the previous read, in milliseconds.
    database_time: Option<i64>,
    /// [`JournalTimes::epoch`] at the previous read.
    epoch: Option<i64>,
    /// IDs of the rows found by the previous read, for deduplication.
    seen: HashSet<i64>,
}

/// The database's time and the range of `seen_at`, in milliseconds.
struct JournalTimes {
    now: i64,
    oldest: Option<i64>,
    newest: Option<i64>,
    /// Changes when the database server restarts or fails over.
    epoch: Option<i64>,
}

impl Journal {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Returns the changes made by any process since the cursor's previous read. The first read may include older
    /// changes.
    ///
    /// # Errors
    /// Fails if a database query fails. The cursor does not advance on error or cancellation.
    #[crate::boxed]
    pub async fn read(&self, cursor: &mut JournalCursor) -> Result<HashSet<Invalidation>, StorageError> {
        const SINCE: &str = "SELECT id, kind, subject FROM change_journal WHERE seen_at >= ? LIMIT ?";
        let read_at = Instant::now();
        let times = self.times().await?;
        let since = cursor.previous_read(times.now) - OVERLAP_MILLIS;
        let mut rows = Vec::new();
        if times.newest >= Some(since) {
            rows = self.db.rows(SINCE, args![since, i64::from(MAX_ROWS)]).await?;
        }

        let mut changes = HashSet::new();
        // A commit that is lost in a database failover leaves no journal row, and the loss may go undetected. We
        // therefore invalidate everything after any failover or restart. The same applies if the cursor is so old that
        // rows may have expired, or if the result was truncated.
        let may_have_lost_commits = cursor.epoch.is_some() && cursor.epoch != times.epoch;
        if may_have_lost_commits || times.now - since > RETENTION_MILLIS / 2 || rows.len() >= MAX_ROWS as usize {
            changes.insert(Invalidation::Everything);
        }
        let mut seen = HashSet::new();
        for row in &rows {
            let id = row.int(0)?;
            seen.insert(id);
            if !cursor.seen.contains(&id) {
                changes.insert(Invalidation::from_columns(row.int(1)?, row.int(2)?));
            }
        }

        *cursor = JournalCursor {
            read_at,
            database_time: Some(times.now),
            epoch: times.epoch,
            seen,
        };
        Ok(changes)
    }

    /// Stamps new rows and deletes expired ones. This keeps reads fast but is not needed for correctness.
    ///
    /// # Errors
    /// Fails if a database query fails.
    #[crate::boxed]
    pub async fn compact(&self) -> Result<(), StorageError> {
        const NEW: &str = "SELECT id FROM change_journal WHERE seen_at = ? ORDER BY id LIMIT ?";
        const STAMP: &str = concat!(
            "UPDATE change_journal SET seen_at = ? WHERE id IN (",
            repeat_rows!("?"),
            ")"
        );
        const EXPIRE: &str = "DELETE FROM change_journal WHERE seen_at < ?";
        let rows = self.db.rows(NEW, args![UNSTAMPED, i64::from(MAX_ROWS)]).await?;
        let mut ids = Vec::new();
        for row in &rows {
            ids.push([Value::from(row.int(0)?)]);
        }
        if ids.is_empty() {
            return Ok(());
        }

        // The time is read after the rows, so it is later than their commits.
        let times = self.times().await?;
        for chunk in ids.chunks(ROWS_PER_STATEMENT) {
            let mut values = vec![Value::from(times.now)];
            values.extend(padded_params(chunk));
            self.db.execute(STAMP, &values).await?;
        }

        let expired_before = times.now - RETENTION_MILLIS;
        if times.oldest.is_some_and(|oldest| oldest < expired_before) {
            self.db.execute(EXPIRE, args![expired_before]).await?;
        }
        Ok(())
    }

    async fn times(&self) -> Result<JournalTimes, StorageError> {
        const TIMES: Sql = timed!("SELECT " now ", (SELECT MIN(seen_at) FROM change_journal), \
                                   (SELECT MAX(seen_at) FROM change_journal), \
                                   (SELECT version_floor FROM database_epoch WHERE id = 1)");
        let row = self.db.row(TIMES, args![]).await?;
        let row = row.ok_or_else(|| StorageError::corrupt("the database did not return its time"))?;
        Ok(JournalTimes {
            now: row.int(0)?,
            oldest: row.maybe_int(1)?,
            newest: row.maybe_int(2)?,
            epoch: row.maybe_int(3)?,
        })
    }
}

impl JournalCursor {
    /// Returns a value that changes when the database server restarts or fails over, as of the previous read.
    #[must_use]
    pub fn epoch(&self) -> Option<i64> {
        self.epoch
    }

    /// Estimates the database time of the previous read. Takes the earlier of two estimates, because the database clock
    /// can step and the monotonic clock can stand still in a suspended VM.
    fn previous_read(&self, now: i64) -> i64 {
        let elapsed = i64::try_from(self.read_at.elapsed().as_millis()).unwrap_or(now);
        self.database_time.unwrap_or(now).min(now - elapsed)
    }
}

impl Default for JournalCursor {
    fn default() -> Self {
        Self {
            read_at: Instant::now(),
            database_time: None,
            epoch: None,
            seen: HashSet::new(),
        }
    }
}

impl Invalidation {
    fn columns(self) -> (i64, i64) {
        match self {
            Self::Everything => (0, 0),
            Self::Access(account) => (1, account.get()),
            Self::Profile(account) => (2, account.get()),
            Self::Vcard(account) => (3, account.get()),
            Self::Room(room) => (4, room.get()),
        }
    }

    fn from_columns(kind: i64, subject: i64) -> Self {
        match kind {
            1 => Self::Access(AccountId::new(subject)),
            2 => Self::Profile(AccountId::new(subject)),
            3 => Self::Vcard(AccountId::new(subject)),
            4 => Self::Room(RoomId::new(subject)),
            _ => Self::Everything,
        }
    }
}

impl Transaction {
    /// Records in the journal that this transaction changes cached data.
    pub(crate) async fn journal(&mut self, invalidation: Invalidation) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO change_journal (id, kind, subject, seen_at) VALUES (?, ?, ?, ?)";
        let id = i64::from_be_bytes(base::random::bytes());
        let (kind, subject) = invalidation.columns();
        self.defer(ADD, args![id, kind, subject, UNSTAMPED]).await
    }
}

impl Db {
    /// Runs a statement that changes cached data and journals it atomically. Returns the number of affected rows.
    pub(crate) async fn execute_journaled(
        &self,
        invalidation: Invalidation,
        sql: impl Into<Sql>,
        values: &[Value<'_>],
    ) -> Result<u64, StorageError> {
        let mut tx = self.begin().await?;
        let affected = tx.execute(sql, values).await?;
        if affected > 0 {
            tx.journal(invalidation).await?;
            tx.commit().await?;
        }
        Ok(affected)
    }
}
