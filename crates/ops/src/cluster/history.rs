//! Metrics of each server for the last 24 hours, one sample a minute. They are in the database, so that they survive a
//! restart and every server can show them. The same holds for the mark that a server is slow.

use std::time::Duration;

use jobs::{Done, HOUR, Job};
use storage::{Slowness, Storage};
use text::StaticText;

use super::NodeMetrics;
use crate::{cluster::Clustering, operation::prelude::*};

/// Retention time of the metrics.
pub const HISTORY_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// Show a server's metrics of the last 24 hours.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowNodeHistory {
    /// Its node number.
    pub node: u64,
}

/// Metrics of the last 24 hours.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeHistory {
    /// One sample per minute, oldest first.
    pub metrics: Vec<NodeMetrics>,
}

impl Operation for ShowNodeHistory {
    const NAME: &str = "cluster.node.history";
    const ROUTE: Route = Route::get("/cluster/nodes/{node}/metrics");
    const NEEDS: Needs = Needs::Server;
    type Output = NodeHistory;

    async fn run(self, cx: Call<'_>) -> Result<NodeHistory, OpsError> {
        let server = cx
            .storage
            .cluster()
            .servers()
            .await?
            .into_iter()
            .find(|server| server.id == self.node);
        let key = server
            .ok_or_else(|| OpsError::NoNode(self.node.to_string()))?
            .server_key;
        let samples = cx
            .storage
            .node_history()
            .since(&key, day_before(cx.storage.now()))
            .await?;
        Ok(NodeHistory {
            metrics: samples.iter().map(NodeMetrics::of).collect(),
        })
    }
}

/// Show the last 24 hours of all servers that share the database, added up: one sample for every five minutes, oldest
/// first. Tasks, threads, open files and waits are 0.
#[derive(Debug, Default)]
pub struct ShowTotalHistory;

impl Operation for ShowTotalHistory {
    const NAME: &str = "cluster.history";
    const NEEDS: Needs = ShowNodeHistory::NEEDS;
    type Output = Vec<NodeMetrics>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<NodeMetrics>, OpsError> {
        let now = cx.storage.now();
        let samples = cx.storage.node_history().totals(day_before(now), now).await?;
        Ok(samples.iter().map(NodeMetrics::of).collect())
    }
}

/// Metrics history of this server.
#[derive(Clone)]
pub struct History {
    storage: Storage,
    server_key: String,
}

impl History {
    /// History of the server with this key.
    #[must_use]
    pub fn new(storage: Storage, server_key: String) -> Self {
        Self { storage, server_key }
    }

    /// Stores the sample of a minute. An existing sample for that minute is not changed.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn add(&self, node_metrics: &NodeMetrics) -> Result<(), OpsError> {
        let history = self.storage.node_history();
        Ok(history.add(&self.server_key, &node_metrics.sample()).await?)
    }

    /// Tells the other servers whether this one is slow.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn set_slowness(&self, slowness: Option<Slowness>) -> Result<(), OpsError> {
        Ok(self.storage.cluster().set_slowness(&self.server_key, slowness).await?)
    }
}

impl Clustering {
    /// Deletes the samples of all servers that are older than 24 hours.
    pub(crate) fn history_job(&self) -> Job {
        Job::new(
            StaticText("Delete old metrics of servers"),
            HOUR,
            self.storage.clone(),
            |storage| async move {
                storage.node_history().prune(day_before(storage.now())).await?;
                Ok(Done::quietly())
            },
        )
    }
}

fn day_before(now: Timestamp) -> Timestamp {
    now - HISTORY_RETENTION
}
