//! Common interface to SQLite, PostgreSQL and MySQL/MariaDB.
//!
//! Other modules write each statement once, with `?` placeholders, and read rows by column position. Where MySQL's
//! syntax differs, they supply a variant (see [`Sql`]). We use the native drivers so that hot statements can take
//! advantage of database-specific features.

pub(crate) mod audit_scope;
mod commit_marks;
mod connect;
mod connection;
mod connection_health;
mod descending;
pub(crate) mod encryption;
mod epoch;
mod log_lock;
mod long_transaction;
mod many_rows;
mod notify;
mod pipeline;
mod pool;
mod primary;
mod query_stats;
pub(crate) mod requirements;
mod row;
mod sql;
mod transaction;
mod value;
pub mod virtual_database;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

pub(crate) use connection::Connection;
pub(crate) use connection_health::Recoveries;
pub(crate) use long_transaction::{AccessMode, LongTransaction};
pub(crate) use many_rows::{InsertRows, ROWS_PER_STATEMENT, insert_missing, insert_rows, padded_params, repeat_rows};
pub(crate) use pipeline::Statement;
pub(crate) use pool::{CLIENT_QUOTA, Pool, PoolCounts};
pub use primary::FailoverRisk;
pub(crate) use primary::{Endpoint, Primary};
pub(crate) use query_stats::QueryStats;
pub use query_stats::SlowStatement;
pub(crate) use row::Row;
pub(crate) use sql::{Sql, timed};
pub(crate) use transaction::{Reader, Transaction};
pub(crate) use value::{MAX_JID_BYTES, MAX_PART_BYTES, Value, args, bind_all, checked_key, reject_nul};

use crate::{DatabaseKind, StorageError};
use connect::PoolSizes;
use connection::{Fetch, QueryOutput};
use connection_health::ConnectionHealth;
use pool::Source;

/// Polling interval while waiting for a database outage.
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Handle to an open database. Clones share the same pools.
#[derive(Clone)]
pub(crate) struct Db {
    /// The SQL dialect. It differs from `configured_kind` only on a [`virtual_database`].
    kind: DatabaseKind,
    /// The database that the URL names.
    configured_kind: DatabaseKind,
    /// The main pool. For SQLite, this holds the single writer connection.
    pub(crate) pool: Pool,
    /// SQLite reader connections, which WAL mode lets run concurrently with the writer.
    pub(crate) readers: Option<Pool>,
    pool_sizes: PoolSizes,
    health: Arc<ConnectionHealth>,
    pub(crate) stats: Arc<QueryStats>,
    /// Signaled when any process changes data that nodes cache, such as properties or groups. See `notify`.
    changed: Arc<Notify>,
}

impl Db {
    pub(crate) fn kind(&self) -> DatabaseKind {
        self.kind
    }

    pub(crate) fn configured_kind(&self) -> DatabaseKind {
        self.configured_kind
    }

    /// Returns whether other nodes may use this database too.
    pub(crate) fn is_shared(&self) -> bool {
        self.configured_kind.is_shared()
    }

    /// Returns the object that tracks which database server is the primary, or `None` for SQLite.
    pub(crate) fn primary(&self) -> Option<&Primary> {
        match self.pool.source() {
            Source::Sqlite(_) => None,
            Source::Server(primary) => Some(primary),
        }
    }

    /// Runs a statement and returns the number of affected rows.
    ///
    /// The statement is retried if the connection breaks, so it must be idempotent. Otherwise use [`Db::execute_once`]
    /// or a [`Transaction`].
    pub(crate) async fn execute(&self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<u64, StorageError> {
        if audit_scope::needs_mark() {
            // Boxed so that this rare path's large future does not bloat every caller's.
            return Box::pin(self.execute_with_audit_mark(sql.into(), args)).await;
        }
        Ok(self.query(&self.pool, sql.into(), args, Fetch::Count).await?.count)
    }

    /// Runs a non-idempotent statement without retrying. Unlike `execute`, this does not record the write in the audit
    /// entry of the current administrative action (see `audit_scope`).
    pub(crate) async fn execute_once(&self, sql: &'static str, args: &[Value<'_>]) -> Result<u64, StorageError> {
        reject_nul(args)?;
        let mut connection = self.pool.acquire().await?;
        let started = Instant::now();
        let result = query_autocommit(&mut connection, sql.into(), args, Fetch::Count).await;
        self.stats.record(sql, started);
        Ok(result?.count)
    }

    /// Runs a statement and, in the same transaction, records in the audit log that the current administrative action
    /// has changed the database.
    async fn execute_with_audit_mark(&self, sql: Sql, args: &[Value<'_>]) -> Result<u64, StorageError> {
        let mut tx = self.begin().await?;
        let affected = tx.execute(sql, args).await?;
        if affected > 0 {
            tx.commit().await?;
        }
        Ok(affected)
    }

    /// Reads all result rows. Callers must bound their number, either with `LIMIT` or by capping what can be stored.
    pub(crate) async fn rows(&self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<Vec<Row>, StorageError> {
        let pool = self.readers.as_ref().unwrap_or(&self.pool);
        Ok(self.query(pool, sql.into(), args, Fetch::Rows).await?.rows)
    }

    /// Reads the first row, if any.
    pub(crate) async fn row(&self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<Option<Row>, StorageError> {
        Ok(self.rows(sql, args).await?.into_iter().next())
    }

    /// Runs a statement, retrying once on another connection if the first turns out to be broken, as idle ones
    /// sometimes are.
    #[crate::boxed]
    async fn query(
        &self,
        pool: &Pool,
        sql: Sql,
        args: &[Value<'_>],
        fetch: Fetch,
    ) -> Result<QueryOutput, StorageError> {
        reject_nul(args)?;
        let started = Instant::now();
        let mut may_retry = true;
        let result = loop {
            let mut connection = match pool.acquire().await {
                Ok(connection) => connection,
                Err(error) => break Err(error),
            };
            match query_autocommit(&mut connection, sql, args, fetch).await {
                Err(error) if error.is_broken_connection() && fetch == Fetch::Count && pool.needs_barrier() => {
                    drop(connection);
                    break self.retry_write(sql, args).await;
                }
                Err(error) if error.is_broken_connection() && may_retry => may_retry = false,
                result => break result,
            }
        };
        self.stats.record(sql.standard(), started);
        result
    }

    /// Retries an idempotent write after a broken connection, and waits for it to be replicated.
    ///
    /// The first attempt may have committed on the primary without reaching the standbys. A plain retry would then have
    /// nothing to write, and would return without waiting for them.
    async fn retry_write(&self, sql: Sql, args: &[Value<'_>]) -> Result<QueryOutput, StorageError> {
        let mut tx = self.begin().await?;
        let response = tx.connection.query(sql, args, Fetch::Count).await?;
        tx.replication_barrier().await?;
        tx.connection.commit().await?;
        Ok(response)
    }

    /// Begins a transaction, which rolls back if dropped without [`Transaction::commit`].
    #[crate::boxed]
    pub(crate) async fn begin(&self) -> Result<Transaction, StorageError> {
        let started = Instant::now();
        let mut may_retry = true;
        loop {
            let mut connection = self.pool.acquire().await?;
            let script = connection.connection().begin_script();
            match connection.begin(script).await {
                Err(error) if error.is_broken_connection() && may_retry => may_retry = false,
                result => {
                    self.stats.record("BEGIN", started);
                    return result.map(|()| Transaction::new(connection, self));
                }
            }
        }
    }

    /// Begins a transaction and runs `reads` in it, in one round trip where possible (see `pipeline`). Returns the rows
    /// of each.
    ///
    /// If the connection turns out to be broken, the reads are retried once on another.
    pub(crate) async fn begin_with<const N: usize>(
        &self,
        reads: [Statement<'_>; N],
    ) -> Result<(Transaction, [Vec<Row>; N]), StorageError> {
        let started = Instant::now();
        let mut may_retry = true;
        loop {
            let mut tx = Transaction::new(self.pool.acquire().await?, self);
            let begun = tx.start().await;
            self.stats.record("BEGIN", started);
            let result = match begun {
                Ok(()) => tx.rows_for_each(reads).await,
                Err(error) => Err(error),
            };
            match result {
                Err(error) if error.is_broken_connection() && may_retry => may_retry = false,
                result => return result.map(|rows| (tx, rows)),
            }
        }
    }

    /// Runs a database operation with a timeout.
    pub(crate) fn with_timeout<'a, T: Send + 'a>(
        &'a self,
        work: impl Future<Output = Result<T, sqlx::Error>> + Send + 'a,
    ) -> impl Future<Output = Result<T, StorageError>> + Send + 'a {
        self.health.with_timeout(work)
    }

    /// Records that a query started at `since` has timed out. Idle connections are then pinged before reuse, and
    /// queries left over from the outage are canceled once the database responds again.
    pub(crate) fn record_timeout(&self, since: Instant) {
        // SQLite runs in this process, so it is never unreachable. A slow statement only delays the others.
        if self.is_shared() {
            self.health.record_timeout(since);
        }
    }

    /// Returns whether the database server has been unresponsive for several seconds.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.health.is_unavailable()
    }

    /// Subscribes to the time at which the latest outage ended.
    pub(crate) fn recoveries(&self) -> Recoveries {
        self.health.recoveries()
    }

    /// Waits until the database is unavailable, and for at least one polling interval.
    pub(crate) async fn wait_for_outage(&self) {
        loop {
            tokio::time::sleep(OUTAGE_POLL_INTERVAL).await;
            if self.is_unavailable() {
                return;
            }
        }
    }

    /// Closes every connection.
    pub(crate) async fn close(&self) {
        if let Some(readers) = &self.readers {
            readers.close().await;
        }
        self.pool.close().await;
    }

    /// Returns the steps of SQLite's query plan for `sql`.
    #[cfg(test)]
    pub(crate) async fn plan(&self, sql: &str) -> Vec<String> {
        let mut pooled = self.pool.acquire().await.expect("the database is open");
        let Connection::Sqlite(connection) = pooled.connection() else {
            unreachable!("tests here use SQLite")
        };
        let plan = sqlx::query(sqlx::AssertSqlSafe(format!("EXPLAIN QUERY PLAN {sql}")));
        let rows = plan.fetch_all(connection).await.expect("the statement is valid");
        rows.into_iter()
            .map(|row| Row::Sqlite(row).text(3).expect("plan steps have a detail column"))
            .collect()
    }
}

/// Runs a single statement outside an explicit transaction.
///
/// Behind a connection pooler such as PgBouncer, the statement is wrapped in a transaction anyway. The driver prepares
/// and executes it in two steps, which must both reach the same server connection.
async fn query_autocommit(
    connection: &mut pool::PooledConnection,
    sql: Sql,
    args: &[Value<'_>],
    fetch: Fetch,
) -> Result<QueryOutput, StorageError> {
    if !connection.has_pooler() {
        return connection.query(sql, args, fetch).await;
    }
    let script = connection.connection().begin_script();
    connection.begin(script).await?;
    let response = connection.query(sql, args, fetch).await?;
    connection.commit().await?;
    Ok(response)
}
