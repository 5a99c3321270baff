//! Transactions.

use std::sync::Arc;
use std::time::Instant;

use sqlx::{MySql, Postgres, Sqlite};

use super::connection_health::ConnectionHealth;
use super::{Db, QueryStats, Row, Sql, Value, audit_scope, bind_all, check_texts};
use crate::StorageError;

/// A transaction on any of the three databases. PostgreSQL and MySQL use READ COMMITTED. To keep others from changing a
/// row until the commit, read it with [`Sql::locking`].
pub(crate) struct Transaction {
    pub(crate) begun: Begun,
    health: Arc<ConnectionHealth>,
    stats: Arc<QueryStats>,
}

/// The driver's transaction.
pub(crate) enum Begun {
    Sqlite(sqlx::Transaction<'static, Sqlite>),
    Postgres(sqlx::Transaction<'static, Postgres>),
    Mysql(sqlx::Transaction<'static, MySql>),
}

/// The place where a check reads: outside a transaction for an early answer, and inside one for the decision.
pub(crate) enum Reader<'a> {
    Pool(&'a Db),
    Transaction(&'a mut Transaction),
}

impl Reader<'_> {
    /// Reads the first row, if any.
    pub(crate) async fn row(&mut self, sql: &'static str, args: &[Value<'_>]) -> Result<Option<Row>, StorageError> {
        match self {
            Self::Pool(db) => db.row(sql, args).await,
            Self::Transaction(tx) => tx.row(sql, args).await,
        }
    }
}

impl Transaction {
    pub(super) fn new(begun: Begun, db: &Db) -> Self {
        Self {
            begun,
            health: Arc::clone(&db.health),
            stats: Arc::clone(&db.stats),
        }
    }

    /// Runs a statement and returns the number of affected rows.
    pub(crate) async fn execute(&mut self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<u64, StorageError> {
        check_texts(args)?;
        let sql = sql.into();
        let (begun, started) = (&mut self.begun, Instant::now());
        let result = self
            .health
            .within(async {
                Ok(match begun {
                    Begun::Sqlite(tx) => bind_all!(sqlx::query(sql.sqlite()), args)
                        .execute(&mut **tx)
                        .await?
                        .rows_affected(),
                    Begun::Postgres(tx) => bind_all!(sqlx::query(sql.postgres()), args)
                        .execute(&mut **tx)
                        .await?
                        .rows_affected(),
                    Begun::Mysql(tx) => bind_all!(sqlx::query(sql.mysql()), args)
                        .execute(&mut **tx)
                        .await?
                        .rows_affected(),
                })
            })
            .await;
        self.stats.took(sql.sqlite(), started);
        result
    }

    /// Reads all rows.
    pub(crate) async fn rows(&mut self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<Vec<Row>, StorageError> {
        check_texts(args)?;
        let sql = sql.into();
        let (begun, started) = (&mut self.begun, Instant::now());
        let result = self
            .health
            .within(async {
                Ok(match begun {
                    Begun::Sqlite(tx) => {
                        let rows = bind_all!(sqlx::query(sql.sqlite()), args).fetch_all(&mut **tx).await?;
                        rows.into_iter().map(Row::Sqlite).collect()
                    }
                    Begun::Postgres(tx) => {
                        let rows = bind_all!(sqlx::query(sql.postgres()), args)
                            .fetch_all(&mut **tx)
                            .await?;
                        rows.into_iter().map(Row::Postgres).collect()
                    }
                    Begun::Mysql(tx) => {
                        let rows = bind_all!(sqlx::query(sql.mysql()), args).fetch_all(&mut **tx).await?;
                        rows.into_iter().map(Row::Mysql).collect()
                    }
                })
            })
            .await;
        self.stats.took(sql.sqlite(), started);
        result
    }

    /// Reads the first row, if any.
    pub(crate) async fn row(&mut self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<Option<Row>, StorageError> {
        Ok(self.rows(sql, args).await?.into_iter().next())
    }

    /// Commits the transaction. If it belongs to an administrative action, it also marks the audit entry.
    pub(crate) async fn commit(mut self) -> Result<(), StorageError> {
        let marked = if audit_scope::needs_mark() {
            Some(Box::pin(audit_scope::mark(&mut self)).await?)
        } else {
            None
        };
        let started = Instant::now();
        let result = self
            .health
            .within(async {
                match self.begun {
                    Begun::Sqlite(tx) => tx.commit().await,
                    Begun::Postgres(tx) => tx.commit().await,
                    Begun::Mysql(tx) => tx.commit().await,
                }
            })
            .await;
        self.stats.took("COMMIT", started);
        result?;
        if let Some(marked) = marked {
            marked.committed();
        }
        Ok(())
    }
}
