//! Detection of commits that a failover has lost.
//!
//! An asynchronous standby lacks the last commits of its primary. So a process remembers three of its latest writes, and
//! looks for them on each new connection, before that is used: its heartbeat, which is at most a few seconds old; its last
//! archived message; and its last change of a password or lock. The watcher of changes reports what was found
//! (`cluster/changes`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sqlx::AssertSqlSafe;

use super::connection::Connection;
use super::connection_health::ConnectionHealth;
use crate::{LogId, LogOwner, StorageError};

/// A message or a change is looked for if the database has failed within this time after its commit. An older one may have been
/// deleted on purpose.
const AGE_MAX: Duration = Duration::from_secs(10);

/// The latest writes of this process.
#[derive(Default)]
pub(crate) struct CommitMarks {
    marks: Mutex<Marks>,
    has_lost: AtomicBool,
}

#[derive(Default, Clone, Copy)]
struct Marks {
    /// Id of this process in the registry, and the time of its heartbeat there.
    heartbeat: Option<(i64, i64)>,
    /// An archived message, its owner, and the time of its commit.
    message: Option<(LogId, LogOwner, Instant)>,
    /// A row of `login_changes` that was written after its change: account, time in the row, and time of its commit.
    login_change: Option<(i64, i64, Instant)>,
}

impl CommitMarks {
    /// Notes the heartbeat of this process, as it was read from the registry.
    pub(crate) fn set_heartbeat(&self, id: i64, at_millis: i64) {
        self.marks.lock().heartbeat = Some((id, at_millis));
    }

    /// Notes an archived message that was just committed.
    pub(crate) fn set_message(&self, id: LogId, owner: LogOwner) {
        self.marks.lock().message = Some((id, owner, Instant::now()));
    }

    /// Notes a row of `login_changes` that was just committed.
    pub(crate) fn set_login_change(&self, account: i64, at_millis: i64) {
        self.marks.lock().login_change = Some((account, at_millis, Instant::now()));
    }

    /// Forgets the message if it belongs to an archive that is about to lose messages on purpose.
    pub(crate) fn forget_message_of(&self, owner: LogOwner) {
        self.marks.lock().message.take_if(|(_, of, _)| *of == owner);
    }

    /// Whether a write was missing that nobody has reported yet.
    pub(crate) fn has_lost(&self) -> bool {
        self.has_lost.load(Ordering::Acquire)
    }

    pub(crate) fn set_reported(&self) {
        self.has_lost.store(false, Ordering::Release);
    }

    /// Looks for the writes on a new connection to the primary.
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
        let is_recent = |at: &Instant| health.has_failed_within(*at, AGE_MAX);
        let mut missing = Vec::new();
        if let Some((id, at)) = heartbeat {
            missing.push(format!(
                "SELECT id FROM cluster_node WHERE id = {id} AND heartbeat_at < {at}"
            ));
        }
        if let Some((id, owner, _)) = message.filter(|(_, _, at)| is_recent(at)) {
            let owners = match owner {
                LogOwner::Account(_) => "accounts",
                LogOwner::Room(_) => "rooms",
                LogOwner::Host(_) => "hosts",
            };
            let (id, (_, owner)) = (id.raw(), owner.columns());
            missing.push(format!(
                "SELECT id FROM {owners} WHERE id = {owner} AND NOT EXISTS (SELECT 1 FROM message_log WHERE id = {id})"
            ));
        }
        // The row is deleted after an hour.
        let is_kept = |at: &Instant| at.elapsed() < Duration::from_mins(30);
        if let Some((account, time, _)) = login_change.filter(|(_, _, at)| is_recent(at) && is_kept(at)) {
            missing.push(format!(
                "SELECT id FROM cluster WHERE NOT EXISTS \
                 (SELECT 1 FROM login_changes WHERE account_id = {account} AND changed_at >= {time})"
            ));
        }
        if !missing.is_empty()
            && connection
                .first_row(AssertSqlSafe(missing.join(" UNION ALL ")))
                .await?
                .is_some()
        {
            *self.marks.lock() = Marks::default();
            self.has_lost.store(true, Ordering::Release);
        }
        Ok(())
    }
}
