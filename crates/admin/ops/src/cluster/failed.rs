//! Detection of failed nodes.

use jiff::Timestamp;
use storage::{NodeStatus, RegisteredNode};

use super::{LocalClusterState, info::is_unresponsive, names::link_name};
use crate::time;

/// A node that has stopped sending heartbeats to the database, or is fenced (has lost contact with the cluster and
/// stopped serving clients).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedNode {
    /// Node ID.
    pub node: u64,
    /// Display name.
    pub name: String,
    /// Identifies the node in console URLs; see [`super::Node::link_name`].
    pub link_name: String,
    /// Time of the last heartbeat, rounded down to the minute. `None` if the node is fenced but still sending
    /// heartbeats.
    pub silent_since: Option<Timestamp>,
}

const MINUTE_MICROS: i64 = 60 * 1_000_000;

impl FailedNode {
    /// Returns the failed peers, sorted by name. A node that shut down cleanly has deregistered and is not included.
    pub(super) fn detect(nodes: &[RegisteredNode], local: &LocalClusterState, now: Timestamp) -> Vec<Self> {
        let peers = nodes.iter().filter(|node_row| Some(node_row.id) != local.node);
        let failed = peers.filter_map(|node_row| {
            let is_silent = is_unresponsive(node_row, local, nodes);
            let since = now
                .as_microsecond()
                .saturating_sub(node_row.heartbeat_age_millis.saturating_mul(1000));
            (is_silent || node_row.state.node_status == NodeStatus::Fenced).then(|| Self {
                node: node_row.id,
                name: node_row.name.clone(),
                link_name: link_name(node_row, nodes),
                silent_since: is_silent.then(|| time(since - since.rem_euclid(MINUTE_MICROS))),
            })
        });
        let mut failed: Vec<Self> = failed.collect();
        failed.sort_by(|a, b| (&a.name, a.node).cmp(&(&b.name, b.node)));
        failed
    }
}

#[cfg(test)]
mod tests {
    use storage::HeartbeatState;

    use super::*;

    fn registered_node(id: u64, node_status: NodeStatus, heartbeat_age_millis: i64) -> RegisteredNode {
        RegisteredNode {
            id,
            node_key: String::new(),
            name: format!("chat{id}"),
            version: String::new(),
            protocol_min: 1,
            protocol_max: 1,
            link_key: [0; 32],
            state: HeartbeatState {
                node_status,
                addresses: Vec::new(),
            },
            age_millis: 0,
            heartbeat_age_millis,
            slowdown: None,
        }
    }

    /// `expected` is `None` if the node has not failed. Otherwise it holds `silent_since` in microseconds.
    fn check(node: &RegisteredNode, expected: Option<Option<i64>>) {
        let local = LocalClusterState::standalone(Some(1));
        let failed = FailedNode::detect(std::slice::from_ref(node), &local, time(10 * MINUTE_MICROS + 5_000_000));
        let since = failed
            .first()
            .map(|failed| failed.silent_since.map(Timestamp::as_microsecond));
        assert_eq!(since, expected, "{node:?}");
    }

    #[test]
    fn silent_or_fenced_peer_counts_as_failed() {
        check(&registered_node(2, NodeStatus::Member, 0), None);
        check(&registered_node(2, NodeStatus::Member, 3_999), None);
        check(
            &registered_node(2, NodeStatus::Member, 4_000),
            Some(Some(10 * MINUTE_MICROS)),
        );
        check(
            &registered_node(2, NodeStatus::Standalone, 125_000),
            Some(Some(8 * MINUTE_MICROS)),
        );
        check(&registered_node(2, NodeStatus::Fenced, 0), Some(None));
        check(&registered_node(2, NodeStatus::Joining, 0), None);
        check(&registered_node(2, NodeStatus::Draining, 0), None);
        check(&registered_node(1, NodeStatus::Member, 60_000), None);
    }
}
