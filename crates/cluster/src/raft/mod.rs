//! Raft consensus: one log for all nodes of a group. Only this folder uses openraft.
//!
//! Log and state are kept in memory only. A node that ends never uses its id again, so a process that comes back is a
//! new learner, not a voter that has lost its votes.
//!
//! | to find | look in |
//! |---|---|
//! | interface for the rest of this crate | `consensus` |
//! | keeping openraft's configuration in line with the members | `reconcile` |
//! | the log, in memory | `log` |
//! | applying the log to the state | `store` |
//! | requests between nodes | `network`, `message`, `answer`, `transport` |
//! | tests of the log's guarantees over a simulated network | `simulation_tests` |
//! | time of the last round that a majority has acknowledged | `rounds` |

mod answer;
mod consensus;
mod log;
mod message;
mod network;
mod proposals;
mod reconcile;
mod rounds;
#[cfg(test)]
mod simulation_tests;
mod store;
mod transport;

use crate::state::{Batch, Image, Outcome};

pub(crate) use consensus::{Consensus, LEADER_TIMEOUT, NotProposed};
pub(crate) use message::group_of;
pub(crate) use store::Watcher;

openraft::declare_raft_types!(
    /// Types for openraft.
    pub(crate) Types:
        D = Batch,
        R = Vec<Outcome>,
        Node = openraft::EmptyNode,
        SnapshotData = Image,
);

type Raft = openraft::Raft<Types>;
type LogId = openraft::LogId<u64>;
type Vote = openraft::Vote<u64>;
type Entry = openraft::Entry<Types>;
type Membership = openraft::StoredMembership<u64, openraft::EmptyNode>;
type StorageError = openraft::StorageError<u64>;
