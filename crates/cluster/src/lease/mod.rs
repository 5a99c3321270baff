//! The lease protocol, which decides whether a node may act, and until when.
//!
//! **Invariants:** at most one group is active at a time, and a node that has been declared dead never acts again.
//!
//! A group holds a lease in the database's cluster row, and its leader issues shorter grants to the members. A node
//! that lacks a valid grant is fenced. Once no other node can still be active, it may take over the row and start a new
//! group. The crate's README lists the rules, with their rationale and tests.
//!
//! Each incarnation has its own state machine, which performs no I/O and reads no clock. Inputs carry the current time,
//! and the resulting actions are emitted as [`Effect`]s.

mod bugs;
mod cluster_row;
mod connectivity;
mod leader;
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
    Departed, Effect, Grant, LeaseRequest, Message, Micros, NEVER, Peer, ProbeResult, RaftView, Row, RowKey, ServerId,
    TakeoverReason,
};
