//! An index of keys sorted by an integer, such as write order or expiry time. Like `Shards`, it is split into
//! copy-on-write chunks to make cloning cheap.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

type Chunk = BTreeSet<(i64, Bytes)>;

/// A sorted set of (number, key) pairs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SortedIndex {
    /// Chunks, keyed by `number >> bits`.
    chunks: BTreeMap<i64, Arc<Chunk>>,
    /// Base-2 logarithm of the range that each chunk covers.
    bits: u32,
}

impl SortedIndex {
    /// Creates an empty index in which each chunk covers 2^`bits` numbers.
    pub(super) fn new(bits: u32) -> Self {
        Self {
            chunks: BTreeMap::new(),
            bits,
        }
    }

    pub(super) fn insert(&mut self, number: i64, key: Bytes) {
        let chunk = self.chunks.entry(number >> self.bits).or_default();
        Arc::make_mut(chunk).insert((number, key));
    }

    pub(super) fn remove(&mut self, number: i64, key: Bytes) {
        let chunk_id = number >> self.bits;
        let Some(chunk) = self.chunks.get_mut(&chunk_id) else {
            return;
        };
        Arc::make_mut(chunk).remove(&(number, key));
        if chunk.is_empty() {
            self.chunks.remove(&chunk_id);
        }
    }

    /// Returns the pair with the lowest number, breaking ties by key.
    pub(super) fn first(&self) -> Option<&(i64, Bytes)> {
        self.chunks.first_key_value()?.1.first()
    }

    /// Iterates in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &(i64, Bytes)> {
        self.chunks.values().flat_map(|chunk| chunk.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_sorted_by_number() {
        let mut order = SortedIndex::new(2);
        for number in [9, 1, 5, -3, 4, 1] {
            order.insert(number, Bytes::from(number.to_string()));
        }
        let copy = order.clone();
        order.remove(-3, Bytes::from("-3"));
        order.remove(4, Bytes::from("no such key"));
        let numbers = |order: &SortedIndex| order.iter().map(|(number, _)| *number).collect::<Vec<_>>();
        assert_eq!(numbers(&order), [1, 4, 5, 9]);
        assert_eq!(numbers(&copy), [-3, 1, 4, 5, 9], "clone should be unaffected");
        assert_eq!(order.first().map(|(number, _)| *number), Some(1));
    }
}
