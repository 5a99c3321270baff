//! Database diagnostics for operators, as seen from this node.
//!
//! Each query has its own timeout, so one failure does not prevent the others from reporting.

use std::path::{Path, PathBuf};
use std::time::Duration;

use i18n::StaticText;

use crate::db::{Db, FailoverRisk, Pool, PoolCounts, Primary, SlowStatement, Sql, args, timed};
use crate::log::{Log, QueueUsage};
use crate::migrate::{self, AppliedMigration};
use crate::tables::TABLES;
use crate::{Clock, DatabaseKind, Options, StorageError, SystemClock};

/// Timeout for each query.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Cap on the rows counted per table when the database provides no estimate.
pub const MAX_COUNTED_ROWS: u64 = 100_000;

/// A database health report. Values that could not be read hold an error message instead.
#[derive(Debug, Clone)]
pub struct Health {
    /// Version of the database server.
    pub version: ProbeResult<String>,
    /// This node's connection pools.
    pub pools: Vec<PoolUsage>,
    /// The message log's write queue.
    pub queue: QueueUsage,
    /// Size of the database, in bytes.
    pub bytes: ProbeResult<u64>,
    /// SQLite's file path, file size and WAL size, in bytes. `None` if there is no database file.
    pub files: Option<(PathBuf, ProbeResult<u64>, ProbeResult<u64>)>,
    /// Tables, sorted by name.
    pub tables: ProbeResult<Vec<TableUsage>>,
    /// Applied migrations.
    pub migrations: ProbeResult<Vec<AppliedMigration>>,
    /// Threshold at which a statement counts as slow.
    pub slow_millis: u64,
    /// Slow statements since this node started, slowest first.
    pub slow_statements: Vec<SlowStatement>,
    /// Status of the database server, or `None` for SQLite.
    pub shared: Option<DatabaseServerStatus>,
}

/// A measured value, or the error message if it could not be read.
pub type ProbeResult<T> = Result<T, String>;

/// Usage of a connection pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolUsage {
    /// Purpose, as shown to operators.
    pub purpose: StaticText,
    /// Open connections.
    pub open: u64,
    /// Open connections that are not in use.
    pub idle: u64,
    /// Statements waiting for a connection.
    pub waiting: u64,
    /// Maximum number of connections.
    pub max: u64,
}

/// Size of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableUsage {
    /// The table's name.
    pub name: String,
    /// Number of rows: the database's estimate, or a count up to [`MAX_COUNTED_ROWS`] + 1.
    pub rows: u64,
    /// Size in bytes, including indexes. `None` if the database does not report it.
    pub bytes: Option<u64>,
}

/// Status of a database server, which several nodes may share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseServerStatus {
    /// The active endpoint as `host:port`, if the URL lists more than one.
    pub primary: Option<String>,
    /// Maximum number of connections that the database accepts from all clients.
    pub connections_max: ProbeResult<u64>,
    /// Open connections that are visible to Hearth's database user.
    pub connections: ProbeResult<u64>,
    /// This node's connection limit.
    pub node_max_connections: u64,
    /// `true` if the database is read-only, for example a standby.
    pub is_read_only: ProbeResult<bool>,
    /// Database clock minus this node's clock, in milliseconds.
    pub clock_ahead_millis: ProbeResult<i64>,
}

/// Storage handle for database health checks.
#[derive(Clone)]
pub struct Diagnostics {
    db: Db,
    cluster_db: Db,
    log: Log,
    max_connections: u32,
    file: Option<PathBuf>,
}

impl Diagnostics {
    pub(crate) fn new(db: Db, cluster_db: Db, log: Log, options: &Options) -> Self {
        Self {
            db,
            cluster_db,
            log,
            max_connections: options.max_connections.max(Options::MIN_CONNECTIONS),
            file: options.file(),
        }
    }

    /// Sets the threshold at which a statement counts as slow.
    pub fn set_slow_millis(&self, millis: u64) {
        self.db.stats.set_slow_millis(millis);
    }

    /// Runs all checks concurrently and returns the report.
    #[crate::boxed]
    pub async fn run(&self) -> Health {
        // Capture the list first. On a slow database, this report's own queries would evict all other entries.
        let slow_statements = self.db.stats.slow_statements();
        let (version, bytes, tables, migrations, shared) = tokio::join!(
            with_timeout(self.version()),
            with_timeout(self.bytes()),
            with_timeout(self.tables()),
            with_timeout(migrate::applied_migrations(&self.db)),
            self.server_status(),
        );
        Health {
            version,
            pools: self.pools(),
            queue: self.queue(),
            bytes,
            files: self.file.as_deref().map(file_sizes),
            tables,
            migrations,
            slow_millis: self.db.stats.slow_millis(),
            slow_statements,
            shared,
        }
    }

    /// Returns the state of the message log's write queue, without querying the database.
    #[must_use]
    pub fn queue(&self) -> QueueUsage {
        self.log.queue_usage()
    }

    /// Returns the usage of the general pool followed by the cluster pool, which SQLite lacks. Does not query the
    /// database.
    #[must_use]
    pub fn pools(&self) -> Vec<PoolUsage> {
        let usage = |purpose, db: &Db| {
            let counts: Vec<PoolCounts> = db.readers.iter().chain([&db.pool]).map(Pool::counts).collect();
            let sum = |count: fn(&PoolCounts) -> usize| counts.iter().map(count).sum::<usize>() as u64;
            PoolUsage {
                purpose,
                open: sum(|pool| pool.open),
                idle: sum(|pool| pool.idle),
                waiting: sum(|pool| pool.waiting),
                max: sum(|pool| pool.max),
            }
        };
        match self.db.kind() {
            DatabaseKind::Sqlite => vec![usage(StaticText("all queries"), &self.db)],
            _ => vec![
                usage(StaticText("general queries"), &self.db),
                usage(StaticText("cluster coordination"), &self.cluster_db),
            ],
        }
    }

    /// Returns the error if this node's heartbeat or messages cannot be written. The database may still serve reads.
    #[must_use]
    pub fn write_error(&self) -> Option<StorageError> {
        self.db
            .primary()
            .and_then(Primary::write_error)
            .or_else(|| self.log.write_error())
    }

    /// Returns an error if a table lock is blocking the message log. If the lock also blocks reads, they fail fast
    /// until a later call finds it gone, so call this periodically.
    #[crate::boxed]
    pub async fn probe_log_lock(&self) -> Option<StorageError> {
        // Blocked statements may occupy the whole general pool.
        self.cluster_db.probe_log_lock(self.log.is_stalled()).await
    }

    /// Returns the failover risks that this node detected within the last ten seconds, without querying the database.
    #[must_use]
    pub fn failover_risks(&self) -> Vec<FailoverRisk> {
        self.db.primary().map_or_default(Primary::risks)
    }

    /// Returns when any node last detected that a database failover had lost commits.
    #[crate::boxed]
    pub async fn lost_commits_at(&self) -> Result<Option<jiff::Timestamp>, StorageError> {
        let row = self
            .db
            .row(
                "SELECT value FROM counters WHERE name = 'lost_commits' AND value > 0",
                args![],
            )
            .await?;
        row.map(|row| Ok(crate::time(row.int(0)?.saturating_mul(1000))))
            .transpose()
    }

    async fn version(&self) -> Result<String, StorageError> {
        const VERSION: Sql = Sql::per_dialect("SELECT sqlite_version()", "SELECT version()", "SELECT version()");
        match self.db.row(VERSION, args![]).await? {
            Some(row) => row.text(0),
            None => Err(StorageError::corrupt("the database did not return its version")),
        }
    }

    async fn query_int(&self, sql: impl Into<Sql>) -> Result<i64, StorageError> {
        match self.db.row(sql, args![]).await? {
            Some(row) => row.int(0),
            None => Err(StorageError::corrupt("the database did not return a number")),
        }
    }

    async fn bytes(&self) -> Result<u64, StorageError> {
        const BYTES: Sql = Sql::per_dialect(
            "SELECT page_count * page_size FROM pragma_page_count(), pragma_page_size()",
            "SELECT pg_database_size(current_database())",
            "SELECT CAST(COALESCE(SUM(data_length + index_length), 0) AS SIGNED) FROM information_schema.tables \
             WHERE table_schema = DATABASE()",
        );
        Ok(non_negative(self.query_int(BYTES).await?))
    }

    async fn tables(&self) -> Result<Vec<TableUsage>, StorageError> {
        const POSTGRES: &str = "SELECT relname::text, n_live_tup, pg_total_relation_size(relid) FROM pg_stat_user_tables \
                                WHERE schemaname = current_schema() ORDER BY relname";
        const MYSQL: &str = "SELECT table_name, CAST(COALESCE(table_rows, 0) AS SIGNED), \
                             CAST(COALESCE(data_length + index_length, 0) AS SIGNED) FROM information_schema.tables \
                             WHERE table_schema = DATABASE() ORDER BY table_name";
        let sql = match self.db.kind() {
            DatabaseKind::Sqlite => return self.count_tables().await,
            DatabaseKind::Postgres => POSTGRES,
            DatabaseKind::Mysql => MYSQL,
        };
        let rows = self.db.rows(sql, args![]).await?;
        rows.iter()
            .map(|row| {
                Ok(TableUsage {
                    name: row.text(0)?,
                    rows: non_negative(row.int(1)?),
                    bytes: Some(non_negative(row.int(2)?)),
                })
            })
            .collect()
    }

    /// Counts each table's rows up to a cap, because SQLite provides no estimates.
    async fn count_tables(&self) -> Result<Vec<TableUsage>, StorageError> {
        let mut tables = Vec::new();
        for table in TABLES {
            tables.push(TableUsage {
                name: table.name.to_owned(),
                rows: non_negative(self.query_int(table.count).await?),
                bytes: None,
            });
        }
        tables.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(tables)
    }

    async fn server_status(&self) -> Option<DatabaseServerStatus> {
        const MAX: Sql = Sql::per_dialect(
            "SELECT 0",
            "SELECT setting::bigint FROM pg_settings WHERE name = 'max_connections'",
            "SELECT CAST(@@max_connections AS SIGNED)",
        );
        const OPEN: Sql = Sql::per_dialect(
            "SELECT 0",
            "SELECT COUNT(*) FROM pg_stat_activity WHERE backend_type = 'client backend'",
            "SELECT COUNT(*) FROM information_schema.processlist",
        );
        const READ_ONLY: Sql = Sql::per_dialect(
            "SELECT 0",
            "SELECT CASE WHEN pg_is_in_recovery() THEN CAST(1 AS bigint) ELSE CAST(0 AS bigint) END",
            "SELECT CAST(@@global.read_only AS SIGNED)",
        );
        const CLOCK: Sql = timed!("SELECT " now "");
        let primary = self.db.primary()?;
        let (max, open, read_only, clock) = tokio::join!(
            with_timeout(self.query_int(MAX)),
            with_timeout(self.query_int(OPEN)),
            with_timeout(self.query_int(READ_ONLY)),
            with_timeout(self.query_int(CLOCK)),
        );
        Some(DatabaseServerStatus {
            primary: primary.active_endpoint(),
            connections_max: max.map(non_negative),
            connections: open.map(non_negative),
            node_max_connections: self.max_connections.into(),
            is_read_only: read_only.map(|flag| flag != 0),
            clock_ahead_millis: clock.map(|millis| millis - SystemClock.now().as_millisecond()),
        })
    }
}

/// Runs a query with a timeout, converting any error to its message.
async fn with_timeout<T>(work: impl Future<Output = Result<T, StorageError>>) -> ProbeResult<T> {
    match tokio::time::timeout(TIMEOUT, work).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {} seconds", TIMEOUT.as_secs())),
    }
}

fn non_negative(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

/// Returns the SQLite file's path and size, and the size of its WAL.
fn file_sizes(file: &Path) -> (PathBuf, ProbeResult<u64>, ProbeResult<u64>) {
    let size = |path: &Path| match std::fs::metadata(path) {
        Ok(metadata) => Ok(metadata.len()),
        Err(error) => Err(error.to_string()),
    };
    let mut wal = file.as_os_str().to_owned();
    wal.push("-wal");
    (file.to_owned(), size(file), size(Path::new(&wal)))
}
