//! Node and group identifiers.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies one incarnation of a node.
///
/// A process gets a new ID when it starts, and again whenever it has been declared dead. IDs are allocated from a
/// locked database row and never reused, so a process that restarts with an empty Raft log cannot be mistaken for an
/// existing voter that has forgotten its votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeId(pub u64);

/// Identifies a group, which is one instance of the cluster. The random part keeps groups distinct even if a database
/// failover loses a commit and an epoch is reused.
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
