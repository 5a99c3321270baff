//! Node configuration (XEP-0060 §8.2, §8.3).

use std::time::Duration;

use protocol::{
    Condition, Element, StanzaError, ns,
    xep::{
        data_forms::{Form, FormKind},
        pubsub::{Event, Limit, NodeConfig, NodeFull, NodeKind},
    },
};
use storage::PubsubChange;

use super::{CHANGES_MAX, collections, create};
use crate::{
    call::Call,
    node::{Node, base_config},
    notification::{Audience, Notification, Outcome},
    rights::Action,
};

/// Returns a node's configuration form (§8.2.1).
pub(super) async fn get(call: &Call<'_>, name: &str) -> Result<Outcome, StanzaError> {
    let node = call.read(name, Action::Manage).await?;
    let mut form = node.config.to_form(FormKind::Form);
    form.fields.extend(collections::children_field(call, &node).await?);
    let configure = Element::new("configure", ns::PUBSUB_OWNER).attr("node", name);
    Ok(owner_response(configure.child(form.to_element())).into())
}

/// Returns the default configuration for new nodes (§8.3).
pub(super) fn default(call: &Call<'_>, kind: NodeKind) -> Result<Outcome, StanzaError> {
    if call.is_stranger() {
        return Err(Condition::ItemNotFound.into());
    }
    let config = NodeConfig {
        kind,
        ..base_config(&call.owner.stored.jid)
    };
    let form = config.to_form(FormKind::Form).to_element();
    Ok(owner_response(Element::new("default", ns::PUBSUB_OWNER).child(form)).into())
}

fn owner_response(content: Element) -> Element {
    Element::new("pubsub", ns::PUBSUB_OWNER).child(content)
}

/// Applies a submitted configuration form (§8.2.4). Does nothing if `form` is `None`.
pub(super) async fn set(call: &Call<'_>, name: &str, form: Option<&Form>) -> Result<Outcome, StanzaError> {
    let node = call.read(name, Action::Manage).await?;
    let Some(form) = form else {
        return Ok(Outcome::default());
    };
    let children = match node.config.kind {
        NodeKind::Collection => {
            let pubsub = call.cx.storage().pubsub();
            call.map_db_err(pubsub.children(&node.stored, u32::MAX).await)?
        }
        NodeKind::Leaf => Vec::new(),
    };

    let mut change = call.begin().await?;
    let mut node = call.node(&mut change, name, Action::Manage).await?;
    let before = node.config.clone();
    create::apply(&mut node.config, form)?;
    create::check_config(call, name, &node.config)?;
    if node.config.kind != before.kind {
        return Err(collections::invalid_change("the node type cannot be changed"));
    }

    let mut notifications = Vec::new();
    let old = collections::lookup(call, &mut change, &before.collection).await?;
    let new = match node.config.collection == before.collection {
        true => old,
        false => {
            notifications.extend(collections::dissociated(call, &mut change, old, name).await?);
            let new = collections::find_for_new_child(call, &mut change, &node.config.collection).await?;
            if let Some(new) = &new {
                collections::check_is_tree(call, &mut change, &node, new).await?;
            }
            notifications.extend(collections::associated(call, &mut change, new.clone(), name).await?);
            new
        }
    };

    let stored = node.config.to_stored(&base_config(&call.owner.stored.jid));
    let parent = new.as_ref().map(|collection| &collection.stored);
    call.map_db_err(change.configure(&node.stored, &stored, parent).await)?;
    notifications.extend(collections::set_children(call, &mut change, &node, &children, form).await?);
    if node.config.item_expire != before.item_expire {
        call.map_db_err(change.set_lifetime(&node.stored, lifetime(&node.config)).await)?;
    }
    notifications.extend(trim_items(call, &mut change, &node).await?);
    if node.config.notifies_config {
        let audience = call.map_db_err(Audience::read(&mut change, &node).await)?;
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
    call.commit(change).await?;
    Ok(Outcome::default().with_notifications(notifications))
}

/// Removes the oldest items if the node's item limit was lowered, and returns the retraction notifications. If more
/// than `CHANGES_MAX` items are removed, only the newest of them are announced.
async fn trim_items(call: &Call<'_>, change: &mut PubsubChange, node: &Node) -> Result<Vec<Notification>, StanzaError> {
    let capacity = item_capacity(&node.config, call.settings.max_items);
    let removed = call.map_db_err(change.trim(&node.stored, capacity).await)?;
    let is_silent = !node.config.notifies_retract || node.config.node_full == NodeFull::DiscardOldest;
    if removed.is_empty() || is_silent {
        return Ok(Vec::new());
    }
    let audience = call.map_db_err(Audience::read(change, node).await)?;
    let notifications = removed.into_iter().take(CHANGES_MAX).map(|id| Notification {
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
