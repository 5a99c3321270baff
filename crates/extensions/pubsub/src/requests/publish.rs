//! Publishing items (XEP-0060 §7.1).

use protocol::{
    Condition, Element, StanzaError, ns,
    xep::{
        data_forms::Form,
        pubsub::{Event, ItemReply, LastItem, NewItem, NodeFull, NodeKind, Problem, PublishedItem},
    },
};
use storage::{NewPubsubItem, PubsubChange};

use super::{
    check_changes,
    configure::{item_capacity, lifetime},
    create,
};
use crate::{
    call::Call,
    node::Node,
    notification::{Audience, Notification, Outcome},
    random_id,
    rights::Action,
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
    call: &Call<'_>,
    name: &str,
    items: Vec<NewItem>,
    options: Option<&Form>,
) -> Result<Outcome, StanzaError> {
    let items = items.into_iter().map(|item| check_item(call, item));
    let items: Result<Vec<Item>, StanzaError> = items.collect();
    let mut change = call.begin().await?;
    let node = match call.find(&mut change, name).await? {
        Some(node) => {
            call.check(Action::Publish, &node)?;
            check_options(&node, options)?;
            node
        }
        None => create::auto_create(call, &mut change, name, options).await?,
    };

    // Report item errors only after the access check, so unauthorized senders learn nothing about the node.
    let items = items?;
    check_fits_node(call, &node, &items)?;
    check_changes(items.len())?;
    let removed = store(call, &mut change, &node, &items).await?;
    let audience = call.map_db_err(Audience::read(&mut change, &node).await)?;
    let bytes: usize = items.iter().map(|item| item.id.len() + item.xml.len()).sum();
    let bytes = bytes + items.len().max(1) * NOTIFICATION_BYTES;
    call.charge_notifications(&node, bytes.saturating_mul(audience.count()))?;
    call.commit(change).await?;

    let response = build_response(&node, &items);
    let notification = |event| Notification {
        node: node.clone(),
        event,
        audience: audience.clone(),
    };
    let removed = removed.into_iter().map(Event::Retracted);
    let notifications = events(call, &node, items).chain(removed).map(notification);
    Ok(Outcome::from(response).with_notifications(notifications))
}

/// Checks an item's size and generates an ID if it has none.
fn check_item(call: &Call<'_>, item: NewItem) -> Result<Item, StanzaError> {
    let xml = item.payload.as_ref().map(Element::to_xml).unwrap_or_default();
    if xml.len() > call.settings.item_bytes {
        let text = format!("an item must be at most {} bytes", call.settings.item_bytes);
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
fn check_fits_node(call: &Call<'_>, node: &Node, items: &[Item]) -> Result<(), Problem> {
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
            let capacity = config.max_items.capped_at(call.settings.max_items);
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
    call: &Call<'_>,
    change: &mut PubsubChange,
    node: &Node,
    items: &[Item],
) -> Result<Vec<String>, StanzaError> {
    let config = &node.config;
    if !config.persists_items && config.last_item == LastItem::Never {
        return Ok(Vec::new());
    }

    let capacity = item_capacity(config, call.settings.max_items);
    let can_manage = call.check(Action::Manage, node).is_ok();
    let mut count = node.stored.items;
    for item in items {
        let publisher = call.map_db_err(change.publisher(&node.stored, &item.id).await)?;
        match publisher {
            // A non-persistent node stores its last item only for new subscribers, so any publisher may replace it.
            _ if !config.persists_items => {}
            // Publishers must not overwrite each other's items and appear as the author.
            Some(publisher) if !can_manage && publisher != call.bare() => return Err(Condition::Forbidden.into()),
            Some(_) => {}
            None if config.node_full == NodeFull::Reject && count >= u64::from(capacity) => {
                return Err(Problem::NodeFull.into());
            }
            None => count += 1,
        }
        let new = NewPubsubItem {
            id: &item.id,
            publisher: call.bare(),
            payload: item.xml.as_bytes(),
            lifetime: lifetime(config),
        };
        call.map_db_err(change.put(&node.stored, &new).await)?;
    }

    let mut removed = call.evict_own_items(change, node, count, capacity).await?;
    removed.extend(call.map_db_err(change.trim(&node.stored, capacity).await)?);
    check_quota(call, change, node).await?;
    // A single-item node holds a current value, so replacing it is not a retraction.
    let should_notify = config.notifies_retract && config.node_full == NodeFull::RetractOldest && capacity > 1;
    Ok(if should_notify { removed } else { Vec::new() })
}

/// Enforces the storage quota across all nodes with the same creator.
async fn check_quota(call: &Call<'_>, change: &mut PubsubChange, node: &Node) -> Result<(), StanzaError> {
    let usage = call.map_db_err(change.usage(&node.stored.creator).await)?;
    if usage.bytes <= call.settings.max_bytes {
        return call.check_item_quota(change, node, usage.bytes).await;
    }
    ITEM_BYTES.count_rejection();
    let text = format!(
        "published items would use {} bytes, but the limit is {}; remove old items first",
        usage.bytes, call.settings.max_bytes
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
fn events(call: &Call<'_>, node: &Node, items: Vec<Item>) -> impl Iterator<Item = Event> + use<> {
    let empty_event = items.is_empty().then_some(Event::Published(None));
    let publisher = (node.config.item_reply == ItemReply::Publisher).then(|| call.bare().to_owned());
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
