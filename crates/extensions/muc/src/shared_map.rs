//! A sorted copy-on-write map. Clones share all entries except those in modified chunks.

use std::{borrow::Borrow, sync::Arc};

/// Maximum number of entries per chunk. Modifying a shared chunk copies it.
const MAX_CHUNK_LEN: usize = 128;

/// A map that is sorted by key and cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct SharedMap<K, V> {
    /// Consecutive, non-empty runs of the sorted entries.
    chunks: Vec<Arc<Vec<(K, V)>>>,
    len: usize,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
        }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let chunk = self.chunks.get(self.chunk_index(key))?;
        let position = find(chunk, key).ok()?;
        Some(&chunk[position].1)
    }

    /// Inserts an entry, replacing any with the same key.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        if self.chunks.is_empty() {
            self.chunks.push(Arc::default());
        }
        let index = self.chunk_index(&key);
        let chunk = Arc::make_mut(&mut self.chunks[index]);
        match find(chunk, &key) {
            Ok(position) => chunk[position].1 = value,
            Err(position) => {
                chunk.insert(position, (key, value));
                self.len += 1;
            }
        }
        if chunk.len() > MAX_CHUNK_LEN {
            let rest = chunk.split_off(MAX_CHUNK_LEN / 2);
            self.chunks.insert(index + 1, Arc::new(rest));
        }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let index = self.chunk_index(key);
        let chunk = self.chunks.get_mut(index)?;
        let position = find(chunk, key).ok()?;
        let chunk = Arc::make_mut(chunk);
        let (_, value) = chunk.remove(position);
        if chunk.is_empty() {
            self.chunks.remove(index);
        }
        self.len -= 1;
        Some(value)
    }

    /// Iterates over all entries in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    /// Iterates over the entries whose keys are greater than or equal to `key`.
    pub(crate) fn iter_from<Q: Ord + ?Sized>(&self, key: &Q) -> impl Iterator<Item = &(K, V)>
    where
        K: Borrow<Q>,
    {
        let index = self.chunk_index(key);
        let first = self.chunks.get(index);
        let offset = first.map_or(0, |chunk| find(chunk, key).unwrap_or_else(|position| position));
        let chunks = self.chunks.iter().skip(index);
        chunks.flat_map(|chunk| chunk.iter()).skip(offset)
    }

    /// Returns the index of the chunk that contains `key`, or that it would be inserted into.
    fn chunk_index<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        let begins_before = |chunk: &Arc<Vec<(K, V)>>| {
            let first = chunk.first();
            first.is_none_or(|(first, _)| key.cmp(first.borrow()).is_ge())
        };
        self.chunks.partition_point(begins_before).saturating_sub(1)
    }
}

/// Returns the position of `key` in a chunk, or its insertion point as the error.
fn find<K: Borrow<Q>, V, Q: Ord + ?Sized>(chunk: &[(K, V)], key: &Q) -> Result<usize, usize> {
    chunk.binary_search_by(|(entry_key, _)| key.cmp(entry_key.borrow()).reverse())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn check(map: &SharedMap<u32, u32>, expected: &BTreeMap<u32, u32>) {
        let entries = map.iter().copied();
        assert!(entries.eq(expected.iter().map(|(key, value)| (*key, *value))));
        assert_eq!(map.len(), expected.len());
    }

    #[test]
    fn matches_btree_map_and_clones_are_isolated() {
        let mut map = SharedMap::<u32, u32>::default();
        let mut expected = BTreeMap::<u32, u32>::new();
        let mut copies = Vec::new();
        for step in 0..20_000_u32 {
            // Visits each of 2,003 keys about ten times, in scrambled order.
            let key = step.wrapping_mul(7919) % 2003;
            if step.is_multiple_of(3) || step > 15_000 {
                assert_eq!(map.remove(&key), expected.remove(&key));
            } else {
                map.insert(key, step);
                expected.insert(key, step);
            }
            assert_eq!(map.get(&key), expected.get(&key));
            if step.is_multiple_of(2500) {
                let keys = map.iter_from(&key).map(|(key, _)| *key);
                assert!(keys.eq(expected.range(key..).map(|(key, _)| *key)));
                copies.push((map.clone(), expected.clone()));
            }
        }
        copies.push((map, expected));
        for (map, expected) in &copies {
            check(map, expected);
        }
    }
}
