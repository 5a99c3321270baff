//! Deleting and purging nodes (XEP-0060 §8.4, §8.5).

use protocol::{
    StanzaError,
    xep::pubsub::{Event, NodeKind, unsupported},
};

use super::collections;
use crate::{
    call::RequestContext,
    notification::{Audience, Notification, Outcome},
    permissions::Action,
};

/// Deletes a node (§8.4). `successor` is the URI of the node that replaces it.
pub(super) async fn delete(
    ctx: &RequestContext<'_>,
    name: &str,
    successor: Option<String>,
) -> Result<Outcome, StanzaError> {
    let mut tx = ctx.begin().await?;
    let node = ctx.node_for_update(&mut tx, name, Action::Manage).await?;
    let audience = ctx.map_db_err(Audience::load(&mut tx, &node).await)?;
    let collection = collections::lookup(ctx, &mut tx, &node.config.collection).await?;
    let dissociated = collections::dissociation_notification(ctx, &mut tx, collection, name).await?;
    ctx.map_db_err(tx.delete(&node.stored).await)?;
    ctx.commit(tx).await?;
    let deleted = node.config.notifies_delete.then_some(Notification {
        node,
        event: Event::Deleted(successor),
        audience,
    });
    Ok(Outcome::default()
        .with_notifications(deleted)
        .with_notifications(dissociated))
}

/// Removes all items from a node (§8.5).
pub(super) async fn purge(ctx: &RequestContext<'_>, name: &str) -> Result<Outcome, StanzaError> {
    let mut tx = ctx.begin().await?;
    let node = ctx.node_for_update(&mut tx, name, Action::Manage).await?;
    if node.config.kind == NodeKind::Collection || !node.config.persists_items {
        return Err(unsupported("persistent-items"));
    }
    let audience = ctx.map_db_err(Audience::load(&mut tx, &node).await)?;
    ctx.map_db_err(tx.purge(&node.stored).await)?;
    ctx.commit(tx).await?;
    let purged = node.config.notifies_retract.then_some(Notification {
        node,
        event: Event::Purged,
        audience,
    });
    Ok(Outcome::default().with_notifications(purged))
}
