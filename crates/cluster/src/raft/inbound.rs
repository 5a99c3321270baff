//! Handles incoming Raft RPCs, including chunked snapshot transfers.

use bytes::Bytes;
use openraft::storage::Snapshot;
use parking_lot::Mutex;

use super::message::{Call, Reply, Request, encode};
use super::{Raft, Types};
use crate::Group;
use crate::state::SnapshotReader;

/// The snapshot currently being received. A new transfer replaces any that is in progress.
#[derive(Default)]
pub(super) struct IncomingSnapshot(Mutex<Option<Transfer>>);

struct Transfer {
    id: u64,
    next_index: u64,
    reader: SnapshotReader,
}

impl IncomingSnapshot {
    /// Appends a chunk, starting a new transfer at index 0. Returns `false` if the chunk is out of sequence or
    /// malformed.
    fn push_chunk(&self, id: u64, index: u64, bytes: &[u8]) -> bool {
        let mut incoming = self.0.lock();
        if index == 0 {
            *incoming = Some(Transfer {
                id,
                next_index: 0,
                reader: SnapshotReader::default(),
            });
        }
        let Some(transfer) = incoming.as_mut() else {
            return false;
        };
        if (transfer.id, transfer.next_index) != (id, index) || !transfer.reader.push(bytes) {
            return false;
        }
        transfer.next_index += 1;
        true
    }

    /// Ends the current transfer and returns its data, or `None` if the ID or the number of chunks does not match.
    fn finish(&self, id: u64, chunks: u64) -> Option<SnapshotReader> {
        let transfer = self.0.lock().take()?;
        ((transfer.id, transfer.next_index) == (id, chunks)).then_some(transfer.reader)
    }
}

/// Handles an RPC and returns the encoded reply, or `None` if the request is malformed, is for another group or fails.
pub(super) async fn handle_request(
    raft: &Raft,
    incoming: &IncomingSnapshot,
    group: Group,
    body: &[u8],
) -> Option<Bytes> {
    let call: Call = postcard::from_bytes(body).ok()?;
    if call.group != group {
        return None;
    }
    let reply = match call.request {
        Request::Append(request) => Reply::Append(raft.append_entries(request).await.ok()?),
        Request::Vote(request) => Reply::Vote(raft.vote(request).await.ok()?),
        Request::Chunk { transfer, index, bytes } => incoming
            .push_chunk(transfer, index, &bytes)
            .then_some(Reply::ChunkReceived)?,
        Request::Install {
            transfer,
            chunks,
            vote,
            meta,
        } => {
            let image = Box::new(incoming.finish(transfer, chunks)?.finish());
            let snapshot: Snapshot<Types> = Snapshot { meta, snapshot: image };
            Reply::Installed(raft.install_full_snapshot(vote, snapshot).await.ok()?)
        }
    };
    Some(encode(&reply))
}
