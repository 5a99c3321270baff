//! Full-text search of archived messages (XEP-0431), using FTS5 on SQLite, `tsvector` on PostgreSQL and `FULLTEXT` on
//! MySQL.
//!
//! Indexing stays off the write path: [`Log::update_search_index`] adds new messages later, in batches. Keys
//! (see `search_terms`) are encoded as ASCII alphanumerics and underscores, which bypasses each database's tokenizer
//! rules (such as a minimum word length) so that all databases return the same results.

use std::fmt::Write as _;
use std::time::Duration;

use super::archive::{ArchiveFilter, PageEnd};
use super::page::{PageSize, page_columns};
use super::search_terms::{SearchTerms, index_keys};
use super::{Log, LogOwner, LogPage};
use crate::db::{Sql, Transaction, Value, args};
use crate::{DatabaseKind, LogId, StorageError};

/// Number of messages indexed per transaction. The transaction blocks other writers.
const BATCH_ROWS: u16 = 50;
/// Pause between batches, to let other writers proceed.
const BATCH_PAUSE: Duration = Duration::from_millis(5);
/// How far before the last indexed message to rescan, since peers may commit messages slightly out of ID order.
const RESCAN_WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of distinct keys indexed per message. Chinese text has about one per character.
const MAX_KEYS: usize = 4000;
/// Size of the index entries at which a transaction ends early.
const BATCH_BYTES: usize = 1024 * 1024;
/// Maximum length of an encoded word. MySQL ignores words longer than 84 bytes.
const MAX_WORD_BYTES: usize = 80;

/// Extracts the searchable text from a serialized stanza, if it has any.
pub type TextExtractor = fn(&[u8]) -> Option<String>;

/// The outcome of one indexing transaction.
struct IndexedBatch {
    rows: u64,
    last: LogId,
    /// Whether the batch reached a limit, so that more messages may follow.
    is_full: bool,
}

impl Log {
    /// Indexes up to roughly `max_rows` newly archived messages. Returns whether the index has caught up.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn update_search_index(&self, extract_text: TextExtractor, max_rows: u64) -> Result<bool, StorageError> {
        self.flush_messages().await?;
        // The next call rescans everything past this point, because peers may still write messages in that range.
        let complete_up_to = self.clock.end_id_at(self.clock.now());
        let mut rows = 0;
        let mut after = None;
        loop {
            let batch = self.index_batch(extract_text, after, complete_up_to).await?;
            rows += batch.rows;
            if !batch.is_full {
                return Ok(true);
            }
            if rows >= max_rows {
                return Ok(false);
            }
            after = Some(batch.last);
            tokio::time::sleep(BATCH_PAUSE).await;
        }
    }

    /// Indexes one batch of messages.
    ///
    /// The batch starts after the ID `after` or, if that is `None`, shortly before the indexing position stored in the
    /// database. The stored position then advances, but not beyond `complete_up_to`.
    async fn index_batch(
        &self,
        extract_text: TextExtractor,
        after: Option<LogId>,
        complete_up_to: LogId,
    ) -> Result<IndexedBatch, StorageError> {
        const SET_POSITION: &str = "UPDATE counters SET value = ? WHERE name = 'message_words' AND value < ?";
        const SELECT_UNINDEXED: Sql = Sql::per_dialect(
            select_unindexed!("rowid"),
            select_unindexed!("id"),
            select_unindexed!("id"),
        );
        const INSERT_ENTRY: Sql = Sql::per_dialect(
            "INSERT INTO message_words (rowid, words) VALUES (?, ?)",
            "INSERT INTO message_words (id, words) VALUES (?, CAST(? AS tsvector))",
            "INSERT INTO message_words (id, words) VALUES (?, ?)",
        );
        let mut tx = self.db.begin().await?;
        let position = LogId::from_raw(tx.lock_search_index().await?);
        // Discard the cursor if `reindex_from` has rewound the position since the last batch.
        let after = after.filter(|after| position >= complete_up_to.min(*after));
        let mut last =
            after.unwrap_or_else(|| LogId::from_raw(LogId::first_at(position.timestamp() - RESCAN_WINDOW).raw() - 1));
        let rows = tx.rows(SELECT_UNINDEXED, args![last, i64::from(BATCH_ROWS)]).await?;
        let mut count = 0;
        let mut bytes = 0;
        for row in &rows {
            let id = row.log_id(0)?;
            let kind = row.int(1)?;
            let owner_id = row.int(2)?;
            let text = extract_text(&row.bytes(3)?).unwrap_or_default();
            let words = index_entry(kind, owner_id, &text);
            tx.execute(INSERT_ENTRY, args![id, words.as_str()]).await?;
            last = id;
            count += 1;
            bytes += words.len();
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        let position = last.min(complete_up_to);
        tx.execute(SET_POSITION, args![position, position]).await?;
        tx.commit().await?;
        Ok(IndexedBatch {
            rows: count,
            last,
            is_full: count == u64::from(BATCH_ROWS) || bytes >= BATCH_BYTES,
        })
    }

    /// Like [`Log::archived_page`], but returns only indexed messages that may match `terms`. The index does not
    /// record positions, so verify each one with [`SearchTerms::matches`].
    ///
    /// Regardless of `limit`, the database reads every index entry for each term in the owner's archive.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn search(
        &self,
        owner: LogOwner,
        filter: &ArchiveFilter,
        terms: &SearchTerms,
        end: PageEnd,
        limit: u32,
    ) -> Result<LogPage, StorageError> {
        const OLDEST: Sql = Sql::per_dialect(search_sqlite!(""), search_postgres!(""), search_mysql!(""));
        const NEWEST: Sql = Sql::per_dialect(
            search_sqlite!(" DESC"),
            search_postgres!(" DESC"),
            search_mysql!(" DESC"),
        );
        let (kind, owner_id) = owner.columns();
        if terms.keys().next().is_none() {
            return Ok(LogPage::default());
        }
        let condition = self.match_expression(&owner_prefix(kind, owner_id), terms);
        let peer = filter.peer.as_deref().unwrap_or_default();
        let resource = filter.peer_resource.as_deref().unwrap_or_default();
        let size = PageSize::byte_limited(limit);
        let mut first = [Value::from(size.stanza_bytes), Value::from(condition.as_str())];
        if self.db.kind() == DatabaseKind::Postgres {
            // In the PostgreSQL statement, the search expression precedes the column list.
            first.reverse();
        }
        let rest = args![
            kind,
            owner_id,
            peer,
            peer,
            resource,
            resource,
            filter.after.unwrap_or(LogId::MIN),
            filter.before.map_or(i64::MAX, LogId::raw),
            self.clock.now(),
            i64::from(limit)
        ];
        let values = [&first, &rest[..]].concat();
        let rows = match end {
            PageEnd::Oldest => self.db.rows(OLDEST, &values).await?,
            PageEnd::Newest => self.db.rows_descending(NEWEST, &values).await?,
        };
        self.read_page(owner, rows, end, size).await
    }

    /// Builds an expression that matches all of `terms`, in the database's full-text query syntax.
    fn match_expression(&self, owner: &str, terms: &SearchTerms) -> String {
        let (operator, separator, wildcard) = match self.db.kind() {
            DatabaseKind::Sqlite => ("", " ", "*"),
            DatabaseKind::Postgres => ("", " & ", ":*"),
            DatabaseKind::Mysql => ("+", " ", "*"),
        };
        let condition = terms.keys().map(|key| {
            let end = if key.is_prefix { wildcard } else { "" };
            format!("{operator}{}{end}", encode(owner, &key.text))
        });
        condition.collect::<Vec<_>>().join(separator)
    }
}

/// Removes one message from the index. Parameter: message ID.
const UNINDEX: Sql = Sql::per_dialect(
    "DELETE FROM message_words WHERE rowid = ?",
    "DELETE FROM message_words WHERE id = ?",
    "DELETE FROM message_words WHERE id = ?",
);

/// Removes an owner's messages from the index, up to and including an ID. Parameters: `owner_kind`, `owner_id`, ID.
const UNINDEX_UP_TO: Sql = unindex_matching!("m.owner_kind = ? AND m.owner_id = ? AND m.archived = 1 AND m.id <= ?");

/// Removes expired messages from the index. Parameter: cutoff time.
const UNINDEX_EXPIRED: Sql = unindex_matching!("m.expires_at <= ?");

impl Transaction {
    /// Locks the index for the rest of the transaction and returns the ID up to which messages are indexed.
    ///
    /// The lock prevents a message from being indexed while it is being deleted.
    pub(super) async fn lock_search_index(&mut self) -> Result<i64, StorageError> {
        const POSITION: Sql = Sql::for_update("SELECT value FROM counters WHERE name = 'message_words'");
        let row = self.row(POSITION, args![]).await?;
        row.map_or(Ok(0), |row| row.int(0))
    }

    /// Makes [`Log::update_search_index`] and [`Log::find_by_sender_id`] rescan all messages starting at `first`. The
    /// caller must hold the index lock.
    pub(super) async fn reindex_from(&mut self, first: LogId) -> Result<(), StorageError> {
        const REWIND: &str = "UPDATE counters SET value = ? WHERE name = 'message_words' AND value > ?";
        const DELETE_SENDER_IDS: &str = "DELETE FROM message_names WHERE id >= ?";
        self.execute(REWIND, args![first, first]).await?;
        self.execute(DELETE_SENDER_IDS, args![first]).await.map(|_| ())
    }

    /// Removes a message from the search index.
    pub(crate) async fn unindex_message(&mut self, id: LogId) -> Result<(), StorageError> {
        self.lock_search_index().await?;
        self.execute(UNINDEX, args![id]).await.map(|_| ())
    }

    /// Removes an owner's archived messages up to and including `last` from the search index. The rows must still
    /// exist.
    pub(super) async fn unindex_messages_up_to(&mut self, owner: LogOwner, last: LogId) -> Result<(), StorageError> {
        let (kind, owner_id) = owner.columns();
        self.lock_search_index().await?;
        self.execute(UNINDEX_UP_TO, args![kind, owner_id, last])
            .await
            .map(|_| ())
    }

    /// Removes messages that expire by `until` from the search index. The rows must still exist.
    pub(super) async fn unindex_expired_messages(&mut self, until: i64) -> Result<(), StorageError> {
        self.lock_search_index().await?;
        self.execute(UNINDEX_EXPIRED, args![until]).await.map(|_| ())
    }
}

/// Builds a message's index entry. Each word is prefixed with the owner so that searches never read other archives.
fn index_entry(kind: i64, owner_id: i64, text: &str) -> String {
    let owner = owner_prefix(kind, owner_id);
    let keys = index_keys(text, MAX_KEYS);
    let words = keys.iter().map(|key| encode(&owner, key));
    words.collect::<Vec<_>>().join(" ")
}

/// Returns the prefix that scopes indexed words to one owner.
fn owner_prefix(kind: i64, owner_id: i64) -> String {
    format!("o{kind}_{owner_id}_")
}

/// Encodes a word as ASCII alphanumerics and underscores, appended to the `owner` prefix.
///
/// If one word is a prefix of another, the same holds for their encodings, so prefix searches work. Adding the owner
/// also keeps the result above the database's minimum word length and off its stopword list.
fn encode(owner: &str, word: &str) -> String {
    let mut encoded = owner.to_owned();
    for character in word.chars() {
        if character.is_ascii_alphanumeric() {
            encoded.push(character);
        } else {
            let _ = write!(encoded, "_{:05x}", u32::from(character));
        }
    }
    encoded.truncate(MAX_WORD_BYTES);
    encoded
}

/// Selects the next unindexed messages in account and room archives. `$id` is the index table's ID column.
macro_rules! select_unindexed {
    ($id:literal) => {
        concat!(
            "SELECT m.id, m.owner_kind, m.owner_id, m.stanza FROM message_log m WHERE m.id > ? AND m.archived = 1 \
             AND m.owner_kind + 0 < 2 AND NOT EXISTS (SELECT 1 FROM message_words w WHERE w.",
            $id,
            " = m.id) ORDER BY m.id LIMIT ?"
        )
    };
}
use select_unindexed;

/// Removes the messages that match `$condition` from the index. The message table is aliased as `m`.
macro_rules! unindex_matching {
    ($condition:literal) => {
        Sql::per_dialect(
            unindex_in!("rowid", $condition),
            unindex_in!("id", $condition),
            // With `IN (SELECT …)`, MySQL would scan the entire index table.
            concat!(
                "DELETE w FROM message_words w JOIN message_log m ON m.id = w.id WHERE ",
                $condition
            ),
        )
    };
}
use unindex_matching;

macro_rules! unindex_in {
    ($id:literal, $condition:literal) => {
        concat!(
            "DELETE FROM message_words WHERE ",
            $id,
            " IN (SELECT m.id FROM message_log m WHERE ",
            $condition,
            ")"
        )
    };
}
use unindex_in;

/// Builds the search query. On every database, the full-text match is evaluated before the other conditions.
macro_rules! search {
    ($with:literal, $from:literal, $id:literal, $condition:literal, $order:literal) => {
        concat!(
            $with,
            // Only `id` is in both tables, so only `id` needs `m.`.
            "SELECT m.",
            page_columns!(),
            " FROM ",
            $from,
            " WHERE ",
            $condition,
            "m.owner_kind = ? AND m.owner_id = ? AND m.archived = 1 AND (? = '' OR m.peer = ?) \
             AND (? = '' OR m.peer_resource = ?) AND ",
            $id,
            " > ? AND ",
            $id,
            " < ? AND (m.expires_at IS NULL OR m.expires_at > ?) ORDER BY ",
            $id,
            $order,
            " LIMIT ?"
        )
    };
}
use search;

macro_rules! search_sqlite {
    ($order:literal) => {
        // `CROSS JOIN` forces SQLite to evaluate the full-text match first.
        search!(
            "",
            "message_words w CROSS JOIN message_log m ON m.id = w.rowid",
            "w.rowid",
            "w.message_words MATCH ? AND ",
            $order
        )
    };
}
use search_sqlite;

macro_rules! search_postgres {
    ($order:literal) => {
        // `MATERIALIZED` forces the full-text match to run first. Otherwise PostgreSQL assumes that every word is
        // common and scans the archive from one end until it fills a page.
        search!(
            "WITH w AS MATERIALIZED (SELECT id FROM message_words WHERE words @@ CAST(? AS tsquery)) ",
            "w JOIN message_log m ON m.id = w.id",
            "w.id",
            "",
            $order
        )
    };
}
use search_postgres;

macro_rules! search_mysql {
    ($order:literal) => {
        search!(
            "",
            "message_words w JOIN message_log m ON m.id = w.id",
            "w.id",
            "MATCH (w.words) AGAINST (? IN BOOLEAN MODE) AND ",
            $order
        )
    };
}
use search_mysql;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_ascii_and_preserves_prefixes() {
        for (word, prefix) in [("verona", "ver"), ("ромео", "ром"), ("naïve", "naï"), ("😀x", "😀")] {
            let encoded = encode("o0_7_", word);
            assert!(
                encoded.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'),
                "{encoded}"
            );
            assert!(encoded.starts_with(&encode("o0_7_", prefix)), "{encoded}");
        }
        assert_ne!(encode("", "a"), encode("", "ä"));
        assert_eq!(encode("o0_7_", &"x".repeat(1000)).len(), MAX_WORD_BYTES);
    }

    #[test]
    fn indexed_words_per_message_are_capped() {
        let text: String = (0..5000).map(|number| format!("{number} ")).collect();
        assert_eq!(index_entry(0, 7, &text).split(' ').count(), MAX_KEYS);
        assert_eq!(index_entry(0, 7, "hi you"), "o0_7_hi o0_7_you");
    }
}
