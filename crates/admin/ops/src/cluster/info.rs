//! Node and cluster status as shown to administrators.

use storage::{NodeStatus, RegisteredNode};

use super::{FailedNode, HEARTBEAT_TIMEOUT, LocalClusterState, Slow, SlowNode, names::link_name, slow::slow_status};
use crate::operation::prelude::*;

/// A node registered in the shared database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Node {
    /// Node ID. It changes whenever the node restarts or rejoins the cluster.
    pub id: u64,
    /// Node name.
    pub name: String,
    /// Socket addresses that peers connect to.
    pub addresses: Vec<String>,
    /// Hearth version that the node runs.
    pub version: String,
    /// Membership state.
    pub state: NodeState,
    /// Whether the node is the leader, which runs cluster-wide tasks.
    #[serde(rename = "senior")]
    pub is_leader: bool,
    /// Number of client sessions, if known to the cluster.
    pub sessions: Option<u64>,
    /// When the node joined the cluster.
    pub joined_at: Option<Timestamp>,
    /// Whether the node is a Raft voter. Null if it is not a member.
    pub voter: Option<bool>,
    /// Seconds since the node was assigned its current ID.
    pub up_secs: u64,
    /// Seconds since the node's last database heartbeat.
    pub silent_secs: u64,
    /// Set while the node is slow.
    pub slow: Option<Slow>,
    /// Identifies the node in console URLs. This is normally its name, which survives restarts. The node ID is used
    /// instead if the name is numeric or shared by several nodes.
    #[serde(skip)]
    pub link_name: String,
}

/// A brief cluster status, visible to every administrator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSummary {
    /// This node's state.
    pub state: NodeState,
    /// Number of cluster members that have not failed.
    pub members: usize,
    /// The leader's name, or its ID if the name is unavailable.
    pub leader: Option<String>,
    /// Explains why this node has not joined even though clustering is enabled.
    pub problem: Option<Text>,
    /// Peers that have failed.
    pub failed: Vec<FailedNode>,
    /// Slow nodes, which may include this one.
    pub slow: Vec<SlowNode>,
}

/// A node's membership state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = State)]
pub enum NodeState {
    /// Standalone: not part of a cluster.
    #[serde(rename = "alone")]
    Standalone,
    /// Discovering the cluster or waiting to be admitted.
    Joining,
    /// Member of the cluster.
    Member,
    /// Has lost contact with the cluster. Serves no clients until it rejoins.
    Fenced,
    /// Handing over its sessions before it stops.
    Draining,
    /// No recent heartbeat.
    Silent,
    /// A state from a newer version.
    Unknown,
}

/// A node is silent after this long without a heartbeat, meaning it has failed or lost its database connection.
/// Heartbeats are sent every two seconds.
pub(super) const SILENT_MILLIS: i64 = 4_000;

/// Returns whether a node's heartbeat has timed out.
#[must_use]
pub fn is_silent(node: &RegisteredNode) -> bool {
    node.heartbeat_age_millis >= SILENT_MILLIS
}

/// Returns whether a peer's missing heartbeats mean that it has failed. They also go missing while the database rejects
/// writes, and until shortly afterward.
pub(super) fn is_unresponsive(peer: &RegisteredNode, local: &LocalClusterState, all: &[RegisteredNode]) -> bool {
    if !is_silent(peer) {
        return false;
    }

    // The cluster removes a member that stops responding on its links, without needing the database.
    if local.node_status == NodeStatus::Member {
        if local.member(peer.id).is_some() {
            return false;
        }
        if peer.state.node_status == NodeStatus::Member {
            return true;
        }
    }

    // If this node's own heartbeats stopped at about the same time, the database is the cause.
    match all.iter().find(|node| Some(node.id) == local.node) {
        Some(own) if is_silent(own) => peer.heartbeat_age_millis - own.heartbeat_age_millis >= SILENT_MILLIS,
        _ => true,
    }
}

impl Node {
    /// Returns whether the node has been down long enough for [`RemoveNode`](super::RemoveNode) to accept it.
    #[must_use]
    pub fn is_removable(&self) -> bool {
        self.state == NodeState::Silent && self.voter.is_none() && self.silent_secs >= HEARTBEAT_TIMEOUT.as_secs()
    }

    /// Combines a node's database row with the local view of the cluster. `all` is used to detect duplicate names.
    pub(super) fn new(node: &RegisteredNode, local: &LocalClusterState, all: &[RegisteredNode]) -> Self {
        let member = local.member(node.id);
        Self {
            state: node_state(node, local, all),
            is_leader: local.leader == Some(node.id),
            sessions: member.map(|member| member.sessions),
            joined_at: member.and_then(|member| member.joined_at),
            id: node.id,
            name: node.name.clone(),
            link_name: link_name(node, all),
            addresses: node.state.addresses.clone(),
            voter: member.map(|member| member.is_voter),
            up_secs: millis_to_secs(node.age_millis),
            silent_secs: millis_to_secs(node.heartbeat_age_millis),
            slow: slow_status(node, local),
            version: node.version.clone(),
        }
    }
}

impl ClusterSummary {
    /// Builds a summary from the local state and the node list, which was read at `read_at`.
    pub(super) fn new(local: LocalClusterState, nodes: &[RegisteredNode], read_at: Timestamp) -> Self {
        let leader = local.leader.map(|leader| {
            let named = nodes.iter().find(|node_row| node_row.id == leader);
            named.map_or_else(|| format!("node {leader}"), |node_row| node_row.name.clone())
        });
        let failed = FailedNode::detect(nodes, &local, read_at);
        let has_failed = |node: u64| failed.iter().any(|node_row| node_row.node == node);
        Self {
            state: local.node_status.into(),
            members: local.members.iter().filter(|member| !has_failed(member.node)).count(),
            leader,
            slow: SlowNode::detect(nodes, &local),
            problem: local.problem,
            failed,
        }
    }
}

fn millis_to_secs(millis: i64) -> u64 {
    u64::try_from(millis / 1000).unwrap_or(0)
}

/// Returns a node's state. For this node, the local state is used because it is fresher than the database.
fn node_state(node: &RegisteredNode, local: &LocalClusterState, all: &[RegisteredNode]) -> NodeState {
    if local.node == Some(node.id) {
        local.node_status.into()
    } else if is_unresponsive(node, local, all) {
        NodeState::Silent
    } else {
        node.state.node_status.into()
    }
}

impl From<NodeStatus> for NodeState {
    fn from(node_status: NodeStatus) -> Self {
        match node_status {
            NodeStatus::Standalone => Self::Standalone,
            NodeStatus::Joining => Self::Joining,
            NodeStatus::Member => Self::Member,
            NodeStatus::Fenced => Self::Fenced,
            NodeStatus::Draining => Self::Draining,
            NodeStatus::Unknown => Self::Unknown,
        }
    }
}

impl Translatable for NodeState {
    fn text(&self) -> Text {
        match self {
            Self::Standalone => text!("standalone"),
            Self::Joining => text!("joining"),
            Self::Member => text!("member"),
            Self::Fenced => text!("fenced"),
            Self::Draining => text!("draining"),
            Self::Silent => text!("unresponsive"),
            Self::Unknown => text!("unknown"),
        }
    }
}

i18n::impl_display!(NodeState);

#[cfg(test)]
mod tests {
    use storage::HeartbeatState;

    use super::*;
    use crate::cluster::ClusterMember;

    fn registered_node(id: u64, node_status: NodeStatus, heartbeat_age_millis: i64) -> RegisteredNode {
        RegisteredNode {
            id,
            node_key: String::new(),
            name: String::new(),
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

    fn check(node: &RegisteredNode, expected: NodeState) {
        let local = LocalClusterState {
            node_status: NodeStatus::Fenced,
            ..LocalClusterState::standalone(Some(1))
        };
        assert_eq!(node_state(node, &local, &[]), expected, "{node:?}");
    }

    #[test]
    fn peer_keeps_last_state_until_heartbeat_times_out() {
        check(&registered_node(2, NodeStatus::Member, 0), NodeState::Member);
        check(
            &registered_node(2, NodeStatus::Member, SILENT_MILLIS - 1),
            NodeState::Member,
        );
        check(
            &registered_node(2, NodeStatus::Member, SILENT_MILLIS),
            NodeState::Silent,
        );
        check(&registered_node(2, NodeStatus::Unknown, 0), NodeState::Unknown);
    }

    #[test]
    fn stale_heartbeat_is_ignored_for_members_and_while_database_rejects_writes() {
        let member = ClusterMember {
            node: 2,
            sessions: 0,
            joined_at: None,
            is_voter: true,
        };
        for (own_status, own_age, peer_status, is_in_group, expected) in [
            (NodeStatus::Member, 0, NodeStatus::Member, true, NodeState::Member),
            (NodeStatus::Member, 59_000, NodeStatus::Member, true, NodeState::Member),
            (
                NodeStatus::Member,
                59_000,
                NodeStatus::Joining,
                false,
                NodeState::Joining,
            ),
            (NodeStatus::Fenced, 59_000, NodeStatus::Member, true, NodeState::Member),
            // The cluster removed the peer during the outage.
            (NodeStatus::Member, 59_000, NodeStatus::Member, false, NodeState::Silent),
            // The peer's heartbeats stopped well before this node's.
            (NodeStatus::Fenced, 30_000, NodeStatus::Member, true, NodeState::Silent),
            (NodeStatus::Fenced, 0, NodeStatus::Member, true, NodeState::Silent),
        ] {
            let mut local = LocalClusterState {
                node_status: own_status,
                ..LocalClusterState::standalone(Some(1))
            };
            if is_in_group {
                local.members.push(member.clone());
            }
            let nodes = [
                registered_node(1, own_status, own_age),
                registered_node(2, peer_status, 60_000),
            ];

            assert_eq!(Node::new(&nodes[1], &local, &nodes).state, expected, "{nodes:?}");
            let failed = ClusterSummary::new(local, &nodes, time(60_000_000)).failed;
            assert_eq!(failed.is_empty(), expected != NodeState::Silent, "{nodes:?}");
        }
    }

    #[test]
    fn local_state_overrides_database_for_this_node() {
        check(&registered_node(1, NodeStatus::Member, 0), NodeState::Fenced);
        check(
            &registered_node(1, NodeStatus::Member, SILENT_MILLIS),
            NodeState::Fenced,
        );
    }

    #[test]
    fn slowness_is_stored_for_peers_and_local_for_this_node() {
        let slow = Some(storage::Slowdown {
            cause: storage::SlowdownCause::Database,
            since: time(7),
        });
        for (id, heartbeat_age_millis, stored, local, expected) in [
            (2, 0, slow, None, slow),
            (2, 0, None, slow, None),
            (2, SILENT_MILLIS, slow, None, None),
            (1, 0, slow, None, None),
            (1, SILENT_MILLIS, None, slow, slow),
        ] {
            let local_state = LocalClusterState {
                slowness: local,
                ..LocalClusterState::standalone(Some(1))
            };
            let nodes = [RegisteredNode {
                slowdown: stored,
                ..registered_node(id, NodeStatus::Member, heartbeat_age_millis)
            }];
            assert_eq!(
                Node::new(&nodes[0], &local_state, &nodes).slow,
                expected.map(Slow::from),
                "{nodes:?}"
            );
            let summary = ClusterSummary::new(local_state, &nodes, Timestamp::UNIX_EPOCH);
            assert_eq!(
                summary.slow.first().map(|node| node.slowness),
                expected.map(Slow::from),
                "{nodes:?}"
            );
        }
    }

    #[test]
    fn failed_node_is_removable_after_ten_seconds() {
        let local = LocalClusterState::standalone(Some(1));
        for (id, heartbeat_age_millis, expected) in
            [(2, 0, false), (2, 9_999, false), (2, 10_000, true), (1, 10_000, false)]
        {
            let node = registered_node(id, NodeStatus::Standalone, heartbeat_age_millis);
            let info = Node::new(&node, &local, std::slice::from_ref(&node));
            assert_eq!(info.is_removable(), expected, "{node:?}");
        }
    }
}
