//! Collection nodes on a service (XEP-0248). A node has at most one parent, so collections form trees.

use std::collections::BTreeSet;

use protocol::{
    Condition, StanzaError,
    xep::{
        data_forms::{Field, FieldKind, Form},
        pubsub::{CHILDREN, ChildrenPolicy, Event, NodeKind, Problem},
    },
};
use storage::{PubsubChange, PubsubNode};

use super::check_changes;
use crate::{
    call::Call,
    node::Node,
    notification::{Audience, Notification},
    rights::Action,
};

/// Maximum number of nodes in one collection.
const CHILDREN_MAX: u32 = 1_000;
/// Maximum nesting depth of collections.
const DEPTH_MAX: usize = 8;

/// Looks up a prospective parent collection and checks that the sender may add a child to it. Returns `None` for an
/// empty name.
pub(super) async fn find_for_new_child(
    call: &Call<'_>,
    change: &mut PubsubChange,
    name: &str,
) -> Result<Option<Node>, StanzaError> {
    if name.is_empty() {
        return Ok(None);
    }
    let collection = call.find(change, name).await?.ok_or(Condition::ItemNotFound)?;
    if collection.config.kind != NodeKind::Collection {
        return Err(invalid_change("this node is not a collection"));
    }
    if collection.config.children_policy == ChildrenPolicy::Owners {
        call.check(Action::Manage, &collection)?;
    }
    let children = call.map_db_err(change.count_children(&collection.stored).await)?;
    if children >= u64::from(collection.config.children_max.capped_at(CHILDREN_MAX)) {
        return Err(Problem::MaxNodesExceeded.into());
    }
    Ok(Some(collection))
}

/// Checks that moving `node` into `collection` creates no cycle and stays within the depth limit.
pub(super) async fn check_is_tree(
    call: &Call<'_>,
    change: &mut PubsubChange,
    node: &Node,
    collection: &Node,
) -> Result<(), StanzaError> {
    let mut ancestor = Some(collection.stored.clone());
    for _ in 0..DEPTH_MAX {
        let Some(next) = ancestor else { return Ok(()) };
        if next.number() == node.stored.number() {
            break;
        }
        ancestor = call.map_db_err(change.parent(&next).await)?;
    }
    let text = "a collection cannot contain itself or exceed the maximum nesting depth";
    Err(invalid_change(text))
}

/// Builds the error for an invalid change to a collection.
pub(super) fn invalid_change(text: &'static str) -> StanzaError {
    let mut error = StanzaError::from(Problem::ImpossibleCollection);
    error.text = Some(text.into());
    error
}

/// Builds the notification that `child` was added to a collection (§5.1).
pub(super) async fn associated(
    call: &Call<'_>,
    change: &mut PubsubChange,
    collection: Option<Node>,
    child: &str,
) -> Result<Option<Notification>, StanzaError> {
    notification(call, change, collection, Event::Associated(child.to_owned())).await
}

/// Builds the notification that `child` was removed from a collection (§5.1).
pub(super) async fn dissociated(
    call: &Call<'_>,
    change: &mut PubsubChange,
    collection: Option<Node>,
    child: &str,
) -> Result<Option<Notification>, StanzaError> {
    notification(call, change, collection, Event::Dissociated(child.to_owned())).await
}

async fn notification(
    call: &Call<'_>,
    change: &mut PubsubChange,
    collection: Option<Node>,
    event: Event,
) -> Result<Option<Notification>, StanzaError> {
    let Some(node) = collection else { return Ok(None) };
    let audience = call.map_db_err(Audience::read(change, &node).await)?;
    Ok(Some(Notification { node, event, audience }))
}

/// Looks up a collection without checking access. Returns `None` for an empty name.
pub(super) async fn lookup(
    call: &Call<'_>,
    change: &mut PubsubChange,
    name: &str,
) -> Result<Option<Node>, StanzaError> {
    match name {
        "" => Ok(None),
        name => call.find(change, name).await,
    }
}

/// Builds the configuration form field that lists a collection's children. Returns `None` for leaf nodes.
pub(super) async fn children_field(call: &Call<'_>, node: &Node) -> Result<Option<Field>, StanzaError> {
    if node.config.kind != NodeKind::Collection {
        return Ok(None);
    }
    let children = call.map_db_err(call.cx.storage().pubsub().children(&node.stored, CHILDREN_MAX).await)?;
    let names = children.into_iter().map(|child| child.name);
    let field = Field::new(CHILDREN, FieldKind::TextMulti).label("Nodes in the collection");
    Ok(Some(field.values_from(names)))
}

/// Updates a collection's children to match the form (§7.2). Does nothing if the form omits the children field.
pub(super) async fn set_children(
    call: &Call<'_>,
    change: &mut PubsubChange,
    collection: &Node,
    before: &[PubsubNode],
    form: &Form,
) -> Result<Vec<Notification>, StanzaError> {
    let mut notifications = Vec::new();
    if collection.config.kind != NodeKind::Collection {
        return Ok(notifications);
    }
    let Some(field) = form.find(CHILDREN) else {
        return Ok(notifications);
    };

    let wanted: BTreeSet<&str> = field
        .values
        .iter()
        .map(String::as_str)
        .filter(|name| !name.is_empty())
        .collect();
    let current: BTreeSet<&str> = before.iter().map(|child| child.name.as_str()).collect();
    let changed = wanted.symmetric_difference(&current).count();
    if changed == 0 {
        return Ok(notifications);
    }
    check_changes(changed)?;

    let audience = call.map_db_err(Audience::read(change, collection).await)?;
    let notification = |event| Notification {
        node: collection.clone(),
        event,
        audience: audience.clone(),
    };
    for name in current.difference(&wanted) {
        let Some(child) = call.find(change, name).await? else {
            continue;
        };
        call.map_db_err(change.configure(&child.stored, &child.stored.config, None).await)?;
        notifications.push(notification(Event::Dissociated((*name).to_owned())));
    }
    for name in wanted.difference(&current) {
        let child = call.node(change, name, Action::Manage).await?;
        check_is_tree(call, change, &child, collection).await?;
        // Called only to check the collection's child policy and size limit.
        find_for_new_child(call, change, collection.name()).await?;
        let old = lookup(call, change, &child.config.collection).await?;
        notifications.extend(dissociated(call, change, old, name).await?);
        let stored = change
            .configure(&child.stored, &child.stored.config, Some(&collection.stored))
            .await;
        call.map_db_err(stored)?;
        notifications.push(notification(Event::Associated((*name).to_owned())));
    }
    Ok(notifications)
}
