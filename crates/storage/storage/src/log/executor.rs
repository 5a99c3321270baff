//! Writes a batch to the log atomically, using a single statement (one round trip) where possible and a transaction
//! otherwise.

use std::collections::BTreeMap;
use std::time::Instant;

use super::batch::{LastSeen, Updates};
use super::read::GET;
use super::multi_row::SizedStatements;
use super::{StoredMessage, postgres};
use crate::db::{Connection, Db, ROWS_PER_STATEMENT, Sql, Value, args, many, padded_params};
use crate::{AccountId, LogId, NewEvent, StorageError};

/// Executes SQL on behalf of the log writer.
pub(super) struct BatchExecutor {
    db: Db,
    multi_row: SizedStatements,
    /// Whether a failed attempt may have committed anyway, without being replicated. If so, the next transaction
    /// explicitly waits for the standbys (see `Transaction::replication_barrier`).
    is_in_doubt: bool,
    /// Set when importing old messages. The search indexes have already moved past their IDs, so each write makes
    /// indexing resume from this ID.
    reindex_from: Option<LogId>,
}

impl BatchExecutor {
    pub(super) fn new(db: Db) -> Self {
        Self {
            multi_row: SizedStatements::new(),
            is_in_doubt: false,
            reindex_from: None,
            db,
        }
    }

    /// Like [`Self::new`], but for importing old messages. If `reindex_from` is set, each write also rewinds the search
    /// indexes to that ID.
    pub(super) fn for_import(db: Db, reindex_from: Option<LogId>) -> Self {
        Self {
            reindex_from,
            ..Self::new(db)
        }
    }

    /// Returns whether other processes may write to the same tables concurrently.
    pub(super) fn has_other_writers(&self) -> bool {
        self.db.kind().is_shared()
    }

    /// Writes rows, events and updates atomically. A single-row write also succeeds if an earlier attempt already
    /// stored the row.
    pub(super) async fn write(
        &mut self,
        rows: &[StoredMessage],
        events: &[NewEvent],
        updates: &Updates,
    ) -> Result<(), StorageError> {
        if rows.is_empty() && events.is_empty() && updates.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let mut result = self.try_write(rows, events, updates).await;
        if result
            .as_ref()
            .is_err_and(|error| error.is_broken_connection() && !error.is_contention())
        {
            // The connection was probably lost while it was idle.
            self.is_in_doubt = true;
            result = self.try_write(rows, events, updates).await;
        }

        if let (Err(conflict @ StorageError::Conflict(_)), [row], []) = (&result, rows, events)
            && updates.is_empty()
        {
            result = match self.confirm_stored(row).await {
                Ok(false) => Err(conflict.clone()),
                confirmed => confirmed.map(drop),
            };
        }

        match &result {
            Ok(()) => self.is_in_doubt = false,
            Err(error) => self.is_in_doubt |= error.is_transient() && !error.is_contention(),
        }
        self.db.stats.record("a commit of the message log", started);
        // Remember the last archived row, so that its loss in a database failover can be detected.
        let archived = rows.iter().rfind(|row| row.is_archived);
        if let (Ok(()), Some(row), Some(primary)) = (&result, archived, self.db.primary()) {
            primary.marks.set_message(row.id, row.owner);
        }
        result
    }

    /// Makes one write attempt. Prefers a single statement, since `BEGIN` and `COMMIT` each cost a round trip.
    async fn try_write(
        &self,
        rows: &[StoredMessage],
        events: &[NewEvent],
        updates: &Updates,
    ) -> Result<(), StorageError> {
        if !events.is_empty() || self.is_in_doubt || self.reindex_from.is_some() {
            return self.write_transaction(rows, events, updates).await;
        }
        if rows.is_empty() && !updates.affect_messages() && (1..=ROWS_PER_STATEMENT).contains(&updates.last_seen.len())
        {
            return self
                .db
                .execute(RECORD_SEEN, &padded_params(&seen_rows(&updates.last_seen)))
                .await
                .map(drop);
        }
        if updates.last_seen.is_empty()
            && updates.deleted_accounts.is_empty()
            && rows.iter().all(|row| row.stranger_origin.is_none())
        {
            let mut pooled = self.db.pool.acquire().await?;
            let written = match pooled.connection() {
                Connection::Postgres {
                    connection,
                    has_pooler: false,
                } => Some(postgres::write(&self.db, connection, false, rows, &updates.acks).await),
                Connection::Sqlite(connection) if updates.is_empty() && SizedStatements::is_one_statement(rows) => {
                    Some(self.db.with_timeout(self.multi_row.insert(connection, rows)).await)
                }
                _ => None,
            };
            if let Some(()) = pooled.finish(written.transpose())? {
                return Ok(());
            }
        }
        self.write_transaction(rows, events, updates).await
    }

    async fn write_transaction(
        &self,
        rows: &[StoredMessage],
        events: &[NewEvent],
        updates: &Updates,
    ) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        if !updates.deleted_accounts.is_empty() || self.reindex_from.is_some() {
            // `delete_log` and `reindex_from` need this lock. To avoid deadlocks, take it before locking messages, as
            // all other callers do.
            tx.lock_search_index().await?;
        }
        let db = &self.db;
        let acknowledged = &updates.acks;
        let written = match tx.connection.connection() {
            Connection::Sqlite(connection) => self.multi_row.write_sqlite(db, connection, rows, acknowledged).await,
            Connection::Mysql(connection) => self.multi_row.write_mysql(db, connection, rows, acknowledged).await,
            Connection::Postgres { connection, has_pooler } => {
                postgres::write(db, connection, *has_pooler, rows, acknowledged).await
            }
        };
        tx.connection.finish(written)?;
        tx.mark_strangers(rows).await?;
        tx.write_events(events).await?;
        tx.execute_for_rows(RECORD_SEEN, &seen_rows(&updates.last_seen)).await?;
        for account in &updates.deleted_accounts {
            tx.delete_log(*account).await?;
        }
        if let Some(first) = self.reindex_from {
            tx.reindex_from(first).await?;
        }
        if self.is_in_doubt {
            tx.replication_barrier().await?;
        }
        tx.commit().await
    }

    /// Returns whether the log already contains this row, ignoring its delivery state. If so, waits for it to
    /// replicate.
    async fn confirm_stored(&self, row: &StoredMessage) -> Result<bool, StorageError> {
        let (kind, owner_id) = row.owner.columns();
        // Use one transaction so that a failover cannot occur between the read and the barrier.
        let mut tx = self.db.begin().await?;
        let found = tx.row(GET, args![row.id, kind, owner_id]).await?;
        let found = found.map(|found| StoredMessage::read(row.owner, &found)).transpose()?;
        if !found.is_some_and(|found| found.peer == row.peer && found.stanza == row.stanza) {
            return Ok(false);
        }
        tx.replication_barrier().await?;
        tx.commit().await?;
        Ok(true)
    }
}

macro_rules! set {
    () => {
        " SET last_login = COALESCE(seen.login, last_login), last_logout = COALESCE(seen.logout, last_logout), \
         last_status = COALESCE(seen.status, last_status)"
    };
}

/// Updates last login and logout times. Takes its parameters from [`seen_rows`].
const RECORD_SEEN: Sql = Sql::with_mysql(
    concat!(
        "WITH seen (account, login, logout, status) AS (VALUES ",
        many!("(?, ?, ?, ?)"),
        ") UPDATE accounts",
        set!(),
        " FROM seen WHERE id = seen.account"
    ),
    concat!(
        "UPDATE (",
        many!(
            "SELECT ? AS account, ? AS login, ? AS logout, ? AS status",
            " UNION ALL "
        ),
        ") seen STRAIGHT_JOIN accounts ON id = seen.account",
        set!()
    ),
);

fn seen_rows(seen: &BTreeMap<AccountId, LastSeen>) -> Vec<[Value<'_>; 4]> {
    let rows = seen.iter().map(|(account, LastSeen { login, logout })| {
        let (at, status) = logout.as_ref().map(|(at, status)| (*at, status.as_str())).unzip();
        [Value::from(*account), (*login).into(), at.into(), status.into()]
    });
    rows.collect()
}
