//! Change notifications for properties, groups, certificates, the blocklist, the node registry and the cluster row.
//!
//! A single task polls a few version counters every second, and immediately after a local change or a database
//! notification. A lost notification therefore delays a change by at most one second.
//!
//! The same task detects when a database failover has lost commits, and reports the loss to all nodes. There are two
//! signs of a loss: a version counter has decreased, or one of this node's recent writes is missing (see
//! `db::commit_marks`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{Stream, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::{Cluster, with_timeout};
use crate::StorageError;
use crate::db::{Db, Sql, args, timed};
use crate::login_cache::LoginCache;

/// Polling interval, which bounds the delay when a notification is lost.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Number of node IDs to skip after commits are lost, because running nodes may already hold some of them.
const SKIPPED_NODE_IDS: i64 = 100;

/// Version counters, each incremented whenever any node changes the corresponding data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    /// Covers properties and hosts.
    pub properties: i64,
    /// Covers the node registry and the cluster row, except for plain heartbeats and lease renewals.
    pub cluster: i64,
    /// Covers groups.
    pub groups: i64,
    /// Covers stored certificates and requests for new ones.
    pub certificates: i64,
    /// Covers the server-wide blocklist.
    pub blocklist: i64,
    /// Increases whenever a node detects that a database failover lost commits. Any cached state may then be stale.
    pub lost_commits: i64,
}

impl Versions {
    /// Returns the versions stored in the `counters` table, with their row names.
    fn counters(self) -> [(&'static str, i64); 4] {
        [
            ("properties", self.properties),
            ("groups", self.groups),
            ("certificates", self.certificates),
            ("blocklist", self.blocklist),
        ]
    }

    fn is_behind(self, other: Self) -> bool {
        let mut pairs = self.counters().into_iter().zip(other.counters());
        self.cluster < other.cluster || pairs.any(|((_, own), (_, other))| own < other)
    }
}

/// A subscription to changes.
#[derive(Debug, Clone)]
pub struct ChangeSubscription {
    versions: watch::Receiver<Option<Versions>>,
}

impl ChangeSubscription {
    /// Waits for the next change and returns the new versions, or `None` once storage is closed.
    ///
    /// The first call returns as soon as the versions are known. Changes may be coalesced. This method is cancel-safe.
    #[crate::boxed]
    pub async fn changed(&mut self) -> Option<Versions> {
        loop {
            self.versions.changed().await.ok()?;
            if let Some(versions) = *self.versions.borrow_and_update() {
                return Some(versions);
            }
        }
    }

    /// Converts the subscription into a stream of [`ChangeSubscription::changed`] results.
    pub fn into_stream(self) -> impl Stream<Item = Versions> {
        stream::unfold(self, |mut changes| async { Some((changes.changed().await?, changes)) })
    }
}

impl Cluster {
    /// Subscribes to changes. All subscribers share one polling task. Must be called within a Tokio runtime.
    #[must_use]
    pub fn changes(&self) -> ChangeSubscription {
        self.watcher.subscribe()
    }
}

/// Runs the polling task for as long as there are subscribers.
#[derive(Clone)]
pub(super) struct ChangeWatcher {
    db: Db,
    logins: LoginCache,
    sender: Arc<Mutex<Option<Sender>>>,
}

type Sender = watch::Sender<Option<Versions>>;

impl ChangeWatcher {
    pub(super) fn new(db: Db, logins: LoginCache) -> Self {
        Self {
            db,
            logins,
            sender: Arc::default(),
        }
    }

    fn subscribe(&self) -> ChangeSubscription {
        let mut slot = self.sender.lock();
        let sender = slot.get_or_insert_with(|| {
            let sender = Sender::new(None);
            tokio::spawn(self.clone().run(sender.clone()));
            sender
        });
        let mut versions = sender.subscribe();
        versions.mark_changed();
        ChangeSubscription { versions }
    }

    async fn run(self, sender: Sender) {
        tokio::select! {
            () = self.poll(&sender) => {}
            never = self.db.run_background_tasks() => match never {},
        }
    }

    async fn poll(&self, sender: &Sender) {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.db.notified() => {}
            }
            let last_seen = *sender.borrow();
            match with_timeout(&self.db, self.check(last_seen)).await {
                Ok(versions) => {
                    sender.send_if_modified(|last| last.replace(versions) != Some(versions));
                }
                Err(StorageError::Closed) => {
                    *self.sender.lock() = None;
                    return;
                }
                // Retry at the next tick. `/readyz` already reports that the database is unavailable.
                Err(_) => {}
            }
            // Hold the lock so that a new subscription cannot race with the task's exit.
            let mut slot = self.sender.lock();
            if sender.receiver_count() == 0 {
                *slot = None;
                return;
            }
        }
    }

    /// Reads the versions, and reports lost commits.
    async fn check(&self, last_seen: Option<Versions>) -> Result<Versions, StorageError> {
        let versions = self.versions().await?;
        let Some(marks) = self.db.primary().map(|primary| &primary.commit_marks) else {
            return Ok(versions);
        };
        let last_seen = last_seen.unwrap_or(versions);
        if versions.lost_commits != last_seen.lost_commits {
            self.logins.clear();
        }
        if !marks.has_unreported_loss() && !versions.is_behind(last_seen) {
            return Ok(versions);
        }
        self.logins.clear();
        self.report_loss(last_seen).await?;
        marks.set_reported();
        self.versions().await
    }

    /// Records that commits were lost, and raises every version above any value that a node has seen.
    async fn report_loss(&self, last_seen: Versions) -> Result<(), StorageError> {
        const CLUSTER: &str = "UPDATE cluster SET version = CASE WHEN version > ? THEN version ELSE ? END + 1, \
                               next_node_id = next_node_id + ? WHERE id = 1";
        const COUNTER: &str =
            "UPDATE counters SET value = CASE WHEN value > ? THEN value ELSE ? END + 1 WHERE name = ?";
        const RECORD_LOSS: Sql = timed!("UPDATE counters SET value = " now " WHERE name = 'lost_commits'");
        // Record the loss first, because raising the versions destroys the evidence. Avoid a transaction, which would
        // block lease renewals if this process stalled inside it.
        self.db.execute(RECORD_LOSS, args![]).await?;
        self.db
            .execute(CLUSTER, args![last_seen.cluster, last_seen.cluster, SKIPPED_NODE_IDS])
            .await?;
        for (name, value) in last_seen.counters() {
            self.db.execute(COUNTER, args![value, value, name]).await?;
        }
        Ok(())
    }

    async fn versions(&self) -> Result<Versions, StorageError> {
        // The last column counts the standalone nodes (status 0) with a heartbeat in the last 10 seconds. They do not
        // notify each other of their changes, so the login cache cannot be trusted if there is more than one.
        const VERSIONS: Sql = timed!("SELECT (SELECT value FROM counters WHERE name = 'properties'), version, \
             (SELECT value FROM counters WHERE name = 'groups'), \
             (SELECT value FROM counters WHERE name = 'certificates'), \
             (SELECT value FROM counters WHERE name = 'blocklist'), \
             (SELECT value FROM counters WHERE name = 'lost_commits'), " now ", \
             (SELECT MAX(changed_at) FROM login_changes), \
             (SELECT COUNT(*) FROM cluster_node WHERE status = 0 AND heartbeat_at > " now " - 10000) \
             FROM cluster WHERE id = 1");
        let queried_at = Instant::now();
        let row = self.db.row(VERSIONS, args![]).await?;
        let row = row.ok_or_else(|| StorageError::corrupt("the cluster row is missing"))?;
        self.logins
            .catch_up(&self.db, queried_at, row.int(6)?, row.maybe_int(7)?)
            .await?;
        if row.int(8)? > 1 {
            self.logins.mark_stale();
        }
        Ok(Versions {
            properties: row.int(0)?,
            cluster: row.int(1)?,
            groups: row.int(2)?,
            certificates: row.int(3)?,
            blocklist: row.maybe_int(4)?.unwrap_or(0),
            lost_commits: row.maybe_int(5)?.unwrap_or(0),
        })
    }
}
