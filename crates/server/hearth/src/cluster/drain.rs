//! Request that drains a server of the cluster: it hands over its sessions, then stops or restarts.

use base::rpc::Handlers;
use i18n::text;
use nix::sys::signal::{Signal, raise};
use ops::cluster::AfterDrain;
use serde::{Deserialize, Serialize};

/// Request to drain. The answer means that it has begun.
#[derive(Serialize, Deserialize)]
pub(super) struct Drain(pub(super) AfterDrain);

base::rpc::requests! {
    "hearth.drain": Drain => ();
}

/// Registers the handler. It is requested by an administrator, here or on another server.
pub(super) fn register(handlers: &Handlers) {
    handlers.register(|from, Drain(then): Drain| async move {
        tracing::info!(target: "cluster", from = storage::server_name(from), ?then, "draining requested");
        let signal = match then {
            AfterDrain::Stop => Signal::SIGTERM,
            AfterDrain::Restart => Signal::SIGUSR2,
        };
        raise(signal).map_err(|error| text!("cannot stop this server: {error}"))
    });
}
