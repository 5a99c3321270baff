//! Maps between node names and IDs. Console URLs refer to a node by name, because its ID changes at every start.

use std::collections::{BTreeMap, BTreeSet};

use storage::RegisteredNode;

use super::{Node, SUMMARY_TIMEOUT};
use crate::{cluster::ListNodes, operation::prelude::*};

/// Look up a node by name or ID.
#[derive(Debug, Default)]
pub struct FindNode {
    /// The node's name, its ID, or an ID it had before a restart.
    pub node: String,
}

impl Operation for FindNode {
    const NAME: &str = "cluster.node.find";
    const PERMISSION: Permission = ListNodes::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = Node;

    async fn run(self, cx: Call<'_>) -> Result<Node, OpsError> {
        let nodes = cx.storage.cluster().nodes().await?;
        let found = match (find_node(nodes.clone(), &self.node), self.node.parse()) {
            (Err(missing @ OpsError::NodeNotFound(_)), Ok(id)) => {
                let key = cx.storage.cluster().find_node_key(id).await?;
                let restarted = nodes.iter().find(|node| Some(&node.node_key) == key.as_ref());
                restarted.cloned().ok_or(missing)?
            }
            (found, _) => found?,
        };
        Ok(Node::new(&found, &cx.clustering.live.local_state(), &nodes))
    }
}

/// Node names by node ID. Empty for host administrators, who may not list nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeNames(BTreeMap<String, String>);

impl NodeNames {
    /// Reads the names that the actor may see. Omits peers while the database is unreachable.
    #[crate::boxed]
    pub async fn read(services: &Services, actor: &Actor) -> NodeNames {
        let mut names = BTreeMap::new();
        if actor.require(ListNodes::PERMISSION).is_err() {
            return NodeNames(names);
        }

        if let Some(own) = services.clustering.node() {
            names.insert(own.to_string(), services.node_name().to_owned());
        }
        let nodes = tokio::time::timeout(SUMMARY_TIMEOUT, services.storage.cluster().nodes()).await;
        if let Ok(Ok(nodes)) = nodes {
            names.extend(nodes.into_iter().map(|node| (node.id.to_string(), node.name)));
        }
        NodeNames(names)
    }

    /// Returns the node's name, falling back to its ID.
    #[must_use]
    pub fn display_name(&self, node: u64) -> String {
        let id = node.to_string();
        self.0.get(&id).cloned().unwrap_or(id)
    }

    /// Returns a warning that results from the `unreachable` nodes are missing, or `None` if there are none.
    #[must_use]
    pub fn incomplete_note(&self, unreachable: &[u64]) -> Option<Text> {
        if unreachable.is_empty() {
            return None;
        }
        let names: BTreeSet<String> = unreachable.iter().map(|node| self.display_name(*node)).collect();
        let nodes = Vec::from_iter(names).join(", ");
        Some(text!("results are incomplete; unreachable nodes: {nodes}"))
    }
}

/// Finds a node by ID or, failing that, by name.
pub(super) fn find_node(nodes: Vec<RegisteredNode>, node: &str) -> Result<RegisteredNode, OpsError> {
    let id = node.parse::<u64>().ok();
    if let Some(position) = nodes.iter().position(|node_row| Some(node_row.id) == id) {
        return Ok(nodes
            .into_iter()
            .nth(position)
            .expect("the position comes from the same list"));
    }
    let mut matches: Vec<RegisteredNode> = nodes.into_iter().filter(|node_row| node_row.name == node).collect();
    match (matches.pop(), matches.as_slice()) {
        (Some(node_row), []) => Ok(node_row),
        (None, _) => Err(OpsError::NodeNotFound(node.to_owned())),
        (Some(last), others) => Err(OpsError::AmbiguousNode {
            name: node.to_owned(),
            numbers: others
                .iter()
                .chain([&last])
                .map(|node_row| node_row.id.to_string())
                .collect::<Vec<_>>()
                .join(", "),
        }),
    }
}

/// Returns the string that identifies a node in console URLs: its name if that is unambiguous, and otherwise its ID.
pub(super) fn link_name(node: &RegisteredNode, all: &[RegisteredNode]) -> String {
    let same_name_count = all.iter().filter(|other| other.name == node.name).count();
    // These names cannot be used as URL path segments.
    let is_reserved = ["", ".", ".."].contains(&node.name.as_str());
    if same_name_count > 1 || is_reserved || node.name.parse::<u64>().is_ok() {
        node.id.to_string()
    } else {
        node.name.clone()
    }
}

#[cfg(test)]
mod tests {
    use storage::{HeartbeatState, NodeStatus};

    use super::*;

    fn registered_node(id: u64, name: &str) -> RegisteredNode {
        RegisteredNode {
            id,
            node_key: String::new(),
            name: name.to_owned(),
            version: String::new(),
            protocol_min: 1,
            protocol_max: 1,
            link_key: [0; 32],
            state: HeartbeatState {
                node_status: NodeStatus::Member,
                addresses: Vec::new(),
            },
            age_millis: 0,
            heartbeat_age_millis: 0,
            slowdown: None,
        }
    }

    #[test]
    fn every_node_is_found_by_its_link_name() {
        let names = ["chat1", "twin", "twin", "2", "", "..", "a/b c"];
        let all: Vec<RegisteredNode> = (1..).zip(names).map(|(id, name)| registered_node(id, name)).collect();
        let links: Vec<String> = all.iter().map(|node| link_name(node, &all)).collect();
        assert_eq!(links, ["chat1", "2", "3", "4", "5", "6", "a/b c"]);
        for (node, link) in all.iter().zip(links) {
            let found = find_node(all.clone(), &link).map(|found| found.id);
            assert_eq!(found.ok(), Some(node.id), "{link}");
        }
    }
}
