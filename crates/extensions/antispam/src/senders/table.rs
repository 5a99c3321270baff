//! A node's bounded table of sender counters, which expire after an hour. There is one entry per origin, such as a
//! local account or a remote domain.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    time::Instant,
};

use parking_lot::Mutex;

use super::{SenderCounts, SenderKind};

/// Length of a counting period. The table keeps the current and the previous period.
const PERIOD_SECONDS: u64 = 1800;
/// Number of independently locked shards.
const SHARDS: u8 = 16;
/// Maximum number of origins per shard. A full table uses about 5 MB.
const MAX_SHARD_ORIGINS: usize = 256;

/// Counters keyed by origin.
pub(super) struct Table {
    shards: Vec<Mutex<HashMap<String, Entry>>>,
    hasher: RandomState,
    started_at: Instant,
}

struct Entry {
    /// Index of the period that `current` covers.
    period: u64,
    current: SenderCounts,
    previous: Option<Box<SenderCounts>>,
}

impl Table {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            hasher: RandomState::new(),
            started_at: now,
        }
    }

    /// Updates an origin's counters for the current period.
    pub(super) fn update(&self, origin: &str, kind: SenderKind, now: Instant, change: impl FnOnce(&mut SenderCounts)) {
        let period = self.period(now);
        let [byte, ..] = self.hasher.hash_one(origin).to_le_bytes();
        let mut shard = self.shards[usize::from(byte % SHARDS)].lock();
        if let Some(entry) = shard.get_mut(origin) {
            if entry.period < period {
                let ended = std::mem::replace(&mut entry.current, SenderCounts::new(origin, kind));
                entry.previous = (entry.period + 1 == period).then(|| Box::new(ended));
                entry.period = period;
            }
            return change(&mut entry.current);
        }

        if shard.len() >= MAX_SHARD_ORIGINS {
            evict_least_active(&mut shard, period);
        }
        let mut entry = Entry {
            period,
            current: SenderCounts::new(origin, kind),
            previous: None,
        };
        change(&mut entry.current);
        shard.insert(origin.to_owned(), entry);
    }

    /// Returns the recent counters for all origins, in arbitrary order.
    pub(super) fn list(&self, now: Instant) -> Vec<SenderCounts> {
        let period = self.period(now);
        let mut all = Vec::new();
        for shard in &self.shards {
            all.extend(shard.lock().values().filter_map(|entry| entry.recent(period)));
        }
        all
    }

    fn period(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.started_at).as_secs() / PERIOD_SECONDS
    }
}

/// Evicts the less active half of a shard. The busiest origins survive any number of newcomers, and each newcomer has
/// time to accumulate counts before the next eviction.
fn evict_least_active(shard: &mut HashMap<String, Entry>, period: u64) {
    let mut entries: Vec<_> = shard.drain().collect();
    entries.sort_by_cached_key(|(_, entry)| entry.recent(period).map(|counts| counts.weight()));
    shard.extend(entries.into_iter().skip(MAX_SHARD_ORIGINS / 2));
}

impl Entry {
    /// Sums the counters for `period` and the one before it. Returns `None` if the entry has expired.
    fn recent(&self, period: u64) -> Option<SenderCounts> {
        let mut sum = (self.period + 1 >= period).then(|| self.current.clone())?;
        if self.period >= period
            && let Some(previous) = &self.previous
        {
            sum.merge(previous);
        }
        Some(sum)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn count(table: &Table, origin: &str, now: Instant) {
        table.update(origin, SenderKind::Domain, now, |counts| counts.stanzas += 1);
    }

    #[test]
    fn counts_expire_after_one_hour() {
        let start = Instant::now();
        let table = Table::new(start);
        let at = |minutes: u64| start + Duration::from_secs(minutes * 60);
        let stanzas = |minutes| table.list(at(minutes)).first().map(|counts| counts.stanzas);
        count(&table, "a.example", at(1));
        count(&table, "a.example", at(31));
        assert_eq!([59, 61, 91].map(stanzas), [Some(2), Some(1), None]);
        count(&table, "a.example", at(95));
        assert_eq!(stanzas(95), Some(1));
    }

    #[test]
    fn flood_of_origins_does_not_evict_busy_ones() {
        let now = Instant::now();
        let table = Table::new(now);
        (0..20).for_each(|_| count(&table, "earlier.example", now));
        for number in 0..30_000 {
            count(&table, &format!("{number}.example"), now);
            if number >= 20_000 && number % 10 == 0 {
                count(&table, "later.example", now);
            }
        }
        let all = table.list(now);
        assert!(all.len() <= usize::from(SHARDS) * MAX_SHARD_ORIGINS);
        let stanzas = |origin: &str| {
            all.iter()
                .find(|counts| counts.origin == origin)
                .map(|counts| counts.stanzas)
        };
        assert_eq!(stanzas("earlier.example"), Some(20));
        assert!(stanzas("later.example") > Some(900));
    }
}
