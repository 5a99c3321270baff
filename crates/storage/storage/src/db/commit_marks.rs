//! Detects commits lost in a database failover.
//!
//! An asynchronous standby may lack its primary's most recent commits when it is promoted. Each node therefore
//! remembers three of its own writes, called *marks*, and checks that they are still present before it uses a new
//! connection:
//!
//! - its heartbeat, which is at most a few seconds old;
//! - its last archived message;
//! - its last change to a password or account lock.
//!
//! The change watcher (`cluster/changes`) reports any loss.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sqlx::AssertSqlSafe;

use super::connection::Connection;
use super::connection_health::ConnectionHealth;
use crate::{LogId, LogOwner, StorageError};

/// The mark for a message or login change is checked only if the database failed within this time of the commit. An
/// older row may be missing because it was deleted deliberately.
const MAX_AGE: Duration = Duration::from_secs(10);

/// This node's most recent writes.
#[derive(Default)]
pub(crate) struct CommitMarks {
    marks: Mutex<Marks>,
    has_unreported_loss: AtomicBool,
}

#[derive(Default, Clone, Copy)]
struct Marks {
    /// This node's ID and its heartbeat time in the registry.
    heartbeat: Option<(i64, i64)>,
    /// An archived message's ID, owner and commit time.
    message: Option<(LogId, LogOwner, Instant)>,
    /// Account ID, `changed_at` column and commit time of a `login_changes` row. That row is written after the password
    /// or lock change that it announces, so its presence proves that the change survived.
    login_change: Option<(i64, i64, Instant)>,
}

impl CommitMarks {
    /// Records this node's heartbeat as read back from the registry.
    pub(crate) fn set_heartbeat(&self, id: i64, at_millis: i64) {
        self.marks.lock().heartbeat = Some((id, at_millis));
    }

    /// Records an archived message that was just committed.
    pub(crate) fn record_last_message(&self, id: LogId, owner: LogOwner) {
        self.marks.lock().message = Some((id, owner, Instant::now()));
    }

    /// Records a `login_changes` row that was just committed.
    pub(crate) fn set_login_change(&self, account: i64, at_millis: i64) {
        self.marks.lock().login_change = Some((account, at_millis, Instant::now()));
    }

    /// Clears the message mark if it belongs to `owner`. Call this before deleting from that archive, so that the
    /// deletion is not mistaken for a loss.
    pub(crate) fn clear_last_message(&self, owner: LogOwner) {
        self.marks.lock().message.take_if(|(_, marked, _)| *marked == owner);
    }

    /// Returns whether a lost write has been detected but not yet reported.
    pub(crate) fn has_unreported_loss(&self) -> bool {
        self.has_unreported_loss.load(Ordering::Acquire)
    }

    pub(crate) fn set_reported(&self) {
        self.has_unreported_loss.store(false, Ordering::Release);
    }

    /// Verifies that the marked writes are visible on a new connection to the primary.
    pub(super) async fn check(
        &self,
        connection: &mut Connection,
        health: &ConnectionHealth,
    ) -> Result<(), StorageError> {
        let Marks {
            heartbeat,
            message,
            login_change,
        } = *self.marks.lock();
        let is_recent = |at: &Instant| health.has_failed_within(*at, MAX_AGE);
        // Each query returns a row only if its write is missing.
        let mut queries = Vec::new();
        if let Some((id, at)) = heartbeat {
            queries.push(format!(
                "SELECT id FROM cluster_node WHERE id = {id} AND heartbeat_at < {at}"
            ));
        }
        if let Some((id, owner, _)) = message.filter(|(_, _, at)| is_recent(at)) {
            let table = match owner {
                LogOwner::Account(_) => "accounts",
                LogOwner::Room(_) => "rooms",
                LogOwner::Host(_) => "hosts",
            };
            let id = id.raw();
            let (_, owner) = owner.columns();
            queries.push(format!(
                "SELECT id FROM {table} WHERE id = {owner} AND NOT EXISTS (SELECT 1 FROM message_log WHERE id = {id})"
            ));
        }
        // `login_changes` rows are deleted after an hour, so only check those that are well below that age.
        let is_retained = |at: &Instant| at.elapsed() < Duration::from_mins(30);
        if let Some((account, time, _)) = login_change.filter(|(_, _, at)| is_recent(at) && is_retained(at)) {
            queries.push(format!(
                "SELECT id FROM cluster WHERE NOT EXISTS \
                 (SELECT 1 FROM login_changes WHERE account_id = {account} AND changed_at >= {time})"
            ));
        }
        if !queries.is_empty()
            && connection
                .first_row(AssertSqlSafe(queries.join(" UNION ALL ")))
                .await?
                .is_some()
        {
            *self.marks.lock() = Marks::default();
            self.has_unreported_loss.store(true, Ordering::Release);
        }
        Ok(())
    }
}
