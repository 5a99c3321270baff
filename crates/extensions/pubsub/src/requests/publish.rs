//! Publishing items (XEP-0060 §7.1).

use std::sync::Arc;

use protocol::{
    Condition, Element, StanzaError, ns,
    xep::{
        data_forms::Form,
        pubsub::{Event, ItemReply, LastItem, NewItem, NodeFull, NodeKind, Problem, PublishedItem},
    },
};
use storage::{ItemSummary, NewPubsubItem, PubsubTransaction};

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

/// The node to publish to, and what is known about it before any item is stored.
struct Target {
    node: Node,
    /// The stored item that the request's first item replaces.
    replaced: Option<ItemSummary>,
    /// Total payload size of the creator's nodes, if it has been read.
    creator_bytes: Option<u64>,
    /// Whether [`Audience::load`] may find anyone.
    has_audience: bool,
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
    let first_item = items.as_ref().ok().and_then(|items| items.first());
    let first_id = first_item.map_or("", |item| item.id.as_str());
    let (mut tx, target) = begin(ctx, name, first_id, options).await?;

    // Report item errors only after the access check, so unauthorized senders learn nothing about the node.
    let items = items?;
    check_node_accepts(ctx, &target.node, &items)?;
    check_batch_size(items.len())?;
    let audience = match target.has_audience {
        true => ctx.map_db_err(Audience::load(&mut tx, &target.node).await)?,
        false => Arc::default(),
    };
    let removed = store(ctx, &mut tx, &target, &items).await?;

    let node = target.node;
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

/// Begins the transaction, locks or creates the node, and checks that the sender may publish to it.
async fn begin(
    ctx: &RequestContext<'_>,
    name: &str,
    first_id: &str,
    options: Option<&Form>,
) -> Result<(PubsubTransaction, Target), StanzaError> {
    let pubsub = ctx.cx.storage().pubsub();
    let sender = ctx.sender_bare_jid();
    let (mut tx, found) = ctx.map_db_err(pubsub.begin_publish(&ctx.owner.stored, name, sender, first_id).await)?;
    let Some(found) = found else {
        let target = Target {
            node: create::auto_create(ctx, &mut tx, name, options).await?,
            replaced: None,
            creator_bytes: None,
            has_audience: false,
        };
        return Ok((tx, target));
    };

    let node = Node::from_stored(sender, found.node, &found.relation);
    ctx.check(Action::Publish, &node)?;
    check_options(&node, options)?;
    let target = Target {
        node,
        replaced: found.item,
        creator_bytes: Some(found.creator_bytes),
        has_audience: found.has_audience,
    };
    Ok((tx, target))
}

/// Checks an item's size and generates an ID if it has none.
fn check_item(ctx: &RequestContext<'_>, item: NewItem) -> Result<Item, StanzaError> {
    let xml = item.payload.as_ref().map_or_default(Element::to_xml);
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
    target: &Target,
    items: &[Item],
) -> Result<Vec<String>, StanzaError> {
    let node = &target.node;
    let config = &node.config;
    if !config.persists_items && config.last_item == LastItem::Never {
        return Ok(Vec::new());
    }

    let capacity = item_capacity(config, ctx.settings.max_items);
    let can_manage = ctx.check(Action::Manage, node).is_ok();
    let mut count = node.stored.items;
    for (index, item) in items.iter().enumerate() {
        let replaced = match index {
            0 => target.replaced.clone(),
            _ => ctx.map_db_err(tx.item_summary(&node.stored, &item.id).await)?,
        };
        match &replaced {
            // A non-persistent node stores its last item only for new subscribers, so any publisher may replace it.
            _ if !config.persists_items => {}
            // Publishers must not overwrite each other's items and appear as the author.
            Some(replaced) if !can_manage && replaced.publisher != ctx.sender_bare_jid() => {
                return Err(Condition::Forbidden.into());
            }
            None if config.node_full == NodeFull::Reject && count >= u64::from(capacity) => {
                return Err(Problem::NodeFull.into());
            }
            Some(_) | None => {}
        }
        let new = NewPubsubItem {
            id: &item.id,
            publisher: ctx.sender_bare_jid(),
            payload: item.xml.as_bytes(),
            lifetime: lifetime(config),
        };
        ctx.map_db_err(tx.replace_item(&node.stored, &new, replaced.as_ref()).await)?;
        count += u64::from(replaced.is_none());
    }

    let mut removed = Vec::new();
    if config.persists_items {
        removed = ctx.evict_over_quota_items(tx, node, count, capacity).await?;
    }
    // A single-item node holds a current value, so replacing it is not a retraction.
    let should_notify = config.notifies_retract && config.node_full == NodeFull::RetractOldest && capacity > 1;
    match count.saturating_sub(u64::from(capacity) + removed.len() as u64) {
        0 => {}
        _ if should_notify => removed.extend(ctx.map_db_err(tx.trim(&node.stored, capacity).await)?),
        excess => ctx.map_db_err(tx.remove_oldest(&node.stored, excess).await)?,
    }

    if !is_known_to_fit(ctx, target, items) {
        check_quota(ctx, tx, node).await?;
    }
    Ok(if should_notify { removed } else { Vec::new() })
}

/// Returns whether the items are within the storage quota even if they free up no space. Only the owner qualifies,
/// because other publishers may be subject to the quotas for strangers.
fn is_known_to_fit(ctx: &RequestContext<'_>, target: &Target, items: &[Item]) -> bool {
    let added: u64 = items.iter().map(|item| item.xml.len() as u64).sum();
    let fits = |used: u64| used + added <= ctx.settings.max_bytes;
    ctx.actor.is_owner && target.creator_bytes.is_some_and(fits)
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
