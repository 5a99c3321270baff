//! Item retraction (XEP-0060 §7.2).

use protocol::{
    Condition, StanzaError,
    xep::pubsub::{Event, NodeKind, unsupported},
};

use super::check_changes;
use crate::{
    call::Call,
    notification::{Audience, Done, Notification},
    rights::Action,
};

/// Retracts items. Publishers may retract their own items, and owners may retract any. `notifies` forces notifications
/// even if the node has retraction notices disabled.
pub(super) async fn run(call: &Call<'_>, name: &str, ids: &[String], notifies: bool) -> Result<Done, StanzaError> {
    let mut change = call.change().await?;
    let node = call.node(&mut change, name, Action::Publish).await?;
    if node.config.kind == NodeKind::Collection || !node.config.persists_items {
        return Err(unsupported("persistent-items"));
    }
    check_changes(ids.len())?;

    let manages = call.check(Action::Manage, &node).is_ok();
    for id in ids {
        let publisher = call.stored(change.publisher(&node.stored, id).await)?;
        let publisher = publisher.ok_or(Condition::ItemNotFound)?;
        if !manages && publisher != call.bare() {
            return Err(Condition::Forbidden.into());
        }
        call.stored(change.remove(&node.stored, id).await)?;
    }
    let audience = call.stored(Audience::read(&mut change, &node).await)?;
    call.commit(change).await?;

    if !notifies && !node.config.notifies_retract {
        return Ok(Done::default());
    }
    let notifications = ids.iter().map(|id| Notification {
        node: node.clone(),
        event: Event::Retracted(id.clone()),
        audience: audience.clone(),
    });
    Ok(Done::default().with(notifications))
}
