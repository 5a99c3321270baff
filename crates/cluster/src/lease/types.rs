//! Inputs and outputs of the lease state machine.
//!
//! The Raft *group* holds a lease in a database row, the *cluster row*, which also *lists* its members. The leader
//! issues shorter leases, called *grants*, to the members. A node *takes over* by writing a new group to the row. An
//! *incarnation* is the lifetime of one node ID.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Group, NodeId};

/// A duration, or an instant on the process's monotonic clock, in microseconds. Instants from different processes are
/// never compared.
pub type Micros = i64;

/// An instant in the distant past, with enough headroom to avoid overflow in arithmetic.
pub const NEVER: Micros = i64::MIN / 4;

/// Identifies a registered server (an installation). Unlike a [`NodeId`], it is stable across restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServerId(pub u64);

/// A lease protocol message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Sent by a member to request a grant from the leader.
    Request(LeaseRequest),
    /// The leader's response to a request.
    Grant(Grant),
    /// Broadcast by a fenced node to find out which servers are active or idle.
    Ping {
        /// Send time, by the sender's clock.
        at: Micros,
    },
    /// An active node's reply to a ping.
    Pong {
        /// The sender's group.
        group: Group,
        /// That group's leader, if known.
        leader: Option<NodeId>,
    },
    /// Sent to a leader by a node without a group, to request admission.
    Join {
        /// The server that the sender runs on.
        server: ServerId,
    },
    /// Informs the recipient that it has been declared dead and needs a new node ID.
    DeclaredDead {
        /// The group that removed the recipient.
        group: Group,
    },
    /// Reply to a ping from a node that belongs to no group and therefore cannot act.
    Idle {
        /// The server that the sender runs on.
        server: ServerId,
        /// The ping's timestamp, echoed back. The sender was idle at some point after this, however long the reply is
        /// delayed.
        pinged_at: Micros,
    },
    /// Asks a node that is waiting to join not to take over, because the leader cannot admit it without the database.
    DeferTakeover {
        /// Send time, by the leader's clock.
        at: Micros,
    },
    /// Promises that the sender, which belongs to no group, attempts no takeover for [`super::Settings::grant_wait`].
    TakeoverDeferred {
        /// The server that the sender runs on.
        server: ServerId,
        /// The request's timestamp, echoed back, so that a delayed reply cannot extend the promise.
        requested_at: Micros,
    },
}

/// A member's request for a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// Sequence number, increasing within each incarnation.
    pub number: u64,
    /// Number of the latest grant that the sender has received, or 0 if there is none. This confirms that grant to the
    /// leader.
    pub newest_grant: u64,
    /// If the sender has renewed the group lease on the leader's behalf, the number of the last grant it received
    /// before doing so, and otherwise 0. The leader uses it to date the renewal on its own clock.
    pub grant_before_renewal: u64,
    /// Members that the sender cannot reach. The leader reads at most [`super::MAX_SERVERS`] of them.
    pub unreachable_peers: BTreeSet<NodeId>,
}

/// The leader's response to a [`LeaseRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The group in which the grant is valid.
    pub group: Group,
    /// Sequence number of the request being granted.
    pub number: u64,
    /// Lease duration, measured from when the request was sent. A zero-length grant only solicits a confirmation.
    pub ttl: Micros,
    /// Time since the cluster row was last renewed. A member that becomes leader uses this to continue counting a
    /// database outage from its start.
    pub since_renewal: Micros,
    /// Whether the leader asks this member to renew the cluster row on its behalf.
    pub needs_renewal: bool,
}

/// The single row of the `cluster` table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The current group, or `None` if there has never been one.
    pub group: Option<Group>,
    /// Incremented by every renewal and takeover.
    pub lease_seq: u64,
    /// `true` if `lease_until` has passed, by the database's clock.
    pub is_expired: bool,
    /// `true` if no group holds the lease: there was never a group, or its last member released the lease when it left.
    pub is_released: bool,
    /// Listed members and their servers.
    pub members: BTreeMap<NodeId, ServerId>,
}

/// Justification for a takeover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeoverReason {
    /// The lease has expired, and no other node can hold a valid grant.
    Expired,
    /// All other members are proven dead.
    AllDead,
    /// No group holds the lease.
    Released,
}

/// The version of the cluster row, against which a takeover performs its compare-and-swap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowVersion {
    /// Group when the row was read.
    pub group: Option<Group>,
    /// Sequence number when the row was read.
    pub lease_seq: u64,
}

/// Result of a connection attempt to a server. Other results (timeout, reset, TLS error) prove nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeResult {
    /// The address refused the connection.
    Refused,
    /// A process with this node ID responded.
    Alive(NodeId),
}

/// The set of former members. Part of the replicated state, and passed to the lease in [`RaftView`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DepartedNodes {
    recent: BTreeSet<NodeId>,
    /// All non-members with an ID below this count as departed.
    floor: u64,
}

impl DepartedNodes {
    /// Maximum number of IDs tracked individually. Older ones are folded into `floor`, so a node that tries to join
    /// with a very old ID has to allocate a new one.
    const MAX_RECENT: usize = 256;

    /// Adds a node that was declared dead or left.
    pub fn insert(&mut self, node: NodeId) {
        self.recent.insert(node);
        if self.recent.len() > Self::MAX_RECENT
            && let Some(oldest) = self.recent.pop_first()
        {
            self.floor = self.floor.max(oldest.0 + 1);
        }
    }

    /// Returns `true` if `node` is barred from joining. Meaningful only for non-members.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        node.0 < self.floor || self.recent.contains(&node)
    }
}

/// State of this node's Raft instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftView {
    /// The group that the Raft log belongs to.
    pub group: Group,
    /// Current term.
    pub term: u64,
    /// Leader of the current term, if known.
    pub leader: Option<NodeId>,
    /// The members in this node's applied state, which may lag behind the log.
    ///
    /// The lag is safe. A leader issues grants only to these members, and when a new one appears, it assumes that the
    /// member already holds a fresh grant. A takeover also considers the members in the cluster row, and a lease
    /// extension during a database outage considers all registered servers.
    pub members: BTreeMap<NodeId, ServerId>,
    /// The latest voter set. During joint consensus, the union of both configurations.
    pub voters: BTreeSet<NodeId>,
    /// On the leader, the send time of the latest round of heartbeats that a quorum acknowledged. Joint consensus
    /// requires a quorum in both configurations.
    pub quorum_acked_at: Micros,
    /// Former members whose removal has been committed.
    pub departed: DepartedNodes,
}

/// The recipient of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    /// A specific incarnation.
    Node(NodeId),
    /// Whichever incarnation is running on this server.
    Server(ServerId),
}

/// An action for the caller to perform. Any effect can safely be lost or repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a message.
    Send(Peer, Message),
    /// Read the cluster row and the server registry. Report with `on_row` and `on_servers`.
    ReadRow,
    /// If the row still belongs to this group, increment `lease_seq`, set `lease_until = now + group_lease` and update
    /// the member list, all in one statement. Report with `on_renewed`.
    RenewRow {
        /// Group to renew.
        group: Group,
        /// Members to list.
        list: BTreeMap<NodeId, ServerId>,
        /// Former members to remove from the list.
        unlist: BTreeSet<NodeId>,
    },
    /// List a new member if the row still belongs to this group. Report with `on_listed`.
    ListMember(Group, NodeId, ServerId),
    /// Add the node to the Raft group, as a learner.
    AddMember(NodeId, ServerId),
    /// Remove a member from the Raft group. It counts as dead once this is committed.
    DeclareDead(NodeId),
    /// Write a new epoch and group ID, with a newly allocated node ID as the only member, provided that the row is
    /// unchanged and the database confirms the reason. Report with [`super::Lease::after_takeover`].
    TakeOver {
        /// The version that the row must still have.
        expected: RowVersion,
        /// Condition that the database checks: the lease has expired ([`TakeoverReason::Expired`]), this member is
        /// listed, or the lease was released.
        reason: TakeoverReason,
        /// Local time of the request, to be passed back with the result.
        requested_at: Micros,
    },
    /// Connect to the server's cluster port, to see whether its process is gone. Report with `on_probe_result`.
    Probe(ServerId),
    /// End this incarnation: shut down its Raft instance, allocate a new node ID and continue with
    /// [`super::Lease::next_incarnation`].
    Leave,
}
