//! Raft consensus. Each group (one instance of the cluster) has its own log. All use of openraft is confined to this
//! module.
//!
//! The log and state are kept in memory only. This is safe because node IDs are never reused: a restarted process joins
//! as a new learner, never as a voter that has forgotten its votes.
//!
//! - `consensus` is the interface for the rest of the crate.
//! - `log` stores entries, and `store` applies them to the state machine.
//! - `proposals` batches commands on the leader.
//! - `reconcile` keeps the Raft configuration in sync with the member list.
//! - `network`, `inbound`, `message` and `transport` implement the Raft RPCs.
//! - `rounds` tracks quorum acknowledgments for the leader's lease.
//! - `simulation_tests` checks the log's guarantees over a simulated network.

mod consensus;
mod inbound;
mod log;
mod message;
mod network;
mod proposals;
mod reconcile;
mod rounds;
mod runtime;
#[cfg(test)]
mod simulation_tests;
mod store;
mod transport;

use crate::state::{Batch, Outcome, StateSnapshot};

pub(crate) use consensus::{Consensus, LEADER_TIMEOUT, RaftProposeError};
pub(crate) use message::peek_group;
pub(crate) use store::ChangeListener;

openraft::declare_raft_types!(
    /// Type configuration for openraft.
    pub(crate) Types:
        D = Batch,
        R = Vec<Outcome>,
        Node = openraft::EmptyNode,
        SnapshotData = StateSnapshot,
        AsyncRuntime = runtime::Runtime,
);

type Raft = openraft::Raft<Types>;
type LogId = openraft::LogId<u64>;
type Vote = openraft::Vote<u64>;
type Entry = openraft::Entry<Types>;
type Membership = openraft::StoredMembership<u64, openraft::EmptyNode>;
type StorageError = openraft::StorageError<u64>;
