//! Node reports: metrics, Raft progress and peer links.

use crate::operation::micros;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use storage::NodeSample;
use utoipa::ToSchema;

/// A node's state and metrics. It is sent between nodes, so only append fields and never reorder them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// When the process started.
    #[serde(with = "micros")]
    pub started_at: Timestamp,
    /// Latest metrics.
    pub now: NodeMetrics,
    /// File descriptor limit.
    pub max_descriptors: u64,
    /// Number of CPU cores.
    pub cores: u32,
    /// Raft term, or `None` if the node is not in a cluster.
    pub term: Option<u64>,
    /// Index of the last entry in the Raft log.
    pub log_index: Option<u64>,
    /// Index of the last applied entry.
    pub applied_index: Option<u64>,
    /// Links to peers.
    pub links: Vec<LinkInfo>,
    /// Up to [`MAX_RECENT_SAMPLES`] recent samples, oldest first. Empty unless requested.
    pub recent: Vec<NodeMetrics>,
}

/// Number of samples that a node keeps in memory.
pub const MAX_RECENT_SAMPLES: usize = 90;

/// One sample of a node's metrics.
// This type is sent between nodes, so only append fields and never reorder them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeMetrics {
    /// When the sample was taken.
    #[serde(with = "micros")]
    pub at: Timestamp,
    /// Milliseconds since the previous sample. The stanza counts cover this interval.
    pub span_millis: u64,
    /// Resident memory, in bytes.
    pub memory_bytes: u64,
    /// CPU usage, in thousandths of a core.
    pub cpu_permille: u64,
    /// Number of tokio tasks.
    pub tasks: u64,
    /// Number of threads.
    pub threads: u64,
    /// Number of open files and sockets.
    pub descriptors: u64,
    /// Number of client connections.
    pub connections: u64,
    /// Number of client sessions.
    pub sessions: u64,
    /// Stanzas from clients since the previous sample.
    pub stanzas_in: u64,
    /// Stanzas to clients since the previous sample.
    pub stanzas_out: u64,
    /// Average task scheduling latency, in microseconds.
    #[serde(rename = "processor_wait_micros")]
    pub cpu_wait_micros: u64,
    /// Average database latency in microseconds: the time to flush queued messages and run a simple query.
    pub database_wait_micros: u64,
}

/// A node's link to a peer.
// This type is sent between nodes, so only append fields and never reorder them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Link)]
pub struct LinkInfo {
    /// The peer's node ID.
    pub node: u64,
    /// Whether both of the link's connections are up.
    pub is_up: bool,
    /// Latest round-trip time in microseconds. Null until first measured.
    pub round_trip_micros: Option<u64>,
    /// Milliseconds since the last message from the peer. Null if none has arrived.
    pub silent_millis: Option<u64>,
    /// Recent throughput in both directions, in bytes per second. Null until there are two measurements.
    #[serde(rename = "per_sec")]
    pub bytes_per_sec: Option<u64>,
    /// Bytes received since the link was opened.
    pub bytes_in: u64,
    /// Bytes sent since the link was opened.
    pub bytes_out: u64,
    /// Number of sent messages that the peer has not yet acknowledged.
    pub unhandled: u64,
}

impl NodeMetrics {
    /// Converts the metrics to a history table row.
    #[must_use]
    pub fn to_sample(&self) -> NodeSample {
        let int = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        NodeSample {
            at: self.at,
            memory_bytes: int(self.memory_bytes),
            cpu_permille: int(self.cpu_permille),
            tasks: int(self.tasks),
            threads: int(self.threads),
            descriptors: int(self.descriptors),
            connections: int(self.connections),
            sessions: int(self.sessions),
            stanzas_in: int(self.stanzas_in),
            stanzas_out: int(self.stanzas_out),
            cpu_wait_micros: int(self.cpu_wait_micros),
            database_wait_micros: int(self.database_wait_micros),
        }
    }

    /// Converts a history table row, whose counts cover one minute.
    #[must_use]
    pub fn from_sample(sample: &NodeSample) -> Self {
        let count = |number: i64| u64::try_from(number).unwrap_or(0);
        Self {
            at: sample.at,
            span_millis: 60_000,
            memory_bytes: count(sample.memory_bytes),
            cpu_permille: count(sample.cpu_permille),
            tasks: count(sample.tasks),
            threads: count(sample.threads),
            descriptors: count(sample.descriptors),
            connections: count(sample.connections),
            sessions: count(sample.sessions),
            stanzas_in: count(sample.stanzas_in),
            stanzas_out: count(sample.stanzas_out),
            cpu_wait_micros: count(sample.cpu_wait_micros),
            database_wait_micros: count(sample.database_wait_micros),
        }
    }

    /// Converts a count over this sample's interval to a per-second rate, multiplied by 10. For example, 25 means 2.5
    /// per second.
    #[must_use]
    pub fn tenths_per_sec(&self, count: u64) -> u64 {
        count.saturating_mul(10_000).checked_div(self.span_millis).unwrap_or(0)
    }
}
