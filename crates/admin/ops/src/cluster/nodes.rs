//! Listing, draining, restarting and removing nodes.

use super::{AfterDrain, LinkInfo, Node, NodeMetrics, NodeReport, names::find_node};
use crate::{Success, operation::prelude::*};

/// List the nodes that share the database, sorted by age.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListNodes {}

/// The nodes that share the database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeList {
    /// Nodes, sorted by age.
    pub nodes: Vec<Node>,
}

impl Operation for ListNodes {
    const NAME: &str = "cluster.nodes";
    const ROUTE: Route = Route::get("/cluster/nodes");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = NodeList;

    async fn run(self, cx: Call<'_>) -> Result<NodeList, OpsError> {
        let node_rows = cx.storage.cluster().nodes().await?;
        let local = cx.clustering.live.local_state();
        let nodes = node_rows.iter().map(|node| Node::new(node, &local, &node_rows));
        Ok(NodeList { nodes: nodes.collect() })
    }
}

/// Show a node and its current metrics.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowNode {
    /// Node ID.
    pub node: u64,
}

/// A node with its metrics and peer links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = OneNode)]
pub struct NodeDetails {
    /// The node's identity and state.
    pub node: Node,
    /// Current metrics. Null if the node did not respond.
    pub metrics: Option<NodeMetrics>,
    /// Error message, if the node did not respond.
    #[schema(value_type = Option<String>)]
    pub problem: Option<Text>,
    /// The node's links to its peers.
    pub links: Vec<LinkInfo>,
}

impl Operation for ShowNode {
    const NAME: &str = "cluster.node.show";
    const ROUTE: Route = Route::get("/cluster/nodes/{node}");
    const PERMISSION: Permission = ReadNodeReport::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = NodeDetails;

    async fn run(self, cx: Call<'_>) -> Result<NodeDetails, OpsError> {
        let node = require_node(cx, self.node).await?;
        let report = cx.call(ReadNodeReport { node: node.id }).await;
        Ok(NodeDetails {
            node,
            metrics: report.as_ref().ok().map(|report| report.now),
            problem: report.as_ref().err().map(Translatable::text),
            links: report.map_or_default(|report| report.links),
        })
    }
}

/// Looks up a node by its current ID.
pub(super) async fn require_node(cx: Call<'_>, id: u64) -> Result<Node, OpsError> {
    let mut nodes = cx.call(ListNodes {}).await?.nodes.into_iter();
    nodes
        .find(|node| node.id == id)
        .ok_or_else(|| OpsError::NodeNotFound(id.to_string()))
}

/// Query a node for its current state and recent metrics.
#[derive(Debug, Default)]
pub struct ReadNodeReport {
    /// Node ID.
    pub node: u64,
}

impl Operation for ReadNodeReport {
    const NAME: &str = "cluster.node.report";
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = NodeReport;

    async fn run(self, cx: Call<'_>) -> Result<NodeReport, OpsError> {
        let node = self.node;
        let report = cx.clustering.live.reports(Some(node), true).await.into_iter().next();
        let report = report.map_or_else(|| Err(text!("it is not a member of the cluster")), |(_, report)| report);
        report.map_err(|reason| OpsError::node_unreachable(node, reason))
    }
}

/// Hand over a node's sessions to its peers, then stop it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DrainNode {
    /// Node ID or name, as shown by `cluster nodes`.
    pub node: String,
}

impl Operation for DrainNode {
    const NAME: &str = "cluster.drain";
    const ROUTE: Route = Route::post("/cluster/nodes/{node}/drain").success(Success::Accepted);
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Node;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.node))
    }

    async fn run(self, cx: Call<'_>) -> Result<Node, OpsError> {
        drain(cx, &self.node, AfterDrain::Stop).await
    }
}

impl Command for DrainNode {
    fn print(&self, node: &Node) -> Printout {
        format!("{} (node {}) is draining", node.name, node.id).into()
    }
}

/// Hand over a node's sessions to its peers, then restart it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RestartNode {
    /// Node ID or name, as shown by `cluster nodes`.
    pub node: String,
}

impl Operation for RestartNode {
    const NAME: &str = "cluster.restart";
    const ROUTE: Route = Route::post("/cluster/nodes/{node}/restart").success(Success::Accepted);
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Node;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.node))
    }

    async fn run(self, cx: Call<'_>) -> Result<Node, OpsError> {
        drain(cx, &self.node, AfterDrain::Restart).await
    }
}

impl Command for RestartNode {
    fn print(&self, node: &Node) -> Printout {
        format!("{} (node {}) is restarting", node.name, node.id).into()
    }
}

async fn drain(cx: Call<'_>, node: &str, then: AfterDrain) -> Result<Node, OpsError> {
    cx.clustering.require_running()?;
    let nodes = cx.storage.cluster().nodes().await?;
    let node_row = find_node(nodes.clone(), node)?;
    let id = node_row.id;
    let name = node_row.name.clone();
    tracing::info!(actor = %cx.actor, server = name, node = id, ?then, "node drain requested");
    let result = cx.clustering.live.drain(id, then).await;
    result.map_err(|reason| OpsError::DrainFailed { name, reason })?;
    Ok(Node::new(&node_row, &cx.clustering.live.local_state(), &nodes))
}

/// Remove a permanently failed node from the node list.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveNode {
    /// Node ID or name, as shown by `cluster nodes`.
    pub node: String,
}

impl Operation for RemoveNode {
    const NAME: &str = "cluster.remove";
    const ROUTE: Route = Route::delete("/cluster/nodes/{node}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.node))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let node = find_node(cx.storage.cluster().nodes().await?, &self.node)?;
        let local = cx.clustering.live.local_state();
        let dead_after = cx.clustering.dead_after;
        let millis = u32::try_from(dead_after.as_millis()).unwrap_or(u32::MAX);
        let reason = if local.node == Some(node.id) {
            text!("it is the node handling this request")
        } else if local.member(node.id).is_some() {
            text!("it is a member of the cluster")
        // The heartbeat age is checked against the database's clock, atomically with the removal.
        } else if cx.storage.cluster().remove_node(node.id, millis).await? {
            return Ok(());
        } else {
            text!(
                "it sent a heartbeat within the last {secs} seconds",
                secs = dead_after.as_secs()
            )
        };
        Err(OpsError::StillRunning {
            name: node.name,
            reason,
        })
    }
}

impl Command for RemoveNode {
    fn print(&self, (): &()) -> Printout {
        format!("{} removed", self.node).into()
    }
}
