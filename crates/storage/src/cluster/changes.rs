//! Notifications of changes to properties, groups, certificates, the block list, the registry and the cluster's row.
//!
//! One task reads a few version numbers every second. It also reads them at once after a change by this process, or
//! after a notification from the database. A lost notification delays a change by one second at most.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::{Cluster, with_timeout};
use crate::StorageError;
use crate::db::{Db, args};

/// Interval between polls. It is also the longest delay of a change without a notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Version numbers. Each grows with every change on any node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    /// Version of the system properties and the hosts.
    pub properties: i64,
    /// Version of the registry and the cluster's row. Plain heartbeats and renewals do not count.
    pub cluster: i64,
    /// Version of the groups.
    pub groups: i64,
    /// Version of the shared certificates and of requests for new ones.
    pub certificates: i64,
    /// Version of the block list of the server.
    pub blocklist: i64,
}

/// A subscription to changes.
#[derive(Debug, Clone)]
pub struct Changes {
    versions: watch::Receiver<Option<Versions>>,
}

impl Changes {
    /// Returns the versions once they are known, and then after every change. Several changes may be combined into one.
    /// Returns `None` when the storage is closed. It is cancel-safe: dropping the future loses no change.
    #[crate::boxed]
    pub async fn changed(&mut self) -> Option<Versions> {
        loop {
            self.versions.changed().await.ok()?;
            if let Some(versions) = *self.versions.borrow_and_update() {
                return Some(versions);
            }
        }
    }

    /// The results of [`Changes::changed`] as a stream.
    pub fn into_stream(self) -> impl Stream<Item = Versions> {
        stream::unfold(self, |mut changes| async { Some((changes.changed().await?, changes)) })
    }
}

impl Cluster {
    /// Subscribes to changes. All subscribers share one task. Call this inside a tokio runtime.
    #[must_use]
    pub fn changes(&self) -> Changes {
        self.watchers.subscribe()
    }
}

/// All subscribers, and the task that polls while there are any.
#[derive(Clone)]
pub(super) struct Watchers {
    db: Db,
    sender: Arc<Mutex<Option<Sender>>>,
}

type Sender = watch::Sender<Option<Versions>>;

impl Watchers {
    pub(super) fn new(db: Db) -> Self {
        Self {
            db,
            sender: Arc::default(),
        }
    }

    fn subscribe(&self) -> Changes {
        let mut slot = self.sender.lock();
        let sender = slot.get_or_insert_with(|| {
            let sender = Sender::new(None);
            tokio::spawn(self.clone().run(sender.clone()));
            sender
        });
        let mut versions = sender.subscribe();
        versions.mark_changed();
        Changes { versions }
    }

    async fn run(self, sender: Sender) {
        tokio::select! {
            () = self.poll(&sender) => {}
            never = self.db.listen() => match never {},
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
            match self.versions().await {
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
            // Hold the lock, so that nobody can subscribe between the check and the end of the task.
            let mut slot = self.sender.lock();
            if sender.receiver_count() == 0 {
                *slot = None;
                return;
            }
        }
    }

    async fn versions(&self) -> Result<Versions, StorageError> {
        const VERSIONS: &str = "SELECT (SELECT value FROM counters WHERE name = 'properties'), version, \
             (SELECT value FROM counters WHERE name = 'groups'), \
             (SELECT value FROM counters WHERE name = 'certificates'), \
             (SELECT value FROM counters WHERE name = 'blocklist') FROM cluster WHERE id = 1";
        let row = with_timeout(&self.db, self.db.row(VERSIONS, args![])).await?;
        let row = row.ok_or_else(|| StorageError::corrupt("the cluster's row is missing"))?;
        Ok(Versions {
            properties: row.int(0)?,
            cluster: row.int(1)?,
            groups: row.int(2)?,
            certificates: row.int(3)?,
            blocklist: row.maybe_int(4)?.unwrap_or(0),
        })
    }
}
