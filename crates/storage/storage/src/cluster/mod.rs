//! Registry of the servers that share this database, and the row with the cluster's lease.
//!
//! All times are those of the database's clock. The `cluster` crate decides *when* to renew the lease, to take over or
//! to declare a server dead. This module guarantees that only one of several concurrent attempts succeeds.
//!
//! | topic | module |
//! |---|---|
//! | the cluster's row: lease, epoch, members | `row` |
//! | registry of servers | `servers` |
//! | secrets that all servers of the cluster share | `authority` |
//! | notifications of changes | `changes` |

mod authority;
mod changes;
mod names;
mod row;
mod servers;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use changes::{Changes, Versions};
pub use names::server_name;
pub use row::{ClusterRow, GroupId, Listed, Takeover, TakeoverReason};
pub use servers::{NewServer, NodeStatus, Server, ServerState, SlowCause, Slowness};

use crate::StorageError;
use crate::db::{Db, Row, Transaction, args};
use crate::login_cache::LoginCache;
use changes::Watchers;

/// Timeout for every operation. It is shorter than a lease, so that an answer is still valid when it arrives, and an
/// outage is detected in time.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Registry of servers, and the cluster's row. It has separate connections, so that the lease can be renewed even if
/// all others are busy.
///
/// Every operation has a timeout of three seconds. After an error, or if a future is dropped, a change may still have
/// been made. Read again to find out.
#[derive(Clone)]
pub struct Cluster {
    db: Db,
    watchers: Watchers,
    /// Allows one renewal at a time. Those that wait for a lock of the row must leave a connection for reads.
    renewing: Arc<tokio::sync::Mutex<()>>,
}

impl Cluster {
    pub(crate) fn new(db: Db, logins: LoginCache) -> Self {
        Self {
            watchers: Watchers::new(db.clone(), logins),
            renewing: Arc::default(),
            db,
        }
    }

    pub(crate) async fn close(&self) {
        self.db.close().await;
    }

    /// Increments the cluster's version, commits, and sends a notification.
    async fn commit(&self, mut tx: Transaction) -> Result<(), StorageError> {
        tx.execute("UPDATE cluster SET version = version + 1 WHERE id = 1", args![])
            .await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }
}

/// Runs a database operation with a timeout. Reports a timeout to the pool, because all its connections may be broken.
async fn with_timeout<T>(db: &Db, work: impl Future<Output = Result<T, StorageError>>) -> Result<T, StorageError> {
    let started = Instant::now();
    let result = match tokio::time::timeout(TIMEOUT, work).await {
        Ok(result) => result,
        Err(_) => Err(StorageError::timed_out("no answer within 3 seconds")),
    };
    if matches!(result, Err(StorageError::Unavailable(_))) {
        db.record_timeout(started);
    }
    result
}

/// Converts a number for a column. Numbers above 2⁶³ do not occur, because they are counted from 0.
fn column(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Reads a number from a column.
fn number(row: &Row, column: usize) -> Result<u64, StorageError> {
    u64::try_from(row.int(column)?).map_err(|_| StorageError::corrupt("a number in the cluster's tables is negative"))
}
