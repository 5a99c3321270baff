//! Cached values and the results of writes.

use bytes::Bytes;
use jiff::Timestamp;
use serde::Serialize;

use crate::{NodeId, clock};

/// A cached value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedValue<V> {
    /// The value.
    pub value: V,
    /// Changes with every write, except when a node repeats [`Entries::put`](super::Entries::put) for its own key.
    pub stamp: u64,
    /// Owner; `None` for a shared entry. A standalone server has the id 0.
    pub owner: Option<NodeId>,
    /// `true` if this node is the owner.
    pub is_mine: bool,
    /// Expiry time.
    pub until: Option<Timestamp>,
}

/// Result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteResult<V> {
    /// The value was written.
    Done,
    /// The key has another value.
    Taken(CachedValue<V>),
    /// The value that was to be changed does not exist any more.
    Stale,
    /// The cache is full of entries that must not be evicted.
    Full,
}

impl<V> CachedValue<V> {
    pub(super) fn is_expired(&self) -> bool {
        self.until.is_some_and(|at| at.as_microsecond() <= clock::since_1970())
    }
}

/// Returns `true` if an entry has not expired. Expired entries may still be stored for a short time.
pub(super) fn is_alive(expires_at_micros: Option<i64>) -> bool {
    expires_at_micros.is_none_or(|at| at > clock::since_1970())
}

pub(super) fn bytes(value: &impl Serialize) -> Bytes {
    postcard::to_allocvec(value)
        .expect("plain data can be serialised")
        .into()
}
