//! The lease protocol, which prevents split-brain by deciding whether a node may *act* (serve clients and modify shared
//! state), and until when.
//!
//! **Invariants:** at most one group is active at a time, and a node that has been declared dead never acts again.
//!
//! A *group* is one instance of the cluster, with its own Raft log. It holds a lease in a single database row, the
//! *cluster row*, and its leader issues shorter leases, called *grants*, to the members. A node without a valid grant
//! is *fenced* and must not act. Once it is certain that no other node can still be active, a node may *take over* by
//! writing a new group to the row. The crate's README lists the rules, with their rationale and tests.
//!
//! There is one state machine per *incarnation*, the lifetime of one node ID. It performs no I/O and reads no clock.
//! Inputs carry the current time, and the resulting actions are emitted as [`Effect`]s.

mod bugs;
mod cluster_row;
mod connectivity;
mod deferral;
mod leader;
#[cfg(test)]
mod leader_tests;
#[allow(clippy::module_inception, reason = "defines the `Lease` state machine")]
mod lease;
mod member;
mod proof;
mod settings;
mod types;

pub use bugs::Bug;
pub use lease::{Lease, MAX_EFFECTS, MAX_SERVERS};
pub use settings::{SECOND, Settings};
pub use types::{
    DepartedNodes, Effect, Grant, LeaseRequest, Message, Micros, NEVER, Peer, ProbeResult, RaftView, Row, RowVersion,
    ServerId, TakeoverReason,
};
