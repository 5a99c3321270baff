//! Cache definitions and statistics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;
use serde::de::DeserializeOwned;

use super::tables::{Table, TableKind};
use crate::clock;
use crate::state::{CacheId, Size, SizeLimits};

/// Static configuration of a table.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    /// ID, name and kind.
    pub table: Table,
    /// Size limits.
    pub limits: SizeLimits,
    /// Presentation in the admin console.
    pub description: CacheDescription,
}

/// Describes a table and its entries for the admin console.
#[derive(Debug, Clone, Copy)]
pub struct CacheDescription {
    /// Human-readable lifetime of an entry.
    pub lifetime: StaticText,
    /// A clause explaining why the table must not be cleared, or `None` if clearing is allowed.
    pub protected_reason: Option<StaticText>,
    /// Formats an encoded key and value for display, omitting secrets such as tokens.
    pub describe: fn(key: &[u8], value: &[u8]) -> (String, String),
}

/// Time to live of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ttl {
    /// Never expires.
    Forever,
    /// Expires after the given duration.
    For(Duration),
    /// Expires at the given time.
    Until(Timestamp),
}

/// A table's definition and current statistics.
#[derive(Debug, Clone, Copy)]
pub struct TableInfo {
    /// Table name, as shown to administrators.
    pub name: &'static str,
    /// Ownership model of the entries.
    pub kind: TableKind,
    /// Current size.
    pub size: Size,
    /// Size limits.
    pub limits: SizeLimits,
    /// Presentation in the admin console.
    pub description: CacheDescription,
    /// Successful lookups on this node since the process started.
    pub hits: u64,
    /// Unsuccessful lookups on this node since the process started.
    pub misses: u64,
    /// Number of evictions recorded by the current group, or by this node if it is standalone.
    pub evictions: u64,
}

impl CacheDescription {
    /// Description for entries of an unknown format.
    pub const UNKNOWN: Self = Self {
        lifetime: StaticText("unknown"),
        protected_reason: Some(StaticText("the purpose of its entries is unknown")),
        describe: |key, value| {
            let count = |what: &str, bytes: &[u8]| format!("{what} of {} bytes", bytes.len());
            (count("a key", key), count("a value", value))
        },
    };

    /// Decodes an entry and formats it with `to_text`. Falls back to showing the size if decoding fails, for example
    /// because another version wrote the entry.
    pub fn describe_decoded<K: DeserializeOwned, V: DeserializeOwned>(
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

/// Node-local hit and miss counters for a table.
#[derive(Debug, Default)]
pub(super) struct Counters {
    hits: AtomicU64,
    misses: AtomicU64,
}

impl Definition {
    /// Bit that marks a table ID as that of a lock table.
    pub(super) const LOCK_TABLE_BIT: u8 = 0x80;

    /// Returns the ID of the companion table that stores the locks for `id`.
    pub(super) fn lock_table_id(id: CacheId) -> CacheId {
        CacheId(id.0 | Self::LOCK_TABLE_BIT)
    }
}

impl Ttl {
    /// Returns the expiry as Unix time in microseconds, as stored in the Raft log, or `None` if there is none.
    pub(super) fn expires_at_micros(self) -> Option<i64> {
        match self {
            Self::Forever => None,
            Self::For(time) => Some(clock::unix_micros().saturating_add(duration_micros(time))),
            Self::Until(moment) => Some(moment.as_microsecond()),
        }
    }
}

impl Counters {
    pub(super) fn record(&self, is_hit: bool) {
        let counter = if is_hit { &self.hits } else { &self.misses };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns hits and misses.
    pub(super) fn read(&self) -> (u64, u64) {
        (self.hits.load(Ordering::Relaxed), self.misses.load(Ordering::Relaxed))
    }
}

pub(super) fn duration_micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}
