//! Per-key rate limiting with bounded memory.

use std::{
    borrow::Borrow,
    collections::HashMap,
    fmt,
    hash::Hash,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::limits::{Limit, Rate, RateLimit, limit::Meter};

/// Maximum number of tracked keys, which takes about 1 MB if the keys are short.
const MAX_KEYS: usize = 14_000;

/// A token bucket per key. The rate is passed to each call so that property changes take effect immediately.
///
/// Keys are evicted once their bucket has refilled. If too many remain, those with the least debt (the time a bucket
/// needs to refill) are evicted as well. A flood of bogus keys therefore cannot exhaust memory, lock out new keys or
/// clear a heavy sender's debt.
pub struct KeyedRate<K> {
    /// Time at which each key's bucket will have refilled.
    full_at: Mutex<HashMap<K, Instant>>,
    /// Reports the number of tracked keys as the limit's usage.
    meter: Meter,
}

impl<K: Eq + Hash> KeyedRate<K> {
    /// Creates a table in which all buckets are full.
    #[must_use]
    pub fn new(limit: &Limit) -> Self {
        Self {
            full_at: Mutex::default(),
            meter: Meter::new(limit),
        }
    }

    /// Calls [`RateLimit::spend`] on the bucket for `key`. A nonzero delay counts as a rejection.
    pub fn spend<Q>(&self, key: &Q, rate: Rate, now: Instant, amount: usize) -> Duration
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = K> + ?Sized,
    {
        let delay = self.update_bucket(key, rate, now, |bucket| bucket.spend(now, amount));
        if !delay.is_zero() {
            self.meter.rejections.increment();
        }
        delay
    }

    /// Calls [`RateLimit::try_spend`] on the bucket for `key`.
    ///
    /// # Errors
    /// Returns the time until `amount` is available, and counts a rejection.
    pub fn try_spend<Q>(&self, key: &Q, rate: Rate, now: Instant, amount: usize) -> Result<(), Duration>
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = K> + ?Sized,
    {
        let spent = self.update_bucket(key, rate, now, |bucket| bucket.try_spend(now, amount));
        spent.inspect_err(|_| self.meter.rejections.increment())
    }

    /// Returns a copy of the bucket for `key`, so that several limits can be checked before any is charged.
    pub fn bucket<Q>(&self, key: &Q, rate: Rate) -> RateLimit
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ?Sized,
    {
        let full_at = self.full_at.lock().get(key).copied();
        RateLimit { rate, full_at }
    }

    /// Merges `other` into the bucket for `key`, keeping the larger debt.
    pub fn merge<Q>(&self, key: &Q, other: RateLimit, now: Instant)
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = K> + ?Sized,
    {
        self.update_bucket(key, other.rate, now, |bucket| bucket.merge(other));
    }

    fn update_bucket<Q, T>(&self, key: &Q, rate: Rate, now: Instant, change: impl FnOnce(&mut RateLimit) -> T) -> T
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = K> + ?Sized,
    {
        let mut table = self.full_at.lock();
        let entry = table.get_mut(key);
        let full_at = entry.as_deref().copied();
        let mut bucket = RateLimit { rate, full_at };
        let result = change(&mut bucket);

        match (entry, bucket.full_at.filter(|at| *at > now)) {
            (Some(entry), Some(full_at)) => *entry = full_at,
            (None, Some(full_at)) => {
                if table.len() >= table.capacity().min(MAX_KEYS) {
                    self.evict(&mut table, now);
                }
                table.insert(key.to_owned(), full_at);
                self.meter.used.add(1);
            }
            (_, None) => {}
        }
        result
    }

    /// Evicts keys, then sizes the table to twice the remaining count to amortize the cost of the scan.
    fn evict(&self, table: &mut HashMap<K, Instant>, now: Instant) {
        let before = table.len();
        table.retain(|_, full_at| *full_at > now);
        if table.len() > MAX_KEYS / 2 {
            let mut times: Vec<Instant> = table.values().copied().collect();
            let cutoff = *times.select_nth_unstable(table.len() - MAX_KEYS / 2 - 1).1;
            table.retain(|_, full_at| *full_at > cutoff);
        }
        self.meter.used.subtract(before - table.len());
        table.shrink_to(2 * table.len());
        table.reserve(table.len());
    }
}

impl<K> Drop for KeyedRate<K> {
    fn drop(&mut self) {
        self.meter.used.subtract(self.full_at.get_mut().len());
    }
}

impl<K> fmt::Debug for KeyedRate<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyedRate").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::limit::TEST_LIMIT;

    const RATE: Rate = Rate::per_second(10, 5);

    #[test]
    fn fast_sender_is_throttled_without_affecting_others() {
        let rates = KeyedRate::<String>::new(&TEST_LIMIT);
        let start = Instant::now();
        let count = |key: &str, rate, at| (0..100).filter(|_| rates.try_spend(key, rate, at, 1).is_ok()).count();
        assert_eq!(count("a", RATE, start), 5);
        assert_eq!(count("b", RATE, start), 5);
        assert_eq!(count("a", RATE, start + Duration::from_millis(200)), 2);
        assert_eq!(count("a", Rate::UNLIMITED, start), 100);
    }

    #[test]
    fn merge_keeps_larger_debt() {
        let rates = KeyedRate::new(&TEST_LIMIT);
        let start = Instant::now();
        for amount in [7, 1] {
            let mut bucket = RateLimit::new(RATE);
            bucket.spend(start, amount);
            rates.merge(&1, bucket, start);
        }
        assert_eq!(rates.bucket(&1, RATE).wait(start), Duration::from_millis(200));
        assert_eq!(rates.spend(&1, RATE, start, 1), Duration::from_millis(300));
    }

    #[test]
    fn key_flood_cannot_exhaust_memory_or_clear_debt() {
        let rates = KeyedRate::new(&TEST_LIMIT);
        let start = Instant::now();
        assert_eq!(rates.try_spend(&0, RATE, start, 5), Ok(()));
        for key in 1..5 * MAX_KEYS {
            assert_eq!(rates.try_spend(&key, RATE, start, 1), Ok(()));
            assert!(rates.full_at.lock().len() <= MAX_KEYS);
        }
        assert!(rates.try_spend(&0, RATE, start, 1).is_err());
    }

    #[test]
    fn idle_keys_are_evicted() {
        let rates = KeyedRate::new(&TEST_LIMIT);
        let start = Instant::now();
        for key in 0..1000 {
            rates.spend(&key, RATE, start + Duration::from_secs(key), 1);
        }
        assert!(rates.full_at.lock().len() < 10);
    }
}
