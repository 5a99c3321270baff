//! Nodes that are up but suffering from high latency. Each node measures its own latency and publishes the result in
//! the database.

use storage::{RegisteredNode, Slowdown};

use super::{LocalClusterState, is_silent, names::link_name};
use crate::operation::prelude::*;

/// Describes why a node is slow, and since when.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Slow {
    /// The bottleneck.
    #[serde(rename = "waits_for")]
    pub bottleneck: SlowCause,
    /// When the node detected the slowness.
    pub since: Timestamp,
}

/// The bottleneck on a slow node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SlowCause {
    /// The node or its machine is CPU-starved.
    #[serde(rename = "processor")]
    Cpu,
    /// Database latency is high, or the connection pool is exhausted.
    Database,
}

impl From<Slowdown> for Slow {
    fn from(slowness: Slowdown) -> Self {
        let bottleneck = match slowness.cause {
            storage::SlowdownCause::Cpu => SlowCause::Cpu,
            storage::SlowdownCause::Database => SlowCause::Database,
        };
        Self {
            bottleneck,
            since: slowness.since,
        }
    }
}

/// A node that is currently slow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowNode {
    /// Display name.
    pub name: String,
    /// Identifies the node in console URLs; see [`super::Node::link_name`].
    pub link_name: String,
    /// Cause and start time.
    pub slowness: Slow,
}

impl SlowNode {
    /// Returns the slow nodes, sorted by name.
    pub(super) fn detect(nodes: &[RegisteredNode], local: &LocalClusterState) -> Vec<Self> {
        let slow = nodes.iter().filter_map(|node| {
            Some(Self {
                slowness: slow_status(node, local)?,
                name: node.name.clone(),
                link_name: link_name(node, nodes),
            })
        });
        let mut slow: Vec<Self> = slow.collect();
        slow.sort_by(|a, b| a.name.cmp(&b.name));
        slow
    }

    /// Returns the warning message. `since` is the formatted start time.
    pub(crate) fn message(&self, since: &str) -> Text {
        match self.slowness.bottleneck {
            SlowCause::Cpu => text!("slow since {since}: waiting for CPU time"),
            SlowCause::Database => text!("slow since {since}: waiting for the database"),
        }
    }

    /// Returns troubleshooting advice for administrators.
    pub(crate) fn advice(&self) -> Text {
        match self.slowness.bottleneck {
            SlowCause::Cpu => text!(
                "check the node's load. If it is high, add CPU cores or nodes. If it is low, look for competing \
                 processes or a CPU limit on that machine"
            ),
            SlowCause::Database => text!(
                "check the database's load and network connection. Slow statements are listed under Database in \
                 that node's console"
            ),
        }
    }
}

/// Returns why and since when a node has been slow, or `None` if it is not slow.
///
/// For this node, the local state is used because it is fresher than the database. A peer that has stopped sending
/// heartbeats counts as failed rather than slow.
pub(super) fn slow_status(node: &RegisteredNode, local: &LocalClusterState) -> Option<Slow> {
    let slowness = if local.node == Some(node.id) {
        local.slowness
    } else if is_silent(node) {
        None
    } else {
        node.slowdown
    };
    slowness.map(Slow::from)
}
