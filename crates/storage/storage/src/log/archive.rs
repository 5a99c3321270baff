//! Queries of an archive (XEP-0313): the archived messages of one owner.
//!
//! Each query reads one range of an index: by owner, or by owner and other party. Nothing counts a whole archive.

use jiff::Timestamp;

use super::page::{PageSize, page_columns};
use super::{Log, LogOwner, LogPage, StoredMessage};
use crate::db::{Row, Sql, Value, args};
use crate::{DatabaseKind, LogId, StorageError};

/// Messages to find in an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ArchiveFilter {
    /// Only messages after this one.
    pub after: Option<LogId>,
    /// Only messages before this one.
    pub before: Option<LogId>,
    /// Other party of the messages (a bare JID); `None`: any.
    pub peer: Option<String>,
    /// Resource of the other party; `None`: any. Needs [`ArchiveFilter::peer`].
    pub peer_resource: Option<String>,
}

/// Notable messages of an archive that is not empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiveEnds {
    /// The oldest.
    pub first: LogId,
    /// The newest.
    pub last: LogId,
    /// The newest that a client has acknowledged, or that the owner has sent.
    pub last_delivered: Option<LogId>,
}

/// End of the matching messages at which a page is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PageEnd {
    /// The page has the oldest messages.
    Oldest,
    /// The page has the newest messages.
    Newest,
}

/// The messages that match a filter. `$hint` names an index.
macro_rules! matching {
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
macro_rules! page {
    ($hint:literal, $peer:literal, $order:literal) => {
        concat!(
            "SELECT ",
            page_columns!(),
            matching!($hint, $peer),
            " ORDER BY id",
            $order,
            " LIMIT ?"
        )
    };
}

/// Columns for the three IDs of [`ArchiveEnds`]. `$hint` names an index. Parameters: [`Log::ends_values`].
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

/// `? + 0`: SQLite would plan the statement again for each limit. MySQL needs `$hint`: otherwise it may read the
/// messages of all owners for a short page.
macro_rules! page_sql {
    ($hint:literal, $peer:literal, $order:literal) => {
        Sql::differing(concat!(page!("", $peer, $order), " + 0"), page!($hint, $peer, $order))
    };
}

/// Queries for the oldest messages that match, and for the newest ones.
macro_rules! both_ends {
    ($hint:literal, $peer:literal) => {
        [page_sql!($hint, $peer, ""), page_sql!($hint, $peer, " DESC")]
    };
}

/// All messages of an archive.
const ALL: [Sql; 2] = both_ends!(" FORCE INDEX (message_log_archive)", "");
/// The messages with one other party.
const WITH_PEER: [Sql; 2] = both_ends!(
    " FORCE INDEX (message_log_by_peer)",
    " AND peer = ? AND (? = '' OR peer_resource = ?)"
);

impl ArchiveFilter {
    /// Parameters of the conditions in `matching!`, and whether they name another party.
    fn values(&self, owner: LogOwner, now: Timestamp) -> (Vec<Value<'_>>, bool) {
        let (kind, number) = owner.columns();
        let mut values = vec![Value::from(kind), Value::from(number)];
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
    /// Messages of an owner's archive that match, oldest first: at most `limit`, from this end. Includes everything
    /// that was queued on this node before. For requests of clients, use [`Log::archived_page`].
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn archived(
        &self,
        owner: LogOwner,
        filter: &ArchiveFilter,
        end: PageEnd,
        limit: u32,
    ) -> Result<Vec<StoredMessage>, StorageError> {
        self.flush_messages().await?;
        let page = self.read_archived(owner, filter, end, PageSize::of_rows(limit)).await?;
        Ok(page.rows)
    }

    /// Like [`Log::archived`], but ends after [`LOG_PAGE_BYTES`](super::LOG_PAGE_BYTES).
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn archived_page(
        &self,
        owner: LogOwner,
        filter: &ArchiveFilter,
        end: PageEnd,
        limit: u32,
    ) -> Result<LogPage, StorageError> {
        self.flush_messages().await?;
        self.read_archived(owner, filter, end, PageSize::limited(limit)).await
    }

    pub(super) async fn read_archived(
        &self,
        owner: LogOwner,
        filter: &ArchiveFilter,
        end: PageEnd,
        size: PageSize,
    ) -> Result<LogPage, StorageError> {
        let (mut values, has_peer) = filter.values(owner, self.clock.content_time());
        values.insert(0, size.stanza_bytes.into());
        values.push(i64::from(size.rows).into());
        let [oldest, newest] = if has_peer { WITH_PEER } else { ALL };
        let rows = match end {
            PageEnd::Oldest => self.db.rows(oldest, &values).await?,
            PageEnd::Newest => self.db.rows_descending(newest, &values).await?,
        };
        self.read_page(owner, rows, end, size).await
    }

    /// IDs of the oldest and the newest message of an owner's archive; `None` if it is empty.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn archive_ends(&self, owner: LogOwner) -> Result<Option<ArchiveEnds>, StorageError> {
        // Otherwise MySQL may merge two indexes, or read the whole table backwards.
        const ENDS: Sql = Sql::differing(
            concat!("SELECT ", end_columns!("")),
            concat!("SELECT ", end_columns!(" FORCE INDEX (message_log_archive)")),
        );
        self.flush_messages().await?;
        let row = self.db.row(ENDS, &self.ends_values(owner)).await?;
        let ends = row.map_or(Ok(None), |row| self.read_ends(&row, 0))?;
        self.confirm_last_delivered(owner, ends).await
    }

    /// Corrects [`ArchiveEnds::last_delivered`] if InnoDB's backward scan skipped it (see `db::descending`). A value that
    /// is too low would keep older undelivered messages from being sent at login.
    pub(crate) async fn confirm_last_delivered(
        &self,
        owner: LogOwner,
        mut ends: Option<ArchiveEnds>,
    ) -> Result<Option<ArchiveEnds>, StorageError> {
        const LATER: &str = "SELECT MAX(id + 0) FROM message_log FORCE INDEX (message_log_archive) \
                             WHERE owner_kind = ? AND owner_id = ? AND archived = 1 AND delivered = 1 AND id > ? AND id <= ?";
        if let Some(ends) = &mut ends
            && self.db.kind() == DatabaseKind::Mysql
            && ends.last_delivered < Some(ends.last)
        {
            let (kind, number) = owner.columns();
            let after = ends.last_delivered.unwrap_or(LogId::MIN);
            if let Some(row) = self.db.row(LATER, args![kind, number, after, ends.last]).await? {
                ends.last_delivered = row.maybe_int(0)?.map(LogId::from_raw).or(ends.last_delivered);
            }
        }
        Ok(ends)
    }

    pub(crate) fn ends_values(&self, owner: LogOwner) -> [Value<'static>; 8] {
        let (kind, number) = owner.columns();
        let now = self.clock.content_time().as_microsecond();
        [kind, number, now, kind, number, now, kind, number].map(Value::from)
    }

    /// Reads the `end_columns!` that begin at column `first`.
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

    /// Number of an owner's archived messages that match, but at most `max`.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn count_archived(&self, owner: LogOwner, filter: &ArchiveFilter, max: u32) -> Result<u32, StorageError> {
        const COUNT: &str = concat!(
            "SELECT COUNT(*) FROM (SELECT id",
            matching!("", ""),
            " LIMIT ?) AS matching"
        );
        const COUNT_WITH_PEER: &str = concat!(
            "SELECT COUNT(*) FROM (SELECT id",
            matching!("", " AND peer = ? AND (? = '' OR peer_resource = ?)"),
            " LIMIT ?) AS matching"
        );
        self.flush_messages().await?;
        let (mut values, has_peer) = filter.values(owner, self.clock.content_time());
        values.push(i64::from(max).into());
        let row = self
            .db
            .row(if has_peer { COUNT_WITH_PEER } else { COUNT }, &values)
            .await?;
        let count = row.map_or(Ok(0), |row| row.int(0))?;
        Ok(u32::try_from(count).unwrap_or(max))
    }

    /// Replaces the stanza of an archived message, which was retracted. Returns `false` if there is no such message.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn replace_archived(&self, owner: LogOwner, id: LogId, stanza: &[u8]) -> Result<bool, StorageError> {
        const REPLACE: &str = "UPDATE message_log SET stanza = ? WHERE id = ? AND owner_kind = ? AND owner_id = ? \
                               AND archived = 1";
        self.flush_messages().await?;
        let (kind, number) = owner.columns();
        let mut tx = self.db.begin().await?;
        // This locks the full-text index. All others lock it first, too, so there are no deadlocks.
        tx.forget_words(id).await?;
        let replaced = tx.execute(REPLACE, args![stanza, id, kind, number]).await?;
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

    /// The other databases are checked by the tests of `testkit`.
    #[tokio::test]
    async fn a_page_is_one_range_of_an_index() {
        let db = Db::connect(&Options::new("sqlite::memory:")).await.unwrap();
        migrate::run(&db, crate::time(0)).await.unwrap();

        for (sql, index) in ALL
            .map(|sql| (sql, "message_log_archive"))
            .into_iter()
            .chain(WITH_PEER.map(|sql| (sql, "message_log_by_peer")))
        {
            let steps = db.plan(sql.standard()).await;
            assert_eq!(steps.len(), 1, "{steps:?}");
            assert!(steps[0].starts_with("SEARCH"), "{steps:?}");
            assert!(steps[0].contains(index), "{steps:?}");
        }
    }
}
