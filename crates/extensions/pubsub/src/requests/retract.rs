//! Item retraction (XEP-0060 §7.2).

use protocol::{
    Condition, StanzaError,
    xep::pubsub::{Event, NodeKind, unsupported},
};

use super::check_changes;
use crate::{
    call::Call,
    notification::{Audience, Notification, Outcome},
    rights::Action,
};

/// Retracts items. Publishers may retract their own items, and owners may retract any. `notifies` forces notifications
/// even if the node has retraction notices disabled.
pub(super) async fn run(call: &Call<'_>, name: &str, ids: &[String], notifies: bool) -> Result<Outcome, StanzaError> {
    let mut change = call.begin().await?;
    let node = call.node(&mut change, name, Action::Publish).await?;
    if node.config.kind == NodeKind::Collection || !node.config.persists_items {
        return Err(unsupported("persistent-items"));
    }
    check_changes(ids.len())?;

    let can_manage = call.check(Action::Manage, &node).is_ok();
    for id in ids {
        let publisher = call.map_db_err(change.publisher(&node.stored, id).await)?;
        let publisher = publisher.ok_or(Condition::ItemNotFound)?;
        if !can_manage && publisher != call.bare() {
            return Err(Condition::Forbidden.into());
        }
        call.map_db_err(change.remove(&node.stored, id).await)?;
    }
    let audience = call.map_db_err(Audience::read(&mut change, &node).await)?;
    call.commit(change).await?;

    if !notifies && !node.config.notifies_retract {
        return Ok(Outcome::default());
    }
    let notifications = ids.iter().map(|id| Notification {
        node: node.clone(),
        event: Event::Retracted(id.clone()),
        audience: audience.clone(),
    });
    Ok(Outcome::default().with_notifications(notifications))
}
