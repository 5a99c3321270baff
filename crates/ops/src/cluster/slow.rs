//! Servers that work, but let their clients wait. Each server measures that itself, and writes it to the database.

use storage::{Server, SlowCause, Slowness};
use text::{Text, text};

use super::{LocalClusterState, is_silent, names::link_name};

/// A server that is slow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowServer {
    /// Name of the server.
    pub name: String,
    /// Text that finds exactly this server, as [`super::NodeInfo::link_name`].
    pub link_name: String,
    /// Cause and start time.
    pub slowness: Slowness,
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
        match self.slowness.cause {
            SlowCause::Processor => text!("slow since {since}: it waits for the processor"),
            SlowCause::Database => text!("slow since {since}: it waits for the database"),
        }
    }

    /// Advice for administrators.
    pub(crate) fn advice(&self) -> Text {
        match self.slowness.cause {
            SlowCause::Processor => text!(
                "look at its load; if that is high, add processor cores or servers; if it is low, look for other \
                 programs or a processor limit on its machine"
            ),
            SlowCause::Database => text!(
                "check the load of the database, and the connection to it; to see slow statements, open the console \
                 of that server and go to Database"
            ),
        }
    }
}

/// Returns `None` if a server is not slow. For this server, the local state is more recent than the database. A silent
/// server counts as failed instead.
pub(super) fn slowness(server: &Server, here: &LocalClusterState) -> Option<Slowness> {
    if here.node == Some(server.id) {
        here.slowness
    } else {
        server.slowness.filter(|_| !is_silent(server))
    }
}
