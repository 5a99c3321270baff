//! Writes a batch to the message log atomically, using a single statement (one round trip) where possible and a
//! transaction otherwise.

use std::collections::BTreeMap;
use std::time::Instant;

use super::batch::{DeferredUpdates, LastSeen};
use super::multi_row::MultiRowStatements;
use super::read::SELECT_MESSAGE;
use super::{StoredMessage, postgres};
use crate::db::{Connection, Db, ROWS_PER_STATEMENT, Sql, Value, args, padded_params, repeat_rows};
use crate::{AccountId, LogId, NewEvent, StorageError};

/// Executes SQL on behalf of the log writer.
pub(super) struct BatchExecutor {
    db: Db,
    multi_row: MultiRowStatements,
    /// Whether a failed attempt may have committed anyway, without being replicated. If so, the next transaction
    /// explicitly waits for the standbys (see `Transaction::replication_barrier`).
    is_delivery_unknown: bool,
    /// Set when importing old messages. The search indexes have already moved past their IDs, so each write makes
    /// indexing resume from this ID.
    reindex_from: Option<LogId>,
}

impl BatchExecutor {
    pub(super) fn new(db: Db) -> Self {
        Self {
            multi_row: MultiRowStatements::new(),
            is_delivery_unknown: false,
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
        self.db.is_shared()
    }

    /// Atomically writes messages, integration events (such as those sent to webhooks) and deferred updates: acks,
    /// last-seen times and account purges.
    ///
    /// Writing a single message on its own is idempotent: it succeeds if an earlier attempt already stored it.
    pub(super) async fn write(
        &mut self,
        messages: &[StoredMessage],
        events: &[NewEvent],
        updates: &DeferredUpdates,
    ) -> Result<(), StorageError> {
        if messages.is_empty() && events.is_empty() && updates.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let mut result = self.try_write(messages, events, updates).await;
        if result
            .as_ref()
            .is_err_and(|error| error.is_broken_connection() && !error.is_contention())
        {
            // The connection was probably lost while it was idle.
            self.is_delivery_unknown = true;
            result = self.try_write(messages, events, updates).await;
        }

        if let (Err(conflict @ StorageError::Conflict(_)), [message], []) = (&result, messages, events)
            && updates.is_empty()
        {
            result = match self.confirm_stored(message).await {
                Ok(false) => Err(conflict.clone()),
                confirmed => confirmed.map(drop),
            };
        }

        match &result {
            Ok(()) => self.is_delivery_unknown = false,
            Err(error) => self.is_delivery_unknown |= error.is_transient() && !error.is_contention(),
        }
        self.db.stats.record("message log commit", started);
        // Remember the last archived message, so that its loss in a database failover can be detected.
        let last_archived = messages.iter().rfind(|message| message.is_archived);
        if let (Ok(()), Some(message), Some(primary)) = (&result, last_archived, self.db.primary()) {
            primary.commit_marks.record_last_message(message.id, message.owner);
        }
        result
    }

    /// Makes one write attempt. Prefers a single statement, since `BEGIN` and `COMMIT` each cost a round trip.
    async fn try_write(
        &self,
        messages: &[StoredMessage],
        events: &[NewEvent],
        updates: &DeferredUpdates,
    ) -> Result<(), StorageError> {
        if !events.is_empty() || self.is_delivery_unknown || self.reindex_from.is_some() {
            return self.write_transaction(messages, events, updates).await;
        }
        if messages.is_empty()
            && !updates.affects_messages()
            && (1..=ROWS_PER_STATEMENT).contains(&updates.last_seen.len())
        {
            return self
                .db
                .execute(UPDATE_LAST_SEEN, &padded_params(&last_seen_params(&updates.last_seen)))
                .await
                .map(drop);
        }
        if updates.last_seen.is_empty()
            && updates.deleted_accounts.is_empty()
            && messages.iter().all(|message| message.stranger_origin.is_none())
        {
            let mut pooled = self.db.pool.acquire().await?;
            let written = match pooled.connection() {
                Connection::Postgres {
                    connection,
                    has_pooler: false,
                } => Some(postgres::write_batch(&self.db, connection, false, messages, &updates.acks).await),
                connection @ (Connection::Sqlite(_) | Connection::Virtual(_))
                    if updates.is_empty() && MultiRowStatements::fits_one_statement(messages) =>
                {
                    Some(self.multi_row.write(&self.db, connection, messages, &[]).await)
                }
                _ => None,
            };
            if let Some(()) = pooled.finish(written.transpose())? {
                return Ok(());
            }
        }
        self.write_transaction(messages, events, updates).await
    }

    async fn write_transaction(
        &self,
        messages: &[StoredMessage],
        events: &[NewEvent],
        updates: &DeferredUpdates,
    ) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        if !updates.deleted_accounts.is_empty() || self.reindex_from.is_some() {
            // `delete_account_messages` and `reindex_from` need this lock. To avoid deadlocks, take it before locking
            // messages, as all other callers do.
            tx.lock_search_index().await?;
        }
        let db = &self.db;
        let acks = &updates.acks;
        let written = match tx.connection.connection() {
            connection @ (Connection::Sqlite(_) | Connection::Mysql(_) | Connection::Virtual(_)) => {
                self.multi_row.write(db, connection, messages, acks).await
            }
            Connection::Postgres { connection, has_pooler } => {
                postgres::write_batch(db, connection, *has_pooler, messages, acks).await
            }
        };
        tx.connection.finish(written)?;
        tx.record_stranger_messages(messages).await?;
        tx.write_events(events).await?;
        tx.execute_for_rows(UPDATE_LAST_SEEN, &last_seen_params(&updates.last_seen))
            .await?;
        for account in &updates.deleted_accounts {
            tx.delete_account_messages(*account).await?;
        }
        if let Some(first) = self.reindex_from {
            tx.reindex_from(first).await?;
        }
        if self.is_delivery_unknown {
            tx.replication_barrier().await?;
        }
        tx.commit().await
    }

    /// Returns whether the log already contains this message, ignoring its delivery state. If so, waits for it to
    /// replicate.
    async fn confirm_stored(&self, message: &StoredMessage) -> Result<bool, StorageError> {
        let (kind, owner_id) = message.owner.columns();
        // Use one transaction so that a failover cannot occur between the read and the barrier.
        let mut tx = self.db.begin().await?;
        let stored = tx.row(SELECT_MESSAGE, args![message.id, kind, owner_id]).await?;
        let stored = stored
            .map(|stored| StoredMessage::read(message.owner, &stored))
            .transpose()?;
        if !stored.is_some_and(|stored| stored.peer == message.peer && stored.stanza == message.stanza) {
            return Ok(false);
        }
        tx.replication_barrier().await?;
        tx.commit().await?;
        Ok(true)
    }
}

/// The `SET` clause of [`UPDATE_LAST_SEEN`]. A `NULL` parameter leaves its column unchanged.
macro_rules! set_clause {
    () => {
        " SET last_login = COALESCE(seen.login, last_login), last_logout = COALESCE(seen.logout, last_logout), \
         last_status = COALESCE(seen.status, last_status)"
    };
}

/// Updates last login and logout times. Takes its parameters from [`last_seen_params`].
const UPDATE_LAST_SEEN: Sql = Sql::with_mysql(
    concat!(
        "WITH seen (account, login, logout, status) AS (VALUES ",
        repeat_rows!("(?, ?, ?, ?)"),
        ") UPDATE accounts",
        set_clause!(),
        " FROM seen WHERE id = seen.account"
    ),
    concat!(
        "UPDATE (",
        repeat_rows!(
            "SELECT ? AS account, ? AS login, ? AS logout, ? AS status",
            " UNION ALL "
        ),
        ") seen STRAIGHT_JOIN accounts ON id = seen.account",
        set_clause!()
    ),
);

fn last_seen_params(last_seen: &BTreeMap<AccountId, LastSeen>) -> Vec<[Value<'_>; 4]> {
    let params = last_seen.iter().map(|(account, LastSeen { login, logout })| {
        let (at, status) = logout.as_ref().map(|(at, status)| (*at, status.as_str())).unzip();
        [Value::from(*account), (*login).into(), at.into(), status.into()]
    });
    params.collect()
}
