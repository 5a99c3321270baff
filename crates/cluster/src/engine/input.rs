//! Messages to the driver, the task that makes this node's membership decisions, and its record of operations in
//! progress.

use std::collections::BTreeMap;

use storage::{ClusterRow, RegisteredNode};
use tokio::sync::oneshot;

use super::keys::SharedKeys;
use super::prober::NodeAddresses;
use crate::lease::{Message, Micros, ProbeResult, ServerId};
use crate::link::LinkEvent;
use crate::{Group, NodeId};

/// Capacity of the driver's inbox. When it is full, messages from peers are dropped, and the peers retransmit them
/// later.
pub(super) const INBOX_CAPACITY: usize = 4_096;

/// A message to the driver.
///
/// A process takes a new node ID each time it rejoins the cluster. Inputs that apply to only one such *incarnation*
/// carry its node ID as their first field, so that the driver can drop stale ones. A `Micros` field is the time at
/// which the operation began.
pub(super) enum Input {
    /// A lease message from the peer given by the second ID.
    LeaseMessage(NodeId, NodeId, Message),
    /// A Raft request arrived from a group that this node is not part of.
    RaftRequest(NodeId, Group),
    /// A link to a peer went up or down, or was rejected.
    Link(NodeId, LinkEvent),
    /// The socket addresses at which peers were found have changed.
    PeersLocated(NodeId, NodeAddresses),
    /// The server registry and the cluster row, which records the current group and its lease, have been read from the
    /// database.
    RowRead(Micros, ClusterRow, Vec<RegisteredNode>),
    RowReadFailed,
    /// A peer reports that it has had uninterrupted database access while this node's heartbeat was overdue.
    PeerReachesDatabase(NodeId),
    /// This node has finished withdrawing from its group for lack of database access.
    Withdrawn(NodeId),
    /// An attempt to renew the group's lease finished. The flag indicates whether the cluster row still belongs to the
    /// group.
    RenewalFinished(NodeId, Group, bool, Micros),
    /// An attempt to add a new member, given by its node and server IDs, to the cluster row finished. The flag
    /// indicates success.
    ListMemberFinished(NodeId, Group, NodeId, ServerId, bool),
    /// This node has written a new group to the cluster row, with the given new node ID as its only member.
    TakeoverSucceeded(NodeId, Group, Micros),
    TakeoverFailed,
    /// A probe finished, with `None` if it was inconclusive.
    ProbeFinished(ServerId, Option<ProbeResult>, Micros),
    KeysLoaded(Result<SharedKeys, String>),
    /// An attempt to allocate a node ID finished, with `None` if it failed.
    NewNodeId(Option<NodeId>),
    /// This node has finished publishing its cache entries after joining.
    EntriesPublished(NodeId),
    /// This node has finished leaving the cluster.
    Left(NodeId),
    /// A request to shut down. The sender is signaled on completion.
    Stop(oneshot::Sender<()>),
}

/// Tracks in-progress operations so that none is started twice.
#[derive(Debug, Default)]
pub(super) struct PendingOperations {
    pub(super) is_reading: bool,
    pub(super) is_taking_over: bool,
    pub(super) is_allocating_node_id: bool,
    pub(super) is_loading_keys: bool,
    pub(super) is_leaving: bool,
    /// Number of probes in progress for each server.
    pub(super) probes: BTreeMap<ServerId, usize>,
    /// Number of consecutive failures to start an incarnation.
    pub(super) failures: u32,
    /// Earliest time for the next attempt to start an incarnation.
    pub(super) next_start_at: Micros,
    /// Earliest time for the next attempt to allocate a node ID.
    pub(super) next_allocation_at: Micros,
}
