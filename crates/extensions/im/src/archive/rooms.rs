//! MAM queries (XEP-0313) against MUC room archives. The room has already authorized a query by the time it gets here
//! (see `extensions/muc/src/lookups.rs`).

use std::{sync::Arc, time::Duration};

use super::query::{Archive, ArchivePage};
use base::limits::{Bound, Budget, BudgetExceeded, Limit, Unit};
use muc::{ArchivedRoom, RoomArchive, archived_message};
use protocol::{
    Condition, Element, ErrorType, IqType, Jid, Kind, Stanza, StanzaError, ns,
    xep::{
        mam::{self, Query, Version},
        muc::{Item, user_element},
    },
};
use router::{Context, InboxPermit, Session, async_trait, incomplete_page_error};
use storage::{RoomId, StoredMessage};
use tokio::time::timeout;

use super::{Quotas, archive_reader, final_message, max_page_size, slow_client_error};
use crate::LiveSettings;

/// Maximum page size for a client on another node or a remote server, whose inbox capacity is unknown.
const MAX_REMOTE_PAGE_SIZE: u32 = 100;
/// Maximum time to wait for the client to read earlier stanzas. On a slow connection, that backlog may include results
/// from many rooms.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum total size of running and waiting queries from other nodes and remote servers. Local sessions have their own
/// limit.
const MAX_QUERY_BYTES: usize = 16 << 20;
/// Estimated memory overhead of a query's task.
const TASK_BYTES: usize = 1024;
/// Maximum number of concurrent page reads for non-local clients. A page can be as large as a megabyte.
const MAX_READS: usize = 16;

pub(crate) const REMOTE_QUERIES: Limit = Limit {
    name: "archive_remote_queries",
    subject: "Pending room archive queries from other nodes and remote servers",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(MAX_QUERY_BYTES)),
        ("account or remote domain", Bound::Fixed(MAX_QUERY_BYTES / 8)),
    ],
    when_exceeded: "The query is rejected.",
};

pub(crate) const REMOTE_READS: Limit = Limit {
    name: "archive_remote_reads",
    subject: "Room archive pages sent concurrently to other nodes and remote servers",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(MAX_READS)),
        ("account or remote domain", Bound::Fixed(MAX_READS / 4)),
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
            remote_queries: Budget::new(&REMOTE_QUERIES, MAX_QUERY_BYTES, MAX_QUERY_BYTES / 8),
            remote_reads: Budget::new(&REMOTE_READS, MAX_READS, MAX_READS / 4),
        }
    }
}

#[async_trait]
impl RoomArchive for RoomArchives {
    fn features(&self) -> &'static [&'static str] {
        const ALL: &[&str] = &[
            Version::V0.namespace(),
            Version::V1.namespace(),
            Version::V2.namespace(),
            mam::EXTENDED,
            ns::FULL_TEXT,
        ];
        match self.settings.load().archive.has_full_text {
            true => ALL,
            false => &ALL[..ALL.len() - 1],
        }
    }

    async fn handle_query(&self, cx: &Context, room: ArchivedRoom, query: Stanza) {
        let response = match run_query(self, cx, &room, &query).await {
            Ok(response) => Some(response),
            Err(error) => query.bounce(&error.generated_by(room.jid.clone())),
        };
        if let Some(response) = response {
            cx.send(response).await;
        }
    }

    fn message_archived(&self, cx: &Context, room: RoomId, bytes: usize, is_stranger: bool) {
        self.quotas.add(cx, room.into(), None, bytes, is_stranger);
    }
}

/// Sends the query's results and returns the stanza that ends the response.
async fn run_query(
    archives: &RoomArchives,
    cx: &Context,
    room: &ArchivedRoom,
    query: &Stanza,
) -> Result<Stanza, StanzaError> {
    let all_settings = archives.settings.load_full();
    let settings = &all_settings.archive;
    let payload = query.children.first().ok_or(Condition::BadRequest)?;
    let version = Version::from_namespace(payload.ns()).ok_or(Condition::ServiceUnavailable)?;
    let row_to_message = |row: &StoredMessage| room_message(room, row);
    let mut archive = archive_reader(settings, room.id.into(), &row_to_message);
    archive.last_message = room.last_message;
    let client = query.from.as_ref().ok_or(Condition::BadRequest)?;
    let sessions = cx.local_sessions(client);
    let session = sessions.iter().find(|session| session.jid == *client);

    // Each query runs in its own task, so these permits also bound the number of tasks. They are held until the results
    // have been sent.
    let (_inbox_permit, _query_permit, _response_permit, _reading_permit);
    archive.max_page_size = match session {
        Some(session) => {
            _inbox_permit = wait_for_client(session, query).await?;
            // Prevent a client from piling up queries by repeatedly logging in, querying and disconnecting.
            let has_moved = || cx.session_node(client).is_some_and(|node| node != cx.node());
            if session.has_ended() && !has_moved() {
                return Err(Condition::RecipientUnavailable.into());
            }
            max_page_size(settings, session)
        }
        // The requester is a local user whose session has already ended.
        None if cx.hosts().contains(client.domain())
            && client.resource().is_some()
            && cx.session_node(client).is_none() =>
        {
            return Err(Condition::RecipientUnavailable.into());
        }
        // The requester is on another node or a remote server.
        None => {
            let origin = cx.trust_policy().origin(client).to_owned();
            let permit = archives
                .remote_queries
                .try_acquire(origin.clone(), query.size() + TASK_BYTES);
            _query_permit = permit.map_err(|full| {
                if full == BudgetExceeded::Quota {
                    cx.record_limit_hit(client, &REMOTE_QUERIES);
                }
                too_many_queries()
            })?;
            let permit = timeout(CLIENT_TIMEOUT, cx.reserve_response(&room.jid, client)).await;
            _response_permit = permit.map_err(|_| slow_client_error())?;
            _reading_permit = archives.remote_reads.acquire(origin, 1).await;
            settings.max_page_size.min(MAX_REMOTE_PAGE_SIZE)
        }
    };

    match (payload.name(), query.kind == Kind::Iq(IqType::Set)) {
        ("query", true) => {
            // Parse as late as possible: many queries may be waiting, and an element tree is far larger than its XML.
            let payload = payload.to_element();
            check_jid_filter(room, &payload)?;
            let page = archive.query(cx, client, &payload).await?;
            send_page(cx, &room.jid, client, query, page).await
        }
        ("query", false) => Ok(query.result(Some(&mam::query_form(version, settings.has_full_text)))),
        ("metadata", false) if version == Version::V2 => match archive.ends(cx, None).await {
            Ok(ends) => Ok(query.result(Some(&Archive::metadata(cx, ends)))),
            Err(error) => Err(cx.unavailable("reading an archive", &error)),
        },
        _ => Err(Condition::FeatureNotImplemented.into()),
    }
}

/// Sends a page's results and returns the stanza that ends it.
async fn send_page(
    cx: &Context,
    room: &Jid,
    client: &Jid,
    query: &Stanza,
    page: ArchivePage,
) -> Result<Stanza, StanzaError> {
    let addressed = |message: Stanza| message.from(room.clone()).to(client.clone());
    // An expulsion can lose results in transit, and the router only fails the pages of local clients.
    let incarnation = cx.node();
    let ends_with_message = page.fin.version.ends_with_message();
    if ends_with_message {
        cx.send(query.result(None)).await;
    }

    let mut is_sent = true;
    for result in page.results {
        is_sent = cx.try_send_result(addressed(result)).await && cx.node() == incarnation;
        if !is_sent {
            break;
        }
    }
    match (ends_with_message, is_sent) {
        (true, _) => Ok(addressed(final_message(&page.fin, is_sent))),
        (false, true) => Ok(query.result(Some(&page.fin.to_element()))),
        (false, false) => Err(incomplete_page_error()),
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
    permit.ok().flatten().ok_or_else(slow_client_error)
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
