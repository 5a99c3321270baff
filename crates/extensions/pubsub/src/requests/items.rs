//! Item retrieval (XEP-0060 §6.5), by ID or with pagination (XEP-0059).

use protocol::{
    Condition, Element, StanzaError, ns,
    stream::tree,
    xep::{
        pubsub::{ItemReply, NodeConfig, NodeKind, PublishedItem, unsupported},
        rsm::{PageInfo, PageRequest, PageStart},
    },
};
use storage::{ItemStart, NodeRelation, PubsubItem};

use crate::{
    call::{MAX_RESPONSE_BYTES, RequestContext},
    node::Node,
    notification::Outcome,
    permissions::Action,
};

/// Maximum number of items per response.
const MAX_ITEMS: u32 = 1_000;
/// Size of the markup that wraps each item.
const TAGS_BYTES: usize = 40;
/// Parsing a payload into an element tree takes more memory than its XML. The trees for one response may use this many
/// times [`RequestContext::max_response_bytes`].
const TREE_FACTOR: usize = 6;
/// Number of items fetched per query when a node is too large to load in full.
const ITEM_BATCH_SIZE: u32 = 16;
/// Maximum number of items that are loaded together with their node.
const MAX_PREFETCHED_ITEMS: u32 = 200;
/// Maximum total size of those items, each of which comes with a copy of the node's configuration.
const MAX_PREFETCHED_BYTES: u32 = 512 * 1024;
/// Number of IDs looked up per query.
const ID_BATCH_SIZE: usize = 8;
/// Maximum number of IDs per request.
const MAX_IDS: usize = 1_000;

/// Returns the requested items, oldest first. Without IDs or a page request, returns the most recent items.
pub(super) async fn run(
    ctx: &RequestContext<'_>,
    name: &str,
    ids: &[String],
    max_items: Option<u32>,
    page: Option<PageRequest>,
) -> Result<Outcome, StanzaError> {
    let wants_all = ids.is_empty() && max_items.is_none() && page.is_none();
    let (mut node, prefetched) = match wants_all && ctx.actor.is_owner {
        true => read_own_node(ctx, name).await?,
        false => (ctx.read_node(name, Action::Read).await?, None),
    };
    if node.config.kind == NodeKind::Collection {
        return Err(unsupported("retrieve-items"));
    }

    let is_paged = page.is_some();
    let page = page.unwrap_or(PageRequest {
        max: max_items,
        start: PageStart::Last,
    });
    let mut items = match prefetched {
        Some(items) => items,
        None => find(ctx, &node, ids, &page).await?,
    };
    if items.is_empty() && node.stored.items > 0 {
        // Storage returns no items if the node has changed since the access check, so check again and retry.
        node = ctx.read_node(name, Action::Read).await?;
        items = find(ctx, &node, ids, &page).await?;
    }

    // §6.5.4: the response must indicate when the list is truncated.
    let expected_count = node.stored.items.min(max_items.map_or(u64::MAX, u64::from));
    let is_truncated = ids.is_empty() && (items.len() as u64) < expected_count;
    let info = (is_paged || is_truncated).then(|| page_info(&node, &page, &items));
    let elements = items
        .into_iter()
        .map(|item| to_published_item(&node.config, item).to_element(ns::PUBSUB));
    let list = Element::new("items", ns::PUBSUB)
        .attr("node", name)
        .children_from(elements);
    let response = Element::new("pubsub", ns::PUBSUB).child(list);
    Ok(response.children_from(info.iter().map(PageInfo::to_element)).into())
}

/// Reads a node for its owner, who needs no access check. The same query returns all items if they fit in one response,
/// which saves a query when a client fetches its bookmarks at login.
async fn read_own_node(ctx: &RequestContext<'_>, name: &str) -> Result<(Node, Option<Vec<PubsubItem>>), StanzaError> {
    let pubsub = ctx.cx.storage().pubsub();
    let found = pubsub.node_with_items(&ctx.owner.stored.jid, name, MAX_PREFETCHED_ITEMS, MAX_PREFETCHED_BYTES);
    let (stored, items) = ctx.map_db_err(found.await)?.ok_or(Condition::ItemNotFound)?;
    let node = Node::from_stored(ctx.sender_bare_jid(), stored, &NodeRelation::default());
    Ok((node, items.filter(|items| size(items) <= ctx.max_response_bytes())))
}

/// Converts a stored item to its wire representation.
pub(crate) fn to_published_item(config: &NodeConfig, item: PubsubItem) -> PublishedItem {
    PublishedItem {
        id: item.id,
        publisher: (config.item_reply == ItemReply::Publisher).then_some(item.publisher),
        payload: tree::parse(&item.payload, "").ok(),
    }
}

async fn find(
    ctx: &RequestContext<'_>,
    node: &Node,
    ids: &[String],
    page: &PageRequest,
) -> Result<Vec<PubsubItem>, StanzaError> {
    if !ids.is_empty() {
        return by_ids(ctx, node, ids).await;
    }
    let limit = page.max.unwrap_or(MAX_ITEMS).min(MAX_ITEMS);
    let start = match &page.start {
        PageStart::First => ItemStart::After(0),
        PageStart::Last => ItemStart::Before(i64::MAX),
        PageStart::After(id) => ItemStart::After(position(ctx, node, id).await?),
        PageStart::Before(id) => ItemStart::Before(position(ctx, node, id).await?),
        PageStart::Index(index) => ItemStart::Skip(*index),
    };
    by_position(ctx, node, start, limit).await
}

/// Returns the position of the item `id` in publication order.
async fn position(ctx: &RequestContext<'_>, node: &Node, id: &str) -> Result<i64, StanzaError> {
    let found = ctx.map_db_err(ctx.cx.storage().pubsub().position(&node.stored, id).await)?;
    found.ok_or_else(|| Condition::ItemNotFound.into())
}

async fn by_ids(ctx: &RequestContext<'_>, node: &Node, ids: &[String]) -> Result<Vec<PubsubItem>, StanzaError> {
    if ids.len() > MAX_IDS {
        let text = format!("a request can list at most {MAX_IDS} items");
        return Err(StanzaError::with_text(Condition::PolicyViolation, text));
    }
    let pubsub = ctx.cx.storage().pubsub();
    let mut items = Vec::new();
    for ids in ids.chunks(ID_BATCH_SIZE) {
        items.extend(ctx.map_db_err(pubsub.items_by_id(&node.stored, ids).await)?);
        // An explicit list cannot be truncated, so allow twice the usual size.
        if items.len() > 1 && size(&items) > ctx.max_response_bytes() * 2 {
            let text = "these items are too large for one response; request fewer at a time";
            return Err(StanzaError::with_text(Condition::ResourceConstraint, text));
        }
    }
    items.sort_by_key(|item| item.ordinal);
    items.dedup_by_key(|item| item.ordinal);
    Ok(items)
}

/// Reads items from `start` until it reaches `limit` or the response size limit.
async fn by_position(
    ctx: &RequestContext<'_>,
    node: &Node,
    mut start: ItemStart,
    limit: u32,
) -> Result<Vec<PubsubItem>, StanzaError> {
    let is_small = node.stored.bytes <= MAX_RESPONSE_BYTES as u64;
    let mut items: Vec<PubsubItem> = Vec::new();
    loop {
        let remaining = limit.saturating_sub(u32::try_from(items.len()).unwrap_or(u32::MAX));
        let batch_size = if is_small {
            remaining
        } else {
            remaining.min(ITEM_BATCH_SIZE)
        };
        let found = ctx.map_db_err(ctx.cx.storage().pubsub().items(&node.stored, start, batch_size).await)?;
        let is_last = found.len() < batch_size as usize || batch_size == remaining;
        match start {
            ItemStart::Before(_) => drop(items.splice(..0, found)),
            ItemStart::After(_) | ItemStart::Skip(_) => items.extend(found),
        }
        let (Some(first), Some(last)) = (items.first(), items.last()) else {
            return Ok(items);
        };
        let is_too_large = size(&items) > ctx.max_response_bytes();
        if is_last || is_too_large {
            return Ok(if is_too_large {
                truncate_page(items, start, ctx.max_response_bytes())
            } else {
                items
            });
        }
        start = match start {
            ItemStart::Before(_) => ItemStart::Before(first.ordinal),
            ItemStart::After(_) | ItemStart::Skip(_) => ItemStart::After(last.ordinal),
        };
    }
}

/// Drops items from the far end of the page until it fits in `max_bytes`, always keeping at least one.
fn truncate_page(mut items: Vec<PubsubItem>, start: ItemStart, max_bytes: usize) -> Vec<PubsubItem> {
    let mut bytes = 0;
    let mut fits = |item: &&PubsubItem| {
        bytes += size_of_item(item);
        bytes <= max_bytes
    };
    match start {
        ItemStart::Before(_) => {
            let count = items.iter().rev().take_while(&mut fits).count().max(1);
            items.split_off(items.len() - count)
        }
        ItemStart::After(_) | ItemStart::Skip(_) => {
            let count = items.iter().take_while(&mut fits).count().max(1);
            items.truncate(count);
            items
        }
    }
}

fn size(items: &[PubsubItem]) -> usize {
    items.iter().map(size_of_item).sum()
}

/// Returns an item's cost against the response size limit. Tag-heavy payloads cost more, because they are parsed into a
/// tree.
fn size_of_item(item: &PubsubItem) -> usize {
    let payload = item
        .payload
        .len()
        .max(tree::memory_overhead(&item.payload) / TREE_FACTOR);
    payload + item.id.len() + item.publisher.len() + TAGS_BYTES
}

/// Builds the result set metadata for a page (XEP-0059).
fn page_info(node: &Node, page: &PageRequest, items: &[PubsubItem]) -> PageInfo {
    let index = match page.start {
        PageStart::First => Some(0),
        PageStart::Index(index) => Some(index),
        PageStart::After(_) | PageStart::Before(_) | PageStart::Last => None,
    };
    PageInfo {
        first: items.first().map(|item| (item.id.clone(), index)),
        last: items.last().map(|item| item.id.clone()),
        count: u32::try_from(node.stored.items).ok(),
    }
}
