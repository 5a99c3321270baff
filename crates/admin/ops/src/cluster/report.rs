//! Reports of the nodes: metrics and links to other nodes.

use crate::operation::micros;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use storage::NodeSample;
use utoipa::ToSchema;

/// State and metrics of a node. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// Start of the process.
    #[serde(with = "micros")]
    pub started_at: Timestamp,
    /// Latest metrics.
    pub now: NodeMetrics,
    /// Upper limit for open files and sockets.
    pub max_descriptors: u64,
    /// Number of CPU cores.
    pub cores: u32,
    /// Raft term; none if the node is in no cluster.
    pub term: Option<u64>,
    /// Index of the last entry in the Raft log.
    pub log_index: Option<u64>,
    /// Index of the last applied entry.
    pub applied_index: Option<u64>,
    /// Links to other nodes.
    pub links: Vec<LinkInfo>,
    /// Recent metrics, oldest first, at most [`RECENT_MAX`] samples; empty if they were not requested.
    pub recent: Vec<NodeMetrics>,
}

/// Number of samples that a node keeps in memory.
pub const RECENT_MAX: usize = 90;

/// Metrics of a node at one moment.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeMetrics {
    /// Time.
    #[serde(with = "micros")]
    pub at: Timestamp,
    /// Time since the previous sample in milliseconds. The stanza counts belong to it.
    pub span_millis: u64,
    /// Resident memory.
    pub memory_bytes: u64,
    /// CPU time, in thousandths of one core.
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
    /// Average time that a task waited for the processor, in microseconds.
    pub processor_wait_micros: u64,
    /// Average time until the queued messages are written and a simple query is answered, in microseconds.
    pub database_wait_micros: u64,
}

/// Link to another node.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Link)]
pub struct LinkInfo {
    /// ID of the other node.
    pub node: u64,
    /// Whether both connections of the link are up.
    pub is_up: bool,
    /// Latest round-trip time in microseconds; none before the first measurement.
    pub round_trip_micros: Option<u64>,
    /// Time since the last message from the other node, in milliseconds; none if there was none.
    pub silent_millis: Option<u64>,
    /// Recent traffic in both directions, in bytes per second; none before two measurements.
    pub per_sec: Option<u64>,
    /// Bytes received since the link was opened.
    pub bytes_in: u64,
    /// Bytes sent since the link was opened.
    pub bytes_out: u64,
    /// Messages sent that the other node has not handled yet.
    pub unhandled: u64,
}

impl NodeMetrics {
    /// Row for the history table.
    #[must_use]
    pub fn sample(&self) -> NodeSample {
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
            processor_wait_micros: int(self.processor_wait_micros),
            database_wait_micros: int(self.database_wait_micros),
        }
    }

    /// Metrics from a row of the history table. Its counts are for one minute.
    #[must_use]
    pub fn of(sample: &NodeSample) -> Self {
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
            processor_wait_micros: count(sample.processor_wait_micros),
            database_wait_micros: count(sample.database_wait_micros),
        }
    }

    /// Converts a count of this sample to tenths per second.
    #[must_use]
    pub fn tenths_per_sec(&self, count: u64) -> u64 {
        count.saturating_mul(10_000).checked_div(self.span_millis).unwrap_or(0)
    }
}
