//! Handles rows that are committed after a client has already acknowledged them.
//!
//! A message is forwarded to the session's node and written to the log concurrently, so its ack can win the race. The
//! writing node is therefore notified ([`MessageOutcome::Acknowledged`](super::frame::MessageOutcome)) and deletes the
//! row itself.
//!
//! A writer that is cut off or declared dead cannot be notified, yet a slow database may still commit its row. In that
//! case this node blocks the row for [`LATE_WRITE_TIMEOUT`] to prevent redelivery, and then deletes it again.
//!
//! The same applies to an *orphaned* row, whose session lost its connection and was resumed. The row's origins released
//! it on disconnect, so they neither protect it from a replay nor relay the ack to its writer.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::{sync::Arc, time::Duration};

use storage::{AccountId, LogId};

use super::ClusterState;
use crate::{Account, in_flight::InFlight};

/// Time after which a lost node's pending writes have either been committed or never will be.
const LATE_WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// An acknowledged row that came from a peer.
#[derive(Debug)]
pub(super) struct AcknowledgedRow {
    account: AccountId,
    in_flight: Arc<InFlight>,
    row: LogId,
}

impl AcknowledgedRow {
    pub(super) fn new(account: &Account, row: LogId) -> Self {
        Self {
            account: account.id,
            in_flight: Arc::clone(account.in_flight()),
            row,
        }
    }

    /// Unblocks the row once its origin has been notified and is responsible for deleting it.
    pub(super) fn release(&self) {
        self.in_flight.unblock(self.row);
    }
}

impl ClusterState {
    /// Protects an acknowledged row against a late write if it is orphaned, and returns whether it is. Must be called
    /// before the row is released.
    pub(super) fn block_if_orphaned(&self, account: &Account, row: LogId) -> bool {
        let is_orphaned = account.in_flight().is_orphaned(row);
        if is_orphaned {
            self.retry_acks(vec![AcknowledgedRow::new(account, row)]);
        }
        is_orphaned
    }

    /// Deletes acknowledged rows whose origins cannot be notified, both now and after [`LATE_WRITE_TIMEOUT`]. They stay
    /// blocked in between.
    pub(super) fn retry_acks(&self, rows: Vec<AcknowledgedRow>) {
        if rows.is_empty() {
            return;
        }
        for row in &rows {
            row.in_flight.block(row.row);
            self.storage.log().acknowledge(row.account, [row.row]);
        }

        // One ack can cover many rows, so batch them into a single task and flush.
        let mut batch = self.late_acks.lock();
        let has_task = !batch.is_empty();
        batch.extend(rows);
        drop(batch);
        if has_task {
            return;
        }

        let batch = Arc::clone(&self.late_acks);
        let log = self.storage.log().clone();
        tokio::spawn(async move {
            let rows = std::mem::take(&mut *batch.lock());
            tokio::time::sleep(LATE_WRITE_TIMEOUT).await;
            for row in &rows {
                log.acknowledge(row.account, [row.row]);
            }
            // Errors can be ignored: while the database is down, the rows cannot be read either.
            let _ = log.flush_messages().await;
            rows.iter().for_each(|row| row.in_flight.unblock(row.row));
        });
    }
}
