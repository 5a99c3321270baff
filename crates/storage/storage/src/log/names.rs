//! Index of the IDs that authors have given their messages. A retraction (XEP-0424) names its message so.
//!
//! Writing a message does not touch the index, because most conversations never need it. A search adds the messages that
//! have come since the last one, and then older ones until it finds the name. So the index has one unbroken range of each
//! conversation, and each message is read once, however many searches there are.

use sha2::{Digest as _, Sha256};

use super::page::PageSize;
use super::{ArchiveFilter, Log, LogOwner, PageEnd, StoredMessage};
use crate::db::{Sql, Value, args, insert_missing};
use crate::{LogId, StorageError};

/// Messages that are indexed in one transaction.
const PAGE_ROWS: u32 = 50;

/// The archived messages of one owner with one other party.
pub struct Conversation<'a> {
    /// Owner of the archive.
    pub owner: LogOwner,
    /// Bare JID of the other party.
    pub peer: &'a str,
    /// All messages before this ID are written. Later ones are not indexed yet.
    pub end: LogId,
    /// Returns the name by which a message is found. It must be the same in every search.
    pub name_of: &'a (dyn Fn(&StoredMessage) -> String + Sync),
}

impl Log {
    /// Finds the newest message with this name before the message `before`.
    ///
    /// # Errors
    /// If the database does not answer, or a message is deleted while it is being indexed.
    #[crate::boxed]
    pub async fn find_named(
        &self,
        conversation: &Conversation<'_>,
        name: &str,
        before: LogId,
    ) -> Result<Option<StoredMessage>, StorageError> {
        // For both ends in one `SELECT`, SQLite would read everything between them.
        const RANGE: &str = "SELECT (SELECT MIN(id) FROM message_names WHERE conversation = ?), \
                             (SELECT MAX(id) FROM message_names WHERE conversation = ?)";
        const FIND: &str = "SELECT id FROM message_names WHERE name = ? AND id < ? ORDER BY name DESC, id DESC LIMIT 1";
        let (key, name) = (conversation.hash(""), conversation.hash(name));
        let (mut older, mut newer) = (Some(conversation.end), None);
        if let Some(range) = self.db.row(RANGE, args![key, key]).await? {
            older = range.maybe_int(0)?.map(LogId::from_raw).or(older);
            newer = range.maybe_int(1)?.map(LogId::from_raw);
        }
        while newer.is_some() {
            newer = self.index_names(conversation, newer, conversation.end).await?;
        }
        loop {
            if let Some(found) = self.db.rows_descending(FIND, args![name, before]).await?.pop() {
                return self.get(conversation.owner, found.log_id(0)?).await;
            }
            let Some(oldest) = older else { return Ok(None) };
            older = self.index_names(conversation, None, oldest).await?;
        }
    }

    /// Indexes one page: the next messages after `after`, or else the last ones before `before`. Returns the position of
    /// the next page, if there is one.
    async fn index_names(
        &self,
        conversation: &Conversation<'_>,
        after: Option<LogId>,
        before: LogId,
    ) -> Result<Option<LogId>, StorageError> {
        const ADD: Sql = insert_missing!(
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
            .read_archived(conversation.owner, &filter, end, PageSize::limited(PAGE_ROWS))
            .await?;
        if !page.rows.is_empty() {
            let key = conversation.hash("");
            let entry = |row: &StoredMessage| {
                let name = conversation.hash(&(conversation.name_of)(row));
                [Value::from(row.id), key.into(), name.into()]
            };
            let entries: Vec<_> = page.rows.iter().map(entry).collect();
            let mut tx = self.db.begin().await?;
            tx.execute_for_rows(ADD, &entries).await?;
            tx.commit().await?;
        }
        Ok(page.next)
    }
}

impl Conversation<'_> {
    /// Hash of a name in this conversation. Nobody can find one that has the hash of somebody else's.
    fn hash(&self, name: &str) -> i64 {
        let (kind, number) = self.owner.columns();
        let digest = Sha256::digest(format!("{kind} {number} {}\0{name}", self.peer));
        i64::from_be_bytes(std::array::from_fn(|index| digest[index]))
    }
}
