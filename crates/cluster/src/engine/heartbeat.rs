//! Heartbeat task that keeps this node's row in the server registry up to date.

use std::time::Duration;

use storage::{NewServer, ServerState};
use tokio::sync::watch;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// Desired contents of the registry row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Registered {
    pub(super) number: u64,
    pub(super) state: ServerState,
}

/// Sends heartbeats until the sender is dropped, re-registering if the node ID changes or the row disappears.
pub(super) async fn keep_registered(
    registry: storage::Cluster,
    server: NewServer,
    mut wanted: watch::Receiver<Registered>,
    mut number: u64,
) {
    loop {
        let now = wanted.borrow_and_update().clone();
        let is_registered = if number == now.number {
            registry.heartbeat(now.number, &now.state).await
        } else {
            Ok(false)
        };
        let kept = match is_registered {
            Ok(true) => Ok(()),
            Ok(false) => {
                let server = NewServer {
                    state: now.state.clone(),
                    ..server.clone()
                };
                registry.register_as(now.number, &server).await
            }
            Err(error) => Err(error),
        };
        match kept {
            Ok(()) => number = now.number,
            Err(error) => tracing::debug!(target: "cluster", %error, "failed to update server registry"),
        }
        tokio::select! {
            changed = wanted.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {}
        }
    }
}
