//! Collection nodes on a PubSub service (XEP-0248). A node has at most one parent, so collections form trees.

use std::collections::BTreeSet;

use protocol::{
    Condition, StanzaError,
    xep::{
        data_forms::{Field, FieldKind, Form},
        pubsub::{CHILDREN, ChildrenPolicy, Event, NodeConfig, NodeKind, Problem},
    },
};
use storage::{PubsubNode, PubsubTransaction};

use super::check_batch_size;
use crate::{
    call::RequestContext,
    node::{Node, base_config},
    notification::{Audience, MAX_DEPTH, Notification},
    permissions::Action,
};

/// Maximum number of nodes in one collection.
const MAX_CHILDREN: u32 = 1_000;

/// Looks up a prospective parent collection and checks that the sender may add a child to it. Returns `None` for an
/// empty name.
pub(super) async fn resolve_parent(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    name: &str,
) -> Result<Option<Node>, StanzaError> {
    if name.is_empty() {
        return Ok(None);
    }
    let collection = ctx.find_node(tx, name).await?.ok_or(Condition::ItemNotFound)?;
    if collection.config.kind != NodeKind::Collection {
        return Err(invalid_change("this node is not a collection"));
    }
    if collection.config.children_policy == ChildrenPolicy::Owners {
        ctx.check(Action::Manage, &collection)?;
    }
    let children = ctx.map_db_err(tx.count_children(&collection.stored).await)?;
    if children >= u64::from(collection.config.max_children.capped_at(MAX_CHILDREN)) {
        return Err(Problem::MaxNodesExceeded.into());
    }
    Ok(Some(collection))
}

/// Checks that moving `node` into `collection` creates no cycle and stays within the depth limit.
pub(super) async fn check_cycle_and_depth(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    node: &Node,
    collection: &Node,
) -> Result<(), StanzaError> {
    let ancestors = ancestors_of_new_child(ctx, tx, collection).await?;
    if ancestors.iter().any(|ancestor| ancestor.id() == node.stored.id()) {
        return Err(nesting_error());
    }

    // The node's descendants move with it, so the limit applies to them too.
    let mut pending = vec![(node.stored.clone(), ancestors.len())];
    while let Some((parent, depth)) = pending.pop() {
        let children = ctx.map_db_err(tx.children(&parent, MAX_CHILDREN).await)?;
        if depth >= MAX_DEPTH && !children.is_empty() {
            return Err(nesting_error());
        }
        let collections = children.into_iter().filter(may_have_children);
        pending.extend(collections.map(|child| (child, depth + 1)));
    }
    Ok(())
}

/// Checks that a node created in `collection` stays within the depth limit.
pub(super) async fn check_depth(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    collection: &Node,
) -> Result<(), StanzaError> {
    ancestors_of_new_child(ctx, tx, collection).await?;
    Ok(())
}

/// Returns `collection` and its ancestors, or an error if there are more than [`MAX_DEPTH`] in total.
async fn ancestors_of_new_child(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    collection: &Node,
) -> Result<Vec<PubsubNode>, StanzaError> {
    let mut ancestors = Vec::new();
    let mut next = Some(collection.stored.clone());
    while let Some(ancestor) = next {
        if ancestors.len() == MAX_DEPTH {
            return Err(nesting_error());
        }
        next = ctx.map_db_err(tx.parent(&ancestor).await)?;
        ancestors.push(ancestor);
    }
    Ok(ancestors)
}

/// Returns whether the node is a collection, or its type is unknown because its configuration is corrupt.
fn may_have_children(node: &PubsubNode) -> bool {
    NodeConfig::from_stored(&node.config, base_config(&node.owner))
        .is_none_or(|config| config.kind == NodeKind::Collection)
}

fn nesting_error() -> StanzaError {
    invalid_change("a collection cannot contain itself or exceed the maximum nesting depth")
}

/// Builds the error for an invalid change to a collection.
pub(super) fn invalid_change(text: &'static str) -> StanzaError {
    let mut error = StanzaError::from(Problem::ImpossibleCollection);
    error.text = Some(text.into());
    error
}

/// Builds the notification that `child` was added to a collection (§5.1).
pub(super) async fn association_notification(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    collection: Option<Node>,
    child: &str,
) -> Result<Option<Notification>, StanzaError> {
    notification(ctx, tx, collection, Event::Associated(child.to_owned())).await
}

/// Builds the notification that `child` was removed from a collection (§5.1).
pub(super) async fn dissociation_notification(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    collection: Option<Node>,
    child: &str,
) -> Result<Option<Notification>, StanzaError> {
    notification(ctx, tx, collection, Event::Dissociated(child.to_owned())).await
}

async fn notification(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    collection: Option<Node>,
    event: Event,
) -> Result<Option<Notification>, StanzaError> {
    let Some(node) = collection else { return Ok(None) };
    let audience = ctx.map_db_err(Audience::load(tx, &node).await)?;
    Ok(Some(Notification { node, event, audience }))
}

/// Looks up a collection without checking access. Returns `None` for an empty name.
pub(super) async fn lookup(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    name: &str,
) -> Result<Option<Node>, StanzaError> {
    match name {
        "" => Ok(None),
        name => ctx.find_node(tx, name).await,
    }
}

/// Builds the configuration form field that lists a collection's children. Returns `None` for leaf nodes.
pub(super) async fn children_field(ctx: &RequestContext<'_>, node: &Node) -> Result<Option<Field>, StanzaError> {
    if node.config.kind != NodeKind::Collection {
        return Ok(None);
    }
    let children = ctx.map_db_err(ctx.cx.storage().pubsub().children(&node.stored, MAX_CHILDREN).await)?;
    let names = children.into_iter().map(|child| child.name);
    let field = Field::new(CHILDREN, FieldKind::TextMulti).label("Nodes in the collection");
    Ok(Some(field.values_from(names)))
}

/// Updates a collection's children to match the form (§7.2). Does nothing if the form omits the children field.
pub(super) async fn set_children(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    collection: &Node,
    current_children: &[PubsubNode],
    form: &Form,
) -> Result<Vec<Notification>, StanzaError> {
    let mut notifications = Vec::new();
    if collection.config.kind != NodeKind::Collection {
        return Ok(notifications);
    }
    let Some(field) = form.find(CHILDREN) else {
        return Ok(notifications);
    };

    let requested: BTreeSet<&str> = field
        .values
        .iter()
        .map(String::as_str)
        .filter(|name| !name.is_empty())
        .collect();
    let current: BTreeSet<&str> = current_children.iter().map(|child| child.name.as_str()).collect();
    let changed = requested.symmetric_difference(&current).count();
    if changed == 0 {
        return Ok(notifications);
    }
    check_batch_size(changed)?;

    let audience = ctx.map_db_err(Audience::load(tx, collection).await)?;
    let notification = |event| Notification {
        node: collection.clone(),
        event,
        audience: audience.clone(),
    };
    for name in current.difference(&requested) {
        let Some(child) = ctx.find_node(tx, name).await? else {
            continue;
        };
        ctx.map_db_err(tx.configure(&child.stored, &child.stored.config, None).await)?;
        notifications.push(notification(Event::Dissociated((*name).to_owned())));
    }
    // The same form may have moved the collection, in which case `collection` still refers to its old parent.
    let reloaded = ctx
        .find_node(tx, collection.name())
        .await?
        .ok_or(Condition::ItemNotFound)?;
    for name in requested.difference(&current) {
        let child = ctx.node_for_update(tx, name, Action::Manage).await?;
        check_cycle_and_depth(ctx, tx, &child, &reloaded).await?;
        // Called only to check the collection's child policy and size limit.
        resolve_parent(ctx, tx, collection.name()).await?;
        let old = lookup(ctx, tx, &child.config.collection).await?;
        notifications.extend(dissociation_notification(ctx, tx, old, name).await?);
        let stored = tx
            .configure(&child.stored, &child.stored.config, Some(&collection.stored))
            .await;
        ctx.map_db_err(stored)?;
        notifications.push(notification(Event::Associated((*name).to_owned())));
    }
    Ok(notifications)
}
