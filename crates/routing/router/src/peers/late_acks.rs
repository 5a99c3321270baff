//! Rows that are written after a client has acknowledged them.
//!
//! A message goes to the session's node and into the log at the same time. So its acknowledgement may come before the
//! row is written. The node that writes the row is notified ([`MessageOutcome::Acknowledged`](super::frame::MessageOutcome))
//! and deletes it.
//!
//! That node may be cut off or declared dead, and still write the row because its database is slow. Then the row is
//! blocked here for [`LATE_WRITE_TIMEOUT`], so that nobody sends it again. After that it is deleted once more.
//!
//! The same applies to an *orphaned* row, whose session lost its connection and was resumed. The nodes that sent the row
//! released it at the disconnect, so they neither protect it from a replay nor relay the acknowledgement to its writer.

use std::{sync::Arc, time::Duration};

use storage::{AccountId, LogId};

use super::ClusterState;
use crate::{Account, in_flight::InFlight};

/// Time after which a node that was lost has written all its rows or never will.
const LATE_WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Acknowledged row that came from another node.
#[derive(Debug)]
pub(super) struct Acknowledged {
    account: AccountId,
    in_flight: Arc<InFlight>,
    row: LogId,
}

impl Acknowledged {
    pub(super) fn of(account: &Account, row: LogId) -> Self {
        Self {
            account: account.id,
            in_flight: Arc::clone(account.in_flight()),
            row,
        }
    }

    /// Unblocks the row: its node was notified and deletes it.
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
            self.retry_acks(vec![Acknowledged::of(account, row)]);
        }
        is_orphaned
    }

    /// Deletes rows whose nodes cannot be notified, now and again after [`LATE_WRITE_TIMEOUT`].
    pub(super) fn retry_acks(&self, rows: Vec<Acknowledged>) {
        if rows.is_empty() {
            return;
        }
        for row in &rows {
            row.in_flight.block(row.row);
            self.storage.log().acknowledge(row.account, [row.row]);
        }

        // One acknowledgement can cover many rows. They share a task and a flush.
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
            // An error needs no handling: while the database is down, nobody can read the rows either.
            let _ = log.flush_messages().await;
            rows.iter().for_each(|row| row.in_flight.unblock(row.row));
        });
    }
}
