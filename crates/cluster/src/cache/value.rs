//! Cached values and write results.

use bytes::Bytes;
use jiff::Timestamp;
use serde::Serialize;

use crate::{NodeId, clock};

/// A cached value with its metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedValue<V> {
    /// The decoded value.
    pub value: V,
    /// Version tag for compare-and-swap. It changes with every write, except when a node repeats
    /// [`Entries::put`](super::Entries::put) for its own key.
    pub stamp: u64,
    /// The owning node, or `None` for a shared entry. A standalone node has ID 0.
    pub owner: Option<NodeId>,
    /// `true` if this node is the owner.
    pub is_mine: bool,
    /// Expiry time, or `None` if the entry never expires.
    pub expires_at: Option<Timestamp>,
}

/// Result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteResult<V> {
    /// The value was written.
    Done,
    /// The write conflicted with this existing value.
    Taken(CachedValue<V>),
    /// The entry to be changed no longer exists.
    Stale,
    /// The cache is full of entries that must not be evicted.
    Full,
}

impl<V> CachedValue<V> {
    pub(super) fn is_expired(&self) -> bool {
        self.expires_at
            .is_some_and(|at| at.as_microsecond() <= clock::unix_micros())
    }
}

/// Returns `true` if an entry has not expired. Expired entries may still be stored for a short time.
pub(super) fn is_unexpired(expires_at_micros: Option<i64>) -> bool {
    expires_at_micros.is_none_or(|at| at > clock::unix_micros())
}

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value)
        .expect("serializing plain data cannot fail")
        .into()
}
