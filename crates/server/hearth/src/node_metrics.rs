//! Samples this node's resource usage and traffic every 2 s. One record per minute is stored in the database and
//! retained for 30 days.

use std::{
    collections::{HashMap, VecDeque},
    fs,
    os::unix::fs::MetadataExt as _,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use assembly::ClusterEventHandler;
use cluster::{NodeId, link::PeerStats};
use jiff::Timestamp;
use nix::sys::{
    resource::{UsageWho, getrusage},
    time::TimeValLike as _,
};
use ops::cluster::{HistoryRecorder, LinkInfo, MAX_RECENT_SAMPLES, NodeReport};
use parking_lot::Mutex;
use router::{Router, Traffic};
use tokio_util::sync::CancellationToken;
use transport::ConnectionLimiter;

use crate::{
    latency::{LatencyMonitor, LatencyTotals},
    process,
};

/// Interval between in-memory samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between records written to the database.
const RECORD_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of records buffered during a database outage (one day's worth).
const MAX_UNSAVED_RECORDS: usize = 24 * 60;

/// Collects this node's metrics and keeps the recent samples in memory.
pub(crate) struct MetricsCollector {
    router: Weak<Router>,
    cluster_handler: Arc<ClusterEventHandler>,
    limiter: Arc<ConnectionLimiter>,
    latency: Arc<LatencyMonitor>,
    started_at: Timestamp,
    initial_counters: Counters,
    samples: Mutex<Samples>,
}

#[derive(Default)]
struct Samples {
    recent: VecDeque<ops::cluster::NodeMetrics>,
    links: HashMap<NodeId, LinkThroughput>,
}

/// The cumulative `(in, out)` byte counts of a link to a peer, and its throughput since the previous sample.
#[derive(Clone, Copy)]
struct LinkThroughput {
    bytes: (u64, u64),
    bytes_per_sec: Option<u64>,
}

/// A timestamped snapshot of monotonic counters.
#[derive(Clone, Copy)]
struct Counters {
    at: Instant,
    cpu_micros: u64,
    traffic: Traffic,
    latency: LatencyTotals,
}

impl MetricsCollector {
    /// Creates the collector, recording the current time as the start time.
    pub(crate) fn new(
        router: &Arc<Router>,
        cluster_handler: &Arc<ClusterEventHandler>,
        limiter: &Arc<ConnectionLimiter>,
        latency: &Arc<LatencyMonitor>,
    ) -> Arc<Self> {
        Arc::new(Self {
            router: Arc::downgrade(router),
            cluster_handler: Arc::clone(cluster_handler),
            limiter: Arc::clone(limiter),
            latency: Arc::clone(latency),
            started_at: Timestamp::now(),
            initial_counters: Counters::now(router, latency),
            samples: Mutex::default(),
        })
    }

    /// Samples and stores metrics until `stop` is cancelled.
    pub(crate) async fn run(self: Arc<Self>, history: HistoryRecorder, stop: CancellationToken) {
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + SAMPLE_INTERVAL, SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut previous = self.initial_counters;
        let mut last_record = previous;
        let mut unsaved = VecDeque::new();
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let now = self.counters();
            let node_metrics = self.node_metrics(&previous, &now);
            self.add_sample(node_metrics, now.at.duration_since(previous.at));
            previous = now;
            if now.at.duration_since(last_record.at) < RECORD_INTERVAL {
                continue;
            }

            unsaved.push_back(self.node_metrics(&last_record, &now));
            last_record = now;
            if unsaved.len() > MAX_UNSAVED_RECORDS {
                unsaved.pop_front();
            }
            save(&history, &mut unsaved).await;
        }
    }

    /// Builds this node's report for the admin console and for peers, optionally with the recent samples.
    pub(crate) fn report(&self, include_recent: bool) -> NodeReport {
        let membership = self.cluster_handler.membership();
        let stats = membership.map(|membership| membership.stats());
        let samples = self.samples.lock();
        let now = samples.recent.back().copied();
        let links = stats.iter().flat_map(|stats| &stats.links);
        NodeReport {
            started_at: self.started_at,
            now: now.unwrap_or_else(|| self.node_metrics(&self.initial_counters, &self.counters())),
            max_descriptors: process::file_limit().0,
            cores: std::thread::available_parallelism().map_or(1, |cores| u32::try_from(cores.get()).unwrap_or(1)),
            term: stats.as_ref().map(|stats| stats.term),
            log_index: stats.as_ref().and_then(|stats| stats.log_index),
            applied_index: stats.as_ref().and_then(|stats| stats.applied_index),
            links: links.map(|link| samples.link(link)).collect(),
            recent: if include_recent {
                samples.recent.iter().copied().collect()
            } else {
                Vec::new()
            },
        }
    }

    fn counters(&self) -> Counters {
        self.router
            .upgrade()
            .map_or(self.initial_counters, |router| Counters::now(&router, &self.latency))
    }

    fn node_metrics(&self, before: &Counters, now: &Counters) -> ops::cluster::NodeMetrics {
        let span = now.at.duration_since(before.at);
        let span_micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let cpu = now.cpu_micros.saturating_sub(before.cpu_micros);
        let (memory_bytes, threads) = memory_and_threads();
        let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
        let sessions = self.router.upgrade().map_or(0, |router| router.directory().len());
        ops::cluster::NodeMetrics {
            at: Timestamp::now(),
            span_millis: span_micros / 1000,
            memory_bytes,
            cpu_permille: cpu.saturating_mul(1000).checked_div(span_micros).unwrap_or(0),
            tasks: tasks as u64,
            threads,
            descriptors: descriptors(),
            connections: self.limiter.open() as u64,
            sessions: sessions as u64,
            stanzas_in: now.traffic.stanzas_in.saturating_sub(before.traffic.stanzas_in),
            stanzas_out: now.traffic.stanzas_out.saturating_sub(before.traffic.stanzas_out),
            cpu_wait_micros: now.latency.cpu.average_micros_since(before.latency.cpu),
            database_wait_micros: now.latency.database.average_micros_since(before.latency.database),
        }
    }

    fn add_sample(&self, node_metrics: ops::cluster::NodeMetrics, span: Duration) {
        let membership = self.cluster_handler.membership();
        let links = membership.map(|membership| membership.stats().links);
        let mut samples = self.samples.lock();
        samples.recent.push_back(node_metrics);
        if samples.recent.len() > MAX_RECENT_SAMPLES {
            samples.recent.pop_front();
        }
        let links = links.unwrap_or_default();
        let rates = links.iter().map(|link| {
            let before = samples.links.get(&link.node).copied();
            (link.node, LinkThroughput::measure(link, before, span))
        });
        samples.links = rates.collect();
    }
}

impl Counters {
    fn now(router: &Router, latency: &LatencyMonitor) -> Self {
        Self {
            at: Instant::now(),
            cpu_micros: cpu_micros(),
            traffic: router.directory().traffic(),
            latency: latency.totals(),
        }
    }
}

impl LinkThroughput {
    fn measure(link: &PeerStats, before: Option<Self>, span: Duration) -> Self {
        let bytes = (link.bytes_in, link.bytes_out);
        let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let bytes_per_sec = before.and_then(|before| {
            let delta_in = bytes.0.saturating_sub(before.bytes.0);
            let delta_out = bytes.1.saturating_sub(before.bytes.1);
            delta_in
                .saturating_add(delta_out)
                .saturating_mul(1000)
                .checked_div(millis)
        });
        Self { bytes, bytes_per_sec }
    }
}

impl Samples {
    fn link(&self, link: &PeerStats) -> LinkInfo {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        LinkInfo {
            node: link.node.0,
            is_up: link.control_is_up && link.data_is_up,
            round_trip_micros: link.round_trip.map(micros),
            silent_millis: link.last_heard.map(|heard| micros(heard.elapsed()) / 1000),
            bytes_per_sec: self.links.get(&link.node).and_then(|rate| rate.bytes_per_sec),
            bytes_in: link.bytes_in,
            bytes_out: link.bytes_out,
            unhandled: link.unacked_messages as u64,
        }
    }
}

/// Writes the buffered records oldest first, stopping at the first error.
async fn save(history: &HistoryRecorder, unsaved: &mut VecDeque<ops::cluster::NodeMetrics>) {
    while let Some(node_metrics) = unsaved.front() {
        if let Err(error) = history.add(node_metrics).await {
            tracing::debug!(%error, "failed to store node metrics; retrying in 1 min");
            return;
        }
        unsaved.pop_front();
    }
}

/// Returns this process's total user and system CPU time.
pub(crate) fn cpu_micros() -> u64 {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) else {
        return 0;
    };
    let micros = usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    u64::try_from(micros).unwrap_or(0)
}

/// Returns the resident set size in bytes and the thread count, or zeros if `/proc` is unavailable.
fn memory_and_threads() -> (u64, u64) {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let number = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        number.unwrap_or(0)
    };
    (field("VmRSS:") * 1024, field("Threads:"))
}

/// Counts open file descriptors. Linux 6.2 and later report the count as the directory's size; older kernels require
/// listing the directory.
fn descriptors() -> u64 {
    const FD_DIRECTORY: &str = "/proc/self/fd";
    match fs::metadata(FD_DIRECTORY).map(|directory| directory.size()) {
        Ok(count @ 1..) => count,
        // Exclude the descriptor used to read the directory.
        _ => fs::read_dir(FD_DIRECTORY).map_or(0, |entries| (entries.count() as u64).saturating_sub(1)),
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn reads_process_resource_usage() {
        let (memory, threads) = memory_and_threads();
        assert!(memory > 1 << 20 && threads >= 1, "{memory} bytes, {threads} threads");
        assert!(descriptors() >= 3, "{}", descriptors());
        let before = cpu_micros();
        let mut sum = 0_u64;
        while cpu_micros() == before {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
    }
}
