//! Pages of the log that are limited in bytes, too.
//!
//! SQL limits only the number of rows, and each may be as large as a stanza. So the query of a page leaves out large
//! stanzas. They are read afterwards, one by one, until the page is full.

use super::{Log, LogOwner, PageEnd, StoredMessage};
use crate::db::{Row, args};
use crate::{LogId, StorageError};

/// Size of the stanzas at which a page ends, in bytes. The last one may exceed it.
pub const LOG_PAGE_BYTES: usize = 1024 * 1024;
/// Size of the largest stanza that is read together with the others, in bytes. Nearly all are smaller.
pub(super) const SMALL_STANZA_BYTES: usize = 16 * 1024;
/// Maximum number of larger stanzas in a page. Each needs a query, and callers have a timeout for the whole page.
const LARGE_STANZAS_MAX: usize = 16;

/// Messages of one query. A page can have fewer than were asked for although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogPage {
    /// The messages, oldest first.
    pub rows: Vec<StoredMessage>,
    /// Position for the next page, in the direction of the query; `None` if no message follows.
    pub next: Option<LogId>,
}

/// Columns for [`Log::read_row`]. The parameter is [`PageSize::stanza_bytes`]; a larger stanza is `NULL`.
macro_rules! page_columns {
    () => {
        "id, peer, peer_resource, direction, CASE WHEN LENGTH(stanza) <= ? THEN stanza END, archived, delivered, \
         expires_at"
    };
}
pub(super) use page_columns;

/// Size of a page.
#[derive(Debug, Clone, Copy)]
pub(super) struct PageSize {
    pub(super) rows: u32,
    bytes: usize,
    /// Size of the largest stanza that the query of the page returns, for [`page_columns`].
    pub(super) stanza_bytes: i64,
}

impl PageSize {
    /// At most this number of rows, and [`LOG_PAGE_BYTES`].
    pub(super) fn limited(rows: u32) -> Self {
        Self {
            rows,
            bytes: LOG_PAGE_BYTES,
            stanza_bytes: SMALL_STANZA_BYTES as i64,
        }
    }

    /// At most this number of rows, however large they are. It needs only one query.
    pub(super) fn of_rows(rows: u32) -> Self {
        Self {
            rows,
            bytes: usize::MAX,
            stanza_bytes: i64::MAX,
        }
    }
}

impl Log {
    /// Makes a page of the rows that the database returned from this end.
    pub(super) async fn read_page(
        &self,
        owner: LogOwner,
        found: Vec<Row>,
        end: PageEnd,
        size: PageSize,
    ) -> Result<LogPage, StorageError> {
        let is_full = found.len() >= size.rows as usize;
        let (mut rows, mut bytes_left, mut next) = (Vec::with_capacity(found.len()), size.bytes, None);
        let mut found = found.into_iter();
        while bytes_left > 0
            && let Some(row) = found.next()
        {
            next = Some(row.log_id(0)?);
            if let Some(row) = self.read_row(owner, &row).await? {
                let bytes = match row.stanza.len() {
                    small @ ..=SMALL_STANZA_BYTES => small,
                    large => large.max(LOG_PAGE_BYTES / LARGE_STANZAS_MAX),
                };
                bytes_left = bytes_left.saturating_sub(bytes);
                rows.push(row);
            }
        }
        if end == PageEnd::Newest {
            rows.reverse();
        }
        if let Some(last) = rows.last() {
            // So a later message sorts after those that somebody has read.
            self.ids.observe(last.id);
        }
        let next = next.filter(|_| is_full || found.len() > 0);
        Ok(LogPage { rows, next })
    }

    /// Reads a row with the columns of [`page_columns`]; `None` if it was deleted before its stanza could be read.
    pub(super) async fn read_row(&self, owner: LogOwner, row: &Row) -> Result<Option<StoredMessage>, StorageError> {
        const STANZA: &str = "SELECT stanza FROM message_log WHERE id = ?";
        let mut stanza = row.maybe_bytes(4)?;
        if stanza.is_none() {
            let found = self.db.row(STANZA, args![row.log_id(0)?]).await?;
            stanza = found.map(|found| found.bytes(0)).transpose()?;
        }
        stanza
            .map(|stanza| StoredMessage::read_with(owner, row, stanza))
            .transpose()
    }
}
