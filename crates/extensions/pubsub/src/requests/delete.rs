//! Deleting and purging nodes (XEP-0060 §8.4, §8.5).

use protocol::{
    StanzaError,
    xep::pubsub::{Event, NodeKind, unsupported},
};

use super::collections;
use crate::{
    call::Call,
    notification::{Audience, Notification, Outcome},
    rights::Action,
};

/// Deletes a node (§8.4). `successor` is the URI of the node that replaces it.
pub(super) async fn delete(call: &Call<'_>, name: &str, successor: Option<String>) -> Result<Outcome, StanzaError> {
    let mut change = call.begin().await?;
    let node = call.node(&mut change, name, Action::Manage).await?;
    let audience = call.map_db_err(Audience::read(&mut change, &node).await)?;
    let collection = collections::lookup(call, &mut change, &node.config.collection).await?;
    let dissociated = collections::dissociated(call, &mut change, collection, name).await?;
    call.map_db_err(change.delete(&node.stored).await)?;
    call.commit(change).await?;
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
pub(super) async fn purge(call: &Call<'_>, name: &str) -> Result<Outcome, StanzaError> {
    let mut change = call.begin().await?;
    let node = call.node(&mut change, name, Action::Manage).await?;
    if node.config.kind == NodeKind::Collection || !node.config.persists_items {
        return Err(unsupported("persistent-items"));
    }
    let audience = call.map_db_err(Audience::read(&mut change, &node).await)?;
    call.map_db_err(change.purge(&node.stored).await)?;
    call.commit(change).await?;
    let purged = node.config.notifies_retract.then_some(Notification {
        node,
        event: Event::Purged,
        audience,
    });
    Ok(Outcome::default().with_notifications(purged))
}
