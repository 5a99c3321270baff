//! Results of one run of a scenario.

mod room;

pub use room::RoomTimes;

use crate::histogram::Histogram;
use std::fmt;
use std::time::Duration;

const MIB: f64 = 1_048_576.0;

/// Figures of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Description of the scenario.
    pub scenario: String,
    /// Unit that is counted: "login", "message", "change", "megabyte"; `None` if nothing is.
    pub unit: Option<&'static str>,
    /// Number of units within the measured time.
    pub count: u64,
    /// Measured time.
    pub elapsed: Duration,
    /// CPU time of the server within the measured time.
    pub cpu: Option<Duration>,
    /// The same of the process that has used most.
    pub busiest_cpu: Option<Duration>,
    /// The same of the database.
    pub database_cpu: Option<Duration>,
    /// Wake-ups of server threads within the measured time.
    pub wake_ups: Option<u64>,
    /// CPU time of the load generator within the measured time.
    pub own_cpu: Duration,
    /// Latencies of the units.
    pub latency: Histogram,
    /// Latencies of resource binding, for logins.
    pub binds: Histogram,
    /// Time from the kill of a server until no other server listed its sessions.
    pub gone: Option<Duration>,
    /// Time from the kill of a server until all its clients were online again.
    pub back: Option<Duration>,
    /// Open sessions at the end.
    pub sessions: u64,
    /// Resident memory of the server before the first session and with all sessions.
    pub resident: Option<(u64, u64)>,
    /// Most resident memory of the server since its start.
    pub peak: Option<u64>,
    /// Delivery counts of the messages.
    pub deliveries: Option<DeliveryCounts>,
    /// Times of a chat room.
    pub room: Option<RoomTimes>,
    /// Number of failed sessions.
    pub failed: u64,
    /// Error of the first failed session.
    pub failure: Option<String>,
}

/// Delivery counts of a whole run, including the warm-up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryCounts {
    /// Sent.
    pub sent: u64,
    /// Sent but never received.
    pub lost: u64,
    /// Received more than once.
    pub duplicated: u64,
    /// Received after a later message.
    pub disordered: u64,
    /// Sent with stream management, but not acknowledged at the end.
    pub unacknowledged: u64,
}

impl std::iter::Sum for DeliveryCounts {
    fn sum<I: Iterator<Item = Self>>(each: I) -> Self {
        each.fold(Self::default(), |sum, one| Self {
            sent: sum.sent + one.sent,
            lost: sum.lost + one.lost,
            duplicated: sum.duplicated + one.duplicated,
            disordered: sum.disordered + one.disordered,
            unacknowledged: sum.unacknowledged + one.unacknowledged,
        })
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "no count here comes near the precision of a float"
)]
impl Report {
    /// Server CPU per unit, in microseconds.
    #[must_use]
    pub fn cpu_each(&self) -> Option<f64> {
        self.micros_each(self.cpu)
    }

    /// One of the CPU times per unit, in microseconds.
    #[must_use]
    pub fn micros_each(&self, cpu: Option<Duration>) -> Option<f64> {
        cpu.filter(|_| self.count > 0)
            .map(|cpu| micros(cpu) / self.count as f64)
    }

    /// Wake-ups of server threads per unit. Work after a wake-up costs more, because the CPU caches are cold.
    #[must_use]
    pub fn wake_ups_each(&self) -> Option<f64> {
        (self.count > 0).then(|| self.wake_ups.map(|wake_ups| wake_ups as f64 / self.count as f64))?
    }

    /// Server CPU per second, in microseconds.
    #[must_use]
    pub fn cpu_per_second(&self) -> Option<f64> {
        Some(micros(self.cpu?) / self.elapsed.as_secs_f64().max(f64::EPSILON))
    }

    /// CPU of the load generator per unit, in microseconds.
    #[must_use]
    pub fn own_cpu_each(&self) -> f64 {
        micros(self.own_cpu) / self.count.max(1) as f64
    }

    /// Units per second.
    #[must_use]
    pub fn rate(&self) -> f64 {
        self.count as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    /// Resident memory per session, in bytes.
    #[must_use]
    pub fn bytes_each(&self) -> Option<f64> {
        let (before, after) = self.resident?;
        (self.sessions > 0).then(|| (after as f64 - before as f64) / self.sessions as f64)
    }

    /// Resident memory with all sessions, in MiB.
    #[must_use]
    pub fn resident_mib(&self) -> Option<f64> {
        self.resident.map(|(_, after)| after as f64 / MIB)
    }

    /// Most resident memory since the start of the server, in MiB.
    #[must_use]
    pub fn peak_mib(&self) -> Option<f64> {
        self.peak.map(|peak| peak as f64 / MIB)
    }
}

fn micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.scenario)?;
        if let Some(unit) = self.unit {
            line(f, &format!("{unit}s"), Some(self.count.to_string()))?;
            line(f, &format!("{unit}s/s"), Some(format!("{:.0}", self.rate())))?;
            let cpu = self.cpu_each().map(|cpu| format!("{cpu:.2}"));
            line(f, &format!("CPU µs/{unit}"), cpu)?;
            let wake_ups = self.wake_ups_each().map(|wake_ups| format!("{wake_ups:.2}"));
            line(f, &format!("wake-ups/{unit}"), wake_ups)?;
            let own = format!("{:.2}", self.own_cpu_each());
            line(f, &format!("generator's µs/{unit}"), Some(own))?;
            for (name, share) in [("p50", 500), ("p99", 990), ("p99.9", 999)] {
                let value = self.latency.micros_at(share).map(|v| format!("{v:.0}"));
                line(f, &format!("{name} µs"), value)?;
            }
        }
        if let Some((before, after)) = self.resident {
            let grown = format!("{} to {} KiB", before / 1024, after / 1024);
            line(f, "resident", Some(grown))?;
            let each = self.bytes_each().map(|bytes| format!("{bytes:.0}"));
            line(f, "bytes/session", each)?;
        }
        let peak = self.peak_mib().map(|peak| format!("{peak:.1}"));
        line(f, "peak memory MiB", peak)?;
        if let Some(deliveries) = self.deliveries {
            line(f, "sent", Some(deliveries.sent.to_string()))?;
            line(f, "lost", Some(deliveries.lost.to_string()))?;
            line(f, "duplicated", Some(deliveries.duplicated.to_string()))?;
            line(f, "out of order", Some(deliveries.disordered.to_string()))?;
            let unacknowledged = deliveries.unacknowledged.to_string();
            line(f, "unacknowledged", Some(unacknowledged))?;
        }
        if let Some(room) = &self.room {
            write!(f, "{room}")?;
        }
        if self.failed > 0 {
            line(f, "failed sessions", Some(self.failed.to_string()))?;
        }
        if let Some(failure) = &self.failure {
            line(f, "first failure", Some(failure.clone()))?;
        }
        Ok(())
    }
}

fn line(f: &mut fmt::Formatter<'_>, name: &str, value: Option<String>) -> fmt::Result {
    match value {
        Some(value) => writeln!(f, "  {name:24} {value}"),
        None => Ok(()),
    }
}
