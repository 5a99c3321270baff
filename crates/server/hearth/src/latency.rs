//! Measures CPU scheduling latency and database latency to detect when this node is slow.
//!
//! CPU usage alone cannot show this, because a starved process on an overloaded machine uses very little CPU time.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use ops::cluster::HistoryRecorder;
use parking_lot::Mutex;
use storage::{Clock, Slowdown, SlowdownCause, Storage, SystemClock};
use tokio::time::{Instant, interval, sleep, timeout};

/// Interval between CPU latency probes. Container CPU quotas have a 100 ms period, so probing every 100 ms would always
/// hit the same phase of it.
const PROBE_INTERVAL: Duration = Duration::from_millis(130);
/// Timeout for a database probe, and therefore the highest latency recorded.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between samples. A sample is the average of the probes since the previous sample.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Size of the sliding window. Using its median means that a single stall, however long, does not mark the node as
/// slow.
const WINDOW_SIZE: usize = 9;
/// CPU latency at which the node is considered slow.
const CPU_THRESHOLD_MICROS: u64 = 50_000;
/// Database latency at which the node is considered slow.
const DATABASE_THRESHOLD_MICROS: u64 = 200_000;

/// Tracks this node's latencies and whether they make it slow.
#[derive(Default)]
pub(crate) struct LatencyMonitor {
    totals: Mutex<LatencyTotals>,
    slowness: Mutex<Option<Slowdown>>,
}

/// Cumulative probe results since startup.
#[derive(Clone, Copy, Default)]
pub(crate) struct LatencyTotals {
    pub(crate) cpu: LatencyTotal,
    pub(crate) database: LatencyTotal,
}

/// Cumulative results for one type of probe.
#[derive(Clone, Copy, Default)]
pub(crate) struct LatencyTotal {
    count: u64,
    sum_micros: u64,
    last_micros: u64,
}

/// Sliding window of samples in microseconds, newest first.
#[derive(Default)]
struct Samples(VecDeque<u64>);

impl LatencyMonitor {
    pub(crate) fn totals(&self) -> LatencyTotals {
        *self.totals.lock()
    }

    /// Returns why and since when this node has been slow, or `None` if it is not.
    pub(crate) fn slowness(&self) -> Option<Slowdown> {
        *self.slowness.lock()
    }

    /// Runs the probes, evaluates them and publishes the result to peers. Never returns.
    pub(crate) async fn run(self: Arc<Self>, storage: Storage, history: HistoryRecorder) {
        tokio::join!(
            self.probe_cpu(),
            self.probe_database(&storage),
            self.evaluate(),
            self.publish(&history)
        );
    }

    /// Measures how long after its timer fires a task gets to run, which is the delay that client tasks see too.
    ///
    /// All ticks missed during a stall fire once it ends, and each is recorded with its own delay. A longer stall
    /// therefore contributes more measurements to the average, just as it would delay more client requests.
    async fn probe_cpu(&self) {
        let mut ticks = interval(PROBE_INTERVAL);
        loop {
            let due = ticks.tick().await;
            self.totals.lock().cpu.add(due.elapsed());
        }
    }

    /// Measures the time to flush queued messages and run a trivial query, which is what a client waits for when it
    /// reads its archive.
    async fn probe_database(&self, storage: &Storage) {
        loop {
            let started = Instant::now();
            let probe = async { storage.log().flush().await.and(storage.check().await) };
            let wait = match timeout(DATABASE_TIMEOUT, probe).await {
                Ok(Ok(())) => started.elapsed(),
                // Count errors as timeouts. A query may fail fast, but clients still have to wait for the database to
                // recover.
                Ok(Err(_)) | Err(_) => DATABASE_TIMEOUT,
            };
            self.totals.lock().database.add(wait);
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Periodically compares the median latencies with their thresholds and updates the slow state.
    async fn evaluate(&self) {
        let mut before = self.totals();
        let mut cpu_window = Samples::default();
        let mut database_window = Samples::default();
        loop {
            sleep(SAMPLE_INTERVAL).await;
            let now = self.totals();
            let cpu_median = cpu_window.add(now.cpu.average_micros_since(before.cpu));
            let database_median = database_window.add(now.database.average_micros_since(before.database));
            before = now;
            base::metrics::CPU_WAIT.set(Duration::from_micros(cpu_median));
            base::metrics::DATABASE_WAIT.set(Duration::from_micros(database_median));

            let previous = self.slowness().map(|slowness| slowness.cause);
            let cause = slow_cause(cpu_median, database_median, previous);
            if cause != previous {
                log_change(cause, cpu_median, database_median);
                let since = SystemClock.now();
                *self.slowness.lock() = cause.map(|cause| Slowdown { cause, since });
            }
        }
    }

    /// Records in the database whether this node is slow, so that peers can see it.
    ///
    /// The write is repeated for as long as the node is slow, because a node that rejoins the cluster gets a new row in
    /// the node list, which would lack this state.
    async fn publish(&self, history: &HistoryRecorder) {
        let mut needs_write = false;
        loop {
            sleep(SAMPLE_INTERVAL).await;
            let slowness = self.slowness();
            needs_write |= slowness.is_some();
            if needs_write {
                match history.set_slowness(slowness).await {
                    Ok(()) => needs_write = slowness.is_some(),
                    Err(error) => {
                        tracing::debug!(%error, "failed to store this node's slow state; retrying in 2 s");
                    }
                }
            }
        }
    }
}

impl LatencyTotal {
    fn add(&mut self, wait: Duration) {
        self.last_micros = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX);
        self.sum_micros = self.sum_micros.saturating_add(self.last_micros);
        self.count += 1;
    }

    /// Returns the average latency since the `before` snapshot, or the latest measurement if there are no new ones.
    pub(crate) fn average_micros_since(self, before: Self) -> u64 {
        let average = (self.sum_micros - before.sum_micros).checked_div(self.count - before.count);
        average.unwrap_or(self.last_micros)
    }
}

impl Samples {
    /// Adds a sample and returns the median. The window is padded with zeros until it has filled up.
    fn add(&mut self, micros: u64) -> u64 {
        self.0.push_front(micros);
        self.0.resize(WINDOW_SIZE, 0);
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        sorted[WINDOW_SIZE / 2]
    }
}

/// Returns the reason the node is slow, if any, given its latencies in microseconds.
///
/// To prevent flapping, the current cause only clears below half of its threshold. CPU takes precedence, because CPU
/// starvation also slows down every query.
fn slow_cause(cpu: u64, database: u64, previous: Option<SlowdownCause>) -> Option<SlowdownCause> {
    let latencies = [
        (SlowdownCause::Cpu, cpu, CPU_THRESHOLD_MICROS),
        (SlowdownCause::Database, database, DATABASE_THRESHOLD_MICROS),
    ];
    latencies.into_iter().find_map(|(cause, wait, limit)| {
        let limit = if previous == Some(cause) { limit / 2 } else { limit };
        (wait >= limit).then_some(cause)
    })
}

fn log_change(cause: Option<SlowdownCause>, cpu_micros: u64, database_micros: u64) {
    match cause {
        Some(SlowdownCause::Cpu) => tracing::warn!(
            millis = cpu_micros / 1000,
            "this node is slow: high CPU scheduling latency"
        ),
        Some(SlowdownCause::Database) => tracing::warn!(
            millis = database_micros / 1000,
            "this node is slow: high database latency"
        ),
        None => tracing::info!("this node is no longer slow"),
    }
}

#[cfg(test)]
mod tests {
    use SlowdownCause::{Cpu, Database};

    use super::*;

    #[test]
    fn slow_state_starts_at_threshold_and_clears_below_half() {
        for (cpu_millis, database_millis, previous, expected) in [
            (49, 199, None, None),
            (50, 0, None, Some(Cpu)),
            (0, 200, None, Some(Database)),
            (50, 900, None, Some(Cpu)),
            (50, 900, Some(Database), Some(Cpu)),
            (25, 0, Some(Cpu), Some(Cpu)),
            (24, 199, Some(Cpu), None),
            (49, 100, Some(Database), Some(Database)),
            (49, 99, Some(Database), None),
        ] {
            let cause = slow_cause(cpu_millis * 1000, database_millis * 1000, previous);
            assert_eq!(cause, expected, "{cpu_millis} {database_millis} {previous:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stall_is_weighted_by_duration() {
        let monitor = Arc::<LatencyMonitor>::default();
        let probe = Arc::clone(&monitor);
        tokio::spawn(async move { probe.probe_cpu().await });
        // The node alternately runs and stalls for one second, so the average client waits 250 ms.
        for _ in 0..10 {
            sleep(Duration::from_secs(1)).await;
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let average = monitor.totals().cpu.average_micros_since(LatencyTotal::default());
        assert!((200_000..300_000).contains(&average), "{average}");
    }

    #[test]
    fn median_ignores_isolated_spikes() {
        let mut samples = Samples::default();
        let medians = [900, 900, 900, 900, 1, 900, 1, 1, 1, 1].map(|micros| samples.add(micros));
        assert_eq!(medians, [0, 0, 0, 0, 1, 900, 900, 900, 900, 1]);
    }

    #[test]
    fn average_falls_back_to_last_measurement() {
        let mut total = LatencyTotal::default();
        total.add(Duration::from_micros(900));
        let before = total;
        assert_eq!(total.average_micros_since(before), 900);
        total.add(Duration::from_micros(10));
        total.add(Duration::from_micros(30));
        assert_eq!(total.average_micros_since(before), 20);
    }
}
