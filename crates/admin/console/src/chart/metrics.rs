//! Definitions of the charted metrics.

use jiff::Timestamp;
use ops::{cluster::NodeMetrics, hosts::HostDay};

use crate::{format, language::Label};

/// Describes how to extract a metric from a sample and display it.
pub(crate) struct Metric<T> {
    pub(super) label: Label,
    pub(super) unit: Unit,
    /// Whether values are summed across nodes. Otherwise, the maximum is shown.
    pub(super) is_summed: bool,
    pub(super) value: fn(&T) -> u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Count,
    Bytes,
    Microseconds,
    Permille,
    TenthsPerSecond,
}

/// A set of metric values recorded at one point in time.
pub(crate) trait Sample {
    /// Returns when the sample was taken.
    fn at(&self) -> Timestamp;
}

/// The node metrics shown on the overview page.
pub(crate) const MAIN_METRICS: &[Metric<NodeMetrics>] = METRICS.split_at(4).0;

/// All node metrics.
pub(crate) const METRICS: &[Metric<NodeMetrics>] = &[
    Metric {
        label: Label("Sessions"),
        unit: Unit::Count,
        is_summed: true,
        value: |sample| sample.sessions,
    },
    Metric {
        label: Label("Stanzas from clients"),
        unit: Unit::TenthsPerSecond,
        is_summed: true,
        value: |sample| sample.tenths_per_sec(sample.stanzas_in),
    },
    Metric {
        label: Label("CPU (100% is one core)"),
        unit: Unit::Permille,
        is_summed: true,
        value: |sample| sample.cpu_permille,
    },
    Metric {
        label: Label("Memory"),
        unit: Unit::Bytes,
        is_summed: true,
        value: |sample| sample.memory_bytes,
    },
    Metric {
        label: Label("CPU wait time"),
        unit: Unit::Microseconds,
        is_summed: false,
        value: |sample| sample.cpu_wait_micros,
    },
    Metric {
        label: Label("Database wait time"),
        unit: Unit::Microseconds,
        is_summed: false,
        value: |sample| sample.database_wait_micros,
    },
    Metric {
        label: Label("Client connections"),
        unit: Unit::Count,
        is_summed: true,
        value: |sample| sample.connections,
    },
    Metric {
        label: Label("Stanzas to clients"),
        unit: Unit::TenthsPerSecond,
        is_summed: true,
        value: |sample| sample.tenths_per_sec(sample.stanzas_out),
    },
    Metric {
        label: Label("Tasks"),
        unit: Unit::Count,
        is_summed: true,
        value: |sample| sample.tasks,
    },
    Metric {
        label: Label("Open files and sockets"),
        unit: Unit::Count,
        is_summed: true,
        value: |sample| sample.descriptors,
    },
];

/// Daily per-host metrics.
pub(crate) const DAILY_METRICS: &[Metric<HostDay>] = &[
    Metric {
        label: Label("Active users"),
        unit: Unit::Count,
        is_summed: true,
        value: |sample| sample.active_accounts,
    },
    Metric {
        label: Label("Concurrent sessions"),
        unit: Unit::Count,
        is_summed: true,
        value: |sample| sample.sessions,
    },
    Metric {
        label: Label("Messages"),
        unit: Unit::Count,
        is_summed: true,
        value: |sample| sample.messages,
    },
    Metric {
        label: Label("New accounts"),
        unit: Unit::Count,
        is_summed: true,
        value: |sample| sample.new_accounts,
    },
];

impl Unit {
    /// Formats `value` with this unit.
    pub(super) fn format(self, value: u64) -> String {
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
