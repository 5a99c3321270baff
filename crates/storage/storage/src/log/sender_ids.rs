//! Index of sender-assigned message IDs, which retractions (XEP-0424) use to refer to a message. These
//! *sender IDs* are unrelated to log IDs, and are stored hashed in `message_names.name`.
//!
//! The index is built lazily because most conversations never need it. A lookup first indexes the messages that arrived
//! since the previous lookup, then works backward until it finds the ID. The index therefore always covers one
//! contiguous range of each conversation, and no message is scanned twice.

use sha2::{Digest as _, Sha256};

use super::page::PageSize;
use super::{ArchiveFilter, Log, LogOwner, PageEnd, StoredMessage};
use crate::db::{Sql, Value, args, insert_missing};
use crate::{LogId, StorageError};

/// Number of messages indexed per transaction.
const PAGE_ROWS: u32 = 50;

/// The archived messages exchanged between an archive's owner and one other party.
pub struct Conversation<'a> {
    /// Selects the archive to search.
    pub owner: LogOwner,
    /// Bare JID of the other party.
    pub peer: &'a str,
    /// Exclusive upper bound for indexing. All messages before this ID must already be written.
    pub end: LogId,
    /// Extracts a message's sender-assigned ID. Must be deterministic.
    pub extract_sender_id: &'a (dyn Fn(&StoredMessage) -> String + Sync),
}

impl Log {
    /// Finds the newest message with the given sender-assigned ID that precedes `before`.
    ///
    /// # Errors
    /// Fails if the database is unavailable, or if a message is deleted while being indexed.
    #[crate::boxed]
    pub async fn find_by_sender_id(
        &self,
        conversation: &Conversation<'_>,
        sender_id: &str,
        before: LogId,
    ) -> Result<Option<StoredMessage>, StorageError> {
        // With `MIN` and `MAX` in a single `SELECT`, SQLite would scan the whole range.
        const INDEXED_RANGE: &str = "SELECT (SELECT MIN(id) FROM message_names WHERE conversation = ?), \
                             (SELECT MAX(id) FROM message_names WHERE conversation = ?)";
        const FIND: &str = "SELECT id FROM message_names WHERE name = ? AND id < ? ORDER BY name DESC, id DESC LIMIT 1";
        // The hash of the empty string identifies the conversation.
        let conversation_hash = conversation.hash("");
        let id_hash = conversation.hash(sender_id);
        // Cursors for extending the indexed range in each direction. `None` means that there is nothing left to index.
        let mut backward_cursor = Some(conversation.end);
        let mut forward_cursor = None;
        if let Some(range) = self
            .db
            .row(INDEXED_RANGE, args![conversation_hash, conversation_hash])
            .await?
        {
            backward_cursor = range.maybe_int(0)?.map(LogId::from_raw).or(backward_cursor);
            forward_cursor = range.maybe_int(1)?.map(LogId::from_raw);
        }
        while forward_cursor.is_some() {
            forward_cursor = self.index_page(conversation, forward_cursor, conversation.end).await?;
        }
        loop {
            if let Some(found) = self.db.rows_descending(FIND, args![id_hash, before]).await?.pop() {
                return self.get(conversation.owner, found.log_id(0)?).await;
            }
            let Some(oldest) = backward_cursor else { return Ok(None) };
            backward_cursor = self.index_page(conversation, None, oldest).await?;
        }
    }

    /// Indexes the page following `after` or, if that is `None`, the page preceding `before`. Returns the cursor for
    /// the next page, if any.
    async fn index_page(
        &self,
        conversation: &Conversation<'_>,
        after: Option<LogId>,
        before: LogId,
    ) -> Result<Option<LogId>, StorageError> {
        const INSERT_ENTRIES: Sql = insert_missing!(
            "INSERT INTO message_names (id, conversation, name) VALUES ",
            "(?, ?, ?)"
        );
        let filter = ArchiveFilter {
            after,
            before: Some(before),
            peer: Some(conversation.peer.to_owned()),
            peer_resource: None,
        };
        let end = after.map_or(PageEnd::Newest, |_| PageEnd::Oldest);
        let page = self
            .read_archived(conversation.owner, &filter, end, PageSize::byte_limited(PAGE_ROWS))
            .await?;
        if !page.rows.is_empty() {
            let conversation_hash = conversation.hash("");
            let entry = |row: &StoredMessage| {
                let id_hash = conversation.hash(&(conversation.extract_sender_id)(row));
                [Value::from(row.id), conversation_hash.into(), id_hash.into()]
            };
            let entries: Vec<_> = page.rows.iter().map(entry).collect();
            let mut tx = self.db.begin().await?;
            tx.execute_for_rows(INSERT_ENTRIES, &entries).await?;
            tx.commit().await?;
        }
        Ok(page.next)
    }
}

impl Conversation<'_> {
    /// Hashes an ID, scoped to this conversation. A cryptographic hash keeps users from crafting collisions with other
    /// users' IDs.
    fn hash(&self, sender_id: &str) -> i64 {
        let (kind, owner_id) = self.owner.columns();
        let digest = Sha256::digest(format!("{kind} {owner_id} {}\0{sender_id}", self.peer));
        i64::from_be_bytes(std::array::from_fn(|index| digest[index]))
    }
}
