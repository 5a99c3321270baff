//! Driver-independent transactions.

use std::sync::Arc;
use std::time::Instant;

use super::connection::{Fetch, QueryOutput};
use super::pool::PooledConnection;
use super::{Db, QueryStats, Row, Sql, Value, args, audit_scope, reject_nul};
use crate::StorageError;

/// An open transaction.
///
/// PostgreSQL and MySQL run at READ COMMITTED, so read a row with [`Sql::for_update`] if it must not change before the
/// commit.
pub(crate) struct Transaction {
    pub(crate) connection: PooledConnection,
    stats: Arc<QueryStats>,
    version_floor: i64,
}

/// A place to run a query: either the pool or an open transaction.
///
/// This lets the same validation code run twice, first on the pool to fail early, and then inside the transaction for
/// the authoritative result.
pub(crate) enum Reader<'a> {
    Pool(&'a Db),
    Transaction(&'a mut Transaction),
}

impl Reader<'_> {
    /// Reads all rows.
    pub(crate) async fn rows(&mut self, sql: Sql, args: &[Value<'_>]) -> Result<Vec<Row>, StorageError> {
        match self {
            Self::Pool(db) => db.rows(sql, args).await,
            Self::Transaction(tx) => tx.rows(sql, args).await,
        }
    }

    /// Reads the first row, if any.
    pub(crate) async fn row(&mut self, sql: &'static str, args: &[Value<'_>]) -> Result<Option<Row>, StorageError> {
        match self {
            Self::Pool(db) => db.row(sql, args).await,
            Self::Transaction(tx) => tx.row(sql, args).await,
        }
    }
}

impl Transaction {
    pub(super) fn new(connection: PooledConnection, db: &Db) -> Self {
        Self {
            connection,
            stats: Arc::clone(&db.stats),
            version_floor: db.primary().map_or(0, |primary| primary.epoch.version_floor()),
        }
    }

    /// Returns the lower bound for new version numbers, such as roster versions. Always 0 on SQLite.
    ///
    /// A database failover can lose a version that a client has already seen. Starting from this bound ensures that the
    /// same number is not issued again for different data (see `epoch`).
    pub(crate) fn version_floor(&self) -> i64 {
        self.version_floor
    }

    /// Runs a statement and returns the number of affected rows.
    pub(crate) async fn execute(&mut self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<u64, StorageError> {
        Ok(self.query(sql.into(), args, Fetch::Count).await?.count)
    }

    /// Reads all rows.
    pub(crate) async fn rows(&mut self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<Vec<Row>, StorageError> {
        Ok(self.query(sql.into(), args, Fetch::Rows).await?.rows)
    }

    #[crate::boxed]
    async fn query(&mut self, sql: Sql, args: &[Value<'_>], fetch: Fetch) -> Result<QueryOutput, StorageError> {
        reject_nul(args)?;
        let started = Instant::now();
        let result = self.connection.query(sql, args, fetch).await;
        self.stats.record(sql.standard(), started);
        result
    }

    /// Reads the first row, if any.
    pub(crate) async fn row(&mut self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<Option<Row>, StorageError> {
        Ok(self.rows(sql, args).await?.into_iter().next())
    }

    /// Makes the commit wait until synchronous standbys have everything that this transaction has read.
    ///
    /// Use this when retrying a write whose commit was interrupted. That commit may be visible on the primary without
    /// having been replicated. The retry would then have nothing to write, and a transaction that writes nothing does
    /// not wait for the standbys, so this method adds a dummy write.
    ///
    /// Call it just before committing, because it locks a row that all nodes share.
    pub(crate) async fn replication_barrier(&mut self) -> Result<(), StorageError> {
        const WRITE: &str = "UPDATE database_epoch SET barriers = barriers + 1 WHERE id = 1";
        self.execute(WRITE, args![]).await.map(drop)
    }

    /// Commits a transaction that only locked rows, and so does not count as a change in the audit log.
    pub(crate) async fn commit_unchanged(mut self) -> Result<(), StorageError> {
        self.connection.commit().await
    }

    /// Commits the transaction. If it is part of an administrative action, this also records in the action's audit
    /// entry that the database was changed (see `audit_scope`).
    pub(crate) async fn commit(mut self) -> Result<(), StorageError> {
        let pending_mark = if audit_scope::needs_mark() {
            Some(Box::pin(audit_scope::mark(&mut self)).await?)
        } else {
            None
        };
        let started = Instant::now();
        let result = self.connection.commit().await;
        self.stats.record("COMMIT", started);
        result?;
        if let Some(pending_mark) = pending_mark {
            pending_mark.set_committed();
        }
        Ok(())
    }
}
