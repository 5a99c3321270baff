//! The metrics that have charts.

use jiff::Timestamp;
use ops::{cluster::NodeMetrics, hosts::HostDay};

use crate::{format, language::Label};

/// A metric that has a chart.
pub(crate) struct Metric<T> {
    pub(super) label: Label,
    pub(super) unit: Unit,
    /// Whether the values of several servers add up.
    pub(super) is_summed: bool,
    pub(super) value: fn(&T) -> u64,
}

/// Unit of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Count,
    Bytes,
    Microseconds,
    Permille,
    TenthsPerSecond,
}

/// Values of several metrics at one time.
pub(crate) trait Sample {
    /// The time.
    fn at(&self) -> Timestamp;
}

/// The metrics of servers that the overview shows.
pub(crate) const MAIN_METRICS: &[Metric<NodeMetrics>] = METRICS.split_at(4).0;

/// All metrics of servers.
pub(crate) const METRICS: &[Metric<NodeMetrics>] = &[
    Metric {
        label: Label("Sessions"),
        unit: Unit::Count,
        is_summed: true,
        value: |it| it.sessions,
    },
    Metric {
        label: Label("Stanzas from clients"),
        unit: Unit::TenthsPerSecond,
        is_summed: true,
        value: |it| it.tenths_per_sec(it.stanzas_in),
    },
    Metric {
        label: Label("CPU (100 % is one core)"),
        unit: Unit::Permille,
        is_summed: true,
        value: |it| it.cpu_permille,
    },
    Metric {
        label: Label("Memory"),
        unit: Unit::Bytes,
        is_summed: true,
        value: |it| it.memory_bytes,
    },
    Metric {
        label: Label("Processor wait time"),
        unit: Unit::Microseconds,
        is_summed: false,
        value: |it| it.processor_wait_micros,
    },
    Metric {
        label: Label("Database wait time"),
        unit: Unit::Microseconds,
        is_summed: false,
        value: |it| it.database_wait_micros,
    },
    Metric {
        label: Label("Client connections"),
        unit: Unit::Count,
        is_summed: true,
        value: |it| it.connections,
    },
    Metric {
        label: Label("Stanzas to clients"),
        unit: Unit::TenthsPerSecond,
        is_summed: true,
        value: |it| it.tenths_per_sec(it.stanzas_out),
    },
    Metric {
        label: Label("Tasks"),
        unit: Unit::Count,
        is_summed: true,
        value: |it| it.tasks,
    },
    Metric {
        label: Label("Open files and sockets"),
        unit: Unit::Count,
        is_summed: true,
        value: |it| it.descriptors,
    },
];

/// The metrics of a host, with one value for each day.
pub(crate) const DAY_METRICS: &[Metric<HostDay>] = &[
    Metric {
        label: Label("Active people"),
        unit: Unit::Count,
        is_summed: true,
        value: |it| it.active_accounts,
    },
    Metric {
        label: Label("Concurrent sessions"),
        unit: Unit::Count,
        is_summed: true,
        value: |it| it.sessions,
    },
    Metric {
        label: Label("Messages"),
        unit: Unit::Count,
        is_summed: true,
        value: |it| it.messages,
    },
    Metric {
        label: Label("New accounts"),
        unit: Unit::Count,
        is_summed: true,
        value: |it| it.new_accounts,
    },
];

impl Unit {
    /// A value with this unit.
    pub(super) fn text(self, value: u64) -> String {
        match self {
            Self::Count => format::count(value),
            Self::Bytes => format::bytes(&value),
            Self::Microseconds => format::micros(value),
            Self::Permille => format::cpu(&value),
            Self::TenthsPerSecond => format::per_sec(value),
        }
    }
}

impl Sample for NodeMetrics {
    fn at(&self) -> Timestamp {
        self.at
    }
}

impl Sample for HostDay {
    fn at(&self) -> Timestamp {
        self.day
    }
}
