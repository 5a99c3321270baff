//! Transactions of any length, for migrations and copies of the whole database. Their statements have no timeout. A copy
//! has a connection of its own, so that other work does not wait.

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use sqlx::{AssertSqlSafe, Executor as _};

use super::sql::numbered;
use super::{Begun, Db, Pools, Row, Value, bind_all, check_texts};
use crate::{Options, StorageError};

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
    begun: Begun,
    /// Its connection; `None` if it uses that of the storage.
    own: Option<Db>,
}

impl LongTransaction {
    /// Starts a transaction on the database with these options.
    pub(crate) async fn begin(db: &Db, options: &Options, access: Access) -> Result<Self, StorageError> {
        let own = db.for_long_transaction(options).await?;
        let Self { begun, .. } = Self::on_pool(own.as_ref().unwrap_or(db), access).await?;
        Ok(Self { begun, own })
    }

    /// Starts a transaction on a connection of the pool, for the time before other work uses it. The database ends it if
    /// this process stands still between two statements.
    pub(crate) async fn on_pool(db: &Db, access: Access) -> Result<Self, StorageError> {
        let is_reading = access == Access::Read;
        let begun = match &db.pools {
            Pools::Sqlite { writer, .. } => {
                let begin = if is_reading { "BEGIN" } else { "BEGIN IMMEDIATE" };
                Begun::Sqlite(writer.begin_with(begin).await?)
            }
            Pools::Postgres(pool) => {
                let begin = if is_reading {
                    "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY"
                } else {
                    "BEGIN"
                };
                Begun::Postgres(pool.begin_with(begin).await?)
            }
            Pools::Mysql(pool) => {
                let begin = if is_reading {
                    "START TRANSACTION WITH CONSISTENT SNAPSHOT"
                } else {
                    "START TRANSACTION"
                };
                Begun::Mysql(pool.begin_with(begin).await?)
            }
        };
        Ok(Self { begun, own: None })
    }

    /// Runs statements without parameters, separated by semicolons.
    pub(crate) async fn execute_script(&mut self, sql: &'static str) -> Result<(), StorageError> {
        match &mut self.begun {
            Begun::Sqlite(tx) => tx.execute(sql).await.map(drop),
            Begun::Postgres(tx) => tx.execute(sql).await.map(drop),
            Begun::Mysql(tx) => tx.execute(sql).await.map(drop),
        }
        .map_err(StorageError::from)
    }

    /// Runs a statement with `?` for each parameter. Names in it must come from this program.
    pub(crate) async fn execute(&mut self, sql: String, args: &[Value<'_>]) -> Result<u64, StorageError> {
        check_texts(args)?;
        Ok(match &mut self.begun {
            Begun::Sqlite(tx) => bind_all!(sqlx::query(AssertSqlSafe(sql)), args)
                .execute(&mut **tx)
                .await?
                .rows_affected(),
            Begun::Postgres(tx) => bind_all!(sqlx::query(AssertSqlSafe(numbered(&sql))), args)
                .execute(&mut **tx)
                .await?
                .rows_affected(),
            Begun::Mysql(tx) => bind_all!(sqlx::query(AssertSqlSafe(sql)), args)
                .execute(&mut **tx)
                .await?
                .rows_affected(),
        })
    }

    /// Reads any number of rows, some at a time. Names in the statement must come from this program.
    pub(crate) fn stream(&mut self, sql: String) -> BoxStream<'_, Result<Row, StorageError>> {
        let sql = AssertSqlSafe(sql);
        match &mut self.begun {
            Begun::Sqlite(tx) => converted(sqlx::query(sql).fetch(&mut **tx), Row::Sqlite),
            Begun::Postgres(tx) => converted(sqlx::query(sql).fetch(&mut **tx), Row::Postgres),
            Begun::Mysql(tx) => converted(sqlx::query(sql).fetch(&mut **tx), Row::Mysql),
        }
    }

    /// Reads a number. Names in the statement must come from this program.
    pub(crate) async fn number(&mut self, sql: String) -> Result<i64, StorageError> {
        match self.stream(sql).try_next().await? {
            Some(row) => row.int(0),
            None => Err(StorageError::corrupt("the database did not return a number")),
        }
    }

    /// Commits the transaction, and closes its connection.
    pub(crate) async fn commit(self) -> Result<(), StorageError> {
        match self.begun {
            Begun::Sqlite(tx) => tx.commit().await,
            Begun::Postgres(tx) => tx.commit().await,
            Begun::Mysql(tx) => tx.commit().await,
        }?;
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
