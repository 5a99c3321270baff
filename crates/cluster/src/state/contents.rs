//! Storage for one cache, with size accounting and indexes for eviction and expiry.
//!
//! An entry is either *owned* by a node and removed when that node leaves the cluster, or *shared*. Only shared entries
//! are evicted to make room.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::order::SortedIndex;
use super::record::EntryRef;
use super::shards::Shards;
use super::{Entry, SizeLimits};
use crate::NodeId;

/// Aggregate size of a set of entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    /// Number of entries.
    pub entries: u64,
    /// Total length of their keys and values.
    pub bytes: u64,
}

/// The entries and bookkeeping of one cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CacheContents {
    pub(super) shards: Shards,
    pub(super) limits: SizeLimits,
    /// Total number of writes, which serves as a logical clock for ordering shared entries.
    pub(super) write_count: i64,
    /// Highest `Entry::stamp` ever stored. The fencing token of a new lock must exceed it.
    pub(super) max_stamp: u64,
    /// Number of evicted entries.
    pub(super) eviction_count: u64,
    owned_size: Size,
    /// Number of entries that each node owns. Nodes without entries are not in the map.
    counts_by_owner: BTreeMap<NodeId, u64>,
    shared_size: Size,
    /// Keys of shared entries, oldest write first.
    eviction_order: SortedIndex,
    /// Keys of expiring entries, soonest first.
    expiry_order: SortedIndex,
}

/// Each eviction index chunk covers 1,024 consecutive writes.
const EVICTION_CHUNK_BITS: u32 = 10;
/// Each expiry index chunk covers about four seconds.
const EXPIRY_CHUNK_BITS: u32 = 22;

impl Default for CacheContents {
    fn default() -> Self {
        Self {
            shards: Shards::default(),
            limits: SizeLimits::default(),
            write_count: 0,
            max_stamp: 0,
            eviction_count: 0,
            owned_size: Size::default(),
            counts_by_owner: BTreeMap::new(),
            shared_size: Size::default(),
            eviction_order: SortedIndex::new(EVICTION_CHUNK_BITS),
            expiry_order: SortedIndex::new(EXPIRY_CHUNK_BITS),
        }
    }
}

impl CacheContents {
    pub(super) fn get(&self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.shards.get(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = EntryRef<'_>> {
        self.shards.iter()
    }

    /// Returns the shared entries, oldest first.
    pub(super) fn shared_by_age(&self) -> impl Iterator<Item = EntryRef<'_>> {
        self.eviction_order.iter().filter_map(|(_, key)| self.shards.get(key))
    }

    pub(super) fn size(&self) -> Size {
        self.owned_size + self.shared_size
    }

    /// Returns the number of entries that a node owns.
    pub(super) fn count_owned_by(&self, node: NodeId) -> u64 {
        self.counts_by_owner.get(&node).copied().unwrap_or(0)
    }

    /// Inserts or replaces an entry, making it the last to be evicted.
    pub(super) fn insert(&mut self, key: Bytes, entry: &Entry) {
        self.write_count += 1;
        self.insert_at(key, entry, self.write_count);
    }

    /// Inserts or replaces an entry at the given position in the eviction order.
    pub(super) fn insert_at(&mut self, key: Bytes, entry: &Entry, write_index: i64) {
        self.remove(&key);
        self.max_stamp = self.max_stamp.max(entry.stamp);
        let write_index = if entry.owner.is_none() { write_index } else { 0 };
        let entry_ref = EntryRef::new(&key, entry, write_index);
        *self.size_mut(&entry_ref) += Size::for_entry(&entry_ref);
        self.shards.insert(&entry_ref);
        if let Some(owner) = entry.owner {
            *self.counts_by_owner.entry(owner).or_default() += 1;
        }
        if let Some(at) = entry.expires_at_micros {
            self.expiry_order.insert(at, key.clone());
        }
        if entry.owner.is_none() {
            self.eviction_order.insert(write_index, key);
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let record = self.shards.remove(key)?;
        let entry_ref = record.read();
        self.untrack(&entry_ref);
        Some(entry_ref.to_entry())
    }

    /// Removes all entries that a node owns.
    pub(super) fn remove_owned_by(&mut self, node: NodeId) {
        if self.count_owned_by(node) == 0 {
            return;
        }
        for record in self.shards.extract_if(|entry| entry.owner == Some(node)) {
            self.untrack(&record.read());
        }
    }

    /// Returns the expiry time and key of the entry that expires first.
    pub(super) fn next_expiry(&self) -> Option<&(i64, Bytes)> {
        self.expiry_order.first()
    }

    /// Returns `true` if the entry would fit after evicting shared entries as needed.
    pub(super) fn has_room_for(&self, key: &[u8], entry: &Entry) -> bool {
        let mut owned = self.owned_size;
        if let Some(existing) = self.get(key).filter(|existing| existing.owner.is_some()) {
            owned -= Size::for_entry(&existing);
        }
        (owned + Size::for_entry(&EntryRef::new(key, entry, 0))).fits(self.limits)
    }

    /// Evicts the oldest shared entry if a limit is exceeded, sparing the given key.
    pub(super) fn evict(&mut self, except: Option<&Bytes>) -> Option<(Bytes, Entry)> {
        if self.size().fits(self.limits) {
            return None;
        }
        let key = self
            .eviction_order
            .iter()
            .map(|(_, key)| key)
            .find(|key| Some(*key) != except)?;
        let key = key.clone();
        let entry = self.remove(&key)?;
        self.eviction_count += 1;
        Some((key, entry))
    }

    /// Updates the sizes and indexes after an entry has been removed from its shard.
    fn untrack(&mut self, entry: &EntryRef<'_>) {
        *self.size_mut(entry) -= Size::for_entry(entry);
        if let Some(owner) = entry.owner
            && let Some(count) = self.counts_by_owner.get_mut(&owner)
        {
            *count -= 1;
            if *count == 0 {
                self.counts_by_owner.remove(&owner);
            }
        }
        if let Some(at) = entry.expires_at_micros {
            self.expiry_order.remove(at, entry.to_key());
        }
        if entry.owner.is_none() {
            self.eviction_order.remove(entry.write_index, entry.to_key());
        }
    }

    fn size_mut(&mut self, entry: &EntryRef<'_>) -> &mut Size {
        match entry.owner {
            Some(_) => &mut self.owned_size,
            None => &mut self.shared_size,
        }
    }
}

impl Size {
    fn for_entry(entry: &EntryRef<'_>) -> Self {
        Self {
            entries: 1,
            bytes: (entry.key.len() + entry.value.len()) as u64,
        }
    }

    fn fits(self, limits: SizeLimits) -> bool {
        limits.entries.is_none_or(|max| self.entries <= max) && limits.bytes.is_none_or(|max| self.bytes <= max)
    }
}

impl std::ops::Add for Size {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            entries: self.entries + other.entries,
            bytes: self.bytes + other.bytes,
        }
    }
}

impl std::ops::AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl std::ops::SubAssign for Size {
    fn sub_assign(&mut self, other: Self) {
        self.entries -= other.entries;
        self.bytes -= other.bytes;
    }
}
