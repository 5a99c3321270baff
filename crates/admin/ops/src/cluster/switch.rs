//! The state of clustering, and the property that enables it. All servers that share the database must have the same
//! value.

use std::time::Duration;

use i18n::StaticText;
use storage::{DatabaseKind, NodeStatus};
use tokio::time::Instant;

use super::{NodeState, RefusedServer};
use crate::{Success, operation::prelude::*, properties::SetProperty};
use base::settings::Value;

/// Name of the property that enables clustering.
pub const CLUSTER_ENABLED: &str = "cluster.enabled";
/// Interval for checking the state of this server.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Show whether clustering is on, and the state of this server.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowCluster {}

/// State of the cluster, as this server sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cluster {
    /// Whether clustering is on.
    pub enabled: bool,
    /// State of this server.
    pub state: Option<NodeState>,
    /// Node number. The server gets a new one when it restarts or rejoins the cluster.
    pub node: Option<u64>,
    /// ID of the cluster that this server belongs to.
    pub group: Option<String>,
    /// Node number of the senior member, which does the work that only one server may do.
    pub senior: Option<u64>,
    /// Name of this server. None while the database does not answer.
    pub name: Option<String>,
    /// Name of the senior member. None while the database does not answer.
    pub senior_name: Option<String>,
    /// Number of members.
    pub members: usize,
    /// Number of servers that share the database. None while the database does not answer.
    pub servers: Option<usize>,
    /// The database: sqlite, postgres or mysql.
    pub database: String,
    /// Whether clustering can be turned on here.
    pub can_enable: bool,
    /// Reason why it cannot be turned on.
    #[schema(value_type = Option<String>)]
    pub reason: Option<Text>,
    /// Reason why this server is not in the cluster, although clustering is on.
    #[schema(value_type = Option<String>)]
    pub problem: Option<Text>,
    /// After a change, with status 202: reason why this server has not joined or left yet.
    #[schema(value_type = Option<String>)]
    pub pending: Option<Text>,
    /// Servers that tried to join in the last hour, but are not in the database of this server. They may use a copy.
    pub refused: Vec<RefusedServer>,
}

impl Operation for ShowCluster {
    const NAME: &str = "cluster.status";
    const ROUTE: Route = Route::get("/cluster");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = Cluster;

    async fn run(self, cx: Call<'_>) -> Result<Cluster, OpsError> {
        // This works without the database.
        let (here, servers) = (cx.clustering.live.here(), cx.storage.cluster().servers().await);
        Ok(cx.clustering.status_of(&here, &servers).await)
    }
}

impl Command for ShowCluster {
    fn print(&self, cluster: &Cluster) -> Printout {
        cluster.printout()
    }
}

/// Turn clustering on or off for all servers that share the database.
///
/// The status is 200 if this server has joined, or left. With 202, the setting is saved, but this server has not joined
/// or left yet.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SwitchCluster {
    /// Whether clustering is on.
    pub enabled: bool,
}

impl Operation for SwitchCluster {
    const NAME: &str = "cluster.switch";
    const ROUTE: Route = Route::put("/cluster")
        .body("Switch")
        .success(Success::AcceptedIf("pending"));
    const NEEDS: Needs = SetProperty::NEEDS;
    const EFFECTS: &[Effect] = &[];
    type Output = Cluster;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        None
    }

    async fn run(self, cx: Call<'_>) -> Result<Cluster, OpsError> {
        cx.call(SetProperty::of(CLUSTER_ENABLED, &self.enabled.to_string()))
            .await?;
        let pending = wait_until_switched(cx, self.enabled).await;
        Ok(Cluster {
            pending,
            ..cx.call(ShowCluster {}).await?
        })
    }
}

/// Waits until this server has joined or left; not at all if no server runs. After the timeout, returns the reason.
async fn wait_until_switched(cx: Call<'_>, is_on: bool) -> Option<Text> {
    let wanted = if is_on { NodeStatus::Member } else { NodeStatus::Alone };
    let (timeout, start) = (cx.clustering.timeout, Instant::now());
    loop {
        let here = cx.clustering.live.here();
        if !here.is_running() || here.node_status == wanted {
            return None;
        }
        if start.elapsed() >= timeout {
            let state = || text!("it is {state}", state = NodeState::from(here.node_status));
            let (secs, why) = (timeout.as_secs(), here.problem.clone().unwrap_or_else(state));
            return Some(OpsError::ClusterTimeout { is_on, secs, why }.text());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Cluster {
    /// The state as a command prints it.
    #[must_use]
    pub fn printout(&self) -> Printout {
        let servers = match self.servers {
            Some(1) => "1 server that shares the database".to_owned(),
            Some(servers) => format!("{servers} servers that share the database"),
            None => "an unknown number of servers: the database does not answer".to_owned(),
        };
        let server = |name: Option<&str>, node: u64| match name {
            Some(name) => format!("{name} (node {node})"),
            None => format!("node {node}"),
        };
        let state = self.state.map_or_else(
            || "does not run".to_owned(),
            |state| {
                let node = self
                    .node
                    .map(|node| format!(", {}", server(self.name.as_deref(), node)));
                let group = self.group.as_ref().map(|group| format!(", group {group}"));
                format!("{state}{}{}", node.unwrap_or_default(), group.unwrap_or_default())
            },
        );
        let lines = [
            Some(format!("clustering   {}", if self.enabled { "on" } else { "off" })),
            Some(format!("this server  {state}")),
            self.senior
                .map(|senior| format!("senior       {}", server(self.senior_name.as_deref(), senior))),
            Some(format!("members      {} of {servers}", self.members)),
            Some(format!("database     {}", self.database)),
            self.reason.as_ref().map(|why| format!("cannot be enabled: {why}")),
            self.problem.as_ref().map(|why| format!("problem: {why}")),
        ];
        lines
            .into_iter()
            .flatten()
            .chain(self.refused.iter().map(RefusedServer::line))
            .collect()
    }
}

impl RefusedServer {
    /// The server as a command prints it.
    #[must_use]
    pub fn line(&self) -> String {
        let (address, at) = (self.address, time_text(self.at));
        format!("refused: a server at {address} that is not in this database, last at {at}; it may use a copy")
    }
}

/// Checks whether a property can have this value on this type of database. Returns the reason and the remedy if it
/// cannot.
///
/// Only servers that share a database can form a cluster, and SQLite files belong to one process.
#[must_use]
pub fn unsupported_value(name: &str, value: &Value, database: DatabaseKind) -> Option<StaticText> {
    let is_switched_on = name == CLUSTER_ENABLED && *value == Value::Bool(true);
    (is_switched_on && !database.is_shared()).then_some(StaticText(
        "clustering needs a shared database, and SQLite supports only one server. Set database.url to a PostgreSQL \
         or MariaDB database first. Use hearth backup and hearth restore to move the data",
    ))
}

/// Whether a property must have the same value on all servers. A cluster node that believes it is alone would corrupt
/// shared state.
pub(crate) fn is_cluster_wide(name: &str) -> bool {
    name == CLUSTER_ENABLED
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clustering_on_sqlite_is_refused() {
        let (on, off) = (Value::Bool(true), Value::Bool(false));
        for (name, value, database, is_refused) in [
            (CLUSTER_ENABLED, &on, DatabaseKind::Sqlite, true),
            (CLUSTER_ENABLED, &on, DatabaseKind::Postgres, false),
            (CLUSTER_ENABLED, &on, DatabaseKind::Mysql, false),
            (CLUSTER_ENABLED, &off, DatabaseKind::Sqlite, false),
            ("registration.enabled", &on, DatabaseKind::Sqlite, false),
        ] {
            let refused = unsupported_value(name, value, database);
            assert_eq!(refused.is_some(), is_refused, "{name} = {value} on {database:?}");
        }
    }
}
