//! Message kinds of requests and one-way messages on the links. A number is never reused; 4 and 7 are retired.

/// Lease message. One-way.
pub(crate) const LEASE: u8 = 1;
/// Raft request.
pub(crate) const RAFT: u8 = 2;
/// Commands for the leader to propose.
pub(crate) const PROPOSE: u8 = 3;
/// Notice of a member that leaves.
pub(crate) const LEAVE: u8 = 5;
/// Request of a leader that leaves: stand for election.
pub(crate) const STAND: u8 = 6;
/// Keys of the registered servers, for nodes that cannot read the database. One-way.
pub(crate) const KEYS: u8 = 8;
/// An [`rpc::Request`].
pub(crate) const RPC: u8 = 9;
