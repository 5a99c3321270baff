//! Offline queue queries and message lookups by ID.
//!
//! A message's *owner* is the account, room or host whose copy it is. An account's offline queue consists of its
//! messages that are not yet marked as delivered.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use super::page::{MAX_INLINE_STANZA_BYTES, PageSize, page_columns};
use super::row::columns;
use super::{LOG_PAGE_BYTES, Log, LogDirection, LogOwner, LogPage, LogUsage, PageEnd, StoredMessage};
use crate::db::{Row, Sql, Value, args, repeat_rows};
use crate::{AccountId, LogId, StorageError};

impl Log {
    /// Returns up to `limit` of an owner's undelivered (offline) messages following `after`, in order.
    ///
    /// Includes everything previously queued on this node. For client requests, use [`Log::undelivered_page`].
    pub async fn undelivered_messages(
        &self,
        owner: LogOwner,
        after: Option<LogId>,
        limit: u32,
    ) -> Result<Vec<StoredMessage>, StorageError> {
        let page = self.read_undelivered(owner, after, PageSize::rows_only(limit)).await?;
        Ok(page.rows)
    }

    /// Like [`Log::undelivered_messages`], but stops after [`LOG_PAGE_BYTES`].
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn undelivered_page(
        &self,
        owner: LogOwner,
        after: Option<LogId>,
        limit: u32,
    ) -> Result<LogPage, StorageError> {
        self.read_undelivered(owner, after, PageSize::byte_limited(limit)).await
    }

    #[crate::boxed]
    async fn read_undelivered(
        &self,
        owner: LogOwner,
        after: Option<LogId>,
        size: PageSize,
    ) -> Result<LogPage, StorageError> {
        // `? + 0` keeps SQLite from replanning the statement for each limit, which costs as much as the query itself.
        const PAGE: Sql = Sql::with_mysql(concat!(select_undelivered!(), " + 0"), select_undelivered!());
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let after = after.unwrap_or(LogId::MIN);
        let values = args![
            size.stanza_bytes,
            kind,
            owner_id,
            after,
            self.clock.content_time(),
            i64::from(size.rows)
        ];
        let rows = self.db.rows(PAGE, values).await?;
        self.read_page(owner, rows, PageEnd::Oldest, size).await
    }

    /// Returns the IDs of an owner's undelivered messages in `range`. Cheaper than [`Log::undelivered_messages`].
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn undelivered_ids(
        &self,
        owner: LogOwner,
        range: RangeInclusive<LogId>,
    ) -> Result<Vec<LogId>, StorageError> {
        const IDS: &str = "SELECT id FROM message_log WHERE owner_kind = ? AND owner_id = ? AND delivered = 0 \
                           AND id BETWEEN ? AND ?";
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let values = args![kind, owner_id, range.start().raw(), range.end().raw()];
        let rows = self.db.rows(IDS, values).await?;
        rows.iter().map(|row| row.log_id(0)).collect()
    }

    /// Returns the subset of `accounts` that have undelivered messages, including those sent but not yet acked.
    pub async fn accounts_with_undelivered(&self, accounts: &[AccountId]) -> Result<Vec<AccountId>, StorageError> {
        const CHUNK_SIZE: usize = 16;
        const WITH_MESSAGES: &str = "SELECT id FROM accounts WHERE id IN (?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?) \
                                     AND EXISTS (SELECT 1 FROM message_log WHERE owner_kind = 0 \
                                     AND owner_id = accounts.id AND delivered = 0)";
        self.flush_messages().await?;
        let mut found = Vec::new();
        for chunk in accounts.chunks(CHUNK_SIZE) {
            // Pad a short chunk with its last account so that one prepared statement suffices.
            let values: [Value<'_>; CHUNK_SIZE] = std::array::from_fn(|index| chunk[index.min(chunk.len() - 1)].into());
            for row in self.db.rows(WITH_MESSAGES, &values).await? {
                found.push(row.account(0)?);
            }
        }
        Ok(found)
    }

    /// Returns the count and size of an owner's undelivered messages, for quota checks.
    pub async fn usage(&self, owner: LogOwner) -> Result<LogUsage, StorageError> {
        const USAGE: Sql = Sql::with_mysql(select_usage!("bigint"), select_usage!("SIGNED"));
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        match self.db.row(USAGE, args![kind, owner_id]).await? {
            Some(row) => read_usage(&row, 0),
            None => Ok(LogUsage::default()),
        }
    }

    /// Returns the count and size of an owner's undelivered messages per sender (bare JID), in no particular order.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn usage_by_peer(&self, owner: LogOwner) -> Result<Vec<(String, LogUsage)>, StorageError> {
        const USAGE: Sql = Sql::with_mysql(select_usage_by_peer!("bigint"), select_usage_by_peer!("SIGNED"));
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let rows = self.db.rows(USAGE, args![kind, owner_id]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, read_usage(row, 1)?))).collect()
    }

    /// Returns whether an owner's archive contains a message received from the bare JID `peer`.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn has_received_from(&self, owner: LogOwner, peer: &str) -> Result<bool, StorageError> {
        const RECEIVED: &str = "SELECT id FROM message_log WHERE owner_kind = ? AND owner_id = ? AND peer = ? \
                                AND archived = 1 AND direction = ? LIMIT 1";
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let values = args![kind, owner_id, peer, LogDirection::Received.column()];
        Ok(self.db.row(RECEIVED, values).await?.is_some())
    }

    /// Looks up one of an owner's messages by ID, whether or not it has been delivered.
    pub async fn get(&self, owner: LogOwner, id: LogId) -> Result<Option<StoredMessage>, StorageError> {
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let row = self.db.row(SELECT_MESSAGE, args![id, kind, owner_id]).await?;
        row.map(|row| StoredMessage::read(owner, &row)).transpose()
    }

    /// Looks up an owner's messages in the order of `ids`, whether or not they have been delivered.
    ///
    /// Stops after [`LOG_PAGE_BYTES`] and also returns the remaining IDs to pass to the next call.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn get_page(
        &self,
        owner: LogOwner,
        ids: &[LogId],
    ) -> Result<(Vec<StoredMessage>, Vec<LogId>), StorageError> {
        const CHUNK_SIZE: usize = 25;
        const SELECT_BY_IDS: &str = concat!(
            "SELECT ",
            page_columns!(),
            " FROM message_log WHERE owner_kind = ? AND owner_id = ? AND id IN (",
            repeat_rows!("?"),
            ")"
        );
        if ids.is_empty() {
            // An empty lookup must succeed even if the database is unresponsive.
            return Ok((Vec::new(), Vec::new()));
        }
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut next_index = 0;
        for chunk in ids.chunks(CHUNK_SIZE) {
            let mut values = Vec::from([MAX_INLINE_STANZA_BYTES as i64, kind, owner_id].map(Value::from));
            // Pad a short chunk with its last ID so that one prepared statement suffices.
            values.extend((0..CHUNK_SIZE).map(|index| Value::from(chunk[index.min(chunk.len() - 1)])));
            let found = self.db.rows(SELECT_BY_IDS, &values).await?;
            let found = found.into_iter().map(|row| Ok((row.log_id(0)?, row)));
            let mut found: HashMap<LogId, Row> = found.collect::<Result<_, StorageError>>()?;
            for id in chunk {
                if bytes >= LOG_PAGE_BYTES {
                    return Ok((rows, ids[next_index..].to_vec()));
                }
                next_index += 1;
                let Some(row) = found.remove(id) else { continue };
                if let Some(row) = self.read_row(owner, &row).await? {
                    self.ids.observe(row.id);
                    bytes += row.stanza.len();
                    rows.push(row);
                }
            }
        }
        Ok((rows, Vec::new()))
    }
}

/// Reads a message count from `column` and the total size from the following column.
fn read_usage(row: &Row, column: usize) -> Result<LogUsage, StorageError> {
    let count = |column| {
        u64::try_from(row.int(column)?).map_err(|_| StorageError::corrupt("negative count in the message log"))
    };
    Ok(LogUsage {
        rows: count(column)?,
        bytes: count(column + 1)?,
    })
}

/// Selects a row by its ID and owner.
pub(super) const SELECT_MESSAGE: &str = concat!(
    "SELECT ",
    columns!(),
    " FROM message_log WHERE id = ? AND owner_kind = ? AND owner_id = ?"
);

macro_rules! select_undelivered {
    () => {
        concat!(
            "SELECT ",
            page_columns!(),
            " FROM message_log WHERE owner_kind = ? AND owner_id = ? AND delivered = 0 AND id > ? \
             AND (expires_at IS NULL OR expires_at > ?) ORDER BY id LIMIT ?"
        )
    };
}
use select_undelivered;

macro_rules! select_usage {
    ($integer:literal) => {
        concat!(
            "SELECT COUNT(*), CAST(COALESCE(SUM(LENGTH(stanza)), 0) AS ",
            $integer,
            ") FROM message_log WHERE owner_kind = ? AND owner_id = ? AND delivered = 0"
        )
    };
}
use select_usage;

macro_rules! select_usage_by_peer {
    ($integer:literal) => {
        concat!(
            "SELECT peer, COUNT(*), CAST(SUM(LENGTH(stanza)) AS ",
            $integer,
            ") FROM message_log WHERE owner_kind = ? AND owner_id = ? AND delivered = 0 GROUP BY peer"
        )
    };
}
use select_usage_by_peer;
