//! Local view of the server registry, which maps servers (installations) to their node IDs and socket addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use sha2::{Digest, Sha256};
use storage::{ClusterRow, NodeStatus, RegisteredNode};

use super::prober::NodeAddresses;
use crate::Group;
use crate::NodeId;
use crate::lease::{Row, ServerId};

/// Maximum number of node IDs to remember. A server takes a new ID whenever it restarts or rejoins, so this allows for
/// several per server.
const MAX_NODES: usize = 1_024;
/// Heartbeat age at which a registered server no longer counts as alive. Heartbeats are sent every 2 s.
const HEARTBEAT_TIMEOUT_MILLIS: i64 = 3_000;

/// Derives a server's ID from its key.
pub(super) fn server_id(key: &str) -> ServerId {
    let digest = Sha256::digest(key.as_bytes());
    let (first, _) = digest.split_first_chunk::<8>().expect("SHA-256 digest is 32 bytes");
    ServerId(u64::from_be_bytes(*first))
}

/// Known servers and nodes.
#[derive(Debug, Default)]
pub(super) struct RegistryView {
    /// Maps current and past node IDs to their servers.
    servers: BTreeMap<NodeId, ServerId>,
    /// Latest node ID of each registered server.
    newest_nodes: BTreeMap<ServerId, NodeId>,
    /// Socket addresses at which the `prober` task last reached each node.
    node_addresses: NodeAddresses,
    /// Registry rows with a recent heartbeat.
    live_servers: Vec<RegisteredNode>,
    /// Last known addresses of each server.
    addresses: BTreeMap<ServerId, BTreeSet<SocketAddr>>,
}

impl RegistryView {
    /// Updates the view from the registry and from the cluster row, which lists the current members.
    pub(super) fn update(&mut self, row: &ClusterRow, servers: &[RegisteredNode]) {
        for member in &row.members {
            self.servers.insert(NodeId(member.id), ServerId(member.server));
        }
        self.newest_nodes.clear();
        self.live_servers = servers.iter().filter(|server| is_live(server)).cloned().collect();
        for server in servers {
            let id = server_id(&server.node_key);
            let node = NodeId(server.id);
            self.servers.insert(node, id);
            self.newest_nodes.insert(id, node);
        }
        while self.servers.len() > MAX_NODES {
            self.servers.pop_first();
        }
        self.apply_addresses();
    }

    /// Records the addresses at which the prober has located nodes.
    pub(super) fn update_addresses(&mut self, located: NodeAddresses) {
        self.node_addresses = located;
        self.apply_addresses();
    }

    fn apply_addresses(&mut self) {
        for (node, addresses) in &self.node_addresses {
            if let Some(server) = self.servers.get(node) {
                self.addresses.insert(*server, addresses.iter().copied().collect());
            }
        }
    }

    /// Returns all registered servers.
    pub(super) fn registered_servers(&self) -> impl Iterator<Item = ServerId> + '_ {
        self.newest_nodes.keys().copied()
    }

    pub(super) fn newest_node(&self, server: ServerId) -> Option<NodeId> {
        self.newest_nodes.get(&server).copied()
    }

    /// Returns the server that a current or past node ID belongs to.
    pub(super) fn server(&self, node: NodeId) -> Option<ServerId> {
        self.servers.get(&node).copied()
    }

    /// Returns the last known addresses of a server.
    pub(super) fn addresses(&self, server: ServerId) -> Vec<SocketAddr> {
        self.addresses.get(&server).into_iter().flatten().copied().collect()
    }

    /// Returns the registry rows with a recent heartbeat, which may include this node's own.
    pub(super) fn live_servers(&self) -> &[RegisteredNode] {
        &self.live_servers
    }

    /// Returns the nodes that have recently reported themselves as members.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.live_servers
            .iter()
            .filter(|server| server.state.node_status == NodeStatus::Member)
            .map(|server| NodeId(server.id))
    }

    /// Returns all known node IDs, including past ones.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.servers.keys().copied()
    }
}

/// Returns `true` if a server has recently sent a heartbeat, which rules out dead and cut-off servers.
fn is_live(server: &RegisteredNode) -> bool {
    server.heartbeat_age_millis < HEARTBEAT_TIMEOUT_MILLIS
}

/// Converts the stored cluster row to the form that the lease state machine uses.
pub(super) fn to_lease_row(stored: &ClusterRow) -> Row {
    let members = stored
        .members
        .iter()
        .map(|member| (NodeId(member.id), ServerId(member.server)));
    Row {
        group: row_group(stored),
        lease_seq: stored.lease_seq,
        is_expired: stored.lease_remaining_millis < 0,
        is_released: stored.is_released,
        members: members.collect(),
    }
}

/// Returns the row's group, or `None` if there has never been one.
pub(super) fn row_group(stored: &ClusterRow) -> Option<Group> {
    (stored.group.epoch > 0).then_some(Group {
        epoch: stored.group.epoch,
        id: stored.group.id,
    })
}
