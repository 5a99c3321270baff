//! Node and group identifiers.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies a node for one *incarnation*, that is, until it restarts or has to rejoin the cluster.
///
/// A process gets a new ID when it starts, and again whenever it has been declared dead. IDs are allocated from a
/// locked database row and never reused, so a process that restarts with an empty Raft log cannot be mistaken for an
/// existing voter that has forgotten its votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeId(pub u64);

/// Identifies a *group*: one instance of the cluster, with its own Raft log.
///
/// When no group is running, a node *takes over* by recording a new one in the database. The random part keeps groups
/// distinct even if a database failover loses such a commit and an epoch is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Group {
    /// Incremented by every takeover.
    pub epoch: u64,
    /// Chosen at random by the node that takes over.
    pub id: u128,
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:032x}", self.epoch, self.id)
    }
}
