//! MAM queries (XEP-0313) against MUC room archives. The room has already authorized a query by the time it gets here
//! (see `extensions/muc/src/lookups.rs`).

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

/// Maximum page size for a client on another node or a remote server, whose inbox capacity is unknown.
const REMOTE_PAGE_MAX: u32 = 100;
/// Maximum time to wait for the client to read earlier stanzas. On a slow connection, that backlog may include results
/// from many rooms.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum total size of running and waiting queries from other nodes and remote servers. Local sessions have their own
/// limit.
const QUERY_BYTES_MAX: usize = 16 << 20;
/// Estimated memory overhead of a query's task.
const TASK_BYTES: usize = 1024;
/// Maximum number of concurrent page reads for non-local clients. A page can be as large as a megabyte.
const READS_MAX: usize = 16;

pub(crate) const REMOTE_QUERIES: Limit = Limit {
    name: "archive_remote_queries",
    subject: "Pending room archive queries from other nodes and remote servers",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(QUERY_BYTES_MAX)),
        ("account or remote domain", Bound::Fixed(QUERY_BYTES_MAX / 8)),
    ],
    when_exceeded: "The query is rejected.",
};

pub(crate) const REMOTE_READS: Limit = Limit {
    name: "archive_remote_reads",
    subject: "Room archive pages sent concurrently to other nodes and remote servers",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(READS_MAX)),
        ("account or remote domain", Bound::Fixed(READS_MAX / 4)),
    ],
    when_exceeded: "The query waits.",
};

/// Serves MAM queries for rooms and enforces their archive quotas.
pub struct RoomArchives {
    settings: LiveSettings,
    quotas: Arc<Quotas>,
    remote_queries: Budget<String>,
    remote_reads: Budget<String>,
}

impl RoomArchives {
    /// Creates the handler. Room archives share their settings with account archives.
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

    async fn handle_query(&self, cx: &Context, room: ArchivedRoom, query: Stanza) {
        let response = match run_query(self, cx, &room, &query).await {
            Ok(payload) => Some(query.result(Some(&payload))),
            Err(error) => query.bounce(&error),
        };
        if let Some(response) = response {
            cx.send(response).await;
        }
    }

    fn message_archived(&self, cx: &Context, room: RoomNumber, bytes: usize, is_stranger: bool) {
        self.quotas.add(cx, room.into(), None, bytes, is_stranger);
    }
}

/// Sends the query's results and returns the payload for the IQ response.
async fn run_query(
    archives: &RoomArchives,
    cx: &Context,
    room: &ArchivedRoom,
    query: &Stanza,
) -> Result<Element, StanzaError> {
    let all_settings = archives.settings.load_full();
    let settings = &all_settings.archive;
    let payload = query.children.first().ok_or(Condition::BadRequest)?;
    let message_of = |row: &StoredMessage| room_message(room, row);
    let mut archive = archive_of(settings, room.number.into(), &message_of);
    let client = query.from.as_ref().ok_or(Condition::BadRequest)?;
    let sessions = cx.local_sessions(client);
    let session = sessions.iter().find(|session| session.jid == *client);

    // Each query runs in its own task, so these permits also bound the number of tasks. They are held until the results
    // have been sent.
    let (_inbox_permit, _query_permit, _response_permit, _reading_permit);
    archive.page_max = match session {
        Some(session) => {
            _inbox_permit = wait_for_client(session, query).await?;
            // Prevent a client from piling up queries by repeatedly logging in, querying and disconnecting.
            let has_moved = || cx.node_of(client).is_some_and(|node| node != cx.node());
            if session.has_ended() && !has_moved() {
                return Err(Condition::RecipientUnavailable.into());
            }
            page_max(settings, session)
        }
        // The requester is a local user whose session has already ended.
        None if cx.hosts().contains(client.domain()) && client.resource().is_some() && cx.node_of(client).is_none() => {
            return Err(Condition::RecipientUnavailable.into());
        }
        // The requester is on another node or a remote server.
        None => {
            let origin = cx.trust_policy().origin(client).to_owned();
            let permit = archives
                .remote_queries
                .try_take(origin.clone(), query.size() + TASK_BYTES);
            _query_permit = permit.map_err(|full| {
                if full == Full::Quota {
                    cx.record_limit_hit(client, &REMOTE_QUERIES);
                }
                too_many_queries()
            })?;
            let permit = timeout(CLIENT_TIMEOUT, cx.reserve_response(&room.jid, client)).await;
            _response_permit = permit.map_err(|_| too_slow())?;
            _reading_permit = archives.remote_reads.take(origin, 1).await;
            settings.page_messages.min(REMOTE_PAGE_MAX)
        }
    };

    match (payload.name(), query.kind == Kind::Iq(IqType::Set)) {
        ("query", true) => {
            // Parse as late as possible: many queries may be waiting, and an element tree is far larger than its XML.
            let payload = payload.to_element();
            check_jid_filter(room, &payload)?;
            let page = archive.query(cx, client, &payload).await?;
            for result in page.results {
                cx.send(result.from(room.jid.clone()).to(client.clone())).await;
            }
            Ok(page.fin)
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
        "too many concurrent archive queries; try again later",
    )
    .with_type(ErrorType::Wait)
}

/// Rejects a `with` filter unless the requester is allowed to see real JIDs (XEP-0313 §4.1).
fn check_jid_filter(room: &ArchivedRoom, payload: &Element) -> Result<(), StanzaError> {
    if !room.shows_real_jids && Query::parse(payload)?.with.is_some() {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "this room hides its occupants' JIDs; search without the 'with' field",
        ));
    }
    Ok(())
}

/// Waits until a local session's inbox has space for the results.
async fn wait_for_client<'a>(session: &'a Session, query: &Stanza) -> Result<InboxPermit<'a>, StanzaError> {
    let permit = timeout(CLIENT_TIMEOUT, session.inbox.reserve_response(query.size())).await;
    permit.ok().flatten().ok_or_else(too_slow)
}

/// Converts a row to a message, adding the sender's real JID if the client is allowed to see it (XEP-0313 §6.1.2).
fn room_message(room: &ArchivedRoom, row: &StoredMessage) -> Option<Stanza> {
    let mut message = archived_message(row)?;
    message.to = None;
    if !room.shows_real_jids || row.peer == room.jid.as_str() {
        return Some(message);
    }
    let item = Item {
        jid: row.peer_jid().parse().ok(),
        ..Item::default()
    };
    Some(message.child(&user_element(Some(&item), &[])))
}
