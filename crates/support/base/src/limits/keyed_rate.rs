//! A rate for each of many senders.

use std::{
    borrow::Borrow,
    collections::HashMap,
    fmt,
    hash::Hash,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::limits::{Limit, Rate, RateLimit, limit::Meter};

/// Keys that are remembered, about one megabyte of short ones.
const KEYS_MAX: usize = 14_000;

/// One token bucket for each key. The rate is given with each call, so that it can follow a property.
///
/// A key whose bucket is full again is forgotten. If there are too many others, those that owe least are forgotten, too.
/// So invented keys neither fill the memory, nor shut a new key out, nor clear the debt of a heavy sender.
pub struct KeyedRate<K> {
    /// Time at which the bucket of each key is full again.
    full_at: Mutex<HashMap<K, Instant>>,
    /// Its gauge has the number of keys.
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

    /// [`RateLimit::spend`] for the bucket of a key. A delay is counted as a refusal.
    pub fn spend<Q>(&self, key: &Q, rate: Rate, now: Instant, amount: usize) -> Duration
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = K> + ?Sized,
    {
        let delay = self.change(key, rate, now, |bucket| bucket.spend(now, amount));
        if !delay.is_zero() {
            self.meter.refusals.increment();
        }
        delay
    }

    /// [`RateLimit::try_spend`] for the bucket of a key.
    ///
    /// # Errors
    /// The time until the amount is free. The refusal is counted.
    pub fn try_spend<Q>(&self, key: &Q, rate: Rate, now: Instant, amount: usize) -> Result<(), Duration>
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = K> + ?Sized,
    {
        let spent = self.change(key, rate, now, |bucket| bucket.try_spend(now, amount));
        spent.inspect_err(|_| self.meter.refusals.increment())
    }

    /// A copy of the bucket of a key. Use it to ask several rates before any of them is charged.
    pub fn bucket<Q>(&self, key: &Q, rate: Rate) -> RateLimit
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ?Sized,
    {
        let full_at = self.full_at.lock().get(key).copied();
        RateLimit { rate, full_at }
    }

    /// Takes over the debt of a bucket, if it is greater than that of the key.
    pub fn merge<Q>(&self, key: &Q, other: RateLimit, now: Instant)
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = K> + ?Sized,
    {
        self.change(key, other.rate, now, |bucket| bucket.merge(other));
    }

    fn change<Q, T>(&self, key: &Q, rate: Rate, now: Instant, change: impl FnOnce(&mut RateLimit) -> T) -> T
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = K> + ?Sized,
    {
        let mut table = self.full_at.lock();
        let known = table.get_mut(key);
        let full_at = known.as_deref().copied();
        let mut bucket = RateLimit { rate, full_at };
        let result = change(&mut bucket);
        match (known, bucket.full_at.filter(|at| *at > now)) {
            (Some(known), Some(full_at)) => *known = full_at,
            (None, Some(full_at)) => {
                if table.len() >= table.capacity().min(KEYS_MAX) {
                    self.make_room(&mut table, now);
                }
                table.insert(key.to_owned(), full_at);
                self.meter.used.add(1);
            }
            (_, None) => {}
        }
        result
    }

    /// Forgets keys, and leaves room for as many new ones as are left. So the next pass over the table is far away.
    fn make_room(&self, table: &mut HashMap<K, Instant>, now: Instant) {
        let before = table.len();
        table.retain(|_, full_at| *full_at > now);
        if table.len() > KEYS_MAX / 2 {
            let mut times: Vec<Instant> = table.values().copied().collect();
            let last_forgotten = *times.select_nth_unstable(table.len() - KEYS_MAX / 2 - 1).1;
            table.retain(|_, full_at| *full_at > last_forgotten);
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
    use crate::limits::limit::FOR_TESTS;

    const RATE: Rate = Rate::per_second(10, 5);

    #[test]
    fn a_fast_sender_is_refused_until_its_rate_allows_more_and_others_are_not() {
        let (rates, start) = (KeyedRate::<String>::new(&FOR_TESTS), Instant::now());
        let count = |key: &str, rate, at| (0..100).filter(|_| rates.try_spend(key, rate, at, 1).is_ok()).count();
        assert_eq!(count("a", RATE, start), 5);
        assert_eq!(count("b", RATE, start), 5);
        assert_eq!(count("a", RATE, start + Duration::from_millis(200)), 2);
        assert_eq!(count("a", Rate::UNLIMITED, start), 100);
    }

    #[test]
    fn a_bucket_that_is_put_back_keeps_the_greater_debt() {
        let (rates, start) = (KeyedRate::new(&FOR_TESTS), Instant::now());
        for amount in [7, 1] {
            let mut bucket = RateLimit::new(RATE);
            bucket.spend(start, amount);
            rates.merge(&1, bucket, start);
        }
        assert_eq!(rates.bucket(&1, RATE).wait(start), Duration::from_millis(200));
        assert_eq!(rates.spend(&1, RATE, start, 1), Duration::from_millis(300));
    }

    #[test]
    fn invented_keys_neither_fill_the_memory_nor_clear_a_debt() {
        let (rates, start) = (KeyedRate::new(&FOR_TESTS), Instant::now());
        assert_eq!(rates.try_spend(&0, RATE, start, 5), Ok(()));
        for key in 1..5 * KEYS_MAX {
            assert_eq!(rates.try_spend(&key, RATE, start, 1), Ok(()));
            assert!(rates.full_at.lock().len() <= KEYS_MAX);
        }
        assert!(rates.try_spend(&0, RATE, start, 1).is_err());
    }

    #[test]
    fn quiet_keys_are_forgotten() {
        let (rates, start) = (KeyedRate::new(&FOR_TESTS), Instant::now());
        for key in 0..1000 {
            rates.spend(&key, RATE, start + Duration::from_secs(key), 1);
        }
        assert!(rates.full_at.lock().len() < 10);
    }
}
