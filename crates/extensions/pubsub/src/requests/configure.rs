//! Node configuration (XEP-0060 §8.2, §8.3).

use std::time::Duration;

use protocol::{
    Condition, Element, StanzaError, ns,
    xep::{
        data_forms::{Form, FormKind},
        pubsub::{Event, Limit, NodeConfig, NodeFull, NodeKind},
    },
};
use storage::PubsubTransaction;

use super::{MAX_CHANGES, collections, create};
use crate::{
    call::RequestContext,
    node::{Node, base_config},
    notification::{Audience, Notification, Outcome},
    permissions::Action,
};

/// Returns a node's configuration form (§8.2.1).
pub(super) async fn get(ctx: &RequestContext<'_>, name: &str) -> Result<Outcome, StanzaError> {
    let node = ctx.read_node(name, Action::Manage).await?;
    let mut form = node.config.to_form(FormKind::Form);
    form.fields.extend(collections::children_field(ctx, &node).await?);
    let configure = Element::new("configure", ns::PUBSUB_OWNER).attr("node", name);
    Ok(owner_response(configure.child(form.to_element())).into())
}

/// Returns the default configuration for new nodes (§8.3).
pub(super) fn default(ctx: &RequestContext<'_>, kind: NodeKind) -> Result<Outcome, StanzaError> {
    if ctx.is_stranger() {
        return Err(Condition::ItemNotFound.into());
    }
    let config = NodeConfig {
        kind,
        ..base_config(&ctx.owner.stored.jid)
    };
    let form = config.to_form(FormKind::Form).to_element();
    Ok(owner_response(Element::new("default", ns::PUBSUB_OWNER).child(form)).into())
}

fn owner_response(content: Element) -> Element {
    Element::new("pubsub", ns::PUBSUB_OWNER).child(content)
}

/// Applies a submitted configuration form (§8.2.4). Does nothing if `form` is `None`.
pub(super) async fn set(ctx: &RequestContext<'_>, name: &str, form: Option<&Form>) -> Result<Outcome, StanzaError> {
    let node = ctx.read_node(name, Action::Manage).await?;
    let Some(form) = form else {
        return Ok(Outcome::default());
    };
    let children = match node.config.kind {
        NodeKind::Collection => {
            let pubsub = ctx.cx.storage().pubsub();
            ctx.map_db_err(pubsub.children(&node.stored, u32::MAX).await)?
        }
        NodeKind::Leaf => Vec::new(),
    };

    let mut tx = ctx.begin().await?;
    let mut node = ctx.node_for_update(&mut tx, name, Action::Manage).await?;
    let before = node.config.clone();
    create::apply_form(&mut node.config, form)?;
    create::check_config(ctx, name, &node.config)?;
    if node.config.kind != before.kind {
        return Err(collections::invalid_change("the node type cannot be changed"));
    }

    let mut notifications = Vec::new();
    let old_parent = collections::lookup(ctx, &mut tx, &before.collection).await?;
    let new_parent = match node.config.collection == before.collection {
        true => old_parent,
        false => {
            notifications.extend(collections::dissociation_notification(ctx, &mut tx, old_parent, name).await?);
            let new_parent = collections::resolve_parent(ctx, &mut tx, &node.config.collection).await?;
            if let Some(new_parent) = &new_parent {
                collections::check_cycle_and_depth(ctx, &mut tx, &node, new_parent).await?;
            }
            notifications.extend(collections::association_notification(ctx, &mut tx, new_parent.clone(), name).await?);
            new_parent
        }
    };

    let stored = node.config.to_stored(&base_config(&ctx.owner.stored.jid));
    let parent = new_parent.as_ref().map(|collection| &collection.stored);
    ctx.map_db_err(tx.configure(&node.stored, &stored, parent).await)?;
    notifications.extend(collections::set_children(ctx, &mut tx, &node, &children, form).await?);
    if node.config.item_expire != before.item_expire {
        ctx.map_db_err(tx.set_lifetime(&node.stored, lifetime(&node.config)).await)?;
    }
    notifications.extend(trim_items(ctx, &mut tx, &node).await?);
    if node.config.notifies_config {
        let audience = ctx.map_db_err(Audience::load(&mut tx, &node).await)?;
        let form = node
            .config
            .delivers_payloads
            .then(|| node.config.to_form(FormKind::Result));
        notifications.push(Notification {
            node,
            event: Event::Configured(form),
            audience,
        });
    }
    ctx.commit(tx).await?;
    Ok(Outcome::default().with_notifications(notifications))
}

/// Removes the oldest items if the node's item limit was lowered, and returns the retraction notifications. If more
/// than `MAX_CHANGES` items are removed, only the newest of them are announced.
async fn trim_items(
    ctx: &RequestContext<'_>,
    tx: &mut PubsubTransaction,
    node: &Node,
) -> Result<Vec<Notification>, StanzaError> {
    let capacity = item_capacity(&node.config, ctx.settings.max_items);
    let removed = ctx.map_db_err(tx.trim(&node.stored, capacity).await)?;
    let is_silent = !node.config.notifies_retract || node.config.node_full == NodeFull::DiscardOldest;
    if removed.is_empty() || is_silent {
        return Ok(Vec::new());
    }
    let audience = ctx.map_db_err(Audience::load(tx, node).await)?;
    let notifications = removed.into_iter().take(MAX_CHANGES).map(|id| Notification {
        node: node.clone(),
        event: Event::Retracted(id),
        audience: audience.clone(),
    });
    Ok(notifications.collect())
}

/// Returns the item lifetime, or `None` if items never expire.
pub(super) fn lifetime(config: &NodeConfig) -> Option<Duration> {
    match config.item_expire {
        Limit::Max => None,
        Limit::Count(seconds) => Some(Duration::from_secs(u64::from(seconds))),
    }
}

/// Returns how many items a node retains. A non-persistent node still keeps its last item for new subscribers.
pub(super) fn item_capacity(config: &NodeConfig, server_max: u32) -> u32 {
    match config.persists_items {
        true => config.max_items.capped_at(server_max),
        false => 1,
    }
}
