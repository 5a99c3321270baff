//! Figures of the table and their targets.

use crate::report::{Report, RoomTimes};

/// Allowed growth of the cost per message from few sessions to many. Repeated runs differ by this much.
const GROWTH_NOISE: f64 = 1.10;

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) measure: Measure,
    pub(crate) target: Target,
}

/// A figure from a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    /// Server CPU per login or message, in microseconds.
    Cpu,
    /// Server CPU per message without its idle consumption, which the previous trial has measured.
    CpuWithoutIdle,
    /// Server CPU per second, in microseconds.
    CpuPerSecond,
    /// Wake-ups of server threads per login or message.
    WakeUps,
    /// Logins, messages or changes per second.
    Rate,
    /// Median latency in microseconds.
    P50,
    /// 99th percentile of the latency in microseconds.
    P99,
    /// Median latency of resource binding in microseconds.
    BindP50,
    /// 99th percentile of the latency of resource binding in microseconds.
    BindP99,
    /// Highest latency in milliseconds.
    Last,
    /// Milliseconds until no server listed a session of the killed one.
    Gone,
    /// Milliseconds until all clients of the killed server were online again.
    AllBack,
    /// Milliseconds until everybody had entered a chat room.
    AllJoined,
    /// Median of the milliseconds from sending a message to a chat room until the last occupant has it.
    LastRecipient,
    /// Median of the milliseconds until one more person has entered a full chat room.
    OneJoin,
    /// Median of the milliseconds until one person has left it.
    OneLeave,
    /// Memory per session in bytes.
    Bytes,
    /// CPU cost of this trial, divided by that of the previous trial.
    Growth,
    /// The same, if the previous trial has used TLS without WebSocket.
    VersusTls,
    /// Memory of the whole server in MiB.
    Memory,
    /// Memory of the whole server, divided by that in the previous trial.
    MemoryGrowth,
    /// Most memory of the server since its start, in MiB.
    Peak,
}

/// Target for a figure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Target {
    /// No target.
    None,
    /// At most this many times the value of the baseline.
    Times(f64),
    /// At most this value.
    AtMost(f64),
    /// Growth not above that of the baseline. The baseline's cost grows too, once the data no longer fits into the CPU
    /// caches.
    NoGrowth,
}

impl Measure {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Cpu => "CPU µs each",
            Self::CpuWithoutIdle => "same without idle CPU",
            Self::CpuPerSecond => "CPU µs a second",
            Self::WakeUps => "wake-ups each",
            Self::Rate => "each second",
            Self::P50 => "p50 µs",
            Self::P99 => "p99 µs",
            Self::BindP50 => "bind p50 µs",
            Self::BindP99 => "bind p99 µs",
            Self::Last => "last one ms",
            Self::Gone => "directories ms",
            Self::AllBack => "all back ms",
            Self::AllJoined => "all joined ms",
            Self::LastRecipient => "last recipient ms",
            Self::OneJoin => "one join ms",
            Self::OneLeave => "one leave ms",
            Self::Bytes => "bytes each",
            Self::Growth => "cost vs. few sessions",
            Self::VersusTls => "cost vs. TLS alone",
            Self::Memory => "memory MiB",
            Self::MemoryGrowth => "memory vs. before",
            Self::Peak => "peak memory MiB",
        }
    }

    /// Reads the figure from `report`; `before` is the report of the previous trial.
    pub(crate) fn of(self, report: &Report, before: Option<&Report>) -> Option<f64> {
        match self {
            Self::Cpu => report.cpu_each(),
            Self::CpuWithoutIdle => {
                let idle = before?.cpu_per_second()? / report.rate();
                Some(report.cpu_each()? - idle)
            }
            Self::CpuPerSecond => report.cpu_per_second(),
            Self::WakeUps => report.wake_ups_each(),
            Self::Rate => report.unit.map(|_| report.rate()),
            Self::P50 => report.latency.micros_at(500),
            Self::P99 => report.latency.micros_at(990),
            Self::BindP50 => report.binds.micros_at(500),
            Self::BindP99 => report.binds.micros_at(990),
            Self::Last => report.latency.millis_at(1000),
            Self::Gone => Some(report.gone?.as_secs_f64() * 1000.0),
            Self::AllBack => Some(report.back?.as_secs_f64() * 1000.0),
            Self::AllJoined => report.room.as_ref().map(RoomTimes::filled_millis),
            Self::LastRecipient => report.room.as_ref()?.last_recipients.millis_at(500),
            Self::OneJoin => report.room.as_ref()?.joins.millis_at(500),
            Self::OneLeave => report.room.as_ref()?.leaves.millis_at(500),
            Self::Bytes => report.bytes_each(),
            Self::Growth | Self::VersusTls => Some(report.cpu_each()? / before?.cpu_each()?),
            Self::Memory => report.resident_mib(),
            Self::MemoryGrowth => Some(report.resident_mib()? / before?.resident_mib()?),
            Self::Peak => report.peak_mib(),
        }
    }
}

impl Target {
    /// Returns whether `value` meets the target. `baseline` is the baseline's value, `ratio` the quotient of both.
    /// `None` without a target.
    pub(crate) fn is_met(self, value: f64, baseline: f64, ratio: f64) -> Option<bool> {
        match self {
            Self::None => None,
            Self::Times(times) => Some(ratio <= times),
            Self::AtMost(most) => Some(value <= most),
            Self::NoGrowth => Some(value <= GROWTH_NOISE * baseline.max(1.0)),
        }
    }

    pub(crate) fn text(self) -> String {
        match self {
            Self::None => String::new(),
            Self::Times(times) => format!("≤ {times} ×"),
            Self::AtMost(most) => format!("≤ {most}"),
            Self::NoGrowth => "as the baseline".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(target: Target, value: f64, baseline: f64, met: Option<bool>) {
        let found = target.is_met(value, baseline, value / baseline);
        assert_eq!(found, met, "{target:?} {value} {baseline}");
    }

    #[test]
    fn a_value_equal_to_the_target_meets_it() {
        check(Target::Times(2.5), 25.0, 10.0, Some(true));
        check(Target::Times(2.5), 25.1, 10.0, Some(false));
        check(Target::AtMost(40.0), 40.0, 1.0, Some(true));
        check(Target::AtMost(40.0), 40.1, 100.0, Some(false));
        check(Target::NoGrowth, 1.09, 0.9, Some(true));
        check(Target::NoGrowth, 1.3, 1.0, Some(false));
        check(Target::NoGrowth, 1.3, 1.2, Some(true));
        check(Target::None, 1.0, 1.0, None);
    }
}
