//! Compact in-memory representation of a cache entry. Key, value and metadata share one allocation, because the cache
//! has an entry for every session in the cluster, which may be a million.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Entry;
use crate::NodeId;

/// An encoded entry. Clones share the allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record(Arc<[u8]>);

/// A borrowed view of a stored entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryRef<'a> {
    /// The encoded key. Must be the first field, so that it can be decoded on its own.
    pub key: &'a [u8],
    /// See [`Entry::owner`].
    pub owner: Option<NodeId>,
    /// See [`Entry::stamp`].
    pub stamp: u64,
    /// See [`Entry::seq`].
    pub seq: u64,
    /// See [`Entry::expires_at_micros`].
    pub expires_at_micros: Option<i64>,
    /// Position in the eviction order, or 0 for entries with an owner, which are never evicted.
    pub(super) write_index: i64,
    /// See [`Entry::value`].
    pub value: &'a [u8],
}

impl Record {
    pub(super) fn new(entry: &EntryRef<'_>) -> Self {
        let bytes = postcard::to_vec(entry).expect("serializing plain data cannot fail");
        Self(bytes.into())
    }

    pub(super) fn key(&self) -> &[u8] {
        postcard::take_from_bytes(&self.0)
            .expect("record holds an encoded `EntryRef`")
            .0
    }

    pub(super) fn read(&self) -> EntryRef<'_> {
        postcard::from_bytes(&self.0).expect("record holds an encoded `EntryRef`")
    }
}

impl<'a> EntryRef<'a> {
    pub(super) fn new(key: &'a [u8], entry: &'a Entry, write_index: i64) -> Self {
        Self {
            key,
            owner: entry.owner,
            stamp: entry.stamp,
            seq: entry.seq,
            expires_at_micros: entry.expires_at_micros,
            write_index,
            value: &entry.value,
        }
    }

    /// Returns a copy of the key.
    #[must_use]
    pub fn to_key(&self) -> Bytes {
        Bytes::copy_from_slice(self.key)
    }

    /// Returns a copy of the entry.
    #[must_use]
    pub fn to_entry(&self) -> Entry {
        Entry {
            owner: self.owner,
            stamp: self.stamp,
            seq: self.seq,
            expires_at_micros: self.expires_at_micros,
            value: Bytes::copy_from_slice(self.value),
        }
    }

    /// Returns `true` if both are versions of the same entry.
    pub(super) fn is_same_entry(&self, other: &Entry) -> bool {
        (self.owner, self.stamp) == (other.owner, other.stamp)
    }
}
