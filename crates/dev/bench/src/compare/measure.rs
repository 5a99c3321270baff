//! The metrics shown in the results table, and their targets.

use crate::report::{Report, RoomTimes};

/// Tolerance for growth in per-message cost as sessions increase. Matches the run-to-run variation.
const GROWTH_NOISE: f64 = 1.10;

/// A table row: a metric and the target it should meet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) metric: Metric,
    pub(crate) target: PerfTarget,
}

/// A value derived from a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    /// Server CPU per login or message, in microseconds.
    Cpu,
    /// Server CPU per message, minus the idle usage measured by the latest idle trial.
    CpuWithoutIdle,
    /// Server CPU per second, in microseconds.
    CpuPerSecond,
    /// Server thread wake-ups per login or message.
    WakeUps,
    /// Logins, messages or changes per second.
    Rate,
    /// Median latency in microseconds.
    P50,
    /// 99th percentile latency in microseconds.
    P99,
    /// Median resource binding latency in microseconds.
    BindP50,
    /// 99th percentile resource binding latency in microseconds.
    BindP99,
    /// Maximum latency in milliseconds.
    MaxLatency,
    /// Milliseconds until every survivor has removed the killed node's sessions.
    SessionCleanup,
    /// Milliseconds until all of the killed node's clients are back online.
    AllReconnected,
    /// Milliseconds until all occupants have joined the room.
    AllJoined,
    /// Median time for a room message to reach the last occupant, in milliseconds.
    LastRecipient,
    /// Median time to join a fully populated room, in milliseconds.
    JoinLatency,
    /// Median time to leave a fully populated room, in milliseconds.
    LeaveLatency,
    /// Memory per session in bytes.
    BytesPerSession,
    /// CPU cost relative to the previous trial.
    CpuGrowth,
    /// CPU cost relative to the previous trial, which must use direct TLS instead of WebSocket.
    VersusTls,
    /// Total server memory in MiB.
    Memory,
    /// Total server memory relative to the previous trial.
    MemoryGrowth,
    /// Peak server memory since startup, in MiB.
    PeakMemory,
}

/// The pass criterion for a metric.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PerfTarget {
    /// The metric is informational.
    None,
    /// At most this multiple of the baseline.
    MaxRatio(f64),
    /// At most this value.
    AtMost(f64),
    /// Must grow no faster than the baseline, whose cost also rises once its working set outgrows the CPU caches.
    NoGrowth,
}

impl Metric {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Cpu => "CPU µs/op",
            Self::CpuWithoutIdle => "CPU µs/op minus idle",
            Self::CpuPerSecond => "CPU µs/s",
            Self::WakeUps => "wake-ups/op",
            Self::Rate => "ops/s",
            Self::P50 => "p50 µs",
            Self::P99 => "p99 µs",
            Self::BindP50 => "bind p50 µs",
            Self::BindP99 => "bind p99 µs",
            Self::MaxLatency => "max latency ms",
            Self::SessionCleanup => "session cleanup ms",
            Self::AllReconnected => "all reconnected ms",
            Self::AllJoined => "all joined ms",
            Self::LastRecipient => "last recipient ms",
            Self::JoinLatency => "join ms",
            Self::LeaveLatency => "leave ms",
            Self::BytesPerSession => "bytes/session",
            Self::CpuGrowth => "cost vs. few sessions",
            Self::VersusTls => "cost vs. direct TLS",
            Self::Memory => "memory MiB",
            Self::MemoryGrowth => "memory vs. previous",
            Self::PeakMemory => "peak memory MiB",
        }
    }

    /// Extracts the metric from `report`. Relative metrics also need the report of the preceding trial or of the latest
    /// idle trial.
    pub(crate) fn extract(self, report: &Report, previous: Option<&Report>, idle: Option<&Report>) -> Option<f64> {
        match self {
            Self::Cpu => report.cpu_per_op(),
            Self::CpuWithoutIdle => {
                let idle = idle?.cpu_per_second()? / report.rate();
                Some(report.cpu_per_op()? - idle)
            }
            Self::CpuPerSecond => report.cpu_per_second(),
            Self::WakeUps => report.wake_ups_per_op(),
            Self::Rate => report.unit.map(|_| report.rate()),
            Self::P50 => report.latency.micros_at(500),
            Self::P99 => report.latency.micros_at(990),
            Self::BindP50 => report.bind_latencies.micros_at(500),
            Self::BindP99 => report.bind_latencies.micros_at(990),
            Self::MaxLatency => report.latency.millis_at(1000),
            Self::SessionCleanup => Some(report.cleanup_time?.as_secs_f64() * 1000.0),
            Self::AllReconnected => Some(report.reconnect_time?.as_secs_f64() * 1000.0),
            Self::AllJoined => report.room.as_ref().map(RoomTimes::fill_millis),
            Self::LastRecipient => report.room.as_ref()?.last_recipient_latency.millis_at(500),
            Self::JoinLatency => report.room.as_ref()?.joins.millis_at(500),
            Self::LeaveLatency => report.room.as_ref()?.leaves.millis_at(500),
            Self::BytesPerSession => report.bytes_per_session(),
            Self::CpuGrowth | Self::VersusTls => Some(report.cpu_per_op()? / previous?.cpu_per_op()?),
            Self::Memory => report.resident_mib(),
            Self::MemoryGrowth => Some(report.resident_mib()? / previous?.resident_mib()?),
            Self::PeakMemory => report.peak_mib(),
        }
    }
}

impl PerfTarget {
    /// Returns whether `value` meets the target, or `None` if there is no target. `ratio` is `value` relative to
    /// `baseline`.
    pub(crate) fn is_met(self, value: f64, baseline: f64, ratio: f64) -> Option<bool> {
        match self {
            Self::None => None,
            Self::MaxRatio(max_ratio) => Some(ratio <= max_ratio),
            Self::AtMost(max) => Some(value <= max),
            Self::NoGrowth => Some(value <= GROWTH_NOISE * baseline.max(1.0)),
        }
    }

    pub(crate) fn label(self) -> String {
        match self {
            Self::None => String::new(),
            Self::MaxRatio(times) => format!("≤ {times} ×"),
            Self::AtMost(max) => format!("≤ {max}"),
            Self::NoGrowth => "≤ baseline".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(target: PerfTarget, value: f64, baseline: f64, met: Option<bool>) {
        let actual = target.is_met(value, baseline, value / baseline);
        assert_eq!(actual, met, "{target:?} {value} {baseline}");
    }

    #[test]
    fn targets_are_inclusive() {
        check(PerfTarget::MaxRatio(2.5), 25.0, 10.0, Some(true));
        check(PerfTarget::MaxRatio(2.5), 25.1, 10.0, Some(false));
        check(PerfTarget::AtMost(40.0), 40.0, 1.0, Some(true));
        check(PerfTarget::AtMost(40.0), 40.1, 100.0, Some(false));
        check(PerfTarget::NoGrowth, 1.09, 0.9, Some(true));
        check(PerfTarget::NoGrowth, 1.3, 1.0, Some(false));
        check(PerfTarget::NoGrowth, 1.3, 1.2, Some(true));
        check(PerfTarget::None, 1.0, 1.0, None);
    }
}
