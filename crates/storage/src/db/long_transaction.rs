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

/// A transaction without timeouts. If it is dropped without [`LongTransaction::commit`], it is rolled back.
pub(crate) struct LongTransaction {
    connection: Pooled,
    /// The pool of its own connection to SQLite, if it has one.
    own: Option<Pool>,
}

impl LongTransaction {
    /// Starts a transaction that the database does not end while it waits. With SQLite it has a connection of its own,
    /// so that other work does not wait.
    pub(crate) async fn begin(db: &Db, options: &Options, access: Access) -> Result<Self, StorageError> {
        const POSTGRES: &str = "SET LOCAL idle_in_transaction_session_timeout = 0; SET LOCAL statement_timeout = 0";
        // The level of a consistent snapshot, and a long timeout for rows that this program does not read yet.
        const MYSQL: &str =
            "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ; SET SESSION net_write_timeout = 3600";
        let own = db.own_sqlite_pool(options);
        let mut pooled = own.as_ref().unwrap_or(&db.pool).acquire().await?;
        if db.kind() == DatabaseKind::Mysql {
            pooled.use_once();
            let connection = pooled.connection();
            connection.script(MYSQL).await?;
            connection
                .optional_script("SET SESSION idle_transaction_timeout = 0")
                .await?;
            // MySQL caches the statistics of tables, which have the last ids. MariaDB does not.
            connection
                .optional_script("SET SESSION information_schema_stats_expiry = 0")
                .await?;
        }
        let mut tx = Self::on(pooled, db.kind(), access).await?;
        tx.own = own;
        if db.kind() == DatabaseKind::Postgres {
            tx.execute_script(POSTGRES).await?;
        }
        Ok(tx)
    }

    /// Starts a transaction for the time before other work uses the database. The database ends it if this process stands
    /// still between two statements.
    pub(crate) async fn on_pool(db: &Db, access: Access) -> Result<Self, StorageError> {
        Self::on(db.pool.acquire().await?, db.kind(), access).await
    }

    async fn on(mut connection: Pooled, kind: DatabaseKind, access: Access) -> Result<Self, StorageError> {
        let script = match (kind, access) {
            (_, Access::Write) => connection.connection().begin_script(),
            (DatabaseKind::Sqlite, Access::Read) => "BEGIN",
            (DatabaseKind::Postgres, Access::Read) => "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY",
            (DatabaseKind::Mysql, Access::Read) => "START TRANSACTION WITH CONSISTENT SNAPSHOT",
        };
        connection.begin(script).await?;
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
        self.execute_script("COMMIT").await?;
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
