//! Subscribes to shared block lists (XEP-0060 §6.1), and fetches their items page by page (§6.5, XEP-0059).

use std::{collections::HashSet, time::Duration};

use antispam::rtbl;
use protocol::{Child, Condition, Element, IqType, Jid, Stanza, StanzaError, ns};
use router::{Context, RequestError};
use storage::{JidHash, SharedBlocklist, SharedListState, StorageError};

use super::{ENTRIES, ENTRIES_MAX, INTERVAL, RETRY_TIME};

/// Number of items that are requested at a time. With a report as payload, they fit into a stanza of 256 KiB.
const PAGE_ITEMS: u32 = 250;
/// Time in which a service must answer. It includes the connections in both directions.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time in which a whole list must arrive.
const LIST_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of characters of a service's error that are stored.
const DETAIL_CHARS_MAX: usize = 200;

/// Fetches the shared block lists that are due. One node of a cluster calls this regularly.
///
/// # Errors
/// If the database does not answer. A list that cannot be fetched is no error: its state says why.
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
    // Only the differences to this are stored. So a notification that arrives meanwhile is not undone.
    let before = blocklist.shared_entries(list.id).await?;
    let fetched = tokio::time::timeout(LIST_TIMEOUT, subscribe_and_fetch(cx, list)).await;
    let now = cx.storage().now();
    let (mut fetched, refusal) = match fetched.unwrap_or(Err(RequestError::Timeout)) {
        Ok(answers) => answers,
        Err(error) => {
            let (service, node, detail) = (&list.service, &list.node, detail(&error));
            tracing::warn!(
                target: "features", service, node, detail,
                "could not fetch a shared block list; retrying in 5 min"
            );
            let failed = blocklist.set_shared_state(list.id, SharedListState::Failed, &detail, None, now + RETRY_TIME);
            return failed.await;
        }
    };
    // An entry that a part of the list lacks may be in the rest. Of a list that is too long, the first part is kept.
    let is_part = fetched.state == SharedListState::Incomplete;
    let removed: Vec<JidHash> = before
        .difference(&fetched.entries)
        .filter(|_| !is_part)
        .copied()
        .collect();
    let added: Vec<JidHash> = fetched.entries.difference(&before).copied().collect();
    if !blocklist.change_shared(list.id, &removed, &added, ENTRIES_MAX).await? {
        fetched.state = SharedListState::TooLong;
    }
    let (state, detail) = match (fetched.state, refusal) {
        (SharedListState::Current, Some(refusal)) => (SharedListState::Unsubscribed, detail(&refusal)),
        (state, _) => (state, String::new()),
    };
    if state == SharedListState::TooLong {
        ENTRIES.count_refusal();
    }
    blocklist
        .set_shared_state(list.id, state, &detail, Some(now), now + INTERVAL)
        .await
}

/// The entries that a service has sent.
struct Fetched {
    entries: HashSet<JidHash>,
    /// Current, incomplete or too long.
    state: SharedListState,
}

/// Returns the entries, and the reason if the service sends no notifications.
async fn subscribe_and_fetch(
    cx: &Context,
    list: &SharedBlocklist,
) -> Result<(Fetched, Option<RequestError>), RequestError> {
    let refusal = match subscribe(cx, list).await {
        Ok(()) => None,
        Err(refusal @ RequestError::Refused(_)) => Some(refusal),
        Err(error) => return Err(error),
    };
    let fetched = match fetch(cx, list, Query::Items).await {
        Err(error) if may_be_too_large(&error) => fetch(cx, list, Query::Ids).await,
        fetched => fetched,
    };
    Ok((fetched?, refusal))
}

/// Subscribes the host. It does so before each fetch, because a service may forget its subscribers.
async fn subscribe(cx: &Context, list: &SharedBlocklist) -> Result<(), RequestError> {
    let subscribe = Element::new("subscribe", ns::PUBSUB)
        .attr("node", &list.node)
        .attr("jid", &list.host);
    let request = Element::new("pubsub", ns::PUBSUB).child(subscribe);
    let answer = match ask(cx, list, IqType::Set, &request).await {
        Err(RequestError::Refused(error)) if error.condition == Condition::Conflict => return Ok(()),
        answer => answer?,
    };
    let subscription = answer
        .as_ref()
        .and_then(|answer| answer.find("subscription", ns::PUBSUB));
    match subscription.and_then(|subscription| subscription.get("subscription")) {
        None | Some("subscribed") => Ok(()),
        Some(_) => Err(refused(Condition::NotAuthorized, "the subscription waits for approval")),
    }
}

/// A service without pages sends all items in one stanza. That may be too large for one of the servers.
fn may_be_too_large(error: &RequestError) -> bool {
    match error {
        RequestError::Refused(error) => matches!(
            error.condition,
            Condition::PolicyViolation | Condition::ResourceConstraint | Condition::NotAcceptable
        ),
        RequestError::Timeout => true,
        RequestError::TooMany => false,
    }
}

async fn fetch(cx: &Context, list: &SharedBlocklist, query: Query) -> Result<Fetched, RequestError> {
    let (mut entries, mut seen, mut after) = (HashSet::new(), HashSet::new(), None);
    let state = loop {
        let answer = ask(cx, list, IqType::Get, &query.request(&list.node, after.take())).await?;
        // An answer without a list must not count as an empty list.
        let page = answer.as_ref().and_then(|answer| query.page(answer));
        let page = page.ok_or_else(|| refused(Condition::BadRequest, "the answer has no list of items"))?;
        let before = seen.len();
        let mut ids = page.ids.iter();
        for id in ids.by_ref().take(ENTRIES_MAX as usize - before) {
            seen.insert(rtbl::hash(id));
            entries.extend(rtbl::entry(id));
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
    Ok(Fetched { entries, state })
}

/// A way to ask for the items of a node.
#[derive(Clone, Copy)]
enum Query {
    /// With their payloads (XEP-0060 §6.5).
    Items,
    /// Only their ids (XEP-0060 §5.5).
    Ids,
}

/// One answer of a service.
struct Page<'a> {
    ids: Vec<&'a str>,
    /// Place after which the next page begins.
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

    fn page(self, answer: &Element) -> Option<Page<'_>> {
        let (items, id) = match self {
            Self::Items => (answer.find("items", ns::PUBSUB)?, "id"),
            Self::Ids => (answer.is("query", ns::DISCO_ITEMS).then_some(answer)?, "name"),
        };
        let set = answer.find("set", ns::RSM);
        let text = |name: &str| Some(set?.find(name, ns::RSM)?.own_text());
        Some(Page {
            ids: items.elements().filter_map(|item| item.get(id)).collect(),
            last: text("last"),
            count: text("count").and_then(|count| count.trim().parse().ok()),
        })
    }
}

/// Sends a request from the host to the service, and returns the payload of its answer.
async fn ask(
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
    let host = host.ok_or_else(|| refused(Condition::NotAllowed, "the host that follows the list is not served"))?;
    let service = list.service.parse::<Jid>();
    let service = service.map_err(|_| RequestError::Refused(Condition::JidMalformed.into()))?;
    let request = Stanza::iq(kind).from(host).to(service).child(payload);
    let answer = cx.request(request, REQUEST_TIMEOUT).await?;
    Ok(answer.children.first().map(Child::to_element))
}

fn refused(condition: Condition, text: &'static str) -> RequestError {
    RequestError::Refused(StanzaError::with_text(condition, text))
}

/// An error in few words, for the state of the list.
fn detail(error: &RequestError) -> String {
    let RequestError::Refused(error) = error else {
        return error.to_string();
    };
    let condition = error.condition.as_str();
    let text = error.text.as_deref().map(|text| format!("{condition}: {text}"));
    let text = text.unwrap_or_else(|| condition.to_owned());
    text.chars().take(DETAIL_CHARS_MAX).collect()
}
