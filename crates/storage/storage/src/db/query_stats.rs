//! Slow statement tracking.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use parking_lot::Mutex;

use crate::{Clock, SystemClock};

/// Maximum number of statements tracked. The least recently seen is evicted to make room.
const MAX_SLOW_STATEMENTS: usize = 100;
/// Default threshold at which a statement counts as slow.
const DEFAULT_THRESHOLD_MILLIS: u64 = 500;

/// Statistics for one slow statement. Never includes parameter values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowStatement {
    /// The SQL as written in the source, with `?` placeholders.
    pub statement: &'static str,
    /// Number of slow executions.
    pub count: u64,
    /// Worst latency, including the wait for a connection.
    pub worst_micros: u64,
    /// Time of the last slow execution.
    pub last_at: Timestamp,
}

/// This process's slow statement statistics.
#[derive(Debug)]
pub(crate) struct QueryStats {
    slow: Mutex<HashMap<&'static str, SlowStatement>>,
    slow_millis: AtomicU64,
}

impl Default for QueryStats {
    fn default() -> Self {
        Self {
            slow: Mutex::default(),
            slow_millis: AtomicU64::new(DEFAULT_THRESHOLD_MILLIS),
        }
    }
}

impl QueryStats {
    /// Sets the threshold at which a statement counts as slow.
    pub(crate) fn set_slow_millis(&self, millis: u64) {
        self.slow_millis.store(millis, Ordering::Relaxed);
    }

    pub(crate) fn slow_millis(&self) -> u64 {
        self.slow_millis.load(Ordering::Relaxed)
    }

    /// Records a finished statement if it was slow.
    pub(crate) fn record(&self, statement: &'static str, started: Instant) {
        let elapsed = started.elapsed();
        if elapsed >= Duration::from_millis(self.slow_millis()) {
            self.record_slow(statement, elapsed);
        }
    }

    fn record_slow(&self, statement: &'static str, elapsed: Duration) {
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        tracing::debug!(statement, millis, "slow statement");
        let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        let mut slow = self.slow.lock();
        if slow.len() >= MAX_SLOW_STATEMENTS && !slow.contains_key(statement) {
            let oldest = slow.values().min_by_key(|slow| slow.last_at).map(|slow| slow.statement);
            oldest.and_then(|oldest| slow.remove(oldest));
        }
        let entry = slow.entry(statement).or_insert(SlowStatement {
            statement,
            count: 0,
            worst_micros: 0,
            last_at: Timestamp::UNIX_EPOCH,
        });
        entry.count += 1;
        entry.worst_micros = entry.worst_micros.max(micros);
        entry.last_at = SystemClock.now();
    }

    /// Returns the tracked statements, slowest first.
    pub(crate) fn slow_statements(&self) -> Vec<SlowStatement> {
        let mut slow: Vec<_> = self.slow.lock().values().cloned().collect();
        slow.sort_by(|a, b| (b.worst_micros, a.statement).cmp(&(a.worst_micros, b.statement)));
        slow
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const STATEMENTS: [&str; 3] = ["SELECT a", "SELECT b", "SELECT c"];

    #[test]
    fn slow_statements_are_counted_and_sorted_by_duration() {
        let stats = QueryStats::default();
        stats.record_slow(STATEMENTS[0], Duration::from_millis(700));
        stats.record_slow(STATEMENTS[1], Duration::from_millis(900));
        stats.record_slow(STATEMENTS[0], Duration::from_millis(600));
        let slow = stats.slow_statements();
        let entries: Vec<_> = slow
            .iter()
            .map(|slow| (slow.statement, slow.count, slow.worst_micros))
            .collect();
        assert_eq!(entries, [("SELECT b", 1, 900_000), ("SELECT a", 2, 700_000)]);
    }

    #[test]
    fn fast_statements_are_not_recorded() {
        let stats = QueryStats::default();
        stats.record(STATEMENTS[0], Instant::now());
        assert_eq!(stats.slow_statements(), []);
        stats.set_slow_millis(0);
        stats.record(STATEMENTS[0], Instant::now());
        assert_eq!(stats.slow_statements().len(), 1);
    }

    #[test]
    fn slow_statement_list_is_bounded() {
        let stats = QueryStats::default();
        for number in 0..MAX_SLOW_STATEMENTS + 10 {
            let statement: &'static str = Box::leak(format!("SELECT {number}").into_boxed_str());
            stats.record_slow(statement, Duration::from_secs(1));
        }
        assert_eq!(stats.slow_statements().len(), MAX_SLOW_STATEMENTS);
    }
}
