//! Tells a general database outage from one node's loss of the database.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::frame::ProbeDatabase;
use crate::{Forwarder, database_timeout::is_outage};

const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than [`READ_TIMEOUT`], so that the response arrives in time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The database as one node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DatabaseState {
    /// Nothing is known to fail. A node that has nothing to store does not notice that commits are blocked.
    Working,
    /// Reads fail. The cause may be this node's connection.
    Unreachable,
    /// Reads succeed but commits do not, so the cause is in the database and affects all nodes.
    RejectingWrites,
}

impl Forwarder {
    /// Returns whether there is evidence that `node`, which may be this one, cannot commit messages.
    pub(crate) async fn is_affected_by_outage(&self, node: u64) -> bool {
        let peers = self.cluster_state.peers();
        if node == peers.me() && is_outage(&self.storage) {
            return true;
        }

        let (responses, own) = tokio::join!(
            peers.call(peers.nodes(), &ProbeDatabase, REQUEST_TIMEOUT),
            self.probe_database()
        );
        let mut states = responses.into_iter().chain([(peers.me(), Ok(own))]);
        states.any(|(reporter, state)| match state {
            Ok(DatabaseState::RejectingWrites) => true,
            Ok(DatabaseState::Unreachable) => reporter == node,
            Ok(DatabaseState::Working) | Err(_) => false,
        })
    }

    pub(super) async fn probe_database(&self) -> DatabaseState {
        if self.storage.is_unavailable() {
            return DatabaseState::Unreachable;
        }
        match timeout(READ_TIMEOUT, self.storage.check()).await {
            Ok(Err(_)) => DatabaseState::Unreachable,
            // A timeout by itself may only mean that the connection pool is busy.
            Ok(Ok(())) | Err(_) if !is_outage(&self.storage) => DatabaseState::Working,
            Ok(Ok(())) => DatabaseState::RejectingWrites,
            Err(_) => DatabaseState::Unreachable,
        }
    }
}
