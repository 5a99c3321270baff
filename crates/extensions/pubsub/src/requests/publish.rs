//! Publishing items (XEP-0060 §7.1).

use protocol::{
    Condition, Element, StanzaError, ns,
    xep::{
        data_forms::Form,
        pubsub::{Event, ItemReply, LastItem, NewItem, NodeFull, NodeKind, Problem, PublishedItem},
    },
};
use storage::{NewPubsubItem, PubsubTransaction};

use super::{
    check_batch_size,
    configure::{item_capacity, lifetime},
    create,
};
use crate::{
    call::RequestContext,
    node::Node,
    notification::{Audience, Notification, Outcome},
    permissions::Action,
    random_id,
    strangers::ITEM_BYTES,
};

/// Typical size of a notification, excluding its payload.
const NOTIFICATION_BYTES: usize = 256;

/// A validated item with an assigned ID.
struct Item {
    id: String,
    payload: Option<Element>,
    /// The serialized payload, or empty if there is none.
    xml: String,
}

/// Publishes items atomically. `options` are preconditions on the node's configuration (§7.1.5).
pub(super) async fn run(
    ctx: &RequestContext<'_>,
    name: &str,
    items: Vec<NewItem>,
    options: Option<&Form>,
) -> Result<Outcome, StanzaError> {
    let items = items.into_iter().map(|item| check_item(ctx, item));
    let items: Result<Vec<Item>, StanzaError> = items.collect();
    let mut tx = ctx.begin().await?;
    let node = match ctx.find_node(&mut tx, name).await? {
        Some(node) => {
            ctx.check(Action::Publish, &node)?;
            check_options(&node, options)?;
            node
        }
        None => create::auto_create(ctx, &mut tx, name, options).await?,
    };

    // Report item errors only after the access check, so unauthorized senders learn nothing about the node.
    let items = items?;
    check_node_accepts(ctx, &node, &items)?;
    check_batch_size(items.len())?;
    let removed = store(ctx, &mut tx, &node, &items).await?;
    let audience = ctx.map_db_err(Audience::load(&mut tx, &node).await)?;
    let bytes: usize = items.iter().map(|item| item.id.len() + item.xml.len()).sum();
    let bytes = bytes + items.len().max(1) * NOTIFICATION_BYTES;
    ctx.charge_notifications(&node, bytes.saturating_mul(audience.count()))?;
    ctx.commit(tx).await?;

    let response = build_response(&node, &items);
    let notification = |event| Notification {
        node: node.clone(),
        event,
        audience: audience.clone(),
    };
    let removed = removed.into_iter().map(Event::Retracted);
    let notifications = events(ctx, &node, items).chain(removed).map(notification);
    Ok(Outcome::from(response).with_notifications(notifications))
}

/// Checks an item's size and generates an ID if it has none.
fn check_item(ctx: &RequestContext<'_>, item: NewItem) -> Result<Item, StanzaError> {
    let xml = item.payload.as_ref().map(Element::to_xml).unwrap_or_default();
    if xml.len() > ctx.settings.item_bytes {
        let text = format!("an item must be at most {} bytes", ctx.settings.item_bytes);
        let mut error = StanzaError::from(Problem::PayloadTooBig);
        error.text = Some(text.into());
        return Err(error);
    }
    Ok(Item {
        id: item.id.unwrap_or_else(random_id),
        payload: item.payload,
        xml,
    })
}

/// Checks the node's configuration against the publisher's preconditions (§7.1.5).
fn check_options(node: &Node, options: Option<&Form>) -> Result<(), Problem> {
    match options.map(|options| node.config.satisfies(options)) {
        None | Some(Ok(true)) => Ok(()),
        Some(Ok(false)) => Err(Problem::PreconditionNotMet),
        Some(Err(_)) => Err(Problem::InvalidOptions),
    }
}

/// Checks that the node accepts these items (§7.1.3).
fn check_node_accepts(ctx: &RequestContext<'_>, node: &Node, items: &[Item]) -> Result<(), Problem> {
    let config = &node.config;
    // A transient, notification-only node carries no items.
    let has_items = config.persists_items || config.delivers_payloads;
    match (config.kind, items) {
        (NodeKind::Collection, _) => Err(Problem::ItemForbidden),
        (NodeKind::Leaf, []) if has_items => Err(Problem::ItemRequired),
        (NodeKind::Leaf, []) => Ok(()),
        (NodeKind::Leaf, _) if !has_items => Err(Problem::ItemForbidden),
        (NodeKind::Leaf, _) if config.delivers_payloads && items.iter().any(|item| item.payload.is_none()) => {
            Err(Problem::PayloadRequired)
        }
        (NodeKind::Leaf, _) => {
            let capacity = config.max_items.capped_at(ctx.settings.max_items);
            let count = u32::try_from(items.len()).unwrap_or(u32::MAX);
            if count > capacity {
                Err(Problem::MaxItemsExceeded)
            } else {
                Ok(())
            }
        }
    }
}

/// Stores the items. Returns the IDs of older items that were evicted, if subscribers should be notified of them.
async fn store(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    node: &Node,
    items: &[Item],
) -> Result<Vec<String>, StanzaError> {
    let config = &node.config;
    if !config.persists_items && config.last_item == LastItem::Never {
        return Ok(Vec::new());
    }

    let capacity = item_capacity(config, ctx.settings.max_items);
    let can_manage = ctx.check(Action::Manage, node).is_ok();
    let mut count = node.stored.items;
    for item in items {
        let publisher = ctx.map_db_err(tx.publisher(&node.stored, &item.id).await)?;
        match publisher {
            // A non-persistent node stores its last item only for new subscribers, so any publisher may replace it.
            _ if !config.persists_items => {}
            // Publishers must not overwrite each other's items and appear as the author.
            Some(publisher) if !can_manage && publisher != ctx.sender_bare_jid() => {
                return Err(Condition::Forbidden.into());
            }
            Some(_) => {}
            None if config.node_full == NodeFull::Reject && count >= u64::from(capacity) => {
                return Err(Problem::NodeFull.into());
            }
            None => count += 1,
        }
        let new = NewPubsubItem {
            id: &item.id,
            publisher: ctx.sender_bare_jid(),
            payload: item.xml.as_bytes(),
            lifetime: lifetime(config),
        };
        ctx.map_db_err(tx.put_item(&node.stored, &new).await)?;
    }

    let mut removed = ctx.evict_over_quota_items(tx, node, count, capacity).await?;
    removed.extend(ctx.map_db_err(tx.trim(&node.stored, capacity).await)?);
    check_quota(ctx, tx, node).await?;
    // A single-item node holds a current value, so replacing it is not a retraction.
    let should_notify = config.notifies_retract && config.node_full == NodeFull::RetractOldest && capacity > 1;
    Ok(if should_notify { removed } else { Vec::new() })
}

/// Enforces the storage quota across all nodes with the same creator.
async fn check_quota(ctx: &RequestContext<'_>, tx: &mut PubsubTransaction, node: &Node) -> Result<(), StanzaError> {
    let usage = ctx.map_db_err(tx.usage(&node.stored.creator).await)?;
    if usage.bytes <= ctx.settings.max_bytes {
        return ctx.check_item_quota(tx, node, usage.bytes).await;
    }
    ITEM_BYTES.count_rejection();
    let text = format!(
        "published items would use {} bytes, but the limit is {}; remove old items first",
        usage.bytes, ctx.settings.max_bytes
    );
    Err(StanzaError::with_text(Condition::ResourceConstraint, text))
}

/// Builds the response, which lists the published item IDs (§7.1.2).
fn build_response(node: &Node, items: &[Item]) -> Element {
    let items = items
        .iter()
        .map(|item| Element::new("item", ns::PUBSUB).attr("id", &item.id));
    let publish = Element::new("publish", ns::PUBSUB).attr("node", node.name());
    Element::new("pubsub", ns::PUBSUB).child(publish.children_from(items))
}

/// Returns one event per item, because some clients read only the first item in a notification.
fn events(ctx: &RequestContext<'_>, node: &Node, items: Vec<Item>) -> impl Iterator<Item = Event> + use<> {
    let empty_event = items.is_empty().then_some(Event::Published(None));
    let publisher = (node.config.item_reply == ItemReply::Publisher).then(|| ctx.sender_bare_jid().to_owned());
    let delivers_payloads = node.config.delivers_payloads;
    let published = items.into_iter().map(move |item| {
        Event::Published(Some(PublishedItem {
            id: item.id,
            publisher: publisher.clone(),
            payload: if delivers_payloads { item.payload } else { None },
        }))
    });
    empty_event.into_iter().chain(published)
}
