//! Paginated queries against account and room archives (XEP-0313 §4, §5).
//!
//! The caller is responsible for authorization and for sending the results. Full-text search lives in `search`.
//!
//! Invariant: a page never skips a message that has already been delivered to anyone. A message can be delivered before
//! it is committed, so each query first waits for pending writes (see `Context::flush_archive`). The exception
//! is a catch-up from a room's newest message: rooms commit before they deliver, so the page is known to be empty.
//!
//! Messages that arrive after that barrier can commit out of order if the account's sequencer changes. A page that
//! contains one is therefore read again after a second barrier.

use std::collections::BTreeSet;
use std::time::Duration;

use base::limits::{Bound, Budget, Limit, Unit};
use protocol::{
    Condition, Element, Jid, MessageType, Stanza, StanzaError,
    xep::{
        mam::{self, Fin, Query},
        rsm::{PageInfo, PageRequest, PageStart},
    },
};
use router::{Context, GUARANTEED_INBOX_BYTES};
use storage::{
    ArchiveFilter, Log, LogId, LogOwner, LogPage, PageEnd, ServerClock, StorageError, StoredMessage, TextExtractor,
};

use super::{Archives, search::Search};

/// Page size, in messages, when the client does not specify one.
const DEFAULT_PAGE_SIZE: u32 = 50;
/// Soft limit on the size of a page, chosen so that a page always fits in a session's inbox (its queue of outgoing
/// stanzas) once that has mostly drained. The last message may exceed the limit.
const MAX_PAGE_BYTES: usize = GUARANTEED_INBOX_BYTES / 2;
/// Maximum number of rows fetched per database query.
pub(super) const CHUNK_ROWS: usize = 64;
/// Maximum number of messages that a query may request by ID.
const MAX_IDS: usize = 50;
/// Largest result count reported to a client. For larger result sets, the response omits the count.
pub(super) const MAX_COUNT: u32 = 1000;

/// Maximum number of concurrent page reads, which bounds memory use.
const MAX_READS: usize = 8;
/// Maximum number of concurrent page reads for one account or remote domain.
const READS_PER_ORIGIN: usize = 4;

pub(crate) const READS: Limit = Limit {
    name: "archive_reads",
    subject: "Concurrent archive page reads",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(MAX_READS)),
        ("account or remote domain", Bound::Fixed(READS_PER_ORIGIN)),
    ],
    when_exceeded: "The query waits.",
};

/// Creates the budget that enforces [`READS`].
pub(super) fn read_budget() -> Budget<String> {
    Budget::new(&READS, MAX_READS, READS_PER_ORIGIN)
}

/// Read access to an account's or room's archive.
pub(super) struct Archive<'a> {
    pub(super) owner: LogOwner,
    /// The newest message, if that is known without reading the database. It must have been current at some point after
    /// the query arrived.
    pub(super) last_message: Option<LogId>,
    /// Maximum number of messages in a page.
    pub(super) max_page_size: u32,
    /// Extracts a message's text for full-text search (XEP-0431). `None` if search is disabled.
    pub(super) extract_text: Option<TextExtractor>,
    /// Converts a row to the message sent to clients, or returns `None` to skip the row.
    pub(super) row_to_message: &'a (dyn Fn(&StoredMessage) -> Option<Stanza> + Send + Sync),
}

/// One page of query results.
#[derive(Debug)]
pub(super) struct ArchivePage {
    /// One stanza per result, in the requested order. The caller sets `from` and `to`.
    pub(super) results: Vec<Stanza>,
    /// IDs of the results that have not yet been delivered to the archive's owner.
    pub(super) undelivered: Vec<LogId>,
    /// The summary that follows the results.
    pub(super) fin: Fin,
}

/// The range, direction and page size that a query selects.
#[derive(Clone)]
struct Selection {
    filter: ArchiveFilter,
    /// The end of the range at which reading starts.
    end: PageEnd,
    page_size: usize,
    /// Whether the client requested the first or last page, as opposed to paging on from a known message.
    is_initial_page: bool,
    /// Whether the range starts at an anchor from the client that [`Archive::read`] still has to verify.
    has_unverified_anchor: bool,
}

/// The rows from one database query, in paging order.
pub(super) struct Chunk {
    pub(super) rows: Vec<StoredMessage>,
    /// Cursor for the next chunk, or `None` if there are no more rows.
    pub(super) cursor: Option<LogId>,
}

impl Chunk {
    /// Reorders `page` so that the rows closest to `end` come first.
    pub(super) fn new(page: LogPage, end: PageEnd) -> Self {
        let LogPage { mut rows, next } = page;
        if end == PageEnd::Newest {
            rows.reverse();
        }
        Self { rows, cursor: next }
    }
}

/// The reason that a page ends where it does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    /// No more messages match.
    Complete,
    /// The page is full.
    Full,
    /// A search reached its work limit at this message.
    Exhausted(LogId),
}

/// Accumulates a page's rows in paging order, up to the count and size limits.
#[derive(Default)]
struct PageRows {
    rows: Vec<StoredMessage>,
    bytes: usize,
}

impl PageRows {
    /// Appends `row`, or returns `false` if the page is full.
    fn try_push(&mut self, row: StoredMessage, max: usize) -> bool {
        let has_space = self.rows.len() < max && self.bytes < MAX_PAGE_BYTES;
        if has_space {
            self.bytes += row.stanza.len();
            self.rows.push(row);
        }
        has_space
    }
}

impl Archive<'_> {
    /// Runs the query in `payload`, taken from an IQ set, on behalf of `reader`.
    ///
    /// # Errors
    /// Returns `item-not-found` if the query refers to a message that is not in the archive. Also fails if the query is
    /// invalid or the database is unavailable.
    pub(super) async fn query(
        &self,
        cx: &Context,
        reader: &Jid,
        payload: &Element,
    ) -> Result<ArchivePage, StanzaError> {
        let query = Query::parse(payload)?;
        if self.is_caught_up(&query) {
            return Ok(self.build_page(cx.storage().clock(), &query, &[], true, false, None));
        }

        let unavailable = |error| cx.unavailable("reading an archive", &error);
        let log = cx.storage().log();
        let flushed_up_to = log.next_id();
        cx.flush_archive(self.owner, Some(reader)).await.map_err(unavailable)?;
        let archives = cx.features().find::<Archives>().ok_or(Condition::ServiceUnavailable)?;
        let _permit = archives
            .reads
            .acquire(cx.trust_policy().origin(reader).to_owned(), 1)
            .await;

        let selection = self.select(cx, &query).await?;
        if selection.page_size == 0 {
            let count = match (query.ids.is_empty(), &query.text) {
                (true, Some(text)) => {
                    let search = self.begin_search(cx, text).await?;
                    self.count_matches(cx, &selection.filter, search).await
                }
                _ => self.count(log, &query, &selection).await,
            };
            let count = count.map_err(unavailable)?;
            return Ok(self.build_page(log.clock(), &query, &[], count == Some(0), false, count));
        }

        let (mut rows, mut stop) = self.read_page(cx, &query, &selection).await?;
        if matches!(self.owner, LogOwner::Account(_))
            && !cx.is_standalone()
            && let Some(newest) = rows.iter().map(|row| row.id).max()
            && newest > flushed_up_to
        {
            cx.flush_archive(self.owner, None).await.map_err(unavailable)?;
            let mut bounded = selection.clone();
            bounded.filter.before = Some(LogId::from_raw(newest.raw() + 1));
            let (bounded_rows, bounded_stop) = self.read_page(cx, &query, &bounded).await?;
            rows = bounded_rows;
            // Only the first read knows whether messages follow the bound.
            if bounded_stop != Stop::Complete {
                stop = bounded_stop;
            }
        }
        if selection.end == PageEnd::Newest {
            rows.reverse();
        }

        let is_complete = stop == Stop::Complete;
        let is_first = selection.is_initial_page && (is_complete || selection.end == PageEnd::Oldest);
        // Clients only use the count from the first page they fetch, so avoid the cost of counting on later pages.
        let count = match (selection.is_initial_page, is_complete) {
            (true, true) => u32::try_from(rows.len()).ok(),
            (true, false) => self.count(log, &query, &selection).await.map_err(unavailable)?,
            (false, _) => None,
        };
        let mut page = self.build_page(log.clock(), &query, &rows, is_complete, is_first, count);
        // An empty page has no result to continue from, so return the last message that the search examined.
        if let Stop::Exhausted(cursor) = stop
            && rows.is_empty()
        {
            page.fin.page.first = Some((cursor.to_string(), None));
            page.fin.page.last = Some(cursor.to_string());
        }
        Ok(page)
    }

    /// Returns whether `query` only asks for the page after the newest message, as most clients do when they reconnect.
    fn is_caught_up(&self, query: &Query) -> bool {
        let Some(PageRequest {
            start: PageStart::After(anchor),
            max: None | Some(1..),
        }) = &query.page
        else {
            return false;
        };
        // These fields can make the query fail.
        let is_plain =
            query.after_id.is_none() && query.before_id.is_none() && query.ids.is_empty() && query.text.is_none();
        is_plain && parse_id(anchor).is_ok_and(|anchor| Some(anchor) == self.last_message)
    }

    /// Returns the IDs of the first and last messages, or `None` if the archive is empty.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub(super) async fn ends(
        &self,
        cx: &Context,
        reader: Option<&Jid>,
    ) -> Result<Option<storage::ArchiveEnds>, StorageError> {
        cx.flush_archive(self.owner, reader).await?;
        cx.storage().log().archive_ends(self.owner).await
    }

    /// Builds the `<metadata/>` element from the result of [`Self::ends`].
    pub(super) fn metadata(cx: &Context, ends: Option<storage::ArchiveEnds>) -> Element {
        let clock = cx.storage().clock();
        let ends = ends.map(|ends| [ends.first, ends.last].map(|id| (id.to_string(), clock.id_to_time(id))));
        let ends = ends
            .as_ref()
            .map(|ends| ends.each_ref().map(|(id, at)| (id.as_str(), *at)));
        mam::metadata(ends)
    }

    /// Resolves a query's filters and paging parameters to a range in the message log.
    async fn select(&self, cx: &Context, query: &Query) -> Result<Selection, StanzaError> {
        let clock = cx.storage().clock();
        let mut filter = ArchiveFilter {
            after: query
                .start
                .map(|start| LogId::from_raw(clock.first_id_at(start).raw() - 1)),
            before: query
                .end
                .map(|end| clock.end_id_at(storage::later(end, Duration::from_micros(1)))),
            peer: query.with.as_ref().map(|with| with.bare_str().to_owned()),
            peer_resource: query.with.as_ref().and_then(Jid::resource).map(str::to_owned),
        };

        let (max, start) = match &query.page {
            Some(page) => (page.max, page.start.clone()),
            None => (None, PageStart::First),
        };
        let (end, is_initial_page, page_after, page_before) = match start {
            PageStart::First | PageStart::Index(0) => (PageEnd::Oldest, true, None, None),
            PageStart::Last => (PageEnd::Newest, true, None, None),
            PageStart::After(id) => (PageEnd::Oldest, false, Some(id), None),
            PageStart::Before(id) => (PageEnd::Newest, false, None, Some(id)),
            PageStart::Index(_) => {
                return Err(StanzaError::with_text(
                    Condition::FeatureNotImplemented,
                    "paging by index is not supported; use after or before",
                ));
            }
        };

        let page_size = max.unwrap_or(DEFAULT_PAGE_SIZE).min(self.max_page_size) as usize;

        let anchors = [&query.after_id, &page_after].into_iter().flatten();
        let anchors = anchors.map(|id| parse_id(id)).collect::<Result<Vec<_>, _>>()?;
        filter.after = filter.after.max(anchors.iter().copied().max());
        // A plain catch-up verifies its anchor with the statement that reads the page.
        let is_catch_up = end == PageEnd::Oldest && page_size > 0 && query.ids.is_empty() && query.text.is_none();
        let mut has_unverified_anchor = false;
        for anchor in anchors {
            if is_catch_up && filter.after == Some(anchor) {
                has_unverified_anchor = true;
            } else {
                self.verify_anchor(cx, anchor).await?;
            }
        }

        for id in [&query.before_id, &page_before].into_iter().flatten() {
            let before = self.find(cx, id).await?.id;
            filter.before = Some(filter.before.map_or(before, |other| other.min(before)));
        }
        Ok(Selection {
            filter,
            end,
            page_size,
            is_initial_page,
            has_unverified_anchor,
        })
    }

    /// Checks the ID after which a query starts. It need not be in the archive, because a node can crash between
    /// delivering a message and committing it.
    async fn verify_anchor(&self, cx: &Context, id: LogId) -> Result<(), StanzaError> {
        match cx.storage().log().is_catch_up_anchor(self.owner, id).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(not_found()),
            Err(error) => Err(cx.unavailable("reading an archive", &error)),
        }
    }

    /// Looks up an archived message by ID.
    async fn find(&self, cx: &Context, id: &str) -> Result<StoredMessage, StanzaError> {
        let row = cx.storage().log().get(self.owner, parse_id(id)?).await;
        let row = row.map_err(|error| cx.unavailable("reading an archive", &error))?;
        row.filter(|row| row.is_archived).ok_or_else(not_found)
    }

    /// Reads the rows that `query` selects, in paging order.
    async fn read_page(
        &self,
        cx: &Context,
        query: &Query,
        selection: &Selection,
    ) -> Result<(Vec<StoredMessage>, Stop), StanzaError> {
        match (query.ids.is_empty(), &query.text) {
            (false, _) => self.read_ids(cx, query, selection).await,
            (true, Some(text)) => {
                let search = self.begin_search(cx, text).await?;
                self.read(cx, selection, Some(search)).await
            }
            (true, None) => self.read(cx, selection, None).await,
        }
    }

    /// Reads a page's rows in paging order.
    async fn read(
        &self,
        cx: &Context,
        selection: &Selection,
        mut search: Option<Search>,
    ) -> Result<(Vec<StoredMessage>, Stop), StanzaError> {
        let log = cx.storage().log();
        let blocklist = cx.blocklist();
        let mut filter = selection.filter.clone();
        let mut has_unverified_anchor = selection.has_unverified_anchor;
        let mut page = PageRows::default();
        loop {
            // Fetch one extra row to find out whether another page follows.
            let rows_wanted = CHUNK_ROWS.min(selection.page_size + 1 - page.rows.len());
            let chunk = match &mut search {
                Some(search) => self
                    .search(log, &filter, selection.end, search, rows_wanted)
                    .await
                    .map(Some),
                None if has_unverified_anchor => self.read_from_anchor(log, &filter, rows_wanted).await,
                None => self
                    .read_chunk(log, &filter, selection.end, rows_wanted)
                    .await
                    .map(Some),
            };
            let chunk = chunk.map_err(|error| cx.unavailable("reading an archive", &error))?;
            let chunk = chunk.ok_or_else(not_found)?;
            has_unverified_anchor = false;

            for row in chunk
                .rows
                .into_iter()
                .filter(|row| !blocklist.rejects_stored_message(row))
            {
                if !page.try_push(row, selection.page_size) {
                    return Ok((page.rows, Stop::Full));
                }
            }
            match (chunk.cursor, selection.end) {
                (None, _) => return Ok((page.rows, Stop::Complete)),
                (Some(last), _) if search.as_ref().is_some_and(Search::is_exhausted) => {
                    return Ok((page.rows, Stop::Exhausted(last)));
                }
                (last, PageEnd::Oldest) => filter.after = last,
                (last, PageEnd::Newest) => filter.before = last,
            }
        }
    }

    /// Reads up to `max_rows` matching rows after the client's anchor. Returns `None` if the anchor is invalid.
    async fn read_from_anchor(
        &self,
        log: &Log,
        filter: &ArchiveFilter,
        max_rows: usize,
    ) -> Result<Option<Chunk>, StorageError> {
        let limit = u32::try_from(max_rows).unwrap_or(u32::MAX);
        let page = log.catch_up_page(self.owner, filter, limit).await?;
        Ok(page.map(|page| Chunk::new(page, PageEnd::Oldest)))
    }

    /// Reads up to `max_rows` matching rows, starting from `end`.
    pub(super) async fn read_chunk(
        &self,
        log: &Log,
        filter: &ArchiveFilter,
        end: PageEnd,
        max_rows: usize,
    ) -> Result<Chunk, StorageError> {
        let limit = u32::try_from(max_rows).unwrap_or(u32::MAX);
        let page = log.archived_page(self.owner, filter, end, limit).await?;
        Ok(Chunk::new(page, end))
    }

    /// Reads the messages that the query lists by ID.
    async fn read_ids(
        &self,
        cx: &Context,
        query: &Query,
        selection: &Selection,
    ) -> Result<(Vec<StoredMessage>, Stop), StanzaError> {
        if query.ids.len() > MAX_IDS {
            return Err(StanzaError::with_text(
                Condition::PolicyViolation,
                "at most 50 messages can be requested by ID",
            ));
        }

        let ids = query.ids.iter().map(|id| parse_id(id));
        let ids = ids.collect::<Result<BTreeSet<_>, _>>()?;
        let mut ids: Vec<LogId> = ids.into_iter().collect();
        if selection.end == PageEnd::Newest {
            ids.reverse();
        }

        let mut page = PageRows::default();
        let mut is_complete = true;
        // Keep reading after the page is full, because every requested ID must exist.
        while !ids.is_empty() {
            let found = cx.storage().log().get_page(self.owner, &ids).await;
            let (found, rest) = found.map_err(|error| cx.unavailable("reading an archive", &error))?;
            if found.len() + rest.len() < ids.len() || found.iter().any(|row| !row.is_archived) {
                return Err(not_found());
            }
            let mut matching = found
                .into_iter()
                .filter(|row| matches(&selection.filter, row) && !cx.blocklist().rejects_stored_message(row));
            is_complete = is_complete && matching.all(|row| page.try_push(row, selection.page_size));
            ids = rest;
        }
        Ok((page.rows, if is_complete { Stop::Complete } else { Stop::Full }))
    }

    /// Counts the matching messages (XEP-0059 §2.7). Returns `None` for ID queries, and for searches and large result
    /// sets, which are too slow to count.
    async fn count(&self, log: &Log, query: &Query, selection: &Selection) -> Result<Option<u32>, StorageError> {
        if query.text.is_some() || !query.ids.is_empty() {
            return Ok(None);
        }
        let count = log.count_archived(self.owner, &selection.filter, MAX_COUNT + 1);
        Ok(Some(count.await?).filter(|count| *count <= MAX_COUNT))
    }

    /// Builds the response from `rows`, which must be ordered oldest first. `is_complete` means that this is the last
    /// page in the paging direction, and `is_first` that no matching message precedes `rows`.
    fn build_page(
        &self,
        clock: &ServerClock,
        query: &Query,
        rows: &[StoredMessage],
        is_complete: bool,
        is_first: bool,
        count: Option<u32>,
    ) -> ArchivePage {
        let result = |row: &StoredMessage| {
            let message = (self.row_to_message)(row)?;
            let mut stanza = Stanza::message(MessageType::Normal);
            let id = row.id.to_string();
            let at = clock.id_to_time(row.id);
            stanza
                .children
                .push(mam::result(query.version, query.id.as_deref(), &id, at, &message));
            Some(stanza)
        };
        let mut results: Vec<Stanza> = rows.iter().filter_map(result).collect();
        if query.is_flipped {
            results.reverse();
        }
        let fin = Fin {
            version: query.version,
            query_id: query.id.clone(),
            is_complete,
            page: PageInfo {
                first: rows.first().map(|row| (row.id.to_string(), is_first.then_some(0))),
                last: rows.last().map(|row| row.id.to_string()),
                count,
            },
        };
        let undelivered = rows.iter().filter(|row| !row.is_delivered);
        ArchivePage {
            results,
            undelivered: undelivered.map(|row| row.id).collect(),
            fin,
        }
    }
}

fn parse_id(id: &str) -> Result<LogId, StanzaError> {
    id.parse().map_err(|_| not_found())
}

fn not_found() -> StanzaError {
    StanzaError::with_text(Condition::ItemNotFound, "message not found in the archive")
}

fn matches(filter: &ArchiveFilter, row: &StoredMessage) -> bool {
    filter.after.is_none_or(|after| row.id > after)
        && filter.before.is_none_or(|before| row.id < before)
        && filter.peer.as_ref().is_none_or(|peer| row.peer == *peer)
        && filter
            .peer_resource
            .as_ref()
            .is_none_or(|resource| row.peer_resource == *resource)
}
