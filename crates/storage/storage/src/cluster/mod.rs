//! The registry of nodes that share this database, and the cluster lease.
//!
//! All times come from the database clock. The `cluster` crate decides *when* to renew the lease, attempt a takeover or
//! declare a node dead. This module guarantees that only one of several concurrent attempts succeeds.
//!
//! - `row`: the singleton cluster row, which holds the lease, epoch and members.
//! - `registry`: node registration and heartbeats.
//! - `keys`: secrets shared by all nodes.
//! - `changes`: change notifications.
//! - `names`: node names for log messages.

mod changes;
mod keys;
mod names;
mod registry;
mod row;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use changes::{ChangeSubscription, Versions};
pub use names::node_name;
pub use registry::{HeartbeatState, NodeRegistration, NodeStatus, RegisteredNode, Slowdown, SlowdownCause};
pub use row::{ClusterRow, GroupId, ListedMember, Takeover, TakeoverReason};

use crate::StorageError;
use crate::db::{Db, Row, Transaction, args};
use crate::login_cache::LoginCache;
use changes::ChangeWatcher;

/// Timeout for every operation. Shorter than a lease, so that a response is still valid when it arrives and outages are
/// detected in time.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Storage handle for the node registry and the cluster row. Uses a dedicated connection pool, so that the lease can be
/// renewed even when all other connections are busy.
///
/// Every operation times out after three seconds. A write that fails or is canceled may still have committed, so
/// callers must re-read to find out.
#[derive(Clone)]
pub struct Cluster {
    db: Db,
    watcher: ChangeWatcher,
    /// Serializes renewals, so that renewals blocked on the row lock always leave a connection free for reads.
    renewal_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Cluster {
    pub(crate) fn new(db: Db, logins: LoginCache) -> Self {
        Self {
            watcher: ChangeWatcher::new(db.clone(), logins),
            renewal_lock: Arc::default(),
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

/// Runs a database operation with a timeout. Timeouts are reported to the pool, because all of its connections may be
/// broken.
async fn with_timeout<T>(db: &Db, work: impl Future<Output = Result<T, StorageError>>) -> Result<T, StorageError> {
    let started = Instant::now();
    let result = match tokio::time::timeout(TIMEOUT, work).await {
        Ok(result) => result,
        Err(_) => Err(StorageError::timed_out("no response within 3 seconds")),
    };
    if matches!(result, Err(StorageError::Unavailable(_))) {
        db.record_timeout(started);
    }
    result
}

/// Converts a counter to a signed column value. Counters start at 0, so they never reach 2⁶³.
fn to_column(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Reads a non-negative integer column.
fn read_u64(row: &Row, column: usize) -> Result<u64, StorageError> {
    u64::try_from(row.int(column)?).map_err(|_| StorageError::corrupt("negative value in a cluster table"))
}
