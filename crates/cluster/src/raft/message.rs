//! Wire format of the Raft RPCs.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{EmptyNode, SnapshotMeta};
use serde::{Deserialize, Serialize};

use super::{Types, Vote};
use crate::Group;

/// A request, tagged with the group (cluster instance) whose Raft log it applies to.
#[derive(Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) group: Group,
    pub(super) request: Request,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<u64>),
    /// One chunk of a snapshot transfer.
    Chunk {
        /// Random ID shared by all requests of one transfer.
        transfer: u64,
        index: u64,
        bytes: Bytes,
    },
    /// Completes a transfer and installs the snapshot.
    Install {
        transfer: u64,
        /// Number of chunks that were sent.
        chunks: u64,
        vote: Vote,
        meta: SnapshotMeta<u64, EmptyNode>,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Append(AppendEntriesResponse<u64>),
    Vote(VoteResponse<u64>),
    ChunkReceived,
    Installed(SnapshotResponse<u64>),
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_vec(message)
        .expect("serializing plain data cannot fail")
        .into()
}

/// Decodes just the group from an encoded request.
pub(crate) fn peek_group(call: &[u8]) -> Option<Group> {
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
