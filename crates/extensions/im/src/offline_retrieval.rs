//! XEP-0013: Flexible Offline Message Retrieval. Lets a client list, view and delete its offline messages selectively.
//!
//! A session's first request locks the queued messages, which stops their automatic delivery to any of the account's
//! sessions (§2.2). Messages that remain when the session ends are returned to the queue.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use parking_lot::Mutex;
use protocol::{
    Condition, Element, Jid, Stanza, StanzaError, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        disco::{Info, Item, Items},
        offline_messages::{OfflineRequest, marker},
    },
};
use router::{
    Account, Context, Disco, Feature, IqPayload, IqResult, IqTarget, LockError, LogCursor, Request, Session, Xep,
    async_trait, read_stored,
};
use storage::{LOG_PAGE_BYTES, LogId, ServerClock, StoredMessage};

use crate::{contact::audience::send_to_session, errors, host_info::identity, offline::OfflineQuota};

/// Maximum number of messages that a session can list. Any beyond that are delivered normally.
const MAX_LISTED_MESSAGES: usize = 1000;

/// Handles retrieval requests and tracks the messages that each session has locked.
pub(crate) struct OfflineRetrieval {
    lists: MessageLists,
    /// Listed messages count against the offline quota until the client removes them.
    quota: Arc<OfflineQuota>,
}

/// Each session's locked messages, keyed by the session's `generation`, a number that identifies it on this node.
type MessageLists = Arc<Mutex<HashMap<u64, MessageList>>>;
/// Locked messages and their senders.
type MessageList = BTreeMap<LogId, Option<Jid>>;

#[async_trait]
impl Feature for OfflineRetrieval {
    fn name(&self) -> &'static str {
        "offline_retrieval"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(13, "1.3")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[(IqTarget::OwnAccount, "offline", ns::OFFLINE)]
    }

    fn disco(&self) -> Disco {
        Disco {
            host: &[ns::OFFLINE],
            ..Disco::default()
        }
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        let command = OfflineRequest::parse(&request.payload, request.is_set())?;
        let (session, list) = self.lock_and_list(request).await?;
        let cx = &request.cx;
        match command {
            OfflineRequest::View(nodes) => view(cx, session, &resolve_ids(&list, &nodes)?).await?,
            OfflineRequest::Fetch => view(cx, session, &list.into_keys().collect::<Vec<_>>()).await?,
            OfflineRequest::Remove(nodes) => self.remove(cx, session, &resolve_ids(&list, &nodes)?),
            OfflineRequest::Purge => self.remove(cx, session, &list.into_keys().collect::<Vec<_>>()),
        }
        Ok(None)
    }

    async fn handle_disco_node(&self, node: &str, request: &Request) -> Option<IqResult> {
        if node != ns::OFFLINE || request.to != IqTarget::OwnAccount {
            return None;
        }
        let list = self.lock_and_list(request).await;
        Some(list.map(|(session, list)| {
            Some(if request.payload.is("query", ns::DISCO_ITEMS) {
                headers_response(&session.account, list)
            } else {
                count_response(&list)
            })
        }))
    }
}

impl OfflineRetrieval {
    pub(crate) fn new(quota: Arc<OfflineQuota>) -> Self {
        Self {
            lists: MessageLists::default(),
            quota,
        }
    }

    /// Locks any unlocked messages for the requesting session, and returns the session with its list.
    async fn lock_and_list<'a>(&self, request: &'a Request) -> Result<(&'a Arc<Session>, MessageList), StanzaError> {
        errors::require_account(request)?;
        let session = request.sender_session.as_ref().ok_or(Condition::Forbidden)?;
        let mut cursor = LogCursor::default();
        let mut list = self.add(&request.cx, session, Vec::new());
        while !cursor.is_at_end() && list.len() < MAX_LISTED_MESSAGES {
            let rows = lock_next(&request.cx, session, &mut cursor).await?;
            list = self.add(&request.cx, session, rows);
        }
        Ok((session, list))
    }

    /// Adds newly locked messages to the session's list, deleting those from blocked senders. Returns a copy of the
    /// list.
    fn add(&self, cx: &Context, session: &Arc<Session>, rows: Vec<StoredMessage>) -> MessageList {
        let mut lists = self.lists.lock();
        let list = lists.entry(session.generation).or_insert_with(|| {
            tokio::spawn(requeue_on_session_end(self.lists.clone(), cx.clone(), session.clone()));
            MessageList::new()
        });
        for row in rows {
            let sender: Option<Jid> = row.peer_jid().parse().ok();
            if cx.blocklist().rejects_stored_message(&row) {
                cx.discard_message(session, row.id);
            } else if is_blocked(&session.account, sender.as_ref()) {
                dequeue(cx, session, row.id);
            } else {
                list.insert(row.id, sender);
            }
        }
        list.clone()
    }

    fn remove(&self, cx: &Context, session: &Session, messages: &[LogId]) {
        for id in messages {
            dequeue(cx, session, *id);
        }
        self.quota.invalidate(session.account.id);
        if let Some(list) = self.lists.lock().get_mut(&session.generation) {
            for id in messages {
                list.remove(id);
            }
        }
    }
}

/// Locks the next batch of messages so that they are not delivered automatically.
async fn lock_next(cx: &Context, session: &Session, cursor: &mut LogCursor) -> Result<Vec<StoredMessage>, StanzaError> {
    match cx.lock_messages(session, cursor).await {
        Ok(rows) => Ok(rows.into_iter().filter_map(|(_, row)| row).collect()),
        Err(LockError::Storage(error)) => Err(cx.unavailable("listing offline messages", &error)),
        Err(LockError::RetryLater(_)) => Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "some messages may be held by another node; try again later",
        )),
    }
}

/// Removes a locked message from the offline queue, but not from the archive.
fn dequeue(cx: &Context, session: &Session, id: LogId) {
    cx.storage().log().acknowledge(session.account.id, [id]);
    session.release_message(id);
}

/// Waits for the session to end, then returns its remaining messages to the offline queue.
async fn requeue_on_session_end(lists: MessageLists, cx: Context, session: Arc<Session>) {
    session.ended().await;
    let list = lists.lock().remove(&session.generation).unwrap_or_default();
    if list.is_empty() {
        return;
    }
    let ids: Vec<LogId> = list.into_keys().collect();
    ids.iter().for_each(|id| session.account.mark_queued_offline(*id));
    cx.unlock_messages(&session, &ids);
    cx.trigger_replay(&session.account).await;
}

/// Returns whether the account blocks `sender`. A block also applies to messages that predate it (XEP-0191 §3.3).
fn is_blocked(account: &Account, sender: Option<&Jid>) -> bool {
    match (account.loaded_profile(), sender) {
        (Some(profile), Some(sender)) => profile.blocked().matches(sender),
        _ => false,
    }
}

/// Resolves `node` attributes to message IDs, deduplicated and in log order. Fails if any is not in `list`.
fn resolve_ids(list: &MessageList, nodes: &[String]) -> Result<Vec<LogId>, StanzaError> {
    let listed = |node: &String| node.parse().ok().filter(|id| list.contains_key(id));
    let found: Option<BTreeSet<LogId>> = nodes.iter().map(listed).collect();
    let found = found.ok_or(Condition::ItemNotFound)?;
    Ok(found.into_iter().collect())
}

/// Builds the disco#info response that reports the number of messages (§2.2).
fn count_response(list: &MessageList) -> Element {
    let number = Field::new("number_of_messages", FieldKind::TextSingle).value(list.len().to_string());
    let info = Info {
        node: Some(ns::OFFLINE.to_owned()),
        identities: vec![identity("automation", "message-list")],
        features: vec![ns::OFFLINE.to_owned()],
        forms: vec![Form::with_form_type(FormKind::Result, ns::OFFLINE).field(number)],
    };
    info.to_element()
}

/// Builds the disco#items response that lists each message's ID and sender (§2.3).
fn headers_response(account: &Account, list: MessageList) -> Element {
    let items = list.into_iter().map(|(id, sender)| Item {
        jid: account.jid.clone(),
        node: Some(id.to_string()),
        name: sender.map(|sender| sender.to_string()),
    });
    let items = Items {
        node: Some(ns::OFFLINE.to_owned()),
        items: items.collect(),
    };
    items.to_element()
}

/// Sends the requested messages to the client without removing them from the queue (§2.4).
async fn view(cx: &Context, session: &Session, messages: &[LogId]) -> Result<(), StanzaError> {
    // Leave half of the inbox free for live traffic.
    if messages.len() > (session.inbox.capacity() / 2).max(1) {
        return Err(too_many_error());
    }

    let mut messages = messages.to_vec();
    messages.sort_unstable();
    messages.dedup();
    let page = cx.storage().log().get_page(session.account.id.into(), &messages).await;
    let (rows, rest) = page.map_err(|error| cx.unavailable("reading offline messages", &error))?;
    let bytes: usize = rows.iter().map(|row| row.stanza.len()).sum();
    if !rest.is_empty() || (bytes > LOG_PAGE_BYTES && rows.len() > 1) {
        return Err(too_many_error());
    }

    for message in rows
        .iter()
        .filter_map(|row| with_offline_marker(&session.account, row, cx.storage().clock()))
    {
        send_to_session(session, message);
    }
    Ok(())
}

fn too_many_error() -> StanzaError {
    StanzaError::with_text(
        Condition::ResourceConstraint,
        "too many messages requested; view fewer at a time",
    )
}

fn with_offline_marker(account: &Account, row: &StoredMessage, clock: &ServerClock) -> Option<Stanza> {
    let message = read_stored(account, row, clock)?;
    Some(message.child(&marker(&row.id.to_string())))
}
