//! Heartbeat task that keeps this node's row in the server registry up to date.

use std::time::Duration;

use storage::{HeartbeatState, NodeRegistration};
use tokio::sync::watch;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// Desired contents of the registry row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Registration {
    pub(super) node_id: u64,
    pub(super) state: HeartbeatState,
}

/// Sends heartbeats until the sender is dropped, re-registering if the node ID changes or the row disappears.
pub(super) async fn keep_registered(
    registry: storage::Cluster,
    server: NodeRegistration,
    mut updates: watch::Receiver<Registration>,
    mut registered_id: u64,
) {
    loop {
        let desired = updates.borrow_and_update().clone();
        let is_registered = if registered_id == desired.node_id {
            registry.heartbeat(desired.node_id, &desired.state).await
        } else {
            Ok(false)
        };
        let result = match is_registered {
            Ok(true) => Ok(()),
            Ok(false) => {
                let server = NodeRegistration {
                    state: desired.state.clone(),
                    ..server.clone()
                };
                registry.register_as(desired.node_id, &server).await
            }
            Err(error) => Err(error),
        };
        match result {
            Ok(()) => registered_id = desired.node_id,
            Err(error) => tracing::debug!(target: "cluster", %error, "failed to update server registry"),
        }
        tokio::select! {
            changed = updates.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {}
        }
    }
}
