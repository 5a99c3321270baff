//! Servers that work, but let their clients wait. Each server measures that itself, and writes it to the database.

use storage::{Server, Slowness};

use super::{LocalClusterState, is_silent, names::link_name};
use crate::operation::prelude::*;

/// Cause and start time of a server's slowness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Slow {
    /// The cause.
    pub waits_for: SlowCause,
    /// Time when the server found that it is slow.
    pub since: Timestamp,
}

/// Resource that a slow server waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SlowCause {
    /// The server or its machine has more work than processor time.
    Processor,
    /// The database answers slowly, or all connections to it are in use.
    Database,
}

impl From<Slowness> for Slow {
    fn from(slowness: Slowness) -> Self {
        let waits_for = match slowness.cause {
            storage::SlowCause::Processor => SlowCause::Processor,
            storage::SlowCause::Database => SlowCause::Database,
        };
        Self {
            waits_for,
            since: slowness.since,
        }
    }
}

/// A server that is slow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowServer {
    /// Name of the server.
    pub name: String,
    /// Text that finds exactly this server, as [`super::Node::link_name`].
    pub link_name: String,
    /// Cause and start time.
    pub slowness: Slow,
}

impl SlowServer {
    /// The slow ones of these servers, sorted by name.
    pub(super) fn among(servers: &[Server], here: &LocalClusterState) -> Vec<Self> {
        let slow = servers.iter().filter_map(|server| {
            Some(Self {
                slowness: slowness(server, here)?,
                name: server.name.clone(),
                link_name: link_name(server, servers),
            })
        });
        let mut slow: Vec<Self> = slow.collect();
        slow.sort_by(|a, b| a.name.cmp(&b.name));
        slow
    }

    /// Says that the server is slow, and why. `since` is the time as text.
    pub(crate) fn message(&self, since: &str) -> Text {
        match self.slowness.waits_for {
            SlowCause::Processor => text!("slow since {since}: it waits for the processor"),
            SlowCause::Database => text!("slow since {since}: it waits for the database"),
        }
    }

    /// Advice for administrators.
    pub(crate) fn advice(&self) -> Text {
        match self.slowness.waits_for {
            SlowCause::Processor => text!(
                "check the server's load. If it is high, add processor cores or servers. If it is low, look for \
                 other programs or a processor limit on that machine"
            ),
            SlowCause::Database => text!(
                "check the database's load and the connection to it. Slow statements are listed under Database in \
                 that server's console"
            ),
        }
    }
}

/// Returns `None` if a server is not slow. For this server, the local state is more recent than the database. A silent
/// server counts as failed instead.
pub(super) fn slowness(server: &Server, here: &LocalClusterState) -> Option<Slow> {
    let slowness = if here.node == Some(server.id) {
        here.slowness
    } else {
        server.slowness.filter(|_| !is_silent(server))
    };
    slowness.map(Slow::from)
}
