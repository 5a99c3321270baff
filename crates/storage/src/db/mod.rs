//! Common interface to the three databases.
//!
//! Other modules write each statement once, with `?` for its parameters, and read the rows by column position. If MySQL
//! needs another wording, the module adds it (see [`Sql`]). The native drivers are used, so that frequent statements
//! can use special features of each database.

pub(crate) mod audit_scope;
mod connect;
mod connection_health;
pub(crate) mod encryption;
mod long_transaction;
mod many_rows;
mod notify;
mod query_stats;
mod readers;
mod row;
mod sql;
mod transaction;
mod value;

use std::future::Future;
use std::sync::Arc;
use std::time::Instant;

use sqlx::{MySqlPool, PgPool, SqlitePool};
use tokio::sync::Notify;

pub(crate) use connect::RESERVED_CONNECTIONS;
pub(crate) use long_transaction::{Access, LongTransaction};
pub(crate) use many_rows::{InsertRows, insert_missing, insert_rows, many};
pub(crate) use query_stats::QueryStats;
pub use query_stats::SlowStatement;
pub(crate) use row::Row;
pub(crate) use sql::{Sql, timed};
pub(crate) use transaction::{Begun, Reader, Transaction};
pub(crate) use value::{MAX_JID_BYTES, MAX_PART_BYTES, Value, args, bind_all, check_texts, key};

use crate::{DatabaseKind, StorageError};
use connection_health::ConnectionHealth;
pub(crate) use readers::Readers;

/// An open database.
#[derive(Clone, Debug)]
pub(crate) struct Db {
    pub(crate) pools: Pools,
    health: Arc<ConnectionHealth>,
    pub(crate) stats: Arc<QueryStats>,
    /// Signals that this process or another one has changed data that others watch.
    changed: Arc<Notify>,
}

/// Connection pools.
#[derive(Clone, Debug)]
pub(crate) enum Pools {
    /// One connection writes, and the others read at the same time (WAL). An in-memory database has one connection.
    Sqlite {
        writer: SqlitePool,
        readers: Option<Readers>,
    },
    Postgres(PgPool),
    Mysql(MySqlPool),
}

/// Runs the work again on another connection if the first one turns out to be broken, as idle connections sometimes
/// are. (It is a macro because the compiler cannot prove that a closure's future is `Send`.)
macro_rules! retry_once {
    ($db:ident, $work:expr) => {
        match $db.within($work).await {
            Err(error) if error.is_broken_connection() => {
                $db.health.record_failure();
                $db.within($work).await
            }
            result => result,
        }
    };
}

/// Takes a connection from a pool and counts the wait for it. (It is a macro for the same reason.)
macro_rules! acquire {
    ($db:ident, $pool:ident) => {{
        let _waits = $db.stats.waits();
        // Boxed to keep the outer futures small, as the driver does for statements that run on a pool.
        Box::pin($pool.acquire()).await?
    }};
}

impl Db {
    /// The kind of database.
    pub(crate) fn kind(&self) -> DatabaseKind {
        match self.pools {
            Pools::Sqlite { .. } => DatabaseKind::Sqlite,
            Pools::Postgres(_) => DatabaseKind::Postgres,
            Pools::Mysql(_) => DatabaseKind::Mysql,
        }
    }

    /// Runs a statement and returns the number of affected rows. It runs again if the connection breaks, so it must be
    /// idempotent. All other statements need a [`Transaction`].
    pub(crate) async fn execute(&self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<u64, StorageError> {
        check_texts(args)?;
        let sql = sql.into();
        if audit_scope::needs_mark() {
            // Boxed because this rare case is large and would make every future larger.
            return Box::pin(self.execute_with_audit_mark(sql, args)).await;
        }
        let started = Instant::now();
        let result = retry_once!(self, async {
            Ok(match &self.pools {
                Pools::Sqlite { writer, .. } => bind_all!(sqlx::query(sql.sqlite()), args)
                    .execute(&mut *acquire!(self, writer))
                    .await?
                    .rows_affected(),
                Pools::Postgres(pool) => bind_all!(sqlx::query(sql.postgres()), args)
                    .execute(&mut *acquire!(self, pool))
                    .await?
                    .rows_affected(),
                Pools::Mysql(pool) => bind_all!(sqlx::query(sql.mysql()), args)
                    .execute(&mut *acquire!(self, pool))
                    .await?
                    .rows_affected(),
            })
        });
        self.stats.took(sql.sqlite(), started);
        result
    }

    /// Runs a statement, and in the same transaction marks the audit entry as "changed the database".
    async fn execute_with_audit_mark(&self, sql: Sql, args: &[Value<'_>]) -> Result<u64, StorageError> {
        let mut tx = self.begin().await?;
        let affected = tx.execute(sql, args).await?;
        if affected > 0 {
            tx.commit().await?;
        }
        Ok(affected)
    }

    /// Reads all rows. Callers limit their number with `LIMIT`, or by the number of rows that can be stored.
    pub(crate) async fn rows(&self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<Vec<Row>, StorageError> {
        check_texts(args)?;
        let sql = sql.into();
        let started = Instant::now();
        let result = retry_once!(self, async {
            Ok(match &self.pools {
                Pools::Sqlite { writer, readers } => {
                    let query = bind_all!(sqlx::query(sql.sqlite()), args);
                    let rows = match readers {
                        Some(readers) => readers.fetch_all(query, &self.stats).await?,
                        None => query.fetch_all(&mut *acquire!(self, writer)).await?,
                    };
                    rows.into_iter().map(Row::Sqlite).collect()
                }
                Pools::Postgres(pool) => {
                    let mut connection = acquire!(self, pool);
                    let query = bind_all!(sqlx::query(sql.postgres()), args);
                    let rows = query.fetch_all(&mut *connection).await?;
                    rows.into_iter().map(Row::Postgres).collect()
                }
                Pools::Mysql(pool) => {
                    let mut connection = acquire!(self, pool);
                    let query = bind_all!(sqlx::query(sql.mysql()), args);
                    let rows = query.fetch_all(&mut *connection).await?;
                    rows.into_iter().map(Row::Mysql).collect()
                }
            })
        });
        self.stats.took(sql.sqlite(), started);
        result
    }

    /// Reads the first row, if any.
    pub(crate) async fn row(&self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<Option<Row>, StorageError> {
        Ok(self.rows(sql, args).await?.into_iter().next())
    }

    /// Starts a transaction. If it is dropped without [`Transaction::commit`], it is rolled back.
    pub(crate) async fn begin(&self) -> Result<Transaction, StorageError> {
        let started = Instant::now();
        let result = retry_once!(self, async {
            Ok(match &self.pools {
                // IMMEDIATE waits for the write lock now; otherwise the first write could fail.
                Pools::Sqlite { writer, .. } => Begun::Sqlite({
                    let _waits = self.stats.waits();
                    writer.begin_with("BEGIN IMMEDIATE").await?
                }),
                Pools::Postgres(pool) => Begun::Postgres({
                    let _waits = self.stats.waits();
                    pool.begin().await?
                }),
                Pools::Mysql(pool) => Begun::Mysql({
                    let _waits = self.stats.waits();
                    pool.begin().await?
                }),
            })
        });
        self.stats.took("BEGIN", started);
        Ok(Transaction::new(result?, self))
    }

    /// Runs a database operation with a timeout.
    pub(crate) fn within<'a, T: Send + 'a>(
        &'a self,
        work: impl Future<Output = Result<T, sqlx::Error>> + Send + 'a,
    ) -> impl Future<Output = Result<T, StorageError>> + Send + 'a {
        self.health.within(work)
    }

    /// Reports a query that was started at `since` and timed out. Idle connections are then tested before reuse.
    /// Queries still open from the outage are cancelled once the database answers again.
    pub(crate) fn record_timeout(&self, since: Instant) {
        match &self.pools {
            // SQLite runs in this process, so it is never unreachable. A slow statement only delays the others.
            Pools::Sqlite { .. } => self.health.record_failure(),
            Pools::Postgres(_) | Pools::Mysql(_) => self.health.record_timeout(since),
        }
    }

    /// Closes every connection.
    pub(crate) async fn close(&self) {
        match &self.pools {
            Pools::Sqlite { writer, readers } => {
                if let Some(readers) = readers {
                    readers.close().await;
                }
                writer.close().await;
            }
            Pools::Postgres(pool) => pool.close().await,
            Pools::Mysql(pool) => pool.close().await,
        }
    }
}
