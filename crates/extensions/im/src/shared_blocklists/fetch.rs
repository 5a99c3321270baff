//! Subscribes to shared blocklists (XEP-0060 §6.1) and fetches their items with pagination (§6.5, XEP-0059).

use std::{collections::HashSet, time::Duration};

use antispam::rtbl;
use protocol::{Child, Condition, Element, IqType, Jid, Stanza, StanzaError, ns};
use router::{Context, RequestError};
use storage::{JidHash, SharedBlocklist, SharedListState, StorageError};

use super::{ENTRIES, FETCH_INTERVAL, MAX_ENTRIES, RETRY_DELAY};

/// Number of items requested per page. A page fits in a 256 KiB stanza even if each item carries a spam report as its
/// payload.
const PAGE_ITEMS: u32 = 250;
/// Timeout for one request, including the time to establish connections in both directions.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for fetching an entire list.
const LIST_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum stored length of an error returned by a service.
const MAX_DETAIL_CHARS: usize = 200;

/// Fetches the shared blocklists that are due. Called periodically on one node in the cluster.
///
/// # Errors
/// Fails only if the database is unavailable. Fetch failures are recorded in the list's state instead.
pub async fn fetch_shared_blocklists(cx: &Context) -> Result<(), StorageError> {
    for list in cx.storage().blocklist().shared_lists().await? {
        if list.due_at <= cx.storage().now() {
            update(cx, &list).await?;
        }
    }
    Ok(())
}

async fn update(cx: &Context, list: &SharedBlocklist) -> Result<(), StorageError> {
    let blocklist = cx.storage().blocklist();
    // Only the diff against this snapshot is stored, so that a notification arriving during the fetch is not undone.
    let before = blocklist.shared_entries(list.id).await?;
    let fetched = tokio::time::timeout(LIST_TIMEOUT, subscribe_and_fetch(cx, list)).await;
    let now = cx.storage().now();
    let (mut fetched, rejection) = match fetched.unwrap_or(Err(RequestError::Timeout)) {
        Ok(responses) => responses,
        Err(error) => {
            let service = &list.service;
            let node = &list.node;
            let detail = summarize(&error);
            tracing::warn!(
                target: "features", service, node, detail,
                "failed to fetch shared blocklist; retrying in 5 min"
            );
            let failed = blocklist.set_shared_state(list.id, SharedListState::Failed, &detail, None, now + RETRY_DELAY);
            return failed.await;
        }
    };

    // An incomplete fetch cannot prove that an entry was removed. An oversized list, by contrast, is replaced with the
    // prefix that was fetched.
    let removed: Vec<JidHash> = if fetched.state == SharedListState::Incomplete {
        Vec::new()
    } else {
        before.difference(&fetched.entries).copied().collect()
    };
    let added: Vec<JidHash> = fetched.entries.difference(&before).copied().collect();
    if !blocklist
        .update_shared_entries(list.id, &removed, &added, MAX_ENTRIES)
        .await?
    {
        fetched.state = SharedListState::TooLong;
    }

    let (state, detail) = match (fetched.state, rejection) {
        (SharedListState::Current, Some(rejection)) => (SharedListState::Unsubscribed, summarize(&rejection)),
        (state, _) => (state, String::new()),
    };
    if state == SharedListState::TooLong {
        ENTRIES.count_rejection();
    }
    blocklist
        .set_shared_state(list.id, state, &detail, Some(now), now + FETCH_INTERVAL)
        .await
}

/// The result of fetching a list.
struct FetchedList {
    entries: HashSet<JidHash>,
    /// One of `Current`, `Incomplete` or `TooLong`.
    state: SharedListState,
}

/// Returns the list's entries, along with the error if the service rejected the subscription.
async fn subscribe_and_fetch(
    cx: &Context,
    list: &SharedBlocklist,
) -> Result<(FetchedList, Option<RequestError>), RequestError> {
    let rejection = match subscribe(cx, list).await {
        Ok(()) => None,
        Err(rejection @ RequestError::Rejected(_)) => Some(rejection),
        Err(error) => return Err(error),
    };
    let fetched = match fetch(cx, list, Query::Items).await {
        Err(error) if may_be_too_large(&error) => fetch(cx, list, Query::Ids).await,
        fetched => fetched,
    };
    Ok((fetched?, rejection))
}

/// Subscribes the host to the list. Repeated before every fetch, because a service may lose its subscriptions.
async fn subscribe(cx: &Context, list: &SharedBlocklist) -> Result<(), RequestError> {
    let subscribe = Element::new("subscribe", ns::PUBSUB)
        .attr("node", &list.node)
        .attr("jid", &list.host);
    let request = Element::new("pubsub", ns::PUBSUB).child(subscribe);
    let response = match send_request(cx, list, IqType::Set, &request).await {
        Err(RequestError::Rejected(error)) if error.condition == Condition::Conflict => return Ok(()),
        response => response?,
    };
    let subscription = response
        .as_ref()
        .and_then(|response| response.find("subscription", ns::PUBSUB));
    match subscription.and_then(|subscription| subscription.get("subscription")) {
        None | Some("subscribed") => Ok(()),
        Some(_) => Err(rejected(
            Condition::NotAuthorized,
            "the subscription is pending approval",
        )),
    }
}

/// Returns whether `error` may indicate an oversized response. A service without pagination sends all items in one
/// stanza, which can exceed either server's size limit.
fn may_be_too_large(error: &RequestError) -> bool {
    match error {
        RequestError::Rejected(error) => matches!(
            error.condition,
            Condition::PolicyViolation | Condition::ResourceConstraint | Condition::NotAcceptable
        ),
        RequestError::Timeout => true,
        RequestError::TooMany => false,
    }
}

async fn fetch(cx: &Context, list: &SharedBlocklist, query: Query) -> Result<FetchedList, RequestError> {
    let mut entries = HashSet::new();
    let mut seen = HashSet::new();
    let mut after = None;
    let state = loop {
        let response = send_request(cx, list, IqType::Get, &query.request(&list.node, after.take())).await?;
        // Do not mistake a response with no list for an empty list.
        let page = response.as_ref().and_then(|response| query.parse_page(response));
        let page = page.ok_or_else(|| rejected(Condition::BadRequest, "the response contains no item list"))?;

        let before = seen.len();
        let mut ids = page.ids.iter();
        for id in ids.by_ref().take(MAX_ENTRIES as usize - before) {
            seen.insert(rtbl::hash(id));
            entries.extend(rtbl::parse_entry(id));
        }
        if ids.next().is_some() {
            break SharedListState::TooLong;
        }

        let is_at_end = page.last.is_none() || page.ids.is_empty();
        if page.count.map_or(is_at_end, |count| seen.len() >= count) {
            break SharedListState::Current;
        }
        // A service that ignores `after` sends the same page again.
        if is_at_end || seen.len() == before {
            break SharedListState::Incomplete;
        }
        after = page.last;
    };
    Ok(FetchedList { entries, state })
}

/// The kind of request used to list a PubSub node's items.
#[derive(Clone, Copy)]
enum Query {
    /// Retrieve the items with their payloads (XEP-0060 §6.5).
    Items,
    /// Discover only the item IDs (XEP-0060 §5.5).
    Ids,
}

/// One page of item IDs.
struct Page<'a> {
    ids: Vec<&'a str>,
    /// Cursor for requesting the next page.
    last: Option<String>,
    /// Number of items in the whole list.
    count: Option<usize>,
}

impl Query {
    fn request(self, node: &str, after: Option<String>) -> Element {
        let set = Element::new("set", ns::RSM)
            .child(Element::new("max", ns::RSM).text(PAGE_ITEMS.to_string()))
            .children_from(after.map(|after| Element::new("after", ns::RSM).text(after)));
        let request = match self {
            Self::Items => {
                Element::new("pubsub", ns::PUBSUB).child(Element::new("items", ns::PUBSUB).attr("node", node))
            }
            Self::Ids => Element::new("query", ns::DISCO_ITEMS).attr("node", node),
        };
        request.child(set)
    }

    fn parse_page(self, response: &Element) -> Option<Page<'_>> {
        let (items, id) = match self {
            Self::Items => (response.find("items", ns::PUBSUB)?, "id"),
            Self::Ids => (response.is("query", ns::DISCO_ITEMS).then_some(response)?, "name"),
        };
        let set = response.find("set", ns::RSM);
        let text = |name: &str| Some(set?.find(name, ns::RSM)?.own_text());
        Some(Page {
            ids: items.elements().filter_map(|item| item.get(id)).collect(),
            last: text("last"),
            count: text("count").and_then(|count| count.trim().parse().ok()),
        })
    }
}

/// Sends an IQ from the subscribing host to the list's service and returns the response payload.
async fn send_request(
    cx: &Context,
    list: &SharedBlocklist,
    kind: IqType,
    payload: &Element,
) -> Result<Option<Element>, RequestError> {
    let host = list
        .host
        .parse::<Jid>()
        .ok()
        .filter(|host| cx.hosts().contains(host.domain()));
    let host = host.ok_or_else(|| {
        rejected(
            Condition::NotAllowed,
            "the host that subscribes to the list is not served",
        )
    })?;
    let service = list.service.parse::<Jid>();
    let service = service.map_err(|_| RequestError::Rejected(Condition::JidMalformed.into()))?;
    let request = Stanza::iq(kind).from(host).to(service).child(payload);
    let response = cx.request(request, REQUEST_TIMEOUT).await?;
    Ok(response.children.first().map(Child::to_element))
}

fn rejected(condition: Condition, text: &'static str) -> RequestError {
    RequestError::Rejected(StanzaError::with_text(condition, text))
}

/// Summarizes an error for storing with the list's state.
fn summarize(error: &RequestError) -> String {
    let RequestError::Rejected(error) = error else {
        return error.to_string();
    };
    let condition = error.condition.as_str();
    let text = error.text.as_deref().map(|text| format!("{condition}: {text}"));
    let text = text.unwrap_or_else(|| condition.to_owned());
    text.chars().take(MAX_DETAIL_CHARS).collect()
}
