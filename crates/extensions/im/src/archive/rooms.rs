//! Archives of chat rooms. The rooms decide who may read them (`extensions/muc/src/lookups.rs`).

use std::{sync::Arc, time::Duration};

use super::query::Archive;
use base::limits::{Bound, Budget, Full, Limit, Unit};
use muc::{ArchivedRoom, RoomArchive, archived_message};
use protocol::{
    Condition, Element, ErrorType, IqType, Kind, Stanza, StanzaError, ns,
    xep::{
        mam::{self, Query},
        muc::{Item, user_element},
    },
};
use router::{Context, InboxPermit, Session, async_trait};
use storage::{RoomNumber, StoredMessage};
use tokio::time::timeout;

use super::{Quotas, archive_of, page_max, too_slow};
use crate::LiveSettings;

/// Messages in a page for a client at another node or server. There it is not known how many it can take.
const REMOTE_PAGE_MAX: u32 = 100;
/// Time for which an answer waits until the client has taken the stanzas before it. On a slow connection that may be the
/// answers of many rooms.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Size of the queries from other nodes and servers that are being answered or wait for their client, in bytes. A session
/// on this node has a limit of its own.
const QUERY_BYTES_MAX: usize = 16 << 20;
/// Memory for the task of one query, in bytes.
const TASK_BYTES: usize = 1024;
/// Number of these queries that read their page at the same time. A page can have a megabyte.
const READS_MAX: usize = 16;

pub(crate) const REMOTE_QUERIES: Limit = Limit {
    name: "archive_remote_queries",
    subject: "Waiting queries from other nodes and servers for the archives of rooms",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(QUERY_BYTES_MAX)),
        ("account or remote domain", Bound::Fixed(QUERY_BYTES_MAX / 8)),
    ],
    excess: "The query is refused.",
};

pub(crate) const REMOTE_READS: Limit = Limit {
    name: "archive_remote_reads",
    subject: "Pages of the archives of rooms that are sent to other nodes and servers at the same time",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(READS_MAX)),
        ("account or remote domain", Bound::Fixed(READS_MAX / 4)),
    ],
    excess: "The query waits.",
};

/// Answers queries for the messages of rooms.
pub struct RoomArchives {
    settings: LiveSettings,
    quotas: Arc<Quotas>,
    remote_queries: Budget<String>,
    remote_reads: Budget<String>,
}

impl RoomArchives {
    /// Uses the settings of the users' archives.
    #[must_use]
    pub fn new(settings: &LiveSettings) -> Self {
        Self {
            settings: settings.clone(),
            quotas: Quotas::new(settings),
            remote_queries: Budget::new(&REMOTE_QUERIES, QUERY_BYTES_MAX, QUERY_BYTES_MAX / 8),
            remote_reads: Budget::new(&REMOTE_READS, READS_MAX, READS_MAX / 4),
        }
    }
}

#[async_trait]
impl RoomArchive for RoomArchives {
    fn features(&self) -> &'static [&'static str] {
        const ALL: &[&str] = &[ns::MAM, mam::EXTENDED, ns::FULL_TEXT];
        match self.settings.load().archive.has_full_text {
            true => ALL,
            false => &ALL[..ALL.len() - 1],
        }
    }

    async fn answer(&self, cx: &Context, room: ArchivedRoom, query: Stanza) {
        let answer = match answer(self, cx, &room, &query).await {
            Ok(payload) => Some(query.result(Some(&payload))),
            Err(error) => query.bounce(&error),
        };
        if let Some(answer) = answer {
            cx.send(answer).await;
        }
    }

    fn message_archived(&self, cx: &Context, room: RoomNumber, bytes: usize, is_stranger: bool) {
        self.quotas.add(cx, room.into(), None, bytes, is_stranger);
    }
}

/// Sends the results of a query, and returns the content of the answer.
async fn answer(
    archives: &RoomArchives,
    cx: &Context,
    room: &ArchivedRoom,
    query: &Stanza,
) -> Result<Element, StanzaError> {
    let all_settings = archives.settings.load_full();
    let settings = &all_settings.archive;
    let payload = query.children.first().ok_or(Condition::BadRequest)?;
    let message_of = |row: &StoredMessage| message(room, row);
    let mut archive = archive_of(settings, room.number.into(), &message_of);
    let client = query.from.as_ref().ok_or(Condition::BadRequest)?;
    let sessions = cx.local_sessions(client);
    let session = sessions.iter().find(|session| session.jid == *client);
    // Each query has a task of its own, so the permits also limit their number. Kept until the results are on their way.
    let (_inbox_permit, _query_permit, _answer_permit, _reading_permit);
    archive.page_max = match session {
        Some(session) => {
            _inbox_permit = wait_for_client(session, query).await?;
            // Otherwise a client could log in again and again, and leave many queries each time.
            let has_moved = || cx.node_of(client).is_some_and(|node| node != cx.node());
            if session.has_ended() && !has_moved() {
                return Err(Condition::RecipientUnavailable.into());
            }
            page_max(settings, session)
        }
        None if cx.hosts().contains(client.domain()) && client.resource().is_some() && cx.node_of(client).is_none() => {
            return Err(Condition::RecipientUnavailable.into());
        }
        None => {
            let origin = cx.trust_policy().origin(client).to_owned();
            let permit = archives
                .remote_queries
                .try_take(origin.clone(), query.size() + TASK_BYTES);
            _query_permit = permit.map_err(|full| {
                if full == Full::Share {
                    cx.note_excess(client, &REMOTE_QUERIES);
                }
                too_many_queries()
            })?;
            let permit = timeout(CLIENT_TIMEOUT, cx.reserve_answer(&room.address, client)).await;
            _answer_permit = permit.map_err(|_| too_slow())?;
            _reading_permit = archives.remote_reads.take(origin, 1).await;
            settings.page_messages.min(REMOTE_PAGE_MAX)
        }
    };
    match (payload.name(), query.kind == Kind::Iq(IqType::Set)) {
        ("query", true) => {
            // Parsed only now: many queries may wait, and an element takes far more memory than its XML.
            let payload = payload.to_element();
            check_addresses(room, &payload)?;
            let page = archive.query(cx, client, &payload).await?;
            for result in page.results {
                cx.send(result.from(room.address.clone()).to(client.clone())).await;
            }
            Ok(page.end)
        }
        ("query", false) => Ok(mam::query_form(settings.has_full_text)),
        ("metadata", false) => match archive.ends(cx).await {
            Ok(ends) => Ok(Archive::metadata(cx, ends)),
            Err(error) => Err(cx.unavailable("reading an archive", &error)),
        },
        _ => Err(Condition::FeatureNotImplemented.into()),
    }
}

fn too_many_queries() -> StanzaError {
    StanzaError::with_text(
        Condition::ResourceConstraint,
        "too many clients read archives now; try again later",
    )
    .of_type(ErrorType::Wait)
}

/// XEP-0313 §4.1: only people who see the real addresses may select messages by them.
fn check_addresses(room: &ArchivedRoom, payload: &Element) -> Result<(), StanzaError> {
    if !room.shows_addresses && Query::parse(payload)?.with.is_some() {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "the addresses of the people in this room are hidden; search without the field with",
        ));
    }
    Ok(())
}

/// Waits until the client of a session on this node has room for the results.
async fn wait_for_client<'a>(session: &'a Session, query: &Stanza) -> Result<InboxPermit<'a>, StanzaError> {
    let permit = timeout(CLIENT_TIMEOUT, session.inbox.reserve_answer(query.size())).await;
    permit.ok().flatten().ok_or_else(too_slow)
}

/// The message of a row, with the real address of its sender if the client may know it (§6.1.2).
fn message(room: &ArchivedRoom, row: &StoredMessage) -> Option<Stanza> {
    let mut message = archived_message(row)?;
    message.to = None;
    if !room.shows_addresses || row.peer == room.address.as_str() {
        return Some(message);
    }
    let item = Item {
        jid: row.peer_address().parse().ok(),
        ..Item::default()
    };
    Some(message.child(&user_element(Some(&item), &[])))
}
