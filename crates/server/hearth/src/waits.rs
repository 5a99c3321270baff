//! Measures how long this server waits for the processor and for the database, and decides whether it is slow.
//!
//! The load does not show that: a server on an overloaded machine uses little processor time, because it gets little.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use ops::cluster::History;
use parking_lot::Mutex;
use storage::{Clock, SlowCause, Slowness, Storage, SystemClock};
use tokio::time::{Instant, interval, sleep, timeout};

/// Interval between two measurements of the wait for the processor. A container's processor limit has a period of
/// 100 ms. With that interval, all measurements would fall on the same part of the period.
const PROBE_INTERVAL: Duration = Duration::from_millis(130);
/// Longest measurement of the wait for the database.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval of samples. Each is the average of the measurements since the previous one.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Number of samples whose median counts. So a single pause, however long, does not make a server slow.
const SAMPLES: usize = 9;
/// A server is slow if it waits this long for the processor, in microseconds.
const PROCESSOR_LIMIT_MICROS: u64 = 50_000;
/// A server is slow if it waits this long for the database, in microseconds.
const DATABASE_LIMIT_MICROS: u64 = 200_000;

/// The waits of this server.
#[derive(Default)]
pub(crate) struct Waits {
    totals: Mutex<WaitTotals>,
    slowness: Mutex<Option<Slowness>>,
}

/// All measurements since the start.
#[derive(Clone, Copy, Default)]
pub(crate) struct WaitTotals {
    pub(crate) processor: WaitTotal,
    pub(crate) database: WaitTotal,
}

/// All measurements of one kind since the start.
#[derive(Clone, Copy, Default)]
pub(crate) struct WaitTotal {
    count: u64,
    sum_micros: u64,
    last_micros: u64,
}

/// The last samples of one kind, in microseconds.
#[derive(Default)]
struct Samples(VecDeque<u64>);

impl Waits {
    /// All measurements since the start.
    pub(crate) fn totals(&self) -> WaitTotals {
        *self.totals.lock()
    }

    /// `None` if this server is not slow.
    pub(crate) fn slowness(&self) -> Option<Slowness> {
        *self.slowness.lock()
    }

    /// Measures, decides, and tells the other servers. Never returns.
    pub(crate) async fn run(self: Arc<Self>, storage: Storage, history: History) {
        tokio::join!(
            self.measure_processor(),
            self.measure_database(&storage),
            self.decide(),
            self.publish(&history)
        );
    }

    /// Measures how late a task runs after its timer has ended. The tasks of clients wait as long. After a pause, all
    /// missed measurements are made at once. So a long pause counts as often as clients would have noticed it.
    async fn measure_processor(&self) {
        let mut ticks = interval(PROBE_INTERVAL);
        loop {
            let due = ticks.tick().await;
            self.totals.lock().processor.add(due.elapsed());
        }
    }

    /// Measures the time until the queued messages are written and a simple query is answered. A client that reads its
    /// archive waits as long.
    async fn measure_database(&self, storage: &Storage) {
        loop {
            let began = Instant::now();
            let probe = async { storage.log().flush().await.and(storage.check().await) };
            let wait = match timeout(DATABASE_TIMEOUT, probe).await {
                Ok(Ok(())) => began.elapsed(),
                // An error may come quickly, but clients have to wait until the database works again.
                Ok(Err(_)) | Err(_) => DATABASE_TIMEOUT,
            };
            self.totals.lock().database.add(wait);
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn decide(&self) {
        let (mut before, mut processor, mut database) = (self.totals(), Samples::default(), Samples::default());
        loop {
            sleep(SAMPLE_INTERVAL).await;
            let now = self.totals();
            let processor = processor.add(now.processor.average_micros_since(before.processor));
            let database = database.add(now.database.average_micros_since(before.database));
            before = now;
            base::metrics::PROCESSOR_WAIT.set(Duration::from_micros(processor));
            base::metrics::DATABASE_WAIT.set(Duration::from_micros(database));
            let was = self.slowness().map(|slowness| slowness.cause);
            let cause = slow_cause(processor, database, was);
            if cause != was {
                log_change(cause, processor, database);
                let since = SystemClock.now();
                *self.slowness.lock() = cause.map(|cause| Slowness { cause, since });
            }
        }
    }

    /// Writes the state to the database. A slow server repeats that, because it gets a new row when it rejoins the
    /// cluster.
    async fn publish(&self, history: &History) {
        let mut may_be_stored = false;
        loop {
            sleep(SAMPLE_INTERVAL).await;
            let slowness = self.slowness();
            may_be_stored |= slowness.is_some();
            if may_be_stored {
                match history.set_slowness(slowness).await {
                    Ok(()) => may_be_stored = slowness.is_some(),
                    Err(error) => {
                        tracing::debug!(%error, "could not store whether this server is slow; retrying in 2 s");
                    }
                }
            }
        }
    }
}

impl WaitTotal {
    fn add(&mut self, wait: Duration) {
        self.last_micros = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX);
        self.sum_micros = self.sum_micros.saturating_add(self.last_micros);
        self.count += 1;
    }

    /// Average of the measurements after an earlier total, in microseconds. The last measurement if there is no new one.
    pub(crate) fn average_micros_since(self, before: Self) -> u64 {
        let average = (self.sum_micros - before.sum_micros).checked_div(self.count - before.count);
        average.unwrap_or(self.last_micros)
    }
}

impl Samples {
    /// Adds a sample, and returns the median. Samples that a new server does not have yet count as 0.
    fn add(&mut self, micros: u64) -> u64 {
        self.0.push_front(micros);
        self.0.resize(SAMPLES, 0);
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        sorted[SAMPLES / 2]
    }
}

/// Decides by the waits in microseconds. A cause ends only below half of its limit, so that the state does not change
/// all the time. The processor comes first, because a wait for it also makes each query slow.
fn slow_cause(processor: u64, database: u64, was: Option<SlowCause>) -> Option<SlowCause> {
    let waits = [
        (SlowCause::Processor, processor, PROCESSOR_LIMIT_MICROS),
        (SlowCause::Database, database, DATABASE_LIMIT_MICROS),
    ];
    waits.into_iter().find_map(|(cause, wait, limit)| {
        let limit = if was == Some(cause) { limit / 2 } else { limit };
        (wait >= limit).then_some(cause)
    })
}

fn log_change(cause: Option<SlowCause>, processor_micros: u64, database_micros: u64) {
    match cause {
        Some(SlowCause::Processor) => tracing::warn!(
            millis = processor_micros / 1000,
            "this server is slow: it waits for the processor"
        ),
        Some(SlowCause::Database) => tracing::warn!(
            millis = database_micros / 1000,
            "this server is slow: it waits for the database"
        ),
        None => tracing::info!("this server is not slow any more"),
    }
}

#[cfg(test)]
mod tests {
    use SlowCause::{Database, Processor};

    use super::*;

    #[test]
    fn a_server_is_slow_from_the_limit_and_recovers_below_half_of_it() {
        for (processor_millis, database_millis, was, expected) in [
            (49, 199, None, None),
            (50, 0, None, Some(Processor)),
            (0, 200, None, Some(Database)),
            (50, 900, None, Some(Processor)),
            (50, 900, Some(Database), Some(Processor)),
            (25, 0, Some(Processor), Some(Processor)),
            (24, 199, Some(Processor), None),
            (49, 100, Some(Database), Some(Database)),
            (49, 99, Some(Database), None),
        ] {
            let cause = slow_cause(processor_millis * 1000, database_millis * 1000, was);
            assert_eq!(cause, expected, "{processor_millis} {database_millis} {was:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_pause_counts_as_often_as_clients_would_notice_it() {
        let waits = Arc::<Waits>::default();
        let probe = Arc::clone(&waits);
        tokio::spawn(async move { probe.measure_processor().await });
        // The server works for a second, and stands still for a second. On average a client waits a quarter of one.
        for _ in 0..10 {
            sleep(Duration::from_secs(1)).await;
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let average = waits.totals().processor.average_micros_since(WaitTotal::default());
        assert!((200_000..300_000).contains(&average), "{average}");
    }

    #[test]
    fn only_long_waits_in_most_samples_count() {
        let mut samples = Samples::default();
        let medians = [900, 900, 900, 900, 1, 900, 1, 1, 1, 1].map(|micros| samples.add(micros));
        assert_eq!(medians, [0, 0, 0, 0, 1, 900, 900, 900, 900, 1]);
    }

    #[test]
    fn without_a_new_measurement_the_last_one_counts() {
        let mut total = WaitTotal::default();
        total.add(Duration::from_micros(900));
        let before = total;
        assert_eq!(total.average_micros_since(before), 900);
        total.add(Duration::from_micros(10));
        total.add(Duration::from_micros(30));
        assert_eq!(total.average_micros_since(before), 20);
    }
}
