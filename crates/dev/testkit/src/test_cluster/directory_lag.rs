//! Simulates a node that applies the replicated session directory late, while its frames still arrive on time.

use protocol::Jid;
use router::{Router, SessionEntry};

use super::ClusterHarness;

/// A change to the session directory.
#[derive(Clone)]
pub(super) enum DirectoryEvent {
    /// A session was published, updated or moved.
    Published(SessionEntry),
    Withdrawn {
        jid: Jid,
        node: u64,
        generation: u64,
    },
}

impl DirectoryEvent {
    pub(super) fn apply(&self, router: &Router) {
        match self {
            Self::Published(entry) => router.on_remote_session(entry.clone()),
            Self::Withdrawn { jid, node, generation } => router.on_remote_session_ended(jid, *node, *generation),
        }
    }
}

impl ClusterHarness {
    /// Queues all session directory changes for `node` until [`Self::catch_up_directory`]. As in the Raft log, these
    /// include the node's own changes.
    pub fn delay_directory(&self, node: u64) {
        self.network.state.lock().directory_backlogs.entry(node).or_default();
    }

    /// Makes a lagging node apply its oldest queued directory change. Returns `false` if there is none.
    pub fn apply_directory_change(&self, node: u64) -> bool {
        let event = {
            let mut state = self.network.state.lock();
            let Some(backlog) = state.directory_backlogs.get_mut(&node) else {
                return false;
            };
            backlog.pop_front()
        };
        let Some(event) = event else { return false };
        event.apply(&self.harness(node).router);
        true
    }

    /// Makes a lagging node apply its queued directory changes in order, and ends the lag.
    pub fn catch_up_directory(&self, node: u64) {
        while self.apply_directory_change(node) {}
        self.network.state.lock().directory_backlogs.remove(&node);
    }
}
