//! Deleting and purging nodes (XEP-0060 §8.4, §8.5).

use protocol::{
    StanzaError,
    xep::pubsub::{Event, NodeKind, unsupported},
};

use super::collections;
use crate::{
    call::Call,
    notification::{Audience, Done, Notification},
    rights::Action,
};

/// Deletes a node (§8.4). `successor` is the URI of the node that replaces it.
pub(super) async fn delete(call: &Call<'_>, name: &str, successor: Option<String>) -> Result<Done, StanzaError> {
    let mut change = call.change().await?;
    let node = call.node(&mut change, name, Action::Manage).await?;
    let audience = call.stored(Audience::read(&mut change, &node).await)?;
    let collection = collections::named(call, &mut change, &node.config.collection).await?;
    let dissociated = collections::dissociated(call, &mut change, collection, name).await?;
    call.stored(change.delete(&node.stored).await)?;
    call.commit(change).await?;
    let deleted = node.config.notifies_delete.then_some(Notification {
        node,
        event: Event::Deleted(successor),
        audience,
    });
    Ok(Done::default().with(deleted).with(dissociated))
}

/// Removes all items from a node (§8.5).
pub(super) async fn purge(call: &Call<'_>, name: &str) -> Result<Done, StanzaError> {
    let mut change = call.change().await?;
    let node = call.node(&mut change, name, Action::Manage).await?;
    if node.config.kind == NodeKind::Collection || !node.config.persists_items {
        return Err(unsupported("persistent-items"));
    }
    let audience = call.stored(Audience::read(&mut change, &node).await)?;
    call.stored(change.purge(&node.stored).await)?;
    call.commit(change).await?;
    let purged = node.config.notifies_retract.then_some(Notification {
        node,
        event: Event::Purged,
        audience,
    });
    Ok(Done::default().with(purged))
}
