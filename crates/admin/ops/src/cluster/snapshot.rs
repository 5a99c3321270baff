//! Live cluster snapshots. A single task produces them for all open console pages.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};

use super::{Cluster, ClusterSummary, Clustering, Node, NodeReport};
use crate::operation::prelude::*;

/// The state of the whole cluster at one moment.
#[derive(Debug, Clone)]
pub struct ClusterSnapshot {
    /// Clustering status as seen by this node.
    pub status: Cluster,
    /// The brief status shown on every page.
    pub summary: ClusterSummary,
    /// All nodes that share the database, or the error from reading them.
    pub nodes: Result<Vec<Node>, Text>,
    /// Each member's report or error, keyed by node ID. Includes this node.
    pub reports: BTreeMap<u64, Result<NodeReport, Text>>,
}

/// The shared snapshot channel, or `None` while there are no subscribers.
#[derive(Clone, Default)]
pub(super) struct SharedSender(Arc<Mutex<Option<Sender>>>);

/// The channel holds `None` until the first snapshot is ready.
type Sender = watch::Sender<Option<Arc<ClusterSnapshot>>>;

/// Polling interval, needed because counters and database-only data trigger no change notification.
const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(700);
/// Interval between requests for the members' reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Take a snapshot of the cluster.
#[derive(Debug)]
pub struct TakeSnapshot;

impl Operation for TakeSnapshot {
    const NAME: &str = "cluster.snapshot";
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = ClusterSnapshot;

    async fn run(self, cx: Call<'_>) -> Result<ClusterSnapshot, OpsError> {
        let reports = cx.clustering.live.reports(None, false);
        let (reports, snapshot) = tokio::join!(reports, cx.clustering.take_snapshot(BTreeMap::new()));
        Ok(ClusterSnapshot {
            reports: reports.into_iter().collect(),
            ..snapshot
        })
    }
}

/// Subscribe to cluster snapshots.
#[derive(Debug)]
pub struct WatchCluster;

/// A snapshot subscription. Holds `None` until the first snapshot is ready.
pub type SnapshotReceiver = watch::Receiver<Option<Arc<ClusterSnapshot>>>;

impl Operation for WatchCluster {
    const NAME: &str = "cluster.watch";
    const PERMISSION: Permission = TakeSnapshot::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = SnapshotReceiver;

    async fn run(self, cx: Call<'_>) -> Result<SnapshotReceiver, OpsError> {
        Ok(cx.clustering.watch())
    }
}

impl Clustering {
    /// Subscribes to snapshots. The first receiver starts the publisher task, which exits when the last one is dropped.
    fn watch(&self) -> SnapshotReceiver {
        let mut shared = self.snapshots.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sender) = &*shared {
            return sender.subscribe();
        }
        let (sender, receiver) = watch::channel(None);
        *shared = Some(sender.clone());
        tokio::spawn(self.clone().publish_snapshots(sender));
        receiver
    }

    async fn publish_snapshots(self, sender: Sender) {
        let mut reports = BTreeMap::new();
        let mut reported_at: Option<Instant> = None;
        let mut pending_reports = self.live.reports(None, false);
        let mut is_pending = true;
        loop {
            let snapshot = self.take_snapshot(reports.clone()).await;
            sender.send_replace(Some(Arc::new(snapshot)));
            if !is_pending && reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
                pending_reports = self.live.reports(None, false);
                is_pending = true;
            }
            tokio::select! {
                () = sender.closed() => if self.remove_idle_snapshot_sender() { return },
                responses = &mut pending_reports, if is_pending => {
                    reports = responses.into_iter().collect();
                    (is_pending, reported_at) = (false, Some(Instant::now()));
                }
                () = self.live.changed() => {}
                () = tokio::time::sleep(SNAPSHOT_INTERVAL) => {}
            }
        }
    }

    /// Removes the sender if it has no receivers. Returns `true` if the publisher task should exit.
    fn remove_idle_snapshot_sender(&self) -> bool {
        let mut shared = self.snapshots.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A new receiver may have subscribed since the channel was closed.
        let is_unused = shared.as_ref().is_none_or(|sender| sender.receiver_count() == 0);
        if is_unused {
            *shared = None;
        }
        is_unused
    }

    async fn take_snapshot(&self, reports: BTreeMap<u64, Result<NodeReport, Text>>) -> ClusterSnapshot {
        let local = self.live.local_state();
        let node_rows = self.storage.cluster().nodes().await;
        let status = self.build_status(&local, &node_rows).await;
        let summary = self.build_summary(local.clone(), node_rows.as_ref().ok().cloned());
        let nodes = node_rows.map(|node_rows| {
            let nodes = node_rows.iter().map(|node| Node::new(node, &local, &node_rows));
            nodes.collect::<Vec<_>>()
        });
        ClusterSnapshot {
            summary,
            status,
            nodes: nodes.map_err(|error| error.text()),
            reports,
        }
    }
}
