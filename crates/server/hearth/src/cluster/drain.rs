//! RPC that drains a node: the node hands over its sessions, then stops or restarts.

use base::rpc::Handlers;
use i18n::text;
use nix::sys::signal::{Signal, raise};
use ops::cluster::AfterDrain;
use serde::{Deserialize, Serialize};

/// Asks a node to drain. The reply only confirms that draining has started.
#[derive(Serialize, Deserialize)]
pub(super) struct Drain(pub(super) AfterDrain);

base::rpc::requests! {
    "hearth.drain": Drain => ();
}

/// Registers the handler for drain requests, which an administrator can issue from any node.
pub(super) fn register(handlers: &Handlers) {
    handlers.register(|from, Drain(then): Drain| async move {
        tracing::info!(target: "cluster", from = storage::node_name(from), ?then, "drain requested");
        let signal = match then {
            AfterDrain::Stop => Signal::SIGTERM,
            AfterDrain::Restart => Signal::SIGUSR2,
        };
        raise(signal).map_err(|error| text!("failed to stop this node: {error}"))
    });
}
