//! Metrics of each server for the last 24 hours, one sample a minute. They are in the database, so that they survive a
//! restart and every server can show them. The same holds for the mark that a server is slow.

use std::time::Duration;

use storage::{Slowness, Storage};
use text::text;

use super::{Clustering, NodeMetrics, NodeReport};
use crate::{Actor, OpsError};

/// Retention time of the metrics.
pub const HISTORY_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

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

    /// Deletes the samples of all servers that are older than 24 hours. `now` is in microseconds since 1970.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn prune(&self, now: i64) -> Result<u64, OpsError> {
        Ok(self.storage.node_history().prune(day_before(now)).await?)
    }
}

fn day_before(now: i64) -> i64 {
    now.saturating_sub(i64::try_from(HISTORY_RETENTION.as_micros()).unwrap_or(i64::MAX))
}

impl Clustering {
    /// Returns the last 24 hours of a server by its node ID: one sample a minute, oldest first. `now` is in
    /// microseconds since 1970.
    ///
    /// # Errors
    /// If the actor lacks permission, there is no such server, or the database fails.
    #[crate::boxed]
    pub async fn history(&self, actor: &Actor, node: u64, now: i64) -> Result<Vec<NodeMetrics>, OpsError> {
        actor.require_server()?;
        let servers = self.storage.cluster().servers().await?;
        let server = servers.into_iter().find(|server| server.id == node);
        let key = server.ok_or_else(|| OpsError::NoNode(node.to_string()))?.server_key;
        let samples = self.storage.node_history().since(&key, day_before(now)).await?;
        Ok(samples.iter().map(NodeMetrics::of).collect())
    }

    /// Returns the last 24 hours of all servers that share the database, added up: one sample for every five minutes,
    /// oldest first. Tasks, threads, open files and waits are 0. `now` is in microseconds since 1970.
    ///
    /// # Errors
    /// If the actor lacks permission, or the database fails.
    #[crate::boxed]
    pub async fn total_history(&self, actor: &Actor, now: i64) -> Result<Vec<NodeMetrics>, OpsError> {
        actor.require_server()?;
        let samples = self.storage.node_history().totals(day_before(now), now).await?;
        Ok(samples.iter().map(NodeMetrics::of).collect())
    }

    /// Returns the present state and recent metrics of a server.
    ///
    /// # Errors
    /// If the actor lacks permission, or that server does not answer.
    #[crate::boxed]
    pub async fn report(&self, actor: &Actor, node: u64) -> Result<NodeReport, OpsError> {
        actor.require_server()?;
        let report = self.live.reports(Some(node), true).await.into_iter().next();
        let report = report.map_or_else(|| Err(text!("it is not a member of the cluster")), |(_, report)| report);
        report.map_err(|why| OpsError::NoAnswer { node, why })
    }
}
