//! Keeps a table lock on `message_log`, as taken by `VACUUM FULL`, from exhausting the connection pool.
//!
//! A slow statement on that table makes the next health check look for a lock. While one blocks reads, statements on
//! the table fail, which leaves the general pool to logins and other work. The log writer keeps waiting.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Db, Sql, args};
use crate::{DatabaseKind, StorageError};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns 1 if a lock blocks reads, 0 if it blocks only writes, and NULL if there is none. MySQL shows unprivileged
/// users only their own waiting statements.
const PROBE: Sql = Sql::with_mysql(
    "SELECT CAST(MAX(CASE WHEN mode = 'AccessExclusiveLock' THEN 1 ELSE 0 END) AS bigint) FROM pg_locks \
     WHERE relation = to_regclass('message_log') \
     AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
     AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')",
    "SELECT CAST(MAX(info LIKE 'SELECT%') AS SIGNED) FROM information_schema.processlist \
     WHERE db = DATABASE() AND state LIKE 'Waiting for table%' AND info LIKE '%message_log%'",
);

/// What this node knows about table locks on `message_log`.
#[derive(Debug, Default)]
pub(crate) struct LogLock {
    is_suspected: AtomicBool,
    blocks_reads: AtomicBool,
}

impl LogLock {
    /// Fails if the last probe found a lock that blocks reads.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        if self.blocks_reads.load(Ordering::Relaxed) {
            Err(locked())
        } else {
            Ok(())
        }
    }

    /// Completes once a pending statement is slow and the table is known to be locked.
    pub(super) async fn detected(&self) -> StorageError {
        loop {
            sleep(POLL_INTERVAL).await;
            self.is_suspected.store(true, Ordering::Relaxed);
            if let Err(error) = self.check() {
                return error;
            }
        }
    }
}

impl Db {
    pub(crate) fn log_lock(&self) -> &LogLock {
        &self.health.log_lock
    }

    /// Looks for a lock if there is reason to suspect one, and returns the error that describes it.
    pub(crate) async fn probe_log_lock(&self, is_writer_stalled: bool) -> Option<StorageError> {
        let lock = self.log_lock();
        let is_suspected =
            lock.is_suspected.swap(false, Ordering::Relaxed) || is_writer_stalled || lock.check().is_err();
        let mut found = None;
        if is_suspected
            && self.kind() != DatabaseKind::Sqlite
            && !self.is_unavailable()
            && let Ok(Ok(Some(row))) = timeout(PROBE_TIMEOUT, self.row(PROBE, args![])).await
        {
            found = row.maybe_int(0).ok().flatten();
        }
        lock.blocks_reads.store(found == Some(1), Ordering::Relaxed);
        found.is_some().then(locked)
    }
}

fn locked() -> StorageError {
    StorageError::unavailable("another database session has locked the table message_log".to_owned())
}
