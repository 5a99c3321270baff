//! Queries of archives (XEP-0313 §4, §5). Accounts have archives, and rooms do.
//!
//! The caller decides who may read an archive, and sends the results. This file reads the pages. A page lacks
//! no message that anybody has already received: see `Context::complete_log`. Searches for words are in `search`.

use std::collections::BTreeSet;
use std::time::Duration;

use base::limits::{Bound, Budget, Limit, Unit};
use protocol::{
    Condition, Element, Jid, MessageType, Stanza, StanzaError,
    xep::{
        mam::{self, End, Query},
        rsm::{PageInfo, PageStart},
    },
};
use router::{Context, INBOX_BYTES_OWN};
use storage::{
    ArchiveFilter, Log, LogId, LogOwner, LogPage, PageEnd, ServerClock, StorageError, StoredMessage, TextOf,
};

use super::{Archives, search::Search};

/// Messages in a page if the client does not say how many it wants.
const PAGE_DEFAULT: u32 = 50;
/// Size of the messages in a page, in bytes. The last one may exceed it. So a page fits into any inbox that is nearly
/// empty.
const PAGE_BYTES_MAX: usize = INBOX_BYTES_OWN / 2;
/// Rows of one database query.
pub(super) const CHUNK_ROWS: usize = 64;
/// Messages that a client may ask for by their IDs.
const IDS_MAX: usize = 50;
/// Messages that are counted for a client. With more, the answer has no number.
const COUNTED_MAX: u32 = 1000;

/// Pages that are read at the same time, so that they do not need too much memory.
const READS_MAX: usize = 8;
/// Those of them for one origin.
const READS_SHARE: usize = 4;

pub(crate) const READS: Limit = Limit {
    name: "archive_reads",
    subject: "Pages of archives that are read at the same time",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(READS_MAX)),
        ("account or remote domain", Bound::Fixed(READS_SHARE)),
    ],
    excess: "The query waits.",
};

/// Creates the budget of [`READS`].
pub(super) fn reads() -> Budget<String> {
    Budget::new(&READS, READS_MAX, READS_SHARE)
}

/// Archive of an account or a room.
pub(super) struct Archive<'a> {
    /// The account or room.
    pub(super) owner: LogOwner,
    /// Maximum number of messages in a page.
    pub(super) page_max: u32,
    /// Returns the text of a message, for searches by words (XEP-0431); `None` if they are switched off.
    pub(super) text_of: Option<TextOf>,
    /// Returns the message of a row as clients get it; `None` leaves it out.
    pub(super) message_of: &'a (dyn Fn(&StoredMessage) -> Option<Stanza> + Send + Sync),
}

/// Answer to a query.
#[derive(Debug)]
pub(super) struct ArchivePage {
    /// Stanzas with one result each, in the order in which the client wants them. They have no addresses yet.
    pub(super) results: Vec<Stanza>,
    /// Messages among them that still wait for their owner.
    pub(super) undelivered: Vec<LogId>,
    /// `<fin/>`, for the answer after the results.
    pub(super) end: Element,
}

/// Part of an archive that a query asks for.
struct Selection {
    filter: ArchiveFilter,
    end: PageEnd,
    max: usize,
    /// Whether the client has asked for the first or the last page, and not for one beside a known message.
    is_first: bool,
}

/// The next messages, in the order in which they are read.
pub(super) struct Chunk {
    pub(super) rows: Vec<StoredMessage>,
    /// The message after which others may follow.
    pub(super) last: Option<LogId>,
}

impl Chunk {
    /// Takes a page from this end.
    pub(super) fn new(page: LogPage, end: PageEnd) -> Self {
        let LogPage { mut rows, next } = page;
        if end == PageEnd::Newest {
            rows.reverse();
        }
        Self { rows, last: next }
    }
}

/// Messages of a page, in the order in which they are read.
#[derive(Default)]
struct Rows {
    rows: Vec<StoredMessage>,
    bytes: usize,
}

impl Rows {
    /// Adds a message. Returns false if there is no room for it.
    fn add(&mut self, row: StoredMessage, max: usize) -> bool {
        let has_space = self.rows.len() < max && self.bytes < PAGE_BYTES_MAX;
        if has_space {
            self.bytes += row.stanza.len();
            self.rows.push(row);
        }
        has_space
    }
}

impl Archive<'_> {
    /// Answers a query of `reader`, which is the payload of an IQ of type `set`.
    ///
    /// # Errors
    /// `item-not-found` if the archive does not have a message that the query names. Others if the query is not valid,
    /// or the database does not answer.
    pub(super) async fn query(
        &self,
        cx: &Context,
        reader: &Jid,
        payload: &Element,
    ) -> Result<ArchivePage, StanzaError> {
        let query = Query::parse(payload)?;
        let unavailable = |error| cx.unavailable("reading an archive", &error);
        cx.complete_log().await.map_err(unavailable)?;
        let archives = cx.features().find::<Archives>().ok_or(Condition::ServiceUnavailable)?;
        let _permit = archives
            .reads
            .take(cx.trust_policy().origin(reader).to_owned(), 1)
            .await;
        let log = cx.storage().log();
        let selection = self.select(cx, &query).await?;
        if selection.max == 0 {
            let count = self.count(log, &query, &selection).await.map_err(unavailable)?;
            return Ok(self.page(log.clock(), &query, &[], count == Some(0), false, count));
        }
        let (mut rows, is_complete) = match (query.ids.is_empty(), &query.text) {
            (false, _) => self.read_ids(cx, &query, &selection).await?,
            (true, Some(text)) => {
                let search = self.begin_search(cx, text).await?;
                self.read(cx, &selection, Some(search)).await.map_err(unavailable)?
            }
            (true, None) => self.read(cx, &selection, None).await.map_err(unavailable)?,
        };
        if selection.end == PageEnd::Newest {
            rows.reverse();
        }
        let is_first = selection.is_first && (is_complete || selection.end == PageEnd::Oldest);
        // Clients read the number from the page with which they begin. Counting would slow all others down.
        let count = match (selection.is_first, is_complete) {
            (true, true) => u32::try_from(rows.len()).ok(),
            (true, false) => self.count(log, &query, &selection).await.map_err(unavailable)?,
            (false, _) => None,
        };
        Ok(self.page(log.clock(), &query, &rows, is_complete, is_first, count))
    }

    /// IDs of the first and the last message; `None` if the archive is empty.
    ///
    /// # Errors
    /// If the database does not answer.
    pub(super) async fn ends(&self, cx: &Context) -> Result<Option<storage::ArchiveEnds>, StorageError> {
        cx.complete_log().await?;
        cx.storage().log().archive_ends(self.owner).await
    }

    /// `<metadata/>`, from [`Self::ends`].
    pub(super) fn metadata(cx: &Context, ends: Option<storage::ArchiveEnds>) -> Element {
        let clock = cx.storage().clock();
        let ends = ends.map(|ends| [ends.first, ends.last].map(|id| (id.to_string(), clock.time_of(id))));
        let ends = ends
            .as_ref()
            .map(|ends| ends.each_ref().map(|(id, at)| (id.as_str(), *at)));
        mam::metadata(ends)
    }

    /// Reads the conditions of a query.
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
        let (end, is_first, page_after, page_before) = match start {
            PageStart::First | PageStart::Index(0) => (PageEnd::Oldest, true, None, None),
            PageStart::Last => (PageEnd::Newest, true, None, None),
            PageStart::After(id) => (PageEnd::Oldest, false, Some(id), None),
            PageStart::Before(id) => (PageEnd::Newest, false, None, Some(id)),
            PageStart::Index(_) => {
                return Err(StanzaError::with_text(
                    Condition::FeatureNotImplemented,
                    "the archive has no pages by number; use after or before",
                ));
            }
        };
        for id in [&query.after_id, &page_after].into_iter().flatten() {
            filter.after = filter.after.max(Some(self.find(cx, id).await?.id));
        }
        for id in [&query.before_id, &page_before].into_iter().flatten() {
            let before = self.find(cx, id).await?.id;
            filter.before = Some(filter.before.map_or(before, |other| other.min(before)));
        }
        Ok(Selection {
            filter,
            end,
            max: max.unwrap_or(PAGE_DEFAULT).min(self.page_max) as usize,
            is_first,
        })
    }

    /// The message with this ID.
    async fn find(&self, cx: &Context, id: &str) -> Result<StoredMessage, StanzaError> {
        let id = id.parse::<LogId>().map_err(|_| not_found())?;
        let row = cx.storage().log().get(self.owner, id).await;
        let row = row.map_err(|error| cx.unavailable("reading an archive", &error))?;
        row.filter(|row| row.is_archived).ok_or_else(not_found)
    }

    /// Reads a page. Also returns whether there are no more messages in that direction.
    async fn read(
        &self,
        cx: &Context,
        selection: &Selection,
        mut search: Option<Search>,
    ) -> Result<(Vec<StoredMessage>, bool), StorageError> {
        let (log, blocklist) = (cx.storage().log(), cx.blocklist());
        let (mut filter, mut page) = (selection.filter.clone(), Rows::default());
        loop {
            // One more than fits, to see whether there are more.
            let missing = CHUNK_ROWS.min(selection.max + 1 - page.rows.len());
            let chunk = match &mut search {
                Some(search) => self.search(log, &filter, selection.end, search, missing).await?,
                None => self.chunk(log, &filter, selection.end, missing).await?,
            };
            for row in chunk.rows.into_iter().filter(|row| !blocklist.refuses_row(row)) {
                if !page.add(row, selection.max) {
                    return Ok((page.rows, false));
                }
            }
            match (chunk.last, selection.end) {
                (None, _) => return Ok((page.rows, true)),
                (last, PageEnd::Oldest) => filter.after = last,
                (last, PageEnd::Newest) => filter.before = last,
            }
        }
    }

    /// Reads the next messages of an archive.
    pub(super) async fn chunk(
        &self,
        log: &Log,
        filter: &ArchiveFilter,
        end: PageEnd,
        wanted: usize,
    ) -> Result<Chunk, StorageError> {
        let limit = u32::try_from(wanted).unwrap_or(u32::MAX);
        let page = log.archived_page(self.owner, filter, end, limit).await?;
        Ok(Chunk::new(page, end))
    }

    /// Reads messages by their IDs.
    async fn read_ids(
        &self,
        cx: &Context,
        query: &Query,
        selection: &Selection,
    ) -> Result<(Vec<StoredMessage>, bool), StanzaError> {
        if query.ids.len() > IDS_MAX {
            return Err(StanzaError::with_text(
                Condition::PolicyViolation,
                "ask for at most 50 messages by their ids",
            ));
        }
        let ids = query.ids.iter().map(|id| id.parse::<LogId>().map_err(|_| not_found()));
        let ids = ids.collect::<Result<BTreeSet<_>, _>>()?;
        let mut ids: Vec<LogId> = ids.into_iter().collect();
        if selection.end == PageEnd::Newest {
            ids.reverse();
        }
        let (mut page, mut is_complete) = (Rows::default(), true);
        // All are read, even if the page is full, because each one must exist.
        while !ids.is_empty() {
            let found = cx.storage().log().get_page(self.owner, &ids).await;
            let (found, rest) = found.map_err(|error| cx.unavailable("reading an archive", &error))?;
            if found.len() + rest.len() < ids.len() || found.iter().any(|row| !row.is_archived) {
                return Err(not_found());
            }
            let mut matching = found
                .into_iter()
                .filter(|row| matches(&selection.filter, row) && !cx.blocklist().refuses_row(row));
            is_complete = is_complete && matching.all(|row| page.add(row, selection.max));
            ids = rest;
        }
        Ok((page.rows, is_complete))
    }

    /// Counts the messages of a query (XEP-0059 §2.7). Large numbers and searches are left out, because that takes long.
    async fn count(&self, log: &Log, query: &Query, selection: &Selection) -> Result<Option<u32>, StorageError> {
        if query.text.is_some() || !query.ids.is_empty() {
            return Ok(None);
        }
        let counted = log.count_archived(self.owner, &selection.filter, COUNTED_MAX + 1);
        Ok(Some(counted.await?).filter(|counted| *counted <= COUNTED_MAX))
    }

    /// Makes the answer from the messages of a page, oldest first. `is_first`: no matching message is before them.
    fn page(
        &self,
        clock: &ServerClock,
        query: &Query,
        rows: &[StoredMessage],
        is_complete: bool,
        is_first: bool,
        count: Option<u32>,
    ) -> ArchivePage {
        let result = |row: &StoredMessage| {
            let message = (self.message_of)(row)?;
            let mut stanza = Stanza::message(MessageType::Normal);
            let (id, at) = (row.id.to_string(), clock.time_of(row.id));
            stanza
                .children
                .push(mam::result(query.id.as_deref(), &id, at, &message));
            Some(stanza)
        };
        let mut results: Vec<Stanza> = rows.iter().filter_map(result).collect();
        if query.is_flipped {
            results.reverse();
        }
        let end = End {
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
            end: end.to_element(),
        }
    }
}

fn not_found() -> StanzaError {
    StanzaError::with_text(Condition::ItemNotFound, "the archive does not have that message")
}

/// Whether a message meets the conditions.
fn matches(filter: &ArchiveFilter, row: &StoredMessage) -> bool {
    filter.after.is_none_or(|after| row.id > after)
        && filter.before.is_none_or(|before| row.id < before)
        && filter.peer.as_ref().is_none_or(|peer| row.peer == *peer)
        && filter
            .peer_resource
            .as_ref()
            .is_none_or(|resource| row.peer_resource == *resource)
}
