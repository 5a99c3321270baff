//! Scenario results and the metrics derived from them.

mod room;

pub use room::RoomTimes;

use crate::histogram::Histogram;
use std::fmt;
use std::time::Duration;

const MIB: f64 = 1_048_576.0;

/// Raw measurements from one scenario run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Description of the scenario.
    pub scenario: String,
    /// The kind of operation counted, if any, such as "login", "message" or "megabyte".
    pub unit: Option<&'static str>,
    /// Operations completed during the measurement.
    pub count: u64,
    /// Wall-clock duration of the measurement.
    pub elapsed: Duration,
    /// CPU time used by all server processes.
    pub cpu: Option<Duration>,
    /// CPU time used by the busiest server process.
    pub busiest_cpu: Option<Duration>,
    /// The part of `cpu` that Raft, the replicated cache and the leases used.
    pub consensus_cpu: Option<Duration>,
    /// CPU time used by the database.
    pub database_cpu: Option<Duration>,
    /// Server thread wake-ups.
    pub wake_ups: Option<u64>,
    /// CPU time used by the load generator.
    pub own_cpu: Duration,
    /// Per-operation latencies.
    pub latency: Histogram,
    /// Resource binding latencies (login scenario only).
    pub bind_latencies: Histogram,
    /// Time from killing a node until all of its peers had removed its sessions.
    pub cleanup_time: Option<Duration>,
    /// Time from killing a node until all of its clients were back online.
    pub reconnect_time: Option<Duration>,
    /// Sessions open at the end of the run.
    pub sessions: u64,
    /// The server's resident memory in bytes, before and after opening the sessions.
    pub resident_bytes: Option<(u64, u64)>,
    /// The server's peak resident memory since startup, in bytes.
    pub peak_resident_bytes: Option<u64>,
    /// Delivery statistics, for scenarios that track them.
    pub deliveries: Option<DeliveryCounts>,
    /// Timings specific to the room scenario.
    pub room: Option<RoomTimes>,
    /// Number of failed sessions.
    pub failed_sessions: u64,
    /// Error message from the first failed session.
    pub first_failure: Option<String>,
}

/// Message counts for an entire run, including the warm-up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryCounts {
    /// Total messages sent.
    pub sent: u64,
    /// Sent but never received.
    pub lost: u64,
    /// Received more than once.
    pub duplicated: u64,
    /// Received after a later message.
    pub reordered: u64,
    /// Sent with stream management but still unacked when the run ended.
    pub unacknowledged: u64,
}

impl std::iter::Sum for DeliveryCounts {
    fn sum<I: Iterator<Item = Self>>(iter: I) -> Self {
        iter.fold(Self::default(), |sum, next| Self {
            sent: sum.sent + next.sent,
            lost: sum.lost + next.lost,
            duplicated: sum.duplicated + next.duplicated,
            reordered: sum.reordered + next.reordered,
            unacknowledged: sum.unacknowledged + next.unacknowledged,
        })
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts stay well within f64 precision")]
impl Report {
    /// Returns server CPU time per operation, in microseconds.
    #[must_use]
    pub fn cpu_per_op(&self) -> Option<f64> {
        self.micros_per_op(self.cpu)
    }

    /// Converts a total CPU time to microseconds per operation. Returns `None` if no operation completed.
    #[must_use]
    pub fn micros_per_op(&self, cpu: Option<Duration>) -> Option<f64> {
        if self.count == 0 {
            return None;
        }
        Some(micros(cpu?) / self.count as f64)
    }

    /// Returns server thread wake-ups per operation. Wake-ups matter because the thread resumes with cold CPU caches.
    #[must_use]
    pub fn wake_ups_per_op(&self) -> Option<f64> {
        (self.count > 0).then(|| self.wake_ups.map(|wake_ups| wake_ups as f64 / self.count as f64))?
    }

    /// Returns server CPU time per wall-clock second, in microseconds.
    #[must_use]
    pub fn cpu_per_second(&self) -> Option<f64> {
        Some(micros(self.cpu?) / self.elapsed.as_secs_f64().max(f64::EPSILON))
    }

    /// Returns load generator CPU time per operation, in microseconds.
    #[must_use]
    pub fn own_cpu_per_op(&self) -> f64 {
        micros(self.own_cpu) / self.count.max(1) as f64
    }

    /// Returns the throughput in operations per second.
    #[must_use]
    pub fn rate(&self) -> f64 {
        self.count as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    /// Returns the growth in resident memory per session, in bytes.
    #[must_use]
    pub fn bytes_per_session(&self) -> Option<f64> {
        let (before, after) = self.resident_bytes?;
        (self.sessions > 0).then(|| (after as f64 - before as f64) / self.sessions as f64)
    }

    /// Returns resident memory with all sessions open, in MiB.
    #[must_use]
    pub fn resident_mib(&self) -> Option<f64> {
        self.resident_bytes.map(|(_, after)| after as f64 / MIB)
    }

    /// Returns peak resident memory since server startup, in MiB.
    #[must_use]
    pub fn peak_mib(&self) -> Option<f64> {
        self.peak_resident_bytes.map(|peak| peak as f64 / MIB)
    }
}

fn micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.scenario)?;
        if let Some(unit) = self.unit {
            write_line(f, &format!("{unit}s"), Some(self.count.to_string()))?;
            write_line(f, &format!("{unit}s/s"), Some(format!("{:.0}", self.rate())))?;
            let cpu = self.cpu_per_op().map(|cpu| format!("{cpu:.2}"));
            write_line(f, &format!("CPU µs/{unit}"), cpu)?;
            let wake_ups = self.wake_ups_per_op().map(|wake_ups| format!("{wake_ups:.2}"));
            write_line(f, &format!("wake-ups/{unit}"), wake_ups)?;
            let own = format!("{:.2}", self.own_cpu_per_op());
            write_line(f, &format!("generator µs/{unit}"), Some(own))?;
            for (name, per_mille) in [("p50", 500), ("p99", 990), ("p99.9", 999)] {
                let value = self.latency.micros_at(per_mille).map(|v| format!("{v:.0}"));
                write_line(f, &format!("{name} µs"), value)?;
            }
        }
        if let Some((before, after)) = self.resident_bytes {
            let range = format!("{} to {} KiB", before / 1024, after / 1024);
            write_line(f, "resident", Some(range))?;
            let per_session = self.bytes_per_session().map(|bytes| format!("{bytes:.0}"));
            write_line(f, "bytes/session", per_session)?;
        }
        let peak = self.peak_mib().map(|peak| format!("{peak:.1}"));
        write_line(f, "peak memory MiB", peak)?;
        if let Some(deliveries) = self.deliveries {
            write_line(f, "sent", Some(deliveries.sent.to_string()))?;
            write_line(f, "lost", Some(deliveries.lost.to_string()))?;
            write_line(f, "duplicated", Some(deliveries.duplicated.to_string()))?;
            write_line(f, "out of order", Some(deliveries.reordered.to_string()))?;
            let unacknowledged = deliveries.unacknowledged.to_string();
            write_line(f, "unacknowledged", Some(unacknowledged))?;
        }
        if let Some(room) = &self.room {
            write!(f, "{room}")?;
        }
        if self.failed_sessions > 0 {
            write_line(f, "failed sessions", Some(self.failed_sessions.to_string()))?;
        }
        if let Some(failure) = &self.first_failure {
            write_line(f, "first failure", Some(failure.clone()))?;
        }
        Ok(())
    }
}

fn write_line(f: &mut fmt::Formatter<'_>, name: &str, value: Option<String>) -> fmt::Result {
    match value {
        Some(value) => writeln!(f, "  {name:24} {value}"),
        None => Ok(()),
    }
}
