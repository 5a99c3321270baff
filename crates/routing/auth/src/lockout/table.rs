//! A map with expiring entries and a maximum size.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use jiff::Timestamp;

/// Minimum interval between expiry sweeps of a full table.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Holds at most `capacity` entries, each with its own expiry time.
pub(super) struct Table<K, V> {
    entries: HashMap<K, Entry<V>, base::hash::RandomState>,
    capacity: usize,
    swept_at: Timestamp,
}

struct Entry<V> {
    value: V,
    expires_at: Timestamp,
}

impl<K: Hash + Eq + Copy, V: Default> Table<K, V> {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            entries: HashMap::default(),
            capacity,
            swept_at: Timestamp::MIN,
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, key: &K, now: Timestamp) -> Option<&V> {
        self.entries
            .get(key)
            .filter(|entry| entry.is_valid(now))
            .map(|entry| &entry.value)
    }

    pub(super) fn get_mut(&mut self, key: &K, now: Timestamp) -> Option<&mut V> {
        self.entries
            .get_mut(key)
            .filter(|entry| entry.is_valid(now))
            .map(|entry| &mut entry.value)
    }

    /// Returns the value for `key`, inserting the default if it is absent. An existing entry keeps its expiry time.
    pub(super) fn entry(&mut self, key: K, now: Timestamp, expires_at: Timestamp) -> &mut V {
        if self.get(&key, now).is_none() {
            self.replace(key, V::default(), now, expires_at);
        }
        &mut self
            .entries
            .get_mut(&key)
            .expect("the entry existed or was just inserted")
            .value
    }

    /// Inserts or overwrites an entry, with a new expiry time.
    pub(super) fn replace(&mut self, key: K, value: V, now: Timestamp, expires_at: Timestamp) {
        if self.entries.len() >= self.capacity && !self.entries.contains_key(&key) {
            self.make_room(now);
        }
        self.entries.insert(key, Entry { value, expires_at });
    }

    /// Returns all unexpired entries with their expiry times.
    pub(super) fn to_vec(&self, now: Timestamp) -> Vec<(K, V, Timestamp)>
    where
        V: Clone,
    {
        let valid = self.entries.iter().filter(|(_, entry)| entry.is_valid(now));
        valid
            .map(|(key, entry)| (*key, entry.value.clone(), entry.expires_at))
            .collect()
    }

    pub(super) fn retain(&mut self, should_keep: impl Fn(&K) -> bool) {
        self.entries.retain(|key, _| should_keep(key));
    }

    /// Removes expired entries or, failing that, an arbitrary one. The randomized hasher makes the choice
    /// unpredictable.
    fn make_room(&mut self, now: Timestamp) {
        if now >= self.swept_at + SWEEP_INTERVAL {
            self.swept_at = now;
            self.entries.retain(|_, entry| entry.is_valid(now));
        }
        if self.entries.len() >= self.capacity
            && let Some(key) = self.entries.keys().next().copied()
        {
            self.entries.remove(&key);
        }
    }
}

impl<V> Entry<V> {
    fn is_valid(&self, now: Timestamp) -> bool {
        now < self.expires_at
    }
}

#[cfg(test)]
mod tests {
    use storage::time;

    use super::*;

    #[test]
    fn entries_expire_and_can_be_created_again() {
        let mut table: Table<u32, u32> = Table::new(10);
        *table.entry(1, time(0), time(100)) += 1;
        *table.entry(1, time(50), time(150)) += 1;
        assert_eq!(table.get(&1, time(99)), Some(&2));
        assert_eq!(
            table.get(&1, time(100)),
            None,
            "updating an entry must not extend its expiry time"
        );
        *table.entry(1, time(100), time(200)) += 1;
        assert_eq!(table.get(&1, time(199)), Some(&1));
    }

    #[test]
    fn full_table_evicts_expired_entries_first_and_stays_bounded() {
        let mut table: Table<u32, u32> = Table::new(100);
        for key in 0..100 {
            table.replace(key, key, time(0), time(if key < 50 { 10 } else { 1_000_000_000 }));
        }
        table.replace(100, 100, time(20), time(1_000_000_000));
        assert_eq!(table.entries.len(), 51);
        for key in 101..10_000 {
            table.replace(key, key, time(20), time(1_000_000_000));
        }
        assert_eq!(table.entries.len(), 100);
        assert_eq!(table.get(&9_999, time(20)), Some(&9_999));
    }
}
