//! Showing, enabling and disabling clustering.
//!
//! Invariant: `cluster.enabled` has the same value on every node that shares the database.

use std::time::Duration;

use i18n::StaticText;
use storage::{DatabaseKind, NodeStatus};
use tokio::time::Instant;

use super::{NodeState, RejectedNode};
use crate::{Success, operation::prelude::*, properties::SetProperty};
use base::settings::Value;

/// Name of the property that enables clustering.
pub const CLUSTER_ENABLED: &str = "cluster.enabled";
/// Polling interval while waiting for this node to join or leave.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Show the cluster status and this node's state.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowCluster {}

/// Cluster status as seen by this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cluster {
    /// Whether clustering is enabled.
    pub enabled: bool,
    /// This node's state.
    pub state: Option<NodeState>,
    /// This node's ID. It changes whenever the node restarts or rejoins the cluster.
    pub node: Option<u64>,
    /// ID of the cluster that this node belongs to.
    #[serde(rename = "group")]
    pub cluster_id: Option<String>,
    /// Node ID of the leader, which runs cluster-wide tasks.
    #[serde(rename = "senior")]
    pub leader: Option<u64>,
    /// This node's name. Null while the database is unavailable.
    pub name: Option<String>,
    /// The leader's name. Null while the database is unavailable.
    #[serde(rename = "senior_name")]
    pub leader_name: Option<String>,
    /// Number of members.
    pub members: usize,
    /// Number of nodes that share the database. Null while the database is unavailable.
    #[serde(rename = "servers")]
    pub node_count: Option<usize>,
    /// Database type: sqlite, postgres or mysql.
    pub database: String,
    /// Whether clustering can be enabled.
    pub can_enable: bool,
    /// Reason clustering cannot be enabled, if any.
    #[schema(value_type = Option<String>)]
    pub reason: Option<Text>,
    /// Reason this node has not joined even though clustering is enabled.
    #[schema(value_type = Option<String>)]
    pub problem: Option<Text>,
    /// Until this time, a recently added node cannot re-form the cluster on its own, so a zone failure that takes out
    /// the quorum may stop the remaining nodes too. Null once it has passed.
    pub vulnerable_until: Option<Timestamp>,
    /// In a 202 response, the reason this node has not joined or left yet.
    #[schema(value_type = Option<String>)]
    pub pending: Option<Text>,
    /// Nodes that tried to join in the last hour but are not registered in this database. They may be connected to a
    /// copy of the database.
    #[serde(rename = "refused")]
    pub rejected_nodes: Vec<RejectedNode>,
}

impl Operation for ShowCluster {
    const NAME: &str = "cluster.status";
    const ROUTE: Route = Route::get("/cluster");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = Cluster;

    async fn run(self, cx: Call<'_>) -> Result<Cluster, OpsError> {
        // A database error is reported in the status instead of failing the request.
        let local = cx.clustering.live.local_state();
        let nodes = cx.storage.cluster().nodes().await;
        Ok(cx.clustering.build_status(&local, &nodes).await)
    }
}

impl Command for ShowCluster {
    fn print(&self, cluster: &Cluster) -> Printout {
        cluster.printout()
    }
}

/// Enable or disable clustering on all nodes that share the database.
///
/// Returns 200 once this node has joined or left the cluster, or 202 if the change is saved but the node has not done
/// so yet.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetClustering {
    /// Whether to enable clustering.
    pub enabled: bool,
}

impl Operation for SetClustering {
    const NAME: &str = "cluster.switch";
    const ROUTE: Route = Route::put("/cluster")
        .body("Switch")
        .success(Success::AcceptedIf("pending"));
    const PERMISSION: Permission = SetProperty::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = Cluster;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        // The nested `SetProperty` call writes the audit entry.
        None
    }

    async fn run(self, cx: Call<'_>) -> Result<Cluster, OpsError> {
        cx.call(SetProperty::new(CLUSTER_ENABLED, &self.enabled.to_string()))
            .await?;
        let pending = wait_for_transition(cx, self.enabled).await;
        Ok(Cluster {
            pending,
            ..cx.call(ShowCluster {}).await?
        })
    }
}

/// Waits for this node to join or leave the cluster, and returns an explanation on timeout.
///
/// Returns immediately if the server is not running.
async fn wait_for_transition(cx: Call<'_>, is_enabled: bool) -> Option<Text> {
    let target = if is_enabled {
        NodeStatus::Member
    } else {
        NodeStatus::Standalone
    };
    let timeout = cx.clustering.transition_timeout;
    let start = Instant::now();
    loop {
        let local = cx.clustering.live.local_state();
        if !local.is_running() || local.node_status == target {
            return None;
        }
        if start.elapsed() >= timeout {
            let state = || text!("it is {state}", state = NodeState::from(local.node_status));
            let secs = timeout.as_secs();
            let reason = local.problem.clone().unwrap_or_else(state);
            return Some(
                OpsError::ClusterTimeout {
                    is_enabled,
                    secs,
                    reason,
                }
                .text(),
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Cluster {
    /// Formats the status for the CLI.
    #[must_use]
    pub fn printout(&self) -> Printout {
        let node_count = match self.node_count {
            Some(1) => "1 node sharing the database".to_owned(),
            Some(node_count) => format!("{node_count} nodes sharing the database"),
            None => "an unknown number of nodes: the database is unavailable".to_owned(),
        };
        let label = |name: Option<&str>, node: u64| match name {
            Some(name) => format!("{name} (node {node})"),
            None => format!("node {node}"),
        };
        let state = self.state.map_or_else(
            || "not running".to_owned(),
            |state| {
                let node = self.node.map(|node| format!(", {}", label(self.name.as_deref(), node)));
                let cluster_id = self.cluster_id.as_ref().map(|id| format!(", group {id}"));
                format!("{state}{}{}", node.unwrap_or_default(), cluster_id.unwrap_or_default())
            },
        );
        let lines = [
            Some(format!("clustering   {}", if self.enabled { "on" } else { "off" })),
            Some(format!("this node    {state}")),
            self.leader
                .map(|leader| format!("leader       {}", label(self.leader_name.as_deref(), leader))),
            Some(format!("members      {} of {node_count}", self.members)),
            Some(format!("database     {}", self.database)),
            self.reason
                .as_ref()
                .map(|reason| format!("cannot be enabled: {reason}")),
            self.problem.as_ref().map(|reason| format!("problem: {reason}")),
            self.vulnerable_until.map(|until| {
                let until = format_timestamp(until);
                format!(
                    "new nodes: until {until}, the cluster may not survive a zone failure that takes out its quorum"
                )
            }),
        ];
        lines
            .into_iter()
            .flatten()
            .chain(self.rejected_nodes.iter().map(RejectedNode::summary))
            .collect()
    }
}

impl RejectedNode {
    /// Formats the rejection as one line of CLI output.
    #[must_use]
    pub fn summary(&self) -> String {
        let address = self.address;
        let at = format_timestamp(self.at);
        format!(
            "rejected: a node at {address} that is not in this database (last attempt at {at}); it may be using a \
             copy"
        )
    }
}

/// Returns an explanation and a remedy if this database type does not support the property value.
///
/// Clustering requires a shared database, whereas a SQLite file belongs to a single process.
#[must_use]
pub fn unsupported_value(name: &str, value: &Value, database: DatabaseKind) -> Option<StaticText> {
    let enables_clustering = name == CLUSTER_ENABLED && *value == Value::Bool(true);
    (enables_clustering && !database.is_shared()).then_some(StaticText(
        "clustering requires a shared database, and SQLite supports only one node. Set database.url to a \
         PostgreSQL or MariaDB database first. Use hearth backup and hearth restore to migrate the data",
    ))
}

/// Returns whether a property must have the same value on all nodes.
///
/// A node that ran standalone while its peers were clustered would corrupt shared state.
pub(crate) fn is_cluster_wide(name: &str) -> bool {
    name == CLUSTER_ENABLED
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clustering_on_sqlite_is_rejected() {
        let on = Value::Bool(true);
        let off = Value::Bool(false);
        for (name, value, database, is_rejected) in [
            (CLUSTER_ENABLED, &on, DatabaseKind::Sqlite, true),
            (CLUSTER_ENABLED, &on, DatabaseKind::Postgres, false),
            (CLUSTER_ENABLED, &on, DatabaseKind::Mysql, false),
            (CLUSTER_ENABLED, &off, DatabaseKind::Sqlite, false),
            ("registration.enabled", &on, DatabaseKind::Sqlite, false),
        ] {
            let rejected = unsupported_value(name, value, database);
            assert_eq!(rejected.is_some(), is_rejected, "{name} = {value} on {database:?}");
        }
    }
}
