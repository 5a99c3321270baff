//! Snapshots of the replicated state for joining nodes, encoded in chunks that each fit in a link frame.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::contents::CacheContents;
use super::{CacheId, Entry, EntryRef, Member, SizeLimits, StateMachine};
use crate::lease::DepartedNodes;

/// A point-in-time copy of the state. It is cheap to create, and encoded only when sent.
#[derive(Debug, Clone, Default)]
pub(crate) struct StateSnapshot(pub(crate) StateMachine);

/// Target chunk size. A chunk can exceed it by one entry.
const CHUNK_BYTES: usize = 512 * 1024;
/// Maximum snapshot size, ten times that of the largest planned cluster. Larger snapshots are rejected.
const MAX_SNAPSHOT_BYTES: usize = 4 << 30;

/// The decoded contents of one chunk.
#[derive(Serialize, Deserialize)]
enum Chunk {
    /// The current members, and the former ones that may not rejoin.
    Members(Vec<Member>, DepartedNodes),
    /// Entries that are owned by nodes.
    Entries(CacheId, Vec<(Bytes, Entry)>),
    /// Shared entries (those without an owner), each with its position in the eviction order.
    Shared(CacheId, Vec<(i64, Bytes, Entry)>),
    Cache(CacheId, CacheHeader),
}

/// A cache's limits and counters.
#[derive(Serialize, Deserialize)]
struct CacheHeader {
    limits: SizeLimits,
    write_count: i64,
    max_stamp: u64,
    eviction_count: u64,
}

impl StateSnapshot {
    /// Lazily encodes the snapshot as a sequence of chunks.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = Vec<u8>> + Send + '_ {
        let members = self.0.members.values().cloned().collect();
        let head = encode(&Chunk::Members(members, self.0.departed.clone()));
        let caches = self.0.caches.iter().flat_map(|(cache, contents)| {
            let owned = contents.iter().filter(|entry| entry.owner.is_some());
            let owned = owned.map(|entry| (encoded_size(&entry), (entry.to_key(), entry.to_entry())));
            let shared = contents.shared_by_age();
            let shared = shared.map(|entry| {
                (
                    encoded_size(&entry),
                    (entry.write_index, entry.to_key(), entry.to_entry()),
                )
            });
            let head = Chunk::Cache(*cache, CacheHeader::from_contents(contents));
            std::iter::once(encode(&head))
                .chain(split_by_size(owned).map(|chunk| encode(&Chunk::Entries(*cache, chunk))))
                .chain(split_by_size(shared).map(|chunk| encode(&Chunk::Shared(*cache, chunk))))
        });
        std::iter::once(head).chain(caches)
    }
}

/// Estimates an entry's encoded size, allowing 32 bytes for its metadata.
fn encoded_size(entry: &EntryRef<'_>) -> usize {
    entry.key.len() + entry.value.len() + 32
}

/// Groups (size, item) pairs into chunks of about the target size.
fn split_by_size<T>(items: impl Iterator<Item = (usize, T)>) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.peekable();
    std::iter::from_fn(move || {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        while let Some((size, item)) = items.next_if(|_| bytes < CHUNK_BYTES) {
            bytes += size;
            chunk.push(item);
        }
        (!chunk.is_empty()).then_some(chunk)
    })
}

impl CacheHeader {
    fn from_contents(contents: &CacheContents) -> Self {
        Self {
            limits: contents.limits,
            write_count: contents.write_count,
            max_stamp: contents.max_stamp,
            eviction_count: contents.eviction_count,
        }
    }
}

/// Rebuilds the state from its chunks, which may arrive in any order.
#[derive(Debug, Default)]
pub(crate) struct SnapshotReader {
    machine: StateMachine,
    bytes: usize,
}

impl SnapshotReader {
    /// Adds a chunk. Returns `false` if it is malformed or the snapshot is too large.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> bool {
        self.bytes += chunk.len();
        if self.bytes > MAX_SNAPSHOT_BYTES {
            return false;
        }
        match postcard::from_bytes(chunk) {
            Ok(Chunk::Members(members, departed)) => {
                self.machine.members = members.into_iter().map(|member| (member.node, member)).collect();
                self.machine.departed = departed;
            }
            Ok(Chunk::Entries(cache, entries)) => {
                let contents = self.machine.caches.entry(cache).or_default();
                for (key, entry) in entries {
                    contents.insert_at(key, &entry, 0);
                }
            }
            Ok(Chunk::Shared(cache, entries)) => {
                let contents = self.machine.caches.entry(cache).or_default();
                for (write_index, key, entry) in entries {
                    contents.insert_at(key, &entry, write_index);
                }
            }
            Ok(Chunk::Cache(cache, header)) => {
                let contents = self.machine.caches.entry(cache).or_default();
                (contents.limits, contents.write_count) = (header.limits, header.write_count);
                (contents.max_stamp, contents.eviction_count) =
                    (header.max_stamp.max(contents.max_stamp), header.eviction_count);
            }
            Err(_) => return false,
        }
        true
    }

    pub(crate) fn finish(self) -> StateSnapshot {
        StateSnapshot(self.machine)
    }
}

fn encode(chunk: &Chunk) -> Vec<u8> {
    postcard::to_vec(chunk).expect("serializing plain data cannot fail")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_match_their_wire_snapshots() {
        testkit::node_wire::check::<Chunk>("raft.image");
    }
}
