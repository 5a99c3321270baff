//! The table of senders of one node. It has a fixed size, and forgets counts after an hour.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    time::Instant,
};

use parking_lot::Mutex;

use super::{SenderCounts, SenderKind};

/// Length of a period in seconds. The table has the current period and the one before it.
const PERIOD_SECONDS: u64 = 1800;
/// Number of parts with a lock of their own.
const SHARDS: u8 = 16;
/// Maximum number of origins in a part. The whole table takes about 5 MB when it is full.
const SHARD_ORIGINS_MAX: usize = 256;

/// Counts by origin.
pub(super) struct Table {
    shards: Vec<Mutex<HashMap<String, Entry>>>,
    hasher: RandomState,
    started_at: Instant,
}

struct Entry {
    /// Number of the period of `current`.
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

    /// Changes the current counts of an origin.
    pub(super) fn change(&self, origin: &str, kind: SenderKind, now: Instant, change: impl FnOnce(&mut SenderCounts)) {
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
        if shard.len() >= SHARD_ORIGINS_MAX {
            remove_lighter_half(&mut shard, period);
        }
        let mut entry = Entry {
            period,
            current: SenderCounts::new(origin, kind),
            previous: None,
        };
        change(&mut entry.current);
        shard.insert(origin.to_owned(), entry);
    }

    /// The recent counts of all origins, in no order.
    pub(super) fn list(&self, now: Instant) -> Vec<SenderCounts> {
        let (period, mut all) = (self.period(now), Vec::new());
        for shard in &self.shards {
            all.extend(shard.lock().values().filter_map(|entry| entry.recent(period)));
        }
        all
    }

    fn period(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.started_at).as_secs() / PERIOD_SECONDS
    }
}

/// Makes room. The busiest origins stay however many others come, and a new one has time to gather counts.
fn remove_lighter_half(shard: &mut HashMap<String, Entry>, period: u64) {
    let mut entries: Vec<_> = shard.drain().collect();
    entries.sort_by_cached_key(|(_, entry)| entry.recent(period).map(|counts| counts.weight()));
    shard.extend(entries.into_iter().skip(SHARD_ORIGINS_MAX / 2));
}

impl Entry {
    /// Counts of this period and the one before it; `None` if all are older.
    fn recent(&self, period: u64) -> Option<SenderCounts> {
        let mut sum = (self.period + 1 >= period).then(|| self.current.clone())?;
        if let Some(previous) = self.previous.as_ref().filter(|_| self.period >= period) {
            sum.add(previous);
        }
        Some(sum)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn count(table: &Table, origin: &str, now: Instant) {
        table.change(origin, SenderKind::Domain, now, |counts| counts.stanzas += 1);
    }

    #[test]
    fn counts_are_forgotten_after_an_hour() {
        let start = Instant::now();
        let (table, at) = (Table::new(start), |minutes: u64| {
            start + Duration::from_secs(minutes * 60)
        });
        let stanzas = |minutes| table.list(at(minutes)).first().map(|counts| counts.stanzas);
        count(&table, "a.example", at(1));
        count(&table, "a.example", at(31));
        assert_eq!([59, 61, 91].map(stanzas), [Some(2), Some(1), None]);
        count(&table, "a.example", at(95));
        assert_eq!(stanzas(95), Some(1));
    }

    #[test]
    fn a_flood_of_origins_pushes_out_neither_an_earlier_busy_one_nor_a_later_one() {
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
        assert!(all.len() <= usize::from(SHARDS) * SHARD_ORIGINS_MAX);
        let stanzas = |origin: &str| all.iter().find(|it| it.origin == origin).map(|it| it.stanzas);
        assert_eq!(stanzas("earlier.example"), Some(20));
        assert!(stanzas("later.example") > Some(900));
    }
}
