//! The driver's inputs and in-progress operations.

use std::collections::BTreeSet;

use storage::{ClusterRow, RegisteredNode};
use tokio::sync::oneshot;

use super::finder::NodeAddresses;
use super::keys::SharedKeys;
use crate::lease::{Message, Micros, ProbeResult, ServerId};
use crate::link::LinkEvent;
use crate::{Group, NodeId};

/// Capacity of the driver's inbox. Link inputs that do not fit are dropped and later retransmitted by their senders.
pub(super) const INBOX_CAPACITY: usize = 4_096;

/// A message to the driver. Inputs tied to an incarnation start with its node ID, so that stale ones can be dropped.
/// Any `Micros` value is the time at which the operation began.
pub(super) enum Input {
    /// A lease message from the peer given by the second ID.
    LeaseMessage(NodeId, NodeId, Message),
    /// A Raft request arrived from a group that this node is not part of.
    RaftRequest(NodeId, Group),
    Link(NodeId, LinkEvent),
    Located(NodeId, NodeAddresses),
    /// The cluster row and the server registry have been read.
    Read(Micros, ClusterRow, Vec<RegisteredNode>),
    ReadFailed,
    /// A renewal finished. The flag indicates whether the row still belongs to the group.
    Renewed(NodeId, Group, bool, Micros),
    /// An attempt to list a new member in the row finished. The flag indicates success.
    Listed(NodeId, Group, NodeId, ServerId, bool),
    /// A takeover succeeded, yielding a new node ID and group.
    TookOver(NodeId, Group, Micros),
    TakeoverFailed,
    /// A probe finished, with `None` if it was inconclusive.
    Probed(ServerId, Option<ProbeResult>, Micros),
    Keys(Result<SharedKeys, String>),
    NewNodeId(Option<NodeId>),
    Published(NodeId),
    Left(NodeId),
    Stop(oneshot::Sender<()>),
}

/// Tracks in-progress operations so that none is started twice.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    pub(super) is_reading: bool,
    pub(super) is_taking_over: bool,
    pub(super) is_allocating_node_id: bool,
    pub(super) is_loading_keys: bool,
    pub(super) is_leaving: bool,
    pub(super) probing: BTreeSet<ServerId>,
    /// Number of consecutive failures to start an incarnation.
    pub(super) failures: u32,
    /// Earliest time for the next attempt to start an incarnation.
    pub(super) next_start_at: Micros,
    /// Earliest time for the next attempt to allocate a node ID.
    pub(super) next_allocation_at: Micros,
}
