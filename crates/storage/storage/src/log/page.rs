//! Message log pagination, bounded by both row count and total size.
//!
//! SQL can only limit the row count, and any row may hold a maximum-size stanza. The page query therefore omits large
//! stanzas, which are then fetched one at a time until the page is full.

use super::tombstone::TOMBSTONE_KIND;
use super::{Log, LogOwner, PageEnd, StoredMessage};
use crate::db::{Row, args};
use crate::{LogId, StorageError};

/// Soft limit on the total stanza size of a page, in bytes. The last stanza may overshoot it.
pub const LOG_PAGE_BYTES: usize = 1024 * 1024;
/// Largest stanza that the page query returns inline, in bytes. Nearly all stanzas are smaller.
pub(super) const MAX_INLINE_STANZA_BYTES: usize = 16 * 1024;
/// Maximum number of large stanzas per page. Each costs an extra query, and callers apply one timeout to the whole
/// page.
const MAX_LARGE_STANZAS: usize = 16;

/// One page of query results. A page may be shorter than requested even if more messages follow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogPage {
    /// The messages, oldest first.
    pub rows: Vec<StoredMessage>,
    /// Cursor for the next page in the query's direction, or `None` if this is the last page.
    pub next: Option<LogId>,
}

/// Column list for [`Log::read_row`]. Takes [`PageSize::stanza_bytes`] as a bind parameter and yields `NULL` for larger
/// stanzas.
macro_rules! page_columns {
    () => {
        "id, peer, peer_resource, direction, CASE WHEN LENGTH(stanza) <= ? THEN stanza END, archived, delivered, \
         expires_at"
    };
}
pub(super) use page_columns;

/// Row and byte limits for a page.
#[derive(Debug, Clone, Copy)]
pub(super) struct PageSize {
    pub(super) rows: u32,
    bytes: usize,
    /// Largest stanza returned inline; the bind parameter of [`page_columns`].
    pub(super) stanza_bytes: i64,
}

impl PageSize {
    /// Limits a page to `rows` rows and [`LOG_PAGE_BYTES`].
    pub(super) fn byte_limited(rows: u32) -> Self {
        Self {
            rows,
            bytes: LOG_PAGE_BYTES,
            stanza_bytes: MAX_INLINE_STANZA_BYTES as i64,
        }
    }

    /// Limits a page by row count only, so that it can be read in a single query.
    pub(super) fn rows_only(rows: u32) -> Self {
        Self {
            rows,
            bytes: usize::MAX,
            stanza_bytes: i64::MAX,
        }
    }
}

impl Log {
    /// Builds a page from query results, which are sorted oldest first or newest first according to `end`.
    pub(super) async fn read_page(
        &self,
        owner: LogOwner,
        found: Vec<Row>,
        end: PageEnd,
        size: PageSize,
    ) -> Result<LogPage, StorageError> {
        let is_full = found.len() >= size.rows as usize;
        let mut rows = Vec::with_capacity(found.len());
        let mut bytes_left = size.bytes;
        let mut next = None;
        let mut found = found.into_iter();
        while bytes_left > 0
            && let Some(row) = found.next()
        {
            next = Some(row.log_id(0)?);
            if let Some(row) = self.read_row(owner, &row).await? {
                // Charge large stanzas a minimum size, which limits their number per page.
                let bytes = match row.stanza.len() {
                    small @ ..=MAX_INLINE_STANZA_BYTES => small,
                    large => large.max(LOG_PAGE_BYTES / MAX_LARGE_STANZAS),
                };
                bytes_left = bytes_left.saturating_sub(bytes);
                rows.push(row);
            }
        }
        if end == PageEnd::Newest {
            rows.reverse();
        }
        if let Some(last) = rows.last() {
            // Ensure that new messages sort after any that have already been read.
            self.ids.observe(last.id);
        }
        let next = if is_full || found.len() > 0 { next } else { None };
        Ok(LogPage { rows, next })
    }

    /// Decodes a [`page_columns`] row, fetching its stanza if that was omitted. Returns `None` if the message has been
    /// deleted in the meantime.
    pub(super) async fn read_row(&self, owner: LogOwner, row: &Row) -> Result<Option<StoredMessage>, StorageError> {
        const STANZA: &str = "SELECT stanza FROM message_log WHERE id = ? AND owner_kind <> ?";
        let mut stanza = row.maybe_bytes(4)?;
        if stanza.is_none() {
            let found = self.db.row(STANZA, args![row.log_id(0)?, TOMBSTONE_KIND]).await?;
            stanza = found.map(|found| found.bytes(0)).transpose()?;
        }
        stanza
            .map(|stanza| StoredMessage::read_with_stanza(owner, row, stanza))
            .transpose()
    }
}
