//! Per-node metrics history: one sample per minute for 30 days.
//!
//! The samples are stored in the database, along with whether each node is currently slow, so they survive restarts and
//! are visible from every node.

use std::{collections::BTreeMap, time::Duration};

use base::jobs::{HOUR, Job, JobSuccess};
use i18n::StaticText;
use storage::{OutageCause, Slowdown, Storage};

use super::{FailedNode, NodeMetrics, OutagePeriod, info::SILENT_MILLIS};
use crate::{cluster::Clustering, operation::prelude::*};

/// Retention period for metrics and outages.
pub const HISTORY_RETENTION: Duration = Duration::from_hours(30 * 24);
const SAMPLE_INTERVAL: Duration = Duration::from_mins(1);
/// Target number of data points per node in a chart.
const CHART_POINTS: u32 = 150;

/// Show a node's metrics for the last 24 hours.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowNodeHistory {
    /// Node ID.
    pub node: u64,
}

/// A node's metrics for the last 24 hours.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeHistory {
    /// One sample per minute, oldest first.
    pub metrics: Vec<NodeMetrics>,
}

impl Operation for ShowNodeHistory {
    const NAME: &str = "cluster.node.history";
    const ROUTE: Route = Route::get("/cluster/nodes/{node}/metrics");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = NodeHistory;

    async fn run(self, cx: Call<'_>) -> Result<NodeHistory, OpsError> {
        let node = cx
            .storage
            .cluster()
            .nodes()
            .await?
            .into_iter()
            .find(|node| node.id == self.node);
        let key = node
            .ok_or_else(|| OpsError::NodeNotFound(self.node.to_string()))?
            .node_key;
        let samples = cx
            .storage
            .node_history()
            .samples_since(&key, cx.storage.days_ago(1))
            .await?;
        Ok(NodeHistory {
            metrics: samples.iter().map(NodeMetrics::from_sample).collect(),
        })
    }
}

/// Read chart data for all nodes that share the database.
#[derive(Debug)]
pub struct ReadHistory {
    /// Length of the time range, which ends now.
    pub span: Duration,
}

/// Metrics for all nodes over a time range.
#[derive(Debug, Clone)]
pub struct ClusterHistory {
    /// Start of the range. Later than requested if the history does not go back that far.
    pub from: Timestamp,
    /// End of the range.
    pub until: Timestamp,
    /// Interval that each data point is averaged over.
    pub step: Duration,
    /// Metrics keyed by node name, oldest first. Nodes with the same name, such as a node and its replacement, share an
    /// entry.
    pub nodes: BTreeMap<String, Vec<NodeMetrics>>,
    /// Outages in the range, newest first.
    pub outages: Vec<OutagePeriod>,
}

impl Operation for ReadHistory {
    const NAME: &str = "cluster.history";
    const PERMISSION: Permission = ShowNodeHistory::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = ClusterHistory;

    async fn run(self, cx: Call<'_>) -> Result<ClusterHistory, OpsError> {
        let history = cx.storage.node_history();
        let until = cx.storage.now();
        let first = history
            .first_sample_time(until - self.span.min(HISTORY_RETENTION))
            .await?;
        let from = first.unwrap_or(until).min(until - 10 * SAMPLE_INTERVAL);
        let minutes = (until.duration_since(from).unsigned_abs() / CHART_POINTS)
            .as_secs()
            .div_ceil(60);
        let step = Duration::from_mins(minutes.max(1));

        let outages = history.outages(from).await?;
        let registered = cx.storage.cluster().nodes().await?;
        // A stopped node is no longer registered, so take its name from its outages.
        let former = outages.iter().rev().map(|outage| (&outage.node_key, &outage.name));
        let current = registered.iter().map(|node| (&node.node_key, &node.name));
        let names: BTreeMap<&String, &String> = former.chain(current).collect();

        let mut nodes = BTreeMap::<String, Vec<NodeMetrics>>::new();
        for (key, sample) in history.averages(from, until, step).await? {
            let name = names.get(&key).map_or_else(|| key.clone(), |name| (*name).clone());
            nodes.entry(name).or_default().push(NodeMetrics::from_sample(&sample));
        }
        Ok(ClusterHistory {
            from,
            until,
            step,
            nodes,
            outages: outages.into_iter().map(OutagePeriod::from).collect(),
        })
    }
}

/// Records this node's metrics history.
#[derive(Clone)]
pub struct HistoryRecorder {
    storage: Storage,
    node_key: String,
}

impl HistoryRecorder {
    /// Creates a recorder for the node identified by `node_key`, which, unlike the node ID, survives restarts.
    #[must_use]
    pub fn new(storage: Storage, node_key: String) -> Self {
        Self { storage, node_key }
    }

    /// Stores one minute's sample, unless that minute already has one.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn add(&self, node_metrics: &NodeMetrics) -> Result<(), OpsError> {
        let history = self.storage.node_history();
        Ok(history.add(&self.node_key, &node_metrics.to_sample()).await?)
    }

    /// Records an outage for each peer in `failed`, and marks all other nodes as recovered.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn record_outages(&self, failed: &[FailedNode]) -> Result<(), OpsError> {
        let cause = |node: &FailedNode| match node.silent_since {
            Some(_) => (node.node, OutageCause::Failed),
            None => (node.node, OutageCause::Partitioned),
        };
        let failed: Vec<_> = failed.iter().map(cause).collect();
        Ok(self
            .storage
            .node_history()
            .record_outages(&failed, SILENT_MILLIS)
            .await?)
    }

    /// Records whether this node is currently slow, and why, so that its peers can report it.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn set_slowness(&self, slowness: Option<Slowdown>) -> Result<(), OpsError> {
        Ok(self.storage.cluster().set_slowdown(&self.node_key, slowness).await?)
    }
}

impl Clustering {
    /// Returns the job that prunes old samples and outages for all nodes.
    pub(crate) fn history_job(&self) -> Job {
        Job::new(
            StaticText("Delete old node metrics"),
            HOUR,
            self.storage.clone(),
            |storage| async move {
                storage
                    .node_history()
                    .prune(storage.clock().cutoff(HISTORY_RETENTION))
                    .await?;
                Ok(JobSuccess::without_summary())
            },
        )
    }
}
