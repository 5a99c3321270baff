//! Driver-independent transactions.

use std::sync::Arc;
use std::time::Instant;

use super::connection::{Fetch, QueryOutput};
use super::pipeline::Pipeline;
use super::pool::PooledConnection;
use super::{Db, QueryStats, Row, Sql, Statement, Value, args, audit_scope, reject_nul};
use crate::StorageError;

/// An open transaction.
///
/// PostgreSQL and MySQL run at READ COMMITTED, so read a row with [`Sql::for_update`] if it must not change before the
/// commit. After an error or a canceled call, the transaction must be dropped.
pub(crate) struct Transaction {
    /// Statements that run directly on the connection overtake deferred ones.
    pub(crate) connection: PooledConnection,
    deferred: Pipeline,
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
            deferred: Pipeline::default(),
            stats: Arc::clone(&db.stats),
            version_floor: db.primary().map_or(0, |primary| primary.epoch.version_floor()),
        }
    }

    /// Sends or defers `BEGIN`.
    #[crate::boxed]
    pub(super) async fn start(&mut self) -> Result<(), StorageError> {
        self.connection.set_in_transaction();
        let script = self.connection.connection().begin_script();
        if !self.connection.can_pipeline() {
            return self.connection.begin(script).await;
        }
        self.deferred.push_command(script);
        Ok(())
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

    /// Runs a statement whose result is not needed, without a round trip of its own where possible (see `pipeline`).
    /// Later statements see its effects, and one of them or the commit may report its error.
    pub(crate) async fn defer(&mut self, sql: impl Into<Sql>, args: &[Value<'_>]) -> Result<(), StorageError> {
        let sql = sql.into();
        if !self.try_defer(sql, args) {
            self.execute(sql, args).await?;
        }
        Ok(())
    }

    fn try_defer(&mut self, sql: Sql, args: &[Value<'_>]) -> bool {
        self.connection.can_pipeline() && self.deferred.try_push(sql, args)
    }

    /// Runs `reads` in order, in one round trip where possible (see `pipeline`). Returns the rows of each.
    pub(crate) async fn rows_for_each<const N: usize>(
        &mut self,
        reads: [Statement<'_>; N],
    ) -> Result<[Vec<Row>; N], StorageError> {
        let mut results = std::array::from_fn(|_| Vec::new());
        let mut pipelined = 0;
        for (sql, args) in reads {
            if !self.try_defer(sql, args) {
                break;
            }
            pipelined += 1;
        }
        if pipelined > 0 {
            // The reads are at the end of the pipeline.
            let received = self.flush(reads[0].0.standard()).await?;
            for (result, rows) in results[..pipelined].iter_mut().rev().zip(received.into_iter().rev()) {
                *result = rows;
            }
        }

        for index in pipelined..N {
            let (sql, args) = reads[index];
            results[index] = self.rows(sql, args).await?;
        }
        Ok(results)
    }

    /// Sends the deferred statements and returns the rows of each. If they are slow, they are reported as `label`.
    #[crate::boxed]
    async fn flush(&mut self, label: &'static str) -> Result<Vec<Vec<Row>>, StorageError> {
        let started = Instant::now();
        let pipeline = std::mem::take(&mut self.deferred);
        let result = self.connection.run_pipeline(pipeline).await;
        self.stats.record(label, started);
        result
    }

    #[crate::boxed]
    async fn query(&mut self, sql: Sql, args: &[Value<'_>], fetch: Fetch) -> Result<QueryOutput, StorageError> {
        reject_nul(args)?;
        if !self.deferred.is_empty() {
            self.flush("deferred writes").await?;
        }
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
        self.send_commit(None).await.map(drop)
    }

    /// Commits the transaction. If it is part of an administrative action, this also records in the action's audit
    /// entry that the database was changed (see `audit_scope`).
    pub(crate) async fn commit(self) -> Result<(), StorageError> {
        self.commit_and_try_read(None).await.map(drop)
    }

    /// Like [`Transaction::commit`], but also runs `read` after the commit if that takes no further round trip. Returns
    /// its first row if it has run.
    ///
    /// # Errors
    /// As with any commit, an error does not mean that the transaction was rolled back.
    pub(crate) async fn commit_and_try_read(
        mut self,
        read: Option<Statement<'_>>,
    ) -> Result<Option<Row>, StorageError> {
        let pending_mark = if audit_scope::needs_mark() {
            Some(Box::pin(audit_scope::mark(&mut self)).await?)
        } else {
            None
        };
        let row = self.send_commit(read).await?;
        if let Some(pending_mark) = pending_mark {
            pending_mark.set_committed();
        }
        Ok(row)
    }

    async fn send_commit(&mut self, read: Option<Statement<'_>>) -> Result<Option<Row>, StorageError> {
        if !self.connection.can_pipeline() {
            let started = Instant::now();
            let result = self.connection.commit().await;
            self.stats.record("COMMIT", started);
            return result.map(|()| None);
        }

        self.deferred.push_command("COMMIT");
        if let Some((sql, args)) = read {
            self.try_defer(sql, args);
        }
        let mut results = self.flush("COMMIT").await?;
        self.connection.set_committed();
        // Without the read, the last result is that of `COMMIT`, which has no rows.
        Ok(results.pop().and_then(|rows| rows.into_iter().next()))
    }
}
