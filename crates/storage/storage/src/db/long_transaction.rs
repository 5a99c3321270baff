//! Transactions of any length, for migrations and copies of the whole database. Their statements have no timeout.

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use sqlx::AssertSqlSafe;

use super::pool::Pooled;
use super::sql::numbered;
use super::{Connection, Db, Pool, Row, Value, bind_all, check_texts};
use crate::{DatabaseKind, Options, StorageError};

/// Kind of a [`LongTransaction`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Reads the database as it is at the first statement, while others write.
    Read,
    /// Writes.
    Write,
}

/// A transaction without statement timeouts. If it is dropped without [`LongTransaction::commit`], it is rolled back.
pub(crate) struct LongTransaction {
    connection: Pooled,
    /// The pool of its own connection to SQLite, if it has one.
    own: Option<Pool>,
}

impl LongTransaction {
    /// Starts a transaction that may pause for up to an hour, so it must lock nothing that running nodes need. With
    /// SQLite it has a connection of its own, so that other work does not wait.
    pub(crate) async fn begin(db: &Db, options: &Options, access: Access) -> Result<Self, StorageError> {
        const POSTGRES: &str =
            "SET LOCAL idle_in_transaction_session_timeout = '1h'; SET LOCAL tcp_user_timeout = '1h'";
        const MYSQL: &str = "SET SESSION wait_timeout = 3600, net_read_timeout = 3600, net_write_timeout = 3600";
        let own = db.own_sqlite_pool(options);
        let mut tx = Self::on(own.as_ref().unwrap_or(&db.pool), access).await?;
        tx.own = own;

        match db.kind() {
            DatabaseKind::Sqlite => {}
            DatabaseKind::Postgres => tx.execute_script(POSTGRES).await?,
            DatabaseKind::Mysql => {
                tx.connection.use_once();
                let connection = tx.connection.connection();
                connection.script(MYSQL).await?;
                // MySQL caches the statistics of tables, which have the last ids. MariaDB does not.
                connection
                    .optional_script("SET SESSION information_schema_stats_expiry = 0")
                    .await?;
            }
        }
        Ok(tx)
    }

    /// Starts a transaction that the database ends, like any other, if this process hangs between two statements.
    pub(crate) async fn on_pool(db: &Db, access: Access) -> Result<Self, StorageError> {
        Self::on(&db.pool, access).await
    }

    async fn on(pool: &Pool, access: Access) -> Result<Self, StorageError> {
        let mut connection = pool.acquire().await?;
        let script = match access {
            Access::Read => connection.connection().begin_snapshot_script(),
            Access::Write => connection.connection().begin_script(),
        };
        connection.begin(script).await?;
        if matches!(connection.connection(), Connection::Postgres { .. }) {
            // `transaction_timeout` exists since PostgreSQL 17.
            const NO_TIMEOUTS: &str = "SELECT set_config(name, '0', true) FROM pg_settings \
                                       WHERE name IN ('statement_timeout', 'transaction_timeout')";
            connection.connection().script(NO_TIMEOUTS).await?;
        }
        Ok(Self { connection, own: None })
    }

    /// Runs statements without parameters, separated by semicolons.
    pub(crate) async fn execute_script(&mut self, sql: &'static str) -> Result<(), StorageError> {
        Ok(self.connection.connection().script(sql).await?)
    }

    /// Runs a statement with `?` for each parameter. Names in it must come from this program.
    pub(crate) async fn execute(&mut self, sql: String, args: &[Value<'_>]) -> Result<u64, StorageError> {
        check_texts(args)?;
        Ok(match self.connection.connection() {
            Connection::Sqlite(connection) => bind_all!(sqlx::query(AssertSqlSafe(sql)), args)
                .execute(connection)
                .await?
                .rows_affected(),
            Connection::Postgres { connection, has_pooler } => {
                let query = sqlx::query(AssertSqlSafe(numbered(&sql))).persistent(!*has_pooler);
                bind_all!(query, args).execute(connection).await?.rows_affected()
            }
            Connection::Mysql(connection) => bind_all!(sqlx::query(AssertSqlSafe(sql)), args)
                .execute(connection)
                .await?
                .rows_affected(),
        })
    }

    /// Reads any number of rows, some at a time. Names in the statement must come from this program.
    pub(crate) fn stream(&mut self, sql: String) -> BoxStream<'_, Result<Row, StorageError>> {
        let sql = AssertSqlSafe(sql);
        match self.connection.connection() {
            Connection::Sqlite(connection) => converted(sqlx::query(sql).fetch(connection), Row::Sqlite),
            Connection::Postgres { connection, .. } => {
                converted(sqlx::query(sql).persistent(false).fetch(connection), Row::Postgres)
            }
            Connection::Mysql(connection) => converted(sqlx::query(sql).fetch(connection), Row::Mysql),
        }
    }

    /// Reads a number. Names in the statement must come from this program.
    pub(crate) async fn number(&mut self, sql: String) -> Result<i64, StorageError> {
        match self.stream(sql).try_next().await? {
            Some(row) => row.int(0),
            None => Err(StorageError::corrupt("the database did not return a number")),
        }
    }

    /// Commits the transaction, and closes a connection of its own.
    pub(crate) async fn commit(mut self) -> Result<(), StorageError> {
        let script = self.connection.connection().commit_script();
        self.execute_script(script).await?;
        self.connection.set_committed();
        drop(self.connection);
        if let Some(own) = self.own {
            own.close().await;
        }
        Ok(())
    }
}

/// Converts the driver's rows.
fn converted<'a, R: 'a>(
    rows: BoxStream<'a, Result<R, sqlx::Error>>,
    convert: fn(R) -> Row,
) -> BoxStream<'a, Result<Row, StorageError>> {
    rows.map(move |row| row.map(convert).map_err(StorageError::from))
        .boxed()
}
