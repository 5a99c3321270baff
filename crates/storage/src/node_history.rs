//! History of each server's resource usage and traffic, one sample per minute. It survives restarts, and any node can
//! show it.

use std::time::Duration;

use jiff::Timestamp;

use crate::StorageError;
use crate::clock::Slots;
use crate::db::{Db, Row, Sql, args};

/// A sample of a server's resource usage and traffic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeSample {
    /// Time of the sample, UTC.
    pub at: Timestamp,
    /// Resident memory, in bytes.
    pub memory_bytes: i64,
    /// CPU time since the previous sample, in thousandths of one core.
    pub cpu_permille: i64,
    /// Tasks of the tokio runtime.
    pub tasks: i64,
    /// Threads.
    pub threads: i64,
    /// Open files and sockets.
    pub descriptors: i64,
    /// Client connections.
    pub connections: i64,
    /// Client sessions.
    pub sessions: i64,
    /// Stanzas from clients since the previous sample.
    pub stanzas_in: i64,
    /// Stanzas to clients since the previous sample.
    pub stanzas_out: i64,
    /// Average time that a task waited for the processor.
    pub processor_wait_micros: i64,
    /// Average wait for the database.
    pub database_wait_micros: i64,
}

/// Maximum number of samples per query: two days.
const SAMPLES_MAX: i64 = 2_880;
/// Time slots of [`NodeHistory::totals`]. Servers take their samples at different moments, and
/// a slot has several of each.
const SLOTS: Slots = Slots(Duration::from_mins(5));

// Averages of each server in each slot, added up over all servers. The divisor is the length of `SLOTS`.
macro_rules! totals {
    ($divided_by:literal, $integer:literal) => {
        concat!(
            "SELECT slot, CAST(SUM(memory) AS ",
            $integer,
            "), CAST(SUM(cpu) AS ",
            $integer,
            "), CAST(SUM(clients) AS ",
            $integer,
            "), CAST(SUM(online) AS ",
            $integer,
            "), CAST(SUM(received) AS ",
            $integer,
            "), CAST(SUM(sent) AS ",
            $integer,
            ") FROM (SELECT at ",
            $divided_by,
            " 300000000 AS slot, AVG(memory_bytes) AS memory, AVG(cpu_permille) AS cpu, AVG(connections) AS clients, \
             AVG(sessions) AS online, AVG(stanzas_in) AS received, AVG(stanzas_out) AS sent \
             FROM node_history WHERE at >= ? AND at < ? GROUP BY server_key, at ",
            $divided_by,
            " 300000000) AS averages GROUP BY slot ORDER BY slot"
        )
    };
}

/// The samples of all servers that share the database.
#[derive(Clone)]
pub struct NodeHistory {
    db: Db,
}

impl NodeHistory {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Stores a sample. Does nothing if the server has a sample with the same time.
    #[crate::boxed]
    pub async fn add(&self, server_key: &str, sample: &NodeSample) -> Result<(), StorageError> {
        const ADD: Sql = Sql::differing(
            "INSERT INTO node_history (server_key, at, memory_bytes, cpu_permille, tasks, threads, descriptors, \
             connections, sessions, stanzas_in, stanzas_out, processor_wait_micros, database_wait_micros) \
             VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) \
             ON CONFLICT (server_key, at) DO NOTHING",
            "INSERT IGNORE INTO node_history (server_key, at, memory_bytes, cpu_permille, tasks, threads, descriptors, \
             connections, sessions, stanzas_in, stanzas_out, processor_wait_micros, database_wait_micros) \
             VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
        );
        let values = args![
            server_key,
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
            sample.processor_wait_micros,
            sample.database_wait_micros,
        ];
        self.db.execute(ADD, values).await.map(|_| ())
    }

    /// Reads the samples of a server since `from`, the oldest first. If there are too
    /// many, returns the newest ones.
    #[crate::boxed]
    pub async fn since(&self, server_key: &str, from: Timestamp) -> Result<Vec<NodeSample>, StorageError> {
        const SINCE: &str = "SELECT at, memory_bytes, cpu_permille, tasks, threads, descriptors, connections, sessions, \
                             stanzas_in, stanzas_out, processor_wait_micros, database_wait_micros \
                             FROM node_history WHERE server_key = ? AND at >= ? ORDER BY at DESC LIMIT ?";
        let rows = self.db.rows(SINCE, args![server_key, from, SAMPLES_MAX]).await?;
        rows.iter().rev().map(NodeSample::read).collect()
    }

    /// Adds up the samples of all servers from `from` to `until`: one sample
    /// for every five minutes, the oldest first. The last five minutes are left out until they are complete. Tasks,
    /// threads, descriptors and waits are 0.
    #[crate::boxed]
    pub async fn totals(&self, from: Timestamp, until: Timestamp) -> Result<Vec<NodeSample>, StorageError> {
        const TOTALS: Sql = Sql::differing(totals!("/", "bigint"), totals!("DIV", "SIGNED"));
        let until = SLOTS.start_of(SLOTS.number_at(until));
        let rows = self.db.rows(TOTALS, args![from, until]).await?;
        rows.iter().map(NodeSample::read_total).collect()
    }

    /// Deletes the samples of all servers from before `before`. Returns their number.
    #[crate::boxed]
    pub async fn prune(&self, before: Timestamp) -> Result<u64, StorageError> {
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
            processor_wait_micros: row.int(10)?,
            database_wait_micros: row.int(11)?,
        })
    }

    fn read_total(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            at: SLOTS.start_of(row.int(0)?),
            memory_bytes: row.int(1)?,
            cpu_permille: row.int(2)?,
            connections: row.int(3)?,
            sessions: row.int(4)?,
            stanzas_in: row.int(5)?,
            stanzas_out: row.int(6)?,
            ..Self::default()
        })
    }
}
