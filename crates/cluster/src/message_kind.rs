//! Type tags for requests and notifications on the control connection. Tags are never reused; 4 and 7 are retired.

/// Lease message. One-way.
pub(crate) const LEASE: u8 = 1;
/// Raft request.
pub(crate) const RAFT: u8 = 2;
/// Commands for the leader to propose.
pub(crate) const PROPOSE: u8 = 3;
/// Informs the leader that the sender is leaving.
pub(crate) const LEAVE: u8 = 5;
/// Sent by a departing leader to make its successor start an election.
pub(crate) const ELECT: u8 = 6;
/// Public key hashes of the registered nodes, shared with peers that cannot read the database. One-way.
pub(crate) const KEYS: u8 = 8;
/// A [`base::rpc::Request`].
pub(crate) const RPC: u8 = 9;
/// Tells a member whose registry heartbeat is overdue that the database works for the sender. One-way, with no body.
pub(crate) const DATABASE_WORKS: u8 = 10;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::lease::Message;
    use crate::link::KeyHash;
    use crate::state::{Batch, Outcome};

    #[test]
    fn kinds_and_bodies_match_their_wire_snapshots() {
        testkit::node_wire::check_bytes(
            "link.kinds",
            &[LEASE, RAFT, PROPOSE, LEAVE, ELECT, KEYS, RPC, DATABASE_WORKS],
        );
        testkit::node_wire::check::<Message>("link.lease");
        testkit::node_wire::check::<Batch>("link.proposal");
        testkit::node_wire::check::<(u64, Vec<Outcome>)>("link.proposal-result");
        testkit::node_wire::check::<BTreeSet<KeyHash>>("link.keys");
    }
}
