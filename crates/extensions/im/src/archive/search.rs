//! XEP-0431: Full Text Search in MAM. A search starts with a bounded linear scan, then switches to the full-text index.

use protocol::{Condition, ErrorType, StanzaError};
use router::Context;
use storage::{ArchiveFilter, Log, PageEnd, SearchTerms, StorageError, StoredMessage, TextExtractor};

use super::query::{Archive, CHUNK_ROWS, Chunk, MAX_COUNT};

/// Maximum number of messages to add to the full-text index before a search.
const MAX_MESSAGES_TO_INDEX: u64 = 5000;
/// Number of bytes to scan before switching to the index. Scanning finds common words quickly, whereas the index has to
/// collect every match before it can return the first.
const MAX_SCANNED_BYTES: usize = 1024 * 1024;
/// Minimum cost charged per scanned message, which also bounds the number of messages scanned.
const MIN_SCAN_COST: usize = 1024;
/// Maximum number of index lookups per page. The index cannot tell a phrase from its scattered parts, so a search might
/// otherwise read the entire archive.
const MAX_LOOKUPS: u32 = 16;
/// Number of candidates requested by every lookup but the first, which asks only for what the page needs.
const CANDIDATE_ROWS: u32 = 256;

/// The state of a search in progress.
pub(super) struct Search {
    terms: SearchTerms,
    extract_text: TextExtractor,
    /// Bytes left to scan before switching to the index.
    scan_budget: usize,
    /// Number of index lookups so far.
    lookups: u32,
}

impl Search {
    /// Returns whether the search has done all the work that one page may cost.
    pub(super) fn is_exhausted(&self) -> bool {
        self.lookups >= MAX_LOOKUPS
    }

    /// Filters `chunk` down to the matching messages. Rows beyond the scan budget are left for the index to find.
    fn scan(&mut self, chunk: &mut Chunk) {
        let scanned = chunk.rows.iter().take_while(|row| {
            let has_space = self.scan_budget > 0;
            let bytes = row.stanza.len().max(MIN_SCAN_COST);
            self.scan_budget = self.scan_budget.saturating_sub(bytes);
            has_space
        });
        let scanned = scanned.count();
        if scanned < chunk.rows.len() {
            chunk.rows.truncate(scanned);
            chunk.cursor = chunk.rows.last().map(|row| row.id);
        }
        self.retain_matches(&mut chunk.rows);
    }

    fn retain_matches(&self, rows: &mut Vec<StoredMessage>) {
        rows.retain(|row| (self.extract_text)(&row.stanza).is_some_and(|text| self.terms.matches(&text)));
    }
}

impl Archive<'_> {
    /// Brings the full-text index up to date and starts a search. Fails with a temporary error if the index is too far
    /// behind.
    pub(super) async fn begin_search(&self, cx: &Context, text: &str) -> Result<Search, StanzaError> {
        let Some(extract_text) = self.extract_text else {
            return Err(StanzaError::with_text(
                Condition::FeatureNotImplemented,
                "full-text search is disabled on this server",
            ));
        };
        let indexed = cx
            .storage()
            .log()
            .update_search_index(extract_text, MAX_MESSAGES_TO_INDEX)
            .await;
        match indexed.map_err(|error| cx.unavailable("searching an archive", &error))? {
            true => Ok(Search {
                terms: SearchTerms::parse(text),
                extract_text,
                scan_budget: MAX_SCANNED_BYTES,
                lookups: 0,
            }),
            false => Err(StanzaError::with_text(
                Condition::ResourceConstraint,
                "the search index is still being built; try again later",
            )
            .with_type(ErrorType::Wait)),
        }
    }

    /// Counts the matches, or returns `None` if there are too many or finding them is too much work.
    pub(super) async fn count_matches(
        &self,
        cx: &Context,
        filter: &ArchiveFilter,
        mut search: Search,
    ) -> Result<Option<u32>, StorageError> {
        let log = cx.storage().log();
        let blocklist = cx.blocklist();
        let mut filter = filter.clone();
        let mut count = 0;
        while !search.is_exhausted() && count <= MAX_COUNT as usize {
            let chunk = self
                .search(log, &filter, PageEnd::Oldest, &mut search, CHUNK_ROWS)
                .await?;
            count += chunk
                .rows
                .iter()
                .filter(|row| !blocklist.rejects_stored_message(row))
                .count();
            if chunk.cursor.is_none() {
                return Ok(u32::try_from(count).ok().filter(|count| *count <= MAX_COUNT));
            }
            filter.after = chunk.cursor;
        }
        Ok(None)
    }

    /// Reads the next chunk of messages that match `search`.
    pub(super) async fn search(
        &self,
        log: &Log,
        filter: &ArchiveFilter,
        end: PageEnd,
        search: &mut Search,
        max_rows: usize,
    ) -> Result<Chunk, StorageError> {
        if search.scan_budget == 0 {
            let limit = match search.lookups {
                0 => u32::try_from(max_rows).unwrap_or(u32::MAX),
                _ => CANDIDATE_ROWS,
            };
            search.lookups += 1;
            let page = log.search(self.owner, filter, &search.terms, end, limit).await?;
            let mut chunk = Chunk::new(page, end);
            search.retain_matches(&mut chunk.rows);
            return Ok(chunk);
        }
        let mut chunk = self.read_chunk(log, filter, end, CHUNK_ROWS).await?;
        search.scan(&mut chunk);
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use storage::{AccountId, LogId};

    use super::*;

    #[test]
    fn scan_is_bounded_by_message_count_and_size() {
        for (bytes, expected) in [(10, 1024), (300 * 1024, 4)] {
            let row = |id| {
                StoredMessage::received(
                    AccountId::new(1),
                    LogId::from_raw(id),
                    "juliet@localhost",
                    "x".repeat(bytes),
                )
            };
            let mut chunk = Chunk {
                rows: (1..=expected + 1).map(row).collect(),
                cursor: None,
            };
            let mut search = Search {
                terms: SearchTerms::parse("xxx"),
                extract_text: |stanza| String::from_utf8(stanza.to_vec()).ok(),
                scan_budget: MAX_SCANNED_BYTES,
                lookups: 0,
            };
            search.scan(&mut chunk);
            let found = chunk.rows.iter().map(|row| row.id.raw());
            assert!(found.eq(1..=expected), "{bytes} bytes each");
            assert_eq!(
                chunk.cursor,
                Some(LogId::from_raw(expected)),
                "the next message should be left to the index"
            );
            assert_eq!(search.scan_budget, 0);
        }
    }
}
