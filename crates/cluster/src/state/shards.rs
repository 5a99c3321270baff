//! A sharded copy-on-write hash table. Cloning it only increments one reference count per shard, and a shard is copied
//! when it is next modified, so holding a clone never blocks writers.

use std::hash::BuildHasher;
use std::sync::Arc;

use base::hash::RandomState;
use foldhash::fast::FixedState;
use hashbrown::HashTable;

use super::record::{EntryRef, Record};

/// Number of shards. With a million entries, copying one shard takes a fraction of a millisecond.
const SHARDS: usize = 256;

/// A cache's entries, indexed by key.
#[derive(Debug, Clone)]
pub(super) struct Shards {
    shards: Vec<Arc<HashTable<Record>>>,
    hasher: RandomState,
}

impl Default for Shards {
    fn default() -> Self {
        Self {
            shards: vec![Arc::default(); SHARDS],
            hasher: RandomState::default(),
        }
    }
}

impl PartialEq for Shards {
    fn eq(&self, other: &Self) -> bool {
        let is_in_other = |record: &Record| other.find(record.key()) == Some(record);
        self.len() == other.len() && self.records().all(is_in_other)
    }
}

impl Eq for Shards {}

fn shard_index(key: &[u8]) -> usize {
    let hash = FixedState::default().hash_one(key);
    usize::try_from(hash % SHARDS as u64).expect("index is less than SHARDS")
}

impl Shards {
    pub(super) fn get(&self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.find(key).map(Record::read)
    }

    /// Inserts an entry whose key is not already present.
    pub(super) fn insert(&mut self, entry: &EntryRef<'_>) {
        let hash = self.hasher.hash_one(entry.key);
        let hasher = self.hasher.clone();
        let shard = Arc::make_mut(&mut self.shards[shard_index(entry.key)]);
        shard.insert_unique(hash, Record::new(entry), |record| hasher.hash_one(record.key()));
    }

    /// Removes an entry. Checks for the key first, to avoid copying a shared shard needlessly.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Record> {
        self.find(key)?;
        let hash = self.hasher.hash_one(key);
        let shard = Arc::make_mut(&mut self.shards[shard_index(key)]);
        let found = shard.find_entry(hash, |record| record.key() == key).ok()?;
        Some(found.remove().0)
    }

    /// Removes and returns all matching entries.
    pub(super) fn extract_if(&mut self, matches: impl Fn(&EntryRef<'_>) -> bool) -> Vec<Record> {
        let mut removed = Vec::new();
        for shard in &mut self.shards {
            if shard.iter().any(|record| matches(&record.read())) {
                removed.extend(Arc::make_mut(shard).extract_if(|record| matches(&record.read())));
            }
        }
        removed
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = EntryRef<'_>> {
        self.records().map(Record::read)
    }

    fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.len()).sum()
    }

    fn records(&self) -> impl Iterator<Item = &Record> {
        self.shards.iter().flat_map(|shard| shard.iter())
    }

    fn find(&self, key: &[u8]) -> Option<&Record> {
        let hash = self.hasher.hash_one(key);
        self.shards[shard_index(key)].find(hash, |record| record.key() == key)
    }
}
