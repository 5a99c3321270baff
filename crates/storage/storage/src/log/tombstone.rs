//! Tombstones, which let deduplication recognize a message that a block has discarded.
//!
//! A tombstone is the message's row without its sender and content. It has its own `owner_kind`, so no query for an
//! owner's messages can see it, and counts as undelivered, which keeps it in an index. One statement converts the row,
//! so a concurrent duplicate lookup finds either the message or its tombstone.

use std::time::Duration;

use jiff::Timestamp;

use super::LogOwner;
use crate::db::{Transaction, args};
use crate::{LogId, StorageError};

/// The `owner_kind` of a tombstone. Its `owner_id` remains the account's.
pub(super) const TOMBSTONE_KIND: i64 = 3;

/// Much longer than [`RESEND_WINDOW`](super::RESEND_WINDOW), because a node retries for as long as an outage lasts.
const LIFETIME: Duration = Duration::from_hours(24);

impl Transaction {
    /// Replaces an account's message with a tombstone, or deletes it if it has no provenance. Returns whether the
    /// message existed.
    pub(crate) async fn discard_message(&mut self, id: LogId, now: Timestamp) -> Result<bool, StorageError> {
        // `+ 0` forces a primary key lookup.
        const REPLACE: &str = "UPDATE message_log SET owner_kind = ?, peer = '', peer_resource = '', stanza = ?, \
                               archived = 0, delivered = 0, expires_at = ? \
                               WHERE id = ? AND owner_kind + 0 = 0 AND provenance IS NOT NULL";
        const DELETE: &str = "DELETE FROM message_log WHERE id = ? AND provenance IS NULL";
        const CASCADE: [&str; 2] = [
            "DELETE FROM archived_strangers WHERE id = ?",
            "DELETE FROM message_names WHERE id = ?",
        ];
        self.unindex_message(id).await?;

        let no_content: &[u8] = &[];
        let values = args![TOMBSTONE_KIND, no_content, now + LIFETIME, id];
        if self.execute(REPLACE, values).await? == 0 {
            return Ok(self.execute(DELETE, args![id]).await? > 0);
        }
        for statement in CASCADE {
            self.execute(statement, args![id]).await?;
        }
        Ok(true)
    }

    /// Returns whether the owner's message `id` has been replaced with a tombstone.
    pub(super) async fn has_tombstone(&mut self, owner: LogOwner, id: LogId) -> Result<bool, StorageError> {
        const FIND: &str = "SELECT id FROM message_log WHERE id = ? AND owner_kind = ? AND owner_id = ?";
        let values = args![id, TOMBSTONE_KIND, owner.tombstone_owner_id()];
        Ok(self.row(FIND, values).await?.is_some())
    }
}

impl LogOwner {
    /// Returns the `owner_id` of this owner's tombstones. Only accounts have any, and `NULL` matches no row.
    pub(super) fn tombstone_owner_id(self) -> Option<i64> {
        match self {
            Self::Account(account) => Some(account.get()),
            Self::Room(_) | Self::Host(_) => None,
        }
    }
}
