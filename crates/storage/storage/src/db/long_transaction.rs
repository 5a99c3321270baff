//! Transactions without statement timeouts, for migrations, backups and restores.

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use sqlx::AssertSqlSafe;

use super::pool::PooledConnection;
use super::{Connection, Db, Pool, Row, Value, reject_nul};
use crate::{DatabaseKind, Options, StorageError};

/// Access mode of a [`LongTransaction`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AccessMode {
    /// Reads a snapshot taken at the first statement, without blocking writers.
    Read,
    /// Reads and writes.
    Write,
}

/// A transaction without statement timeouts. Rolls back if dropped without [`LongTransaction::commit`].
pub(crate) struct LongTransaction {
    connection: PooledConnection,
    /// The pool behind this transaction's dedicated SQLite connection, if any.
    dedicated_pool: Option<Pool>,
}

impl LongTransaction {
    /// Begins a transaction that may sit idle for up to an hour, and so must not lock anything that running nodes need.
    /// On SQLite it uses a dedicated connection to avoid blocking other work.
    pub(crate) async fn begin(db: &Db, options: &Options, access: AccessMode) -> Result<Self, StorageError> {
        const POSTGRES: &str =
            "SET LOCAL idle_in_transaction_session_timeout = '1h'; SET LOCAL tcp_user_timeout = '1h'";
        const MYSQL: &str = "SET SESSION wait_timeout = 3600, net_read_timeout = 3600, net_write_timeout = 3600";
        let dedicated_pool = db.dedicated_sqlite_pool(options);
        let mut tx = Self::begin_on_pool(dedicated_pool.as_ref().unwrap_or(&db.pool), access).await?;
        tx.dedicated_pool = dedicated_pool;

        match db.kind() {
            DatabaseKind::Sqlite => {}
            DatabaseKind::Postgres => tx.execute_script(POSTGRES).await?,
            DatabaseKind::Mysql => {
                tx.connection.close_on_drop();
                let connection = tx.connection.connection();
                connection.script(MYSQL).await?;
                // Unlike MariaDB, MySQL caches table statistics, which include the `AUTO_INCREMENT` values.
                connection
                    .optional_script("SET SESSION information_schema_stats_expiry = 0")
                    .await?;
            }
        }
        Ok(tx)
    }

    /// Begins a transaction with the usual idle timeout, so the database aborts it if this process hangs between
    /// statements.
    pub(crate) async fn begin_with_idle_timeout(db: &Db, access: AccessMode) -> Result<Self, StorageError> {
        Self::begin_on_pool(&db.pool, access).await
    }

    async fn begin_on_pool(pool: &Pool, access: AccessMode) -> Result<Self, StorageError> {
        let mut connection = pool.acquire().await?;
        let script = match access {
            AccessMode::Read => connection.connection().begin_snapshot_script(),
            AccessMode::Write => connection.connection().begin_script(),
        };
        connection.begin(script).await?;
        if matches!(connection.connection(), Connection::Postgres { .. }) {
            // `transaction_timeout` was added in PostgreSQL 17.
            const NO_TIMEOUTS: &str = "SELECT set_config(name, '0', true) FROM pg_settings \
                                       WHERE name IN ('statement_timeout', 'transaction_timeout')";
            connection.connection().script(NO_TIMEOUTS).await?;
        }
        Ok(Self {
            connection,
            dedicated_pool: None,
        })
    }

    /// Runs semicolon-separated statements that take no parameters.
    pub(crate) async fn execute_script(&mut self, sql: &'static str) -> Result<(), StorageError> {
        Ok(self.connection.connection().script(sql).await?)
    }

    /// Runs a statement with `?` placeholders. `sql` must not contain untrusted identifiers.
    pub(crate) async fn execute(&mut self, sql: String, args: &[Value<'_>]) -> Result<u64, StorageError> {
        reject_nul(args)?;
        Ok(self.connection.connection().execute(AssertSqlSafe(sql), args).await?)
    }

    /// Streams a result set of any size. `sql` must not contain untrusted identifiers.
    pub(crate) fn stream(&mut self, sql: String) -> BoxStream<'_, Result<Row, StorageError>> {
        let sql = AssertSqlSafe(sql);
        match self.connection.connection() {
            Connection::Sqlite(connection) => convert_rows(sqlx::query(sql).fetch(connection), Row::Sqlite),
            Connection::Postgres { connection, .. } => {
                convert_rows(sqlx::query(sql).persistent(false).fetch(connection), Row::Postgres)
            }
            Connection::Mysql(connection) => convert_rows(sqlx::query(sql).fetch(connection), Row::Mysql),
            Connection::Virtual(connection) => {
                let rows = async move {
                    let output = connection.query(&sql.0, &[]).await?;
                    Ok::<_, StorageError>(futures_util::stream::iter(output.rows.into_iter().map(Ok)))
                };
                Box::pin(futures_util::stream::once(rows).try_flatten())
            }
        }
    }

    /// Runs a query that returns a single integer. `sql` must not contain untrusted identifiers.
    pub(crate) async fn query_int(&mut self, sql: String) -> Result<i64, StorageError> {
        match self.stream(sql).try_next().await? {
            Some(row) => row.int(0),
            None => Err(StorageError::corrupt("the database did not return a number")),
        }
    }

    /// Commits the transaction and closes its dedicated connection, if any.
    pub(crate) async fn commit(mut self) -> Result<(), StorageError> {
        let script = self.connection.connection().commit_script();
        self.execute_script(script).await?;
        self.connection.set_committed();
        drop(self.connection);
        if let Some(pool) = self.dedicated_pool {
            pool.close().await;
        }
        Ok(())
    }
}

/// Maps a driver-specific row stream to this crate's row and error types.
fn convert_rows<'a, R: 'a>(
    rows: BoxStream<'a, Result<R, sqlx::Error>>,
    convert: fn(R) -> Row,
) -> BoxStream<'a, Result<Row, StorageError>> {
    rows.map(move |row| row.map(convert).map_err(StorageError::from))
        .boxed()
}
