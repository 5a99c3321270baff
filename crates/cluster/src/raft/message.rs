//! Raft messages between nodes.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{EmptyNode, SnapshotMeta};
use serde::{Deserialize, Serialize};

use super::{Types, Vote};
use crate::Group;

/// A request. Each one names its group.
#[derive(Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) group: Group,
    pub(super) request: Request,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<u64>),
    /// Piece number `index` of a snapshot.
    Piece {
        transfer: u64,
        index: u64,
        bytes: Bytes,
    },
    /// End of a snapshot: all pieces were sent.
    Install {
        transfer: u64,
        pieces: u64,
        vote: Vote,
        meta: SnapshotMeta<u64, EmptyNode>,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Append(AppendEntriesResponse<u64>),
    Vote(VoteResponse<u64>),
    Taken,
    Installed(SnapshotResponse<u64>),
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_allocvec(message)
        .expect("plain data can be serialised")
        .into()
}

/// Reads only the group of a request.
pub(crate) fn group_of(call: &[u8]) -> Option<Group> {
    postcard::take_from_bytes::<Group>(call).ok().map(|(group, _)| group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_messages_match_their_wire_snapshots() {
        testkit::node_wire::check::<Call>("raft.call");
        testkit::node_wire::check::<Reply>("raft.reply");
    }
}
