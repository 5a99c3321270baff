//! Per-node resource usage and traffic history, sampled once a minute. It is stored in the database so that it survives
//! restarts and any node can display it.

use std::time::Duration;

use jiff::Timestamp;

use crate::clock::TimeSlots;
use crate::db::{Db, Row, Sql, args};
use crate::{Cutoff, StorageError};

/// A sample of a node's resource usage and traffic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeSample {
    /// When the sample was taken.
    pub at: Timestamp,
    /// Resident memory, in bytes.
    pub memory_bytes: i64,
    /// CPU time since the previous sample, in thousandths of one core.
    pub cpu_permille: i64,
    /// Number of Tokio tasks.
    pub tasks: i64,
    /// Number of OS threads.
    pub threads: i64,
    /// Number of open file descriptors, including sockets.
    pub descriptors: i64,
    /// Number of client connections.
    pub connections: i64,
    /// Number of client sessions.
    pub sessions: i64,
    /// Stanzas received from clients since the previous sample.
    pub stanzas_in: i64,
    /// Stanzas sent to clients since the previous sample.
    pub stanzas_out: i64,
    /// Average time that tasks spent waiting for a CPU.
    pub cpu_wait_micros: i64,
    /// Average time spent waiting for the database.
    pub database_wait_micros: i64,
}

/// Maximum number of samples per query (two days' worth).
const MAX_SAMPLES: i64 = 2_880;
/// Maximum number of averages per query, enough to chart 250 nodes.
const MAX_AVERAGES: i64 = 50_000;

// Selects averages per node and time slot: the columns expected by `NodeSample::read`, followed by the node key.
macro_rules! averages {
    ($divided_by:literal, $integer:literal) => {
        averages!($divided_by, $integer, "memory_bytes" "cpu_permille" "tasks" "threads" "descriptors" "connections"
            "sessions" "stanzas_in" "stanzas_out" "processor_wait_micros" "database_wait_micros")
    };
    ($divided_by:literal, $integer:literal, $($column:literal)+) => {
        concat!(
            "SELECT at ", $divided_by, " ? AS slot, ",
            $("CAST(ROUND(AVG(", $column, ")) AS ", $integer, "), ",)+
            "server_key FROM node_history WHERE at >= ? AND at < ? GROUP BY slot, server_key \
             ORDER BY slot, server_key LIMIT ?"
        )
    };
}

/// Stores the samples of all nodes that share the database.
#[derive(Clone)]
pub struct NodeHistory {
    pub(crate) db: Db,
}

impl NodeHistory {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Stores a sample, unless the node already has one with the same timestamp.
    #[crate::boxed]
    pub async fn add(&self, node_key: &str, sample: &NodeSample) -> Result<(), StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO node_history (server_key, at, memory_bytes, cpu_permille, tasks, threads, descriptors, \
             connections, sessions, stanzas_in, stanzas_out, processor_wait_micros, database_wait_micros) \
             VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) \
             ON CONFLICT (server_key, at) DO NOTHING",
            "INSERT IGNORE INTO node_history (server_key, at, memory_bytes, cpu_permille, tasks, threads, descriptors, \
             connections, sessions, stanzas_in, stanzas_out, processor_wait_micros, database_wait_micros) \
             VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
        );
        let values = args![
            node_key,
            sample.at,
            sample.memory_bytes,
            sample.cpu_permille,
            sample.tasks,
            sample.threads,
            sample.descriptors,
            sample.connections,
            sample.sessions,
            sample.stanzas_in,
            sample.stanzas_out,
            sample.cpu_wait_micros,
            sample.database_wait_micros,
        ];
        self.db.execute(ADD, values).await.map(|_| ())
    }

    /// Returns a node's samples since `from`, oldest first. If there are too many, only the most recent are returned.
    #[crate::boxed]
    pub async fn samples_since(&self, node_key: &str, from: Timestamp) -> Result<Vec<NodeSample>, StorageError> {
        const SINCE: &str = "SELECT at, memory_bytes, cpu_permille, tasks, threads, descriptors, connections, sessions, \
                             stanzas_in, stanzas_out, processor_wait_micros, database_wait_micros \
                             FROM node_history WHERE server_key = ? AND at >= ? ORDER BY at DESC LIMIT ?";
        let rows = self.db.rows(SINCE, args![node_key, from, MAX_SAMPLES]).await?;
        rows.iter().rev().map(NodeSample::read).collect()
    }

    /// Returns per-node averages between `from` and `until` as `(node key, sample)` pairs, oldest first.
    ///
    /// There is one entry for each `step`-long interval in which a node has samples, timestamped with the interval's
    /// start.
    #[crate::boxed]
    pub async fn averages(
        &self,
        from: Timestamp,
        until: Timestamp,
        step: Duration,
    ) -> Result<Vec<(String, NodeSample)>, StorageError> {
        const AVERAGES: Sql = Sql::with_mysql(averages!("/", "bigint"), averages!("DIV", "SIGNED"));
        let slots = TimeSlots(step);
        let rows = self
            .db
            .rows(AVERAGES, args![slots.micros(), from, until, MAX_AVERAGES])
            .await?;
        let read = |row: &Row| {
            let at = slots.start_time(row.int(0)?);
            Ok((
                row.text(12)?,
                NodeSample {
                    at,
                    ..NodeSample::read(row)?
                },
            ))
        };
        rows.iter().map(read).collect()
    }

    /// Returns the time of the earliest sample from any node at or after `from`.
    #[crate::boxed]
    pub async fn first_sample_time(&self, from: Timestamp) -> Result<Option<Timestamp>, StorageError> {
        let first = "SELECT at FROM node_history WHERE at >= ? ORDER BY at LIMIT 1";
        self.db
            .row(first, args![from])
            .await?
            .map(|row| row.time(0))
            .transpose()
    }

    /// Deletes all samples taken, and all outages that began, before the cutoff. Returns the number of samples deleted.
    #[crate::boxed]
    pub async fn prune(&self, before: Cutoff) -> Result<u64, StorageError> {
        let prune = "DELETE FROM cluster_outages WHERE began_at < ?";
        self.db.execute(prune, args![before.time().as_millisecond()]).await?;
        let prune = "DELETE FROM node_history WHERE at < ?";
        self.db.execute(prune, args![before]).await
    }
}

impl NodeSample {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            at: row.time(0)?,
            memory_bytes: row.int(1)?,
            cpu_permille: row.int(2)?,
            tasks: row.int(3)?,
            threads: row.int(4)?,
            descriptors: row.int(5)?,
            connections: row.int(6)?,
            sessions: row.int(7)?,
            stanzas_in: row.int(8)?,
            stanzas_out: row.int(9)?,
            cpu_wait_micros: row.int(10)?,
            database_wait_micros: row.int(11)?,
        })
    }
}
