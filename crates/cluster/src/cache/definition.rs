//! Cache definitions and statistics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;
use serde::de::DeserializeOwned;

use super::tables::{Table, TableKind};
use crate::clock;
use crate::state::{Bound, CacheId, Size};

/// Definition of a table.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    /// ID, name and kind.
    pub table: Table,
    /// Limits for its size.
    pub bound: Bound,
    /// Description for the console.
    pub description: CacheDescription,
}

/// Description of a table for the console.
#[derive(Debug, Clone, Copy)]
pub struct CacheDescription {
    /// Lifetime of the entries, as text.
    pub lifetime: StaticText,
    /// Reason why the cache must not be cleared, as a clause; `None` if it may be cleared.
    pub kept: Option<StaticText>,
    /// Converts a key and its value to text. The text leaves out secrets, such as tokens.
    pub describe: fn(key: &[u8], value: &[u8]) -> (String, String),
}

/// Time to live of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ttl {
    /// Until it is removed.
    ForEver,
    /// This time from now on.
    For(Duration),
    /// Until this time.
    Until(Timestamp),
}

/// Statistics of a table.
#[derive(Debug, Clone, Copy)]
pub struct Info {
    /// Name.
    pub name: &'static str,
    /// Kind of table.
    pub kind: TableKind,
    /// Current size.
    pub size: Size,
    /// Size limits.
    pub bound: Bound,
    /// Description for the console.
    pub description: CacheDescription,
    /// Lookups on this node that found an entry, since the process started.
    pub hits: u64,
    /// Lookups that found none.
    pub misses: u64,
    /// Evicted entries, as far as the current group, or this standalone server, knows.
    pub evictions: u64,
}

impl CacheDescription {
    /// Description for entries of an unknown format.
    pub const UNKNOWN: Self = Self {
        lifetime: StaticText("unknown"),
        kept: Some(StaticText("the purpose of its entries is unknown")),
        describe: |key, value| {
            let count = |what: &str, bytes: &[u8]| format!("{what} of {} bytes", bytes.len());
            (count("a key", key), count("a value", value))
        },
    };

    /// Decodes an entry and converts it to text. An entry that cannot be decoded, such as one from another version, is
    /// described by its size.
    pub fn decoded<K: DeserializeOwned, V: DeserializeOwned>(
        key: &[u8],
        value: &[u8],
        to_text: impl FnOnce(K, V) -> (String, String),
    ) -> (String, String) {
        match (postcard::from_bytes(key), postcard::from_bytes(value)) {
            (Ok(key), Ok(value)) => to_text(key, value),
            _ => (Self::UNKNOWN.describe)(key, value),
        }
    }
}

/// Lookup counters of a table on this node.
#[derive(Debug, Default)]
pub(super) struct Counters {
    hits: AtomicU64,
    misses: AtomicU64,
}

impl Definition {
    /// First number of the caches that hold locks.
    pub(super) const LOCKS: u8 = 0x80;

    /// Id of the cache that holds a cache's locks.
    pub(super) fn locks(id: CacheId) -> CacheId {
        CacheId(id.0 | Self::LOCKS)
    }
}

impl Ttl {
    /// Expiry time as the Raft log encodes it; `None` for no expiry.
    pub(super) fn until(self) -> Option<i64> {
        match self {
            Self::ForEver => None,
            Self::For(time) => Some(clock::since_1970().saturating_add(micros(time))),
            Self::Until(moment) => Some(moment.as_microsecond()),
        }
    }
}

impl Counters {
    /// Counts a lookup.
    pub(super) fn count(&self, is_hit: bool) {
        let counter = if is_hit { &self.hits } else { &self.misses };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns hits and misses.
    pub(super) fn read(&self) -> (u64, u64) {
        (self.hits.load(Ordering::Relaxed), self.misses.load(Ordering::Relaxed))
    }
}

pub(super) fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}
