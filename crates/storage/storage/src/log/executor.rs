//! Writes a batch to the message log atomically, using a single statement (one round trip) where possible and a
//! transaction otherwise.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::batch::{Conditional, DeferredUpdates, LastSeen};
use super::fence::{Fences, Incarnation, RowWriter, entry_changed};
use super::multi_row::MultiRowStatements;
use super::provenance::{EncodedProvenance, find_stored};
use super::read::SELECT_MESSAGE;
use super::{LogOwner, Provenance, StoredMessage, postgres};
use crate::db::{
    Connection, Db, ROWS_PER_STATEMENT, Reader, Sql, Transaction, Value, args, padded_params, repeat_rows,
};
use crate::{AccountId, DatabaseKind, Invalidation, LogId, NewEvent, RoomId, StorageError};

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
    /// The incarnation that last passed [`Incarnation::register`].
    registered: Option<Incarnation>,
}

/// The contents of one commit.
#[derive(Clone, Copy)]
pub(super) struct Writes<'a> {
    pub(super) messages: &'a [StoredMessage],
    /// One entry per message, or empty if all are unconditional. They name at most one writer.
    pub(super) conditions: &'a [Option<Conditional>],
    /// The unconditional events.
    pub(super) events: &'a [NewEvent],
    pub(super) updates: &'a DeferredUpdates,
}

/// The rows that a commit inserts.
pub(super) struct Inserts<'a> {
    pub(super) rows: Cow<'a, [StoredMessage]>,
    /// One entry per row.
    pub(super) provenance: Vec<Option<EncodedProvenance>>,
    /// If set, the statement inserts nothing unless this incarnation may write.
    pub(super) writer: Option<Incarnation>,
}

impl BatchExecutor {
    pub(super) fn new(db: Db) -> Self {
        Self {
            multi_row: MultiRowStatements::new(),
            is_delivery_unknown: false,
            reindex_from: None,
            registered: None,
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

    /// Commits fences. Every error counts as transient, because no write may overtake a fence.
    pub(super) async fn fence(&self, fences: &Fences) -> Result<(), StorageError> {
        fences.apply(&self.db).await.map_err(|error| match error {
            StorageError::Unavailable(_) => error,
            _ => StorageError::unavailable(error.reason()),
        })
    }

    /// Atomically writes messages, integration events (such as those sent to webhooks) and deferred updates: acks,
    /// last-seen times and account purges.
    ///
    /// Writing a single message on its own is idempotent: it succeeds if an earlier attempt already stored it.
    pub(super) async fn write(&mut self, writes: Writes<'_>) -> Result<(), StorageError> {
        let Writes {
            messages,
            events,
            updates,
            ..
        } = writes;
        if messages.is_empty() && events.is_empty() && updates.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let mut result = self.try_write_registered(writes).await;
        if result
            .as_ref()
            .is_err_and(|error| error.is_broken_connection() && !error.is_contention())
        {
            // The connection was probably lost while it was idle.
            self.is_delivery_unknown = true;
            result = self.try_write_registered(writes).await;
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
        // A possible duplicate does not qualify, since it may have been skipped.
        let last_archived = messages.iter().enumerate().rfind(|(index, message)| {
            message.is_archived && writes.conditional(*index).is_none_or(|row| !row.unless_duplicate)
        });
        if let (Ok(()), Some((_, message)), Some(primary)) = (&result, last_archived, self.db.primary()) {
            primary.commit_marks.record_last_message(message.id, message.owner);
        }
        result
    }

    /// Makes one write attempt, registering the rows' writer if necessary.
    async fn try_write_registered(&mut self, writes: Writes<'_>) -> Result<(), StorageError> {
        let writer = match writes.writer() {
            None => return self.try_write(writes, None).await,
            Some(RowWriter::Superseded) => return Err(StorageError::Fenced),
            Some(RowWriter::Latest(writer)) => writer,
        };
        if self.registered == Some(writer) {
            match self.try_write(writes, Some(writer)).await {
                // Only registration can tell a fence from an entry that was lost in a failover.
                Err(StorageError::Fenced) => self.registered = None,
                result => return result,
            }
        }

        writer.register(&self.db).await?;
        self.registered = Some(writer);
        match self.try_write(writes, Some(writer)).await {
            Err(StorageError::Fenced) => Err(entry_changed()),
            result => result,
        }
    }

    /// Makes one write attempt. Prefers a single statement, since `BEGIN` and `COMMIT` each cost a round trip.
    async fn try_write(&self, writes: Writes<'_>, writer: Option<Incarnation>) -> Result<(), StorageError> {
        let Writes {
            messages,
            events,
            updates,
            ..
        } = writes;
        if !events.is_empty()
            || writes.has_lookups()
            || writes.has_conditional_events()
            || self.is_delivery_unknown
            || self.reindex_from.is_some()
        {
            return self.write_transaction(writes, writer).await;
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
            let inserts = writes.inserts(&BTreeSet::new(), writer);
            let mut pooled = self.db.pool.acquire().await?;
            let written = match pooled.connection() {
                Connection::Postgres {
                    connection,
                    has_pooler: false,
                } => Some(postgres::write_batch(&self.db, connection, false, &inserts, &updates.acks).await),
                connection @ (Connection::Sqlite(_) | Connection::Virtual(_))
                    if updates.is_empty() && MultiRowStatements::fits_one_statement(messages) =>
                {
                    Some(self.multi_row.write(&self.db, connection, &inserts, &[]).await)
                }
                _ => None,
            };
            if let Some(()) = pooled.finish(written.transpose())? {
                return Ok(());
            }
        }
        self.write_transaction(writes, writer).await
    }

    async fn write_transaction(&self, writes: Writes<'_>, writer: Option<Incarnation>) -> Result<(), StorageError> {
        let updates = writes.updates;
        let mut tx = self.db.begin().await?;
        if !updates.deleted_accounts.is_empty() || self.reindex_from.is_some() {
            // `delete_account_messages` and `reindex_from` need this lock. To avoid deadlocks, take it before locking
            // messages, as all other callers do.
            tx.lock_search_index().await?;
        }

        let mut duplicates = BTreeSet::new();
        if writes.has_lookups() {
            // The barrier makes any duplicate durable. Taking its lock first also keeps two nodes from missing each
            // other's copy.
            tx.replication_barrier().await?;
            duplicates = writes.find_duplicates(&mut tx).await?;
        }
        let mut inserts = writes.inserts(&duplicates, writer);
        if (inserts.rows.is_empty() || self.db.kind() == DatabaseKind::Mysql)
            && let Some(writer) = inserts.writer.take()
        {
            writer.lock(&mut tx).await?;
        }

        let db = &self.db;
        let acks = &updates.acks;
        let written = match tx.connection.connection() {
            connection @ (Connection::Sqlite(_) | Connection::Mysql(_) | Connection::Virtual(_)) => {
                self.multi_row.write(db, connection, &inserts, acks).await
            }
            Connection::Postgres { connection, has_pooler } => {
                postgres::write_batch(db, connection, *has_pooler, &inserts, acks).await
            }
        };
        tx.connection.finish(written)?;
        tx.record_stranger_messages(&inserts.rows).await?;
        tx.write_events(&writes.all_events(&duplicates)).await?;
        tx.execute_for_rows(UPDATE_LAST_SEEN, &last_seen_params(&updates.last_seen))
            .await?;
        for account in &updates.deleted_accounts {
            tx.delete_account_messages(*account).await?;
        }
        if let Some(first) = self.reindex_from {
            tx.reindex_from(first).await?;
            // A running room knows where its archive ends.
            for room in room_owners(writes.messages) {
                tx.journal(Invalidation::Room(room)).await?;
            }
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
        let is_stored = stored.is_some_and(|stored| stored.peer == message.peer && stored.stanza == message.stanza);
        // A block may have discarded the row since the attempt that stored it.
        if !is_stored && !tx.has_tombstone(message.owner, message.id).await? {
            return Ok(false);
        }
        tx.replication_barrier().await?;
        tx.commit().await?;
        Ok(true)
    }
}

impl<'a> Writes<'a> {
    fn conditional(self, index: usize) -> Option<&'a Conditional> {
        self.conditions.get(index)?.as_ref()
    }

    fn writer(self) -> Option<RowWriter> {
        self.conditions.iter().flatten().find_map(|row| row.writer)
    }

    fn has_lookups(self) -> bool {
        self.conditions.iter().flatten().any(|row| row.unless_duplicate)
    }

    fn has_conditional_events(self) -> bool {
        self.conditions.iter().flatten().any(|row| !row.events.is_empty())
    }

    /// Returns the positions of the messages to skip, because they duplicate a stored row or an earlier message.
    async fn find_duplicates(self, tx: &mut Transaction) -> Result<BTreeSet<usize>, StorageError> {
        let mut by_owner: BTreeMap<LogOwner, Vec<(usize, &Conditional)>> = BTreeMap::new();
        for (index, message) in self.messages.iter().enumerate() {
            if let Some(row) = self.conditional(index) {
                by_owner.entry(message.owner).or_default().push((index, row));
            }
        }

        let mut duplicates = BTreeSet::new();
        for (owner, rows) in by_owner {
            let lookups: Vec<Provenance> = rows
                .iter()
                .filter_map(|(_, row)| row.unless_duplicate.then_some(row.provenance))
                .collect();
            let mut stored = find_stored(Reader::Transaction(&mut *tx), owner, &lookups)
                .await?
                .into_iter();
            let mut kept: Vec<Provenance> = Vec::new();
            for (index, row) in rows {
                let is_duplicate = row.unless_duplicate
                    && (stored.next().flatten().is_some()
                        || kept.iter().any(|earlier| row.provenance.duplicates(earlier)));
                if is_duplicate {
                    duplicates.insert(index);
                } else {
                    kept.push(row.provenance);
                }
            }
        }
        Ok(duplicates)
    }

    fn inserts(self, duplicates: &BTreeSet<usize>, writer: Option<Incarnation>) -> Inserts<'a> {
        let kept = (0..self.messages.len())
            .filter(|index| self.messages[*index].needs_storage() && !duplicates.contains(index));
        let provenance: Vec<_> = kept
            .clone()
            .map(|index| self.conditional(index).map(|row| row.provenance.encode()))
            .collect();
        let rows = if provenance.len() == self.messages.len() {
            Cow::Borrowed(self.messages)
        } else {
            Cow::Owned(kept.map(|index| self.messages[index].clone()).collect::<Vec<_>>())
        };
        Inserts {
            rows,
            provenance,
            writer,
        }
    }

    /// Merges the unconditional events with those of the messages that are not duplicates.
    fn all_events(self, duplicates: &BTreeSet<usize>) -> Cow<'a, [NewEvent]> {
        if !self.has_conditional_events() {
            return Cow::Borrowed(self.events);
        }
        let mut events = self.events.to_vec();
        for (index, row) in self.conditions.iter().enumerate() {
            if let Some(row) = row
                && !duplicates.contains(&index)
            {
                events.extend_from_slice(&row.events);
            }
        }
        events.sort_by_key(|event| event.id);
        Cow::Owned(events)
    }
}

impl Inserts<'_> {
    pub(super) fn provenance_column(&self, index: usize) -> Option<&[u8]> {
        Some(self.provenance[index].as_ref()?.as_slice())
    }

    /// Checks the number of rows that an `INSERT` affected.
    pub(super) fn check_inserted(&self, count: u64) -> Result<(), StorageError> {
        if count == 0 && self.writer.is_some() && !self.rows.is_empty() {
            return Err(StorageError::Fenced);
        }
        Ok(())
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

/// Returns the rooms that own any of `messages`.
fn room_owners(messages: &[StoredMessage]) -> BTreeSet<RoomId> {
    let room = |message: &StoredMessage| match message.owner {
        LogOwner::Room(id) => Some(RoomId::new(id)),
        LogOwner::Account(_) | LogOwner::Host(_) => None,
    };
    messages.iter().filter_map(room).collect()
}
