//! Queries (XEP-0313) over a single archive, whose *owner* is an account, room or host.
//!
//! Every query is a single index range scan, keyed by owner or by owner and other party. No query counts an entire
//! archive.

use std::time::Duration;

use jiff::Timestamp;

use super::page::{PageSize, page_columns};
use super::tombstone::TOMBSTONE_KIND;
use super::{Log, LogOwner, LogPage, StoredMessage};
use crate::db::{Row, Sql, Value, args};
use crate::{DatabaseKind, LogId, StorageError};

/// Filter for an archive query.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ArchiveFilter {
    /// Exclusive lower bound.
    pub after: Option<LogId>,
    /// Exclusive upper bound.
    pub before: Option<LogId>,
    /// The other party's bare JID, or `None` to match any.
    pub peer: Option<String>,
    /// The other party's resource, or `None` to match any. Ignored without [`ArchiveFilter::peer`].
    pub peer_resource: Option<String>,
}

/// Boundary message IDs of a non-empty archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiveEnds {
    /// The oldest message.
    pub first: LogId,
    /// The newest message.
    pub last: LogId,
    /// The newest message that a client has acked or that the owner sent.
    pub last_delivered: Option<LogId>,
}

/// The end of the result set from which a page is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PageEnd {
    /// The oldest matching messages.
    Oldest,
    /// The newest matching messages.
    Newest,
}

/// Builds the `FROM` and `WHERE` clauses for a filter. `$hint` is an index hint, and `$peer` is an optional condition
/// on the other party.
macro_rules! filter_clauses {
    ($hint:literal, $peer:literal) => {
        concat!(
            " FROM message_log",
            $hint,
            " WHERE owner_kind = ? AND owner_id = ? AND archived = 1",
            $peer,
            " AND id > ? AND id < ? AND (expires_at IS NULL OR expires_at > ?)"
        )
    };
}

/// Builds a query for one page.
macro_rules! select_page {
    ($hint:literal, $peer:literal, $order:literal) => {
        concat!(
            "SELECT ",
            page_columns!(),
            filter_clauses!($hint, $peer),
            " ORDER BY id",
            $order,
            " LIMIT ?"
        )
    };
}

/// Builds the three columns for [`ArchiveEnds`]. `$hint` is an index hint, and [`Log::archive_ends_params`] supplies
/// the parameters.
macro_rules! end_columns {
    ($hint:literal) => {
        concat!(
            end_columns!($hint, "(expires_at IS NULL OR expires_at > ?) ORDER BY id"),
            ", ",
            end_columns!($hint, "(expires_at IS NULL OR expires_at > ?) ORDER BY id DESC"),
            ", ",
            end_columns!($hint, "delivered = 1 ORDER BY id DESC")
        )
    };
    ($hint:literal, $rest:literal) => {
        concat!(
            "(SELECT id FROM message_log",
            $hint,
            " WHERE owner_kind = ? AND owner_id = ? AND archived = 1 AND ",
            $rest,
            " LIMIT 1)"
        )
    };
}
pub(crate) use end_columns;

/// Builds a page query for each dialect.
///
/// `LIMIT ? + 0` stops SQLite from replanning the statement for every limit. Without `$hint`, MySQL may scan every
/// owner's messages to fill a short page.
macro_rules! page_sql {
    ($hint:literal, $peer:literal, $order:literal) => {
        Sql::with_mysql(
            concat!(select_page!("", $peer, $order), " + 0"),
            select_page!($hint, $peer, $order),
        )
    };
}

/// Builds the `[oldest, newest]` pair of page queries.
macro_rules! page_queries {
    ($hint:literal, $peer:literal) => {
        [page_sql!($hint, $peer, ""), page_sql!($hint, $peer, " DESC")]
    };
}

/// Page queries over a whole archive.
const ARCHIVE_PAGE: [Sql; 2] = page_queries!(" FORCE INDEX (message_log_archive)", "");
/// Page queries over a single conversation.
const CONVERSATION_PAGE: [Sql; 2] = page_queries!(
    " FORCE INDEX (message_log_by_peer)",
    " AND peer = ? AND (? = '' OR peer_resource = ?)"
);

/// Counts messages in a whole archive, up to a limit.
const ARCHIVE_COUNT: &str = concat!(
    "SELECT COUNT(*) FROM (SELECT id",
    filter_clauses!("", ""),
    " LIMIT ?) AS matching"
);
/// Counts messages in a single conversation, up to a limit.
const CONVERSATION_COUNT: &str = concat!(
    "SELECT COUNT(*) FROM (SELECT id",
    filter_clauses!("", " AND peer = ? AND (? = '' OR peer_resource = ?)"),
    " LIMIT ?) AS matching"
);

impl ArchiveFilter {
    /// Returns the bind parameters for `filter_clauses!`, and whether they include the other party.
    fn values(&self, owner: LogOwner, now: Timestamp) -> (Vec<Value<'_>>, bool) {
        let (kind, owner_id) = owner.columns();
        let mut values = vec![Value::from(kind), Value::from(owner_id)];
        if let Some(peer) = &self.peer {
            let resource = self.peer_resource.as_deref().unwrap_or_default();
            values.extend([peer.as_str(), resource, resource].map(Value::from));
        }
        let after = self.after.unwrap_or(LogId::MIN).raw();
        let before = self.before.map_or(i64::MAX, LogId::raw);
        values.extend([after, before].map(Value::from));
        values.push(now.into());
        (values, self.peer.is_some())
    }
}

impl Log {
    /// Reads up to `limit` matching messages from the given `end` of an archive, and returns them oldest first.
    ///
    /// The result reflects everything previously queued on this node. Use [`Log::archived_page`] for client requests.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn archived_messages(
        &self,
        owner: LogOwner,
        filter: &ArchiveFilter,
        end: PageEnd,
        limit: u32,
    ) -> Result<Vec<StoredMessage>, StorageError> {
        self.flush_messages().await?;
        let page = self
            .read_archived(owner, filter, end, PageSize::rows_only(limit))
            .await?;
        Ok(page.rows)
    }

    /// Like [`Log::archived_messages`], but stops after [`LOG_PAGE_BYTES`](super::LOG_PAGE_BYTES).
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn archived_page(
        &self,
        owner: LogOwner,
        filter: &ArchiveFilter,
        end: PageEnd,
        limit: u32,
    ) -> Result<LogPage, StorageError> {
        self.flush_messages().await?;
        self.read_archived(owner, filter, end, PageSize::byte_limited(limit))
            .await
    }

    /// Reads the page that follows a client's anchor, [`ArchiveFilter::after`]. Returns `None` if the client cannot catch
    /// up from there (see [`Log::is_catch_up_anchor`]).
    ///
    /// The scan starts at the anchor itself, so one statement is enough if that is in the archive.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn catch_up_page(
        &self,
        owner: LogOwner,
        filter: &ArchiveFilter,
        limit: u32,
    ) -> Result<Option<LogPage>, StorageError> {
        self.flush_messages().await?;
        let from_anchor = ArchiveFilter {
            after: filter.after.map(|id| LogId::from_raw(id.raw().saturating_sub(1))),
            ..filter.clone()
        };
        let size = PageSize::byte_limited(limit.saturating_add(1));
        let mut rows = self.scan_archive(owner, &from_anchor, PageEnd::Oldest, size).await?;

        if let Some(anchor) = filter.after {
            if rows.first().map(|row| row.log_id(0)).transpose()? == Some(anchor) {
                rows.remove(0);
            } else if !self.is_catch_up_anchor(owner, anchor).await? {
                return Ok(None);
            }
        }
        rows.truncate(limit as usize);
        let page = self.read_page(owner, rows, PageEnd::Oldest, PageSize::byte_limited(limit));
        page.await.map(Some)
    }

    pub(super) async fn read_archived(
        &self,
        owner: LogOwner,
        filter: &ArchiveFilter,
        end: PageEnd,
        size: PageSize,
    ) -> Result<LogPage, StorageError> {
        let rows = self.scan_archive(owner, filter, end, size).await?;
        self.read_page(owner, rows, end, size).await
    }

    /// Runs a page query. The rows closest to `end` come first.
    async fn scan_archive(
        &self,
        owner: LogOwner,
        filter: &ArchiveFilter,
        end: PageEnd,
        size: PageSize,
    ) -> Result<Vec<Row>, StorageError> {
        let (mut values, has_peer) = filter.values(owner, self.clock.content_time());
        values.insert(0, size.stanza_bytes.into());
        values.push(i64::from(size.rows).into());
        let [oldest, newest] = if has_peer { CONVERSATION_PAGE } else { ARCHIVE_PAGE };
        match end {
            PageEnd::Oldest => self.db.rows(oldest, &values).await,
            PageEnd::Newest => self.db.rows_descending(newest, &values).await,
        }
    }

    /// Returns an archive's oldest and newest message IDs, or `None` if it is empty.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn archive_ends(&self, owner: LogOwner) -> Result<Option<ArchiveEnds>, StorageError> {
        // Without the hint, MySQL may merge two indexes or scan the whole table backward.
        const ENDS: Sql = Sql::with_mysql(
            concat!("SELECT ", end_columns!("")),
            concat!("SELECT ", end_columns!(" FORCE INDEX (message_log_archive)")),
        );
        self.flush_messages().await?;
        let row = self.db.row(ENDS, &self.archive_ends_params(owner)).await?;
        let ends = row.map_or(Ok(None), |row| self.read_ends(&row, 0))?;
        self.confirm_last_delivered(owner, ends).await
    }

    /// Returns whether a client can catch up from `id`: it is in the archive, or may belong to a message that was
    /// delivered but never committed.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn is_catch_up_anchor(&self, owner: LogOwner, id: LogId) -> Result<bool, StorageError> {
        const OWNER: &str = "SELECT owner_kind, owner_id FROM message_log WHERE id = ? AND owner_kind <> ?";
        const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);
        const MIN_RETENTION: Duration = Duration::from_hours(24);
        if let Some(row) = self.db.row(OWNER, args![id, TOMBSTONE_KIND]).await? {
            return Ok((row.int(0)?, row.int(1)?) == owner.columns());
        }

        let ends = self.archive_ends(owner).await?;
        let now = self.next_id().timestamp();
        // An old ID that precedes the whole archive has probably expired, and the client must learn of that gap.
        let has_expired = id.timestamp() < now - MIN_RETENTION && ends.is_none_or(|ends| id < ends.first);
        Ok(!has_expired && id.timestamp() <= now + MAX_CLOCK_SKEW)
    }

    /// Corrects [`ArchiveEnds::last_delivered`] on MySQL, where a backward index scan can skip rows (see
    /// `db::descending`), by checking for a later delivered message with a forward scan.
    ///
    /// A value that is too low would keep some undelivered messages from being sent at login.
    pub(crate) async fn confirm_last_delivered(
        &self,
        owner: LogOwner,
        mut ends: Option<ArchiveEnds>,
    ) -> Result<Option<ArchiveEnds>, StorageError> {
        const LAST_DELIVERED_AFTER: &str = "SELECT MAX(id + 0) FROM message_log FORCE INDEX (message_log_archive) \
                             WHERE owner_kind = ? AND owner_id = ? AND archived = 1 AND delivered = 1 AND id > ? AND id <= ?";
        if let Some(ends) = &mut ends
            && self.db.kind() == DatabaseKind::Mysql
            && ends.last_delivered < Some(ends.last)
        {
            let (kind, owner_id) = owner.columns();
            let after = ends.last_delivered.unwrap_or(LogId::MIN);
            if let Some(row) = self
                .db
                .row(LAST_DELIVERED_AFTER, args![kind, owner_id, after, ends.last])
                .await?
            {
                ends.last_delivered = row.maybe_int(0)?.map(LogId::from_raw).or(ends.last_delivered);
            }
        }
        Ok(ends)
    }

    /// Returns the bind parameters for `end_columns!`.
    pub(crate) fn archive_ends_params(&self, owner: LogOwner) -> [Value<'static>; 8] {
        let (kind, owner_id) = owner.columns();
        let now = self.clock.content_time().as_microsecond();
        [kind, owner_id, now, kind, owner_id, now, kind, owner_id].map(Value::from)
    }

    /// Decodes the `end_columns!` starting at column `first`.
    pub(crate) fn read_ends(&self, row: &Row, first: usize) -> Result<Option<ArchiveEnds>, StorageError> {
        let id = |column: usize| row.maybe_int(first + column).map(|id| id.map(LogId::from_raw));
        let last_delivered = id(2)?;
        let ends = id(0)?.zip(id(1)?).inspect(|(_, last)| self.ids.observe(*last));
        Ok(ends.map(|(first, last)| ArchiveEnds {
            first,
            last,
            last_delivered,
        }))
    }

    /// Counts an owner's matching archived messages, stopping at `max`.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn count_archived(&self, owner: LogOwner, filter: &ArchiveFilter, max: u32) -> Result<u32, StorageError> {
        self.flush_messages().await?;
        let (mut values, has_peer) = filter.values(owner, self.clock.content_time());
        values.push(i64::from(max).into());
        let row = self
            .db
            .row(if has_peer { CONVERSATION_COUNT } else { ARCHIVE_COUNT }, &values)
            .await?;
        let count = row.map_or(Ok(0), |row| row.int(0))?;
        Ok(u32::try_from(count).unwrap_or(max))
    }

    /// Replaces the archived stanza of a retracted message. Returns `false` if the message does not exist.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn replace_archived(&self, owner: LogOwner, id: LogId, stanza: &[u8]) -> Result<bool, StorageError> {
        const REPLACE: &str = "UPDATE message_log SET stanza = ? WHERE id = ? AND owner_kind = ? AND owner_id = ? \
                               AND archived = 1";
        self.flush_messages().await?;
        let (kind, owner_id) = owner.columns();
        let mut tx = self.db.begin().await?;
        // Do this first, because it locks the full-text index. Every writer takes that lock before any row lock, which
        // prevents deadlocks.
        tx.unindex_message(id).await?;
        let replaced = tx.execute(REPLACE, args![stanza, id, kind, owner_id]).await?;
        if replaced > 0 {
            tx.commit().await?;
        }
        Ok(replaced > 0)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::db::Db;
    use crate::{Options, migrate};

    /// Covers SQLite only. The `testkit` tests check the other databases.
    #[tokio::test]
    async fn page_query_is_single_index_range_scan() {
        let db = Db::connect(&Options::new("sqlite::memory:")).await.unwrap();
        migrate::run(&db, crate::time(0)).await.unwrap();

        for (sql, index) in ARCHIVE_PAGE
            .map(|sql| (sql, "message_log_archive"))
            .into_iter()
            .chain(CONVERSATION_PAGE.map(|sql| (sql, "message_log_by_peer")))
        {
            let steps = db.plan(sql.standard()).await;
            assert_eq!(steps.len(), 1, "{steps:?}");
            assert!(steps[0].starts_with("SEARCH"), "{steps:?}");
            assert!(steps[0].contains(index), "{steps:?}");
        }
    }

    /// Archives are interleaved in the table, so a count that reads rows touches one page per message.
    #[tokio::test]
    async fn count_reads_no_table_rows() {
        let db = Db::connect(&Options::new("sqlite::memory:")).await.unwrap();
        migrate::run(&db, crate::time(0)).await.unwrap();

        let steps = db.plan(ARCHIVE_COUNT).await;
        let is_covered = |step: &String| step.contains("COVERING INDEX message_log_archive");
        assert!(steps.iter().any(is_covered), "{steps:?}");
    }
}
